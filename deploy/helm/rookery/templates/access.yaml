{{- $full := include "rookery.fullname" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $full }}
  {{- include "rookery.metadata" (dict "root" . "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
---
# A terminating pod reads the replica count of its StatefulSet, and leaves the cluster only on a scale-down.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $full }}
  {{- include "rookery.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $full }}, {{ $full }}-edge]
    verbs: [get]
  # The ConfigMap in which the nodes record that their cluster exists.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $full }}-cluster]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $full }}
  {{- include "rookery.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $full }}
subjects:
  - kind: ServiceAccount
    name: {{ $full }}
    namespace: {{ .Release.Namespace }}
