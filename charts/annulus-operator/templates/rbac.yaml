{{- if .Values.rbac.create }}
{{- $name := include "annulus-operator.fullname" . }}
{{- /* What belongs to no namespace must not be shared with another installation. */}}
{{- $global := printf "%s-%s" .Release.Namespace $name }}
{{- $subject := dict "kind" "ServiceAccount" "name" (include "annulus-operator.serviceAccount" .) "namespace" .Release.Namespace }}
{{- if .Values.watchNamespaces }}
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ . | quote }}
  labels: {{- include "annulus-operator.labels" $ | nindent 4 }}
rules: {{- include "annulus-operator.rules" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ . | quote }}
  labels: {{- include "annulus-operator.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects: {{- list $subject | toYaml | nindent 2 }}
{{- end }}
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $global }}
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
rules: {{- include "annulus-operator.rules" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $global }}
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $global }}
subjects: {{- list $subject | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.rbac.nodeReader }}
---
# Machines and volumes are cluster-scoped. The operator reads the zones of machines, and whether a machine is gone that had
# the volume of a node. It then retains that volume until its replicas are rebuilt.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $global }}-node-reader
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $global }}-node-reader
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $global }}-node-reader
subjects: {{- list $subject | toYaml | nindent 2 }}
{{- if .Values.watchNamespaces }}
---
# A namespace takes its Roles along. The operator keeps a binding to these rights until it has removed its finalizers there.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $global }}-finalizers
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [annulus.dev]
    resources: [kvclusters, kvkeyspaces]
    verbs: [get, list, watch, patch]
  - apiGroups: [annulus.dev]
    resources: [kvnodes, kvusers]
    verbs: [list, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [rolebindings]
    resourceNames: [{{ $name }}-finalizers]
    verbs: [get, patch]
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-finalizers
  namespace: {{ . | quote }}
  labels: {{- include "annulus-operator.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $global }}-finalizers
subjects: {{- list $subject | toYaml | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
---
# The authorities that sign the certificates of clusters are kept beside the operator, and nowhere else.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-authorities
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-authorities
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-authorities
subjects: {{- list $subject | toYaml | nindent 2 }}
{{- if .Values.leaderElection.enabled }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-lease
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ $name }}]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-lease
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-lease
subjects: {{- list $subject | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.rbac.aggregateClusterRoles }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $global }}-view
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [annulus.dev]
    resources: [kvclusters, kvclusters/scale, kvkeyspaces, kvnodes, kvrings, kvusers]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $global }}-edit
  labels:
    {{- include "annulus-operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [annulus.dev]
    resources: [kvclusters, kvclusters/scale, kvkeyspaces, kvusers]
    verbs: [create, update, patch, delete]
  # To have a node emptied, and records made anew.
  - apiGroups: [annulus.dev]
    resources: [kvnodes, kvrings]
    verbs: [patch, delete]
{{- end }}
{{- end }}
