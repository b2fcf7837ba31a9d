{{- $full := include "rookery.fullname" . -}}
{{- /* `--reuse-values` brings no defaults of a newer chart. */ -}}
{{- $files := .Values.backup.files | default dict -}}
{{- with .Values.backup }}
{{- if and (or .enabled $files.enabled) (not .existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $full }}-backups
  labels: {{- include "rookery.labels" $ | nindent 4 }}
    app.kubernetes.io/component: backup
  annotations:
    # What is kept for the day when everything else is gone outlives the release.
    helm.sh/resource-policy: keep
spec: {{- include "rookery.claim" . | nindent 2 }}
{{- end }}
{{- if $files.enabled }}
---
# `kubectl cp` needs a running pod with tar, which Rookery's image does not have.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $full }}-files
  labels:
    app.kubernetes.io/name: {{ $full }}-files
    app.kubernetes.io/instance: {{ $.Release.Name }}
spec:
  automountServiceAccountToken: false
  # sleep takes no notice of SIGTERM.
  terminationGracePeriodSeconds: 1
  {{- include "rookery.pod" $ | nindent 2 }}
  containers:
    - name: files
      image: {{ $files.image | default "busybox:1.37" | quote }}
      command: [sleep, "2147483647"]
      workingDir: /backups
      {{- include "rookery.confined" . | nindent 6 }}
      resources:
        requests: {cpu: 10m, memory: 16Mi}
        limits: {memory: 256Mi}
      volumeMounts:
        - {name: backups, mountPath: /backups}
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: {{ include "rookery.backupClaimName" $ }}}
{{- end }}
{{- end }}
