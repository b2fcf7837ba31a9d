{{- $name := printf "data-%s-0" (include "rookery.fullname" .) -}}
{{- if and .Values.restore.enabled (not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $name)) }}
# The first voter's claim, as its StatefulSet would create it. The restore job uses it first, so the volume is
# provisioned in the zone of the backups.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  # Kept when restore.enabled is unset again.
  {{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false" }}
  {{- include "rookery.metadata" (dict "root" . "component" "voter" "annotations" $keep) | nindent 2 }}
spec: {{- include "rookery.claim" .Values.voters.persistence | nindent 2 }}
{{- end }}
