# Makes Argo CD wait for KVClusters, KVKeyspaces and KVUsers:
#   kubectl patch configmap argocd-cm --namespace argocd --type merge --patch-file argocd-health.yaml
data:
  resource.customizations.health.annulus.dev_KVCluster: &check |
    local found = {}
    for _, condition in ipairs((obj.status or {}).conditions or {}) do
      if condition.observedGeneration == obj.metadata.generation then
        found[condition.type] = condition
      end
    end
    local ready, stalled = found.Ready, found.Stalled
    if ready == nil then
      return {status = "Progressing", message = "the operator has not seen this spec yet"}
    elseif ready.status == "True" then
      return {status = "Healthy", message = ready.message}
    elseif ready.reason == "Paused" then
      return {status = "Suspended", message = ready.message}
    elseif ready.reason == "Refused" or (stalled ~= nil and stalled.status == "True") then
      return {status = "Degraded", message = ready.message}
    end
    return {status = "Progressing", message = ready.message}
  resource.customizations.health.annulus.dev_KVKeyspace: *check
  resource.customizations.health.annulus.dev_KVUser: *check
