{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "annulus-operator.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "annulus-operator.selector" . | nindent 6 }}
{{- end }}
