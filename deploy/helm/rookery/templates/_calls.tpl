{{- /* For jobs that call the API as the administrator: their environment, mounts and volumes. */ -}}
{{- define "rookery.caller.env" -}}
- {name: ROOKERY_ENDPOINT, value: "{{ include "rookery.fullname" . }}-api.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:{{ .Values.api.service.port }}"}
- {name: ROOKERY_TOKEN_FILE, value: /etc/rookery/secrets/admin.token}
- {name: ROOKERY_CA_FILE, value: /etc/rookery/tls/tls.crt}
{{- end -}}

{{- define "rookery.caller.mounts" -}}
- {name: secrets, mountPath: /etc/rookery/secrets, readOnly: true}
- {name: tls, mountPath: /etc/rookery/tls, readOnly: true}
{{- end -}}

{{- define "rookery.caller.volumes" -}}
- name: secrets
  secret:
    secretName: {{ include "rookery.secretName" . }}
    defaultMode: 0440
    items: [{key: admin.token, path: admin.token}]
# The certificate without its key: a caller only has to recognize the nodes.
- name: tls
  secret:
    secretName: {{ include "rookery.tlsSecretName" . }}
    defaultMode: 0440
    items: [{key: tls.crt, path: tls.crt}]
{{- end -}}
