{{- if and (gt (int .Values.replicaCount) 1) (not .Values.leaderElection.enabled) }}
{{- fail "with leaderElection.enabled=false, all replicas would change the same clusters at once. Enable it, or set replicaCount=1" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "annulus-operator.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "annulus-operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  {{- if not .Values.leaderElection.enabled }}
  # The old pod is told to end before the new one is made.
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  {{- end }}
  selector:
    matchLabels: {{- include "annulus-operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "annulus-operator.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "annulus-operator.serviceAccount" . | quote }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "annulus-operator.image" (list .Values.image .Chart) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [annulus-operator]
          args:
            - run
            {{- range .Values.watchNamespaces }}
            - --watch-namespace={{ . }}
            {{- end }}
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: ANNULUS_OPERATOR_NODE_IMAGE
              value: {{ include "annulus-operator.image" (list .Values.nodeImage .Chart) }}
            - name: ANNULUS_OPERATOR_NODE_IMAGE_PULL_POLICY
              value: {{ .Values.nodeImage.pullPolicy }}
            - name: ANNULUS_OPERATOR_LISTEN
              value: "[::]:8080"
            - name: ANNULUS_OPERATOR_LEADER_ELECTION
              value: {{ .Values.leaderElection.enabled | quote }}
            - name: ANNULUS_OPERATOR_LEASE_NAME
              value: {{ include "annulus-operator.fullname" . }}
            {{- if and .Values.watchNamespaces .Values.rbac.create .Values.rbac.nodeReader }}
            - name: ANNULUS_OPERATOR_ROLE_BINDING
              value: {{ include "annulus-operator.fullname" . }}-finalizers
            {{- end }}
            - name: ANNULUS_OPERATOR_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: ANNULUS_OPERATOR_IDENTITY
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: ANNULUS_OPERATOR_LOG_LEVEL
              value: {{ .Values.log.level | quote }}
            - name: ANNULUS_OPERATOR_LOG_FORMAT
              value: {{ .Values.log.format }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: metrics
              containerPort: 8080
              protocol: TCP
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
