{{- if .Values.voters.persistence.enabled }}
{{- $name := printf "%s-cluster" (include "rookery.fullname" .) }}
{{- $key := include "rookery.recordKey" . }}
{{- $live := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- $noted := dig "data" $key "" $live }}
{{- /* A cluster that is restored into an empty namespace exists before any node has recorded it, so the chart
writes the record. Later revisions repeat the live value, because Helm would remove a key that it no longer
renders. */}}
{{- $restoresAnew := and .Values.restore.enabled (not $noted) (include "rookery.seesCluster" .) }}
{{- $isRestored := or $restoresAnew (and $noted (dig "metadata" "annotations" "rookery/restored" "" $live)) }}
# The nodes record here that their cluster exists. After that, a pod with an empty volume joins the cluster and never
# bootstraps a second one.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  # Kept on uninstall, like the volumes.
  {{- $annotations := dict "helm.sh/resource-policy" "keep" "rookery/key" $key }}
  {{- if $isRestored }}{{ $_ := set $annotations "rookery/restored" "true" }}{{ end }}
  {{- include "rookery.metadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
{{- if $isRestored }}
data:
  {{ $key }}: {{ $noted | default "restored" | quote }}
{{- end }}
{{- end }}
