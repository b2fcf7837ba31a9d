{{- $full := include "rookery.fullname" . -}}
# The nodes by name, for each other: also those that are not ready, which is when a cluster forms.
apiVersion: v1
kind: Service
metadata:
  name: {{ $full }}-peers
  labels: {{- include "rookery.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "rookery.selector" . | nindent 4 }}
  ports:
    - {name: peer, port: 8550, targetPort: peer}
    - {name: ops, port: 8080, targetPort: ops}
---
# All voters under one name, through which a node with an empty volume finds its cluster. Without the edge nodes: a cluster is
# founded only when all who answer expect the same.
apiVersion: v1
kind: Service
metadata:
  name: {{ $full }}-voters
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "rookery.selector" . | nindent 4 }}
    app.kubernetes.io/component: voter
  ports:
    - {name: peer, port: 8550, targetPort: peer}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $full }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
  {{- with .Values.mqtt.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.mqtt.service.type }}
  {{- if ne .Values.mqtt.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.mqtt.service.externalTrafficPolicy }}
  {{- end }}
  {{- with .Values.mqtt.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector: {{- include "rookery.selector" . | nindent 4 }}
  ports:
    - {name: mqtts, port: {{ .Values.mqtt.service.port }}, targetPort: mqtts}
    {{- if .Values.mqtt.plain.enabled }}
    - {name: mqtt, port: {{ .Values.mqtt.plain.port }}, targetPort: mqtt}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $full }}-api
  labels: {{- include "rookery.labels" . | nindent 4 }}
  {{- with .Values.api.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.api.service.type }}
  selector: {{- include "rookery.selector" . | nindent 4 }}
  ports:
    - {name: api, port: {{ .Values.api.service.port }}, targetPort: api}
