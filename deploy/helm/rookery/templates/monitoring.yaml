{{- $full := include "rookery.fullname" . -}}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $full }}
  {{- include "rookery.metadata" (dict "root" . "labels" .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "rookery.selector" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: ops
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      # The alerts select this name, whatever the release and chart are called.
      relabelings: [{targetLabel: job, replacement: rookery}]
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $full }}
  {{- include "rookery.metadata" (dict "root" . "labels" .Values.prometheusRule.labels) | nindent 2 }}
spec: {{- .Files.Get "monitoring/alerts.yaml" | nindent 2 }}
{{- end }}
{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $full }}-dashboard
  {{- include "rookery.metadata" (dict "root" . "labels" .Values.dashboard.labels) | nindent 2 }}
data:
  rookery.json: {{ .Files.Get "monitoring/dashboard.json" | toJson }}
{{- end }}
