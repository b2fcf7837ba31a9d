{{- $full := include "rookery.fullname" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $full }}
  # Named here, too, so that Kustomize takes the binding below along into another namespace.
  namespace: {{ .Release.Namespace }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
# A pod that ends asks whether its set is to have fewer replicas: only then does it leave the cluster.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $full }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $full }}, {{ $full }}-edge]
    verbs: [get]
  # Where the nodes note that their cluster exists.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $full }}-cluster]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $full }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $full }}
subjects:
  - kind: ServiceAccount
    name: {{ $full }}
    namespace: {{ .Release.Namespace }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $full }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "rookery.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: mqtts}
        {{- if .Values.mqtt.plain.enabled }}
        - {port: mqtt}
        {{- end }}
    - ports:
        - {port: api}
      {{- with .Values.networkPolicy.apiFrom }}
      from: {{- toYaml . | nindent 8 }}
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $full }}-evacuate
              app.kubernetes.io/instance: {{ $.Release.Name }}
        {{- if $.Values.backup.enabled }}
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $full }}-backup
              app.kubernetes.io/instance: {{ $.Release.Name }}
        {{- end }}
      {{- end }}
    - ports:
        - {port: peer}
      from:
        - podSelector:
            matchLabels: {{- include "rookery.selector" . | nindent 14 }}
    - ports:
        - {port: ops}
      from:
        {{- range .Values.networkPolicy.metricsFrom }}
        - namespaceSelector: {{- toYaml . | nindent 12 }}
        {{- else }}
        - namespaceSelector: {}
        {{- end }}
{{- end }}
