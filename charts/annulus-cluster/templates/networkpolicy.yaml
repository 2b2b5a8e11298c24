{{- if .Values.networkPolicy.enabled }}
{{- $name := default .Release.Name .Values.name }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    app.kubernetes.io/name: annulus
    app.kubernetes.io/instance: {{ $name | quote }}
    app.kubernetes.io/managed-by: {{ .Release.Service }}
spec:
  podSelector:
    matchLabels: {annulus.dev/cluster: {{ $name | quote }}, app.kubernetes.io/component: node}
  policyTypes: [Ingress]
  ingress:
    # Clients.
    - ports:
        - {port: 9600}
        - {port: 9601}
        - {port: 9604}
        - {port: 9605}
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    # The cluster's own pods: nodes, and backups, which ask nodes for all that they have.
    - ports:
        - {port: 9600}
        - {port: 9602}
        - {port: 9603}
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: annulus, app.kubernetes.io/instance: {{ $name | quote }}}
    # The operator, and who collects metrics.
    - ports:
        - {port: 9603}
      from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: {{ .Values.networkPolicy.operator | quote }}}
        {{- with .Values.networkPolicy.metrics }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- if .Values.sites }}
    # Other sites, which are known by certificates alone.
    - ports:
        - {port: 9606}
    {{- end }}
{{- end }}
