{{- $name := printf "data-%s-0" (include "rookery.fullname" .) -}}
{{- if and .Values.restore.enabled (not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $name)) }}
# The first voter's claim, as its StatefulSet would make it. The job that restores is the first to use it, so the volume is made in
# the zone of the backups.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: {{- include "rookery.selector" . | nindent 4 }}
    app.kubernetes.io/component: voter
  annotations:
    # It stays when the restore is switched off.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
spec: {{- include "rookery.claim" .Values.voters.persistence | nindent 2 }}
{{- end }}
