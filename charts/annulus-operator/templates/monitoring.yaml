{{- if .Values.monitoring.enabled }}
{{- $labels := merge (dict) (default (dict) .Values.monitoring.labels) (include "annulus-operator.labels" . | fromYaml) }}
{{- $name := include "annulus-operator.fullname" . }}
{{- $alerts := .Files.Get "files/monitoring/alerts.yaml" | fromYaml }}
{{- $docs := .Values.monitoring.docs | default "" | trimSuffix "/" }}
{{- /* An upgrade may bring an earlier default that is no address. */}}
{{- if regexMatch "^https?://." $docs }}
{{- range $group := $alerts.groups }}
{{- range $rule := $group.rules }}
{{- $_ := set $rule.annotations "runbook_url" (printf "%s/operations/alerts.md#%s" $docs (lower $rule.alert)) }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec: {{- toYaml $alerts | nindent 2 }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "annulus-operator.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      # The namespace of a cluster's condition is the cluster's, not the operator's.
      honorLabels: true
---
# The nodes of all clusters.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  namespaceSelector:
    {{- if .Values.watchNamespaces }}
    matchNames: {{- toYaml .Values.watchNamespaces | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchExpressions:
      - {key: annulus.dev/cluster, operator: Exists}
  podMetricsEndpoints:
    - port: admin
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_annulus_dev_cluster]
          targetLabel: kvcluster
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml (merge (dict) (default (dict) .Values.monitoring.dashboardLabels) $labels) | nindent 4 }}
data:
  annulus.json: {{ .Files.Get "files/monitoring/dashboard.json" | toJson }}
{{- end }}
