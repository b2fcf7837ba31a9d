{{- define "rookery.ipFamilies" -}}
{{- with .Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
{{- end }}
{{- with .Values.ipFamilies }}
  ipFamilies: {{ toJson . }}
{{- end }}
{{- end -}}

{{- /* A Service for clients. .ports lists pairs of a container port's name and the values with its numbers. */ -}}
{{- define "rookery.service" -}}
{{- $type := .service.type | default "ClusterIP" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  {{- include "rookery.metadata" (dict "root" .root "labels" .service.labels "annotations" .service.annotations) | nindent 2 }}
spec:
  type: {{ $type }}
  {{- include "rookery.ipFamilies" .root }}
  {{- if and (ne $type "ClusterIP") .service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ .service.externalTrafficPolicy }}
  {{- end }}
  {{- if eq $type "LoadBalancer" }}
  {{- /* The class of an existing load balancer is immutable. */}}
  {{- $live := (lookup "v1" "Service" .root.Release.Namespace .name).spec | default dict }}
  {{- with (ternary $live .service (eq (get $live "type") $type)).loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with .service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  selector: {{- include "rookery.selector" .root | nindent 4 }}
    {{- if .edgeOnly }}
    app.kubernetes.io/component: edge
    {{- end }}
  ports:
    {{- range .ports }}
    - name: {{ first . }}
      port: {{ (last .).port }}
      targetPort: {{ first . }}
      {{- if and (ne $type "ClusterIP") (last .).nodePort }}
      nodePort: {{ (last .).nodePort }}
      {{- end }}
    {{- end }}
{{- end -}}

{{- $full := include "rookery.fullname" . -}}
# DNS names for peer connections. Includes unready pods, because none is ready while the cluster forms.
apiVersion: v1
kind: Service
metadata:
  name: {{ $full }}-peers
  {{- include "rookery.metadata" (dict "root" . "component" "peers") | nindent 2 }}
spec:
  clusterIP: None
  {{- include "rookery.ipFamilies" . }}
  publishNotReadyAddresses: true
  selector: {{- include "rookery.selector" . | nindent 4 }}
  ports:
    - {name: peer, port: 8550, targetPort: peer}
    - {name: ops, port: 8080, targetPort: ops}
---
# One name for all voters, through which a node with an empty volume finds its cluster. It excludes edge nodes, because
# a cluster bootstraps only if all responding nodes expect the same number of voters.
apiVersion: v1
kind: Service
metadata:
  name: {{ $full }}-voters
  {{- include "rookery.metadata" (dict "root" .) | nindent 2 }}
spec:
  clusterIP: None
  {{- include "rookery.ipFamilies" . }}
  publishNotReadyAddresses: true
  selector: {{- include "rookery.selector" . | nindent 4 }}
    app.kubernetes.io/component: voter
  ports:
    - {name: peer, port: 8550, targetPort: peer}
---
{{- $mqtt := .Values.mqtt }}
{{- $ports := list (list "mqtts" $mqtt.service) }}
{{- if $mqtt.plain.enabled }}{{ $ports = append $ports (list "mqtt" $mqtt.plain) }}{{ end }}
{{ include "rookery.service" (dict "root" . "name" $full "service" $mqtt.service "ports" $ports "edgeOnly" $mqtt.service.edgeOnly) }}
---
{{- $api := .Values.api.service }}
{{ include "rookery.service" (dict "root" . "name" (printf "%s-api" $full) "service" $api "ports" (list (list "api" $api))) }}
