{{- if not .Values.secrets.existingSecret }}
{{- include "rookery.mayGenerate" . }}
{{- $name := include "rookery.secretName" . }}
{{- $known := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- if not (and (index $known "admin.token") (index $known "join.secret")) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
  annotations: {{- include "rookery.madeOnce" . | nindent 4 }}
type: Opaque
data:
  admin.token: {{ index $known "admin.token" | default (randAlphaNum 48 | b64enc) }}
  join.secret: {{ index $known "join.secret" | default (randAlphaNum 48 | b64enc) }}
{{- end }}
{{- end }}
