apiVersion: annulus.dev/v1alpha1
kind: KVCluster
metadata:
  name: {{ default .Release.Name .Values.name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    app.kubernetes.io/name: annulus
    app.kubernetes.io/instance: {{ default .Release.Name .Values.name | quote }}
    app.kubernetes.io/managed-by: {{ .Release.Service }}
    helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
    {{- with .Values.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.image }}
  image: {{ . | quote }}
  {{- end }}
  {{- with .Values.imagePullPolicy }}
  imagePullPolicy: {{ . }}
  {{- end }}
  replicationFactor: {{ .Values.replicationFactor }}
  consistency:
    read: {{ .Values.consistency.read | quote }}
    write: {{ .Values.consistency.write | quote }}
  partitions: {{ .Values.partitions }}
  pools: {{- toYaml .Values.pools | nindent 4 }}
  rebalance: {{- toYaml .Values.rebalance | nindent 4 }}
  replaceAfter: {{ .Values.replaceAfter }}
  approval: {{ .Values.approval }}
  rollout: {{- toYaml .Values.rollout | nindent 4 }}
  {{- if .Values.paused }}
  paused: true
  {{- end }}
  machines: {{ .Values.machines }}
  {{- with .Values.podTemplate }}
  podTemplate: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.inheritedMetadata }}
  inheritedMetadata: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tls }}
  tls: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.sites }}
  sites: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.backup }}
  backup: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.restore }}
  restore: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.traces }}
  traces: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.redis }}
  redis: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.service }}
  service: {{- toYaml . | nindent 4 }}
  {{- end }}
