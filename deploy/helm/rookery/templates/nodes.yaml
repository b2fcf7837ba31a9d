{{- range include "rookery.check" . | splitList "\n" | compact }}
# WARNING: {{ . }}
{{- end }}
{{ include "rookery.nodes" (dict "root" . "component" "voter" "suffix" "" "nodes" .Values.voters) }}
{{- /* Helm 3 forgets that it has set spec.replicas only if one revision lacks the StatefulSet. See "Roll back" in
docs/operations/kubernetes-recovery.md. */}}
{{- $edge := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-edge" (include "rookery.fullname" .)) }}
{{- $annotations := dig "metadata" "annotations" dict $edge }}
{{- if not (and (eq (get $annotations "rookery/replicas-owner") "handover") (eq (get $annotations "helm.sh/resource-policy") "keep")) }}
---
{{ include "rookery.nodes" (dict "root" . "component" "edge" "suffix" "-edge" "nodes" .Values.edge) }}
{{- end }}
