{{- /* The variables of a node, for the arguments of "rookery.nodes". Those of `settings` replace the chart's own: Helm 4
refuses a list with a name twice. */ -}}
{{- define "rookery.environment" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- $settings := $values.settings | default dict -}}
{{- $own := dict "ROOKERY_LOG__FORMAT" "json" "ROOKERY_LOG_ONLY" "true" "ROOKERY_NODE__DRAIN_RATE" $values.drain.sessionsPerSecond -}}

{{- /* Not as flags, so that `rookery doctor` in the pod sees them too. */ -}}
{{- $_ := set $own "ROOKERY_SECURITY__TLS_CERT" "/etc/rookery/tls/tls.crt" -}}
{{- $_ = set $own "ROOKERY_SECURITY__TLS_KEY" "/etc/rookery/tls/tls.key" -}}
{{- if include "rookery.isRecent" $root -}}
{{- /* Without it, `rookery doctor` would take the settings of the cluster below for mistakes. */ -}}
{{- $_ = set $own "ROOKERY_CLUSTER__JOIN" (include "rookery.join" $root) -}}
{{- end -}}

{{- /* For the commands that run in the pod. It knows its own certificate, whoever issued it and for whatever name. */ -}}
{{- $_ = set $own "ROOKERY_DATA_DIR" "/var/lib/rookery" -}}
{{- $_ = set $own "ROOKERY_ENDPOINT" (ternary "[::1]:8443" "127.0.0.1:8443" (hasPrefix "[" $values.listen)) -}}
{{- $_ = set $own "ROOKERY_TOKEN_FILE" "/etc/rookery/secrets/admin.token" -}}
{{- $_ = set $own "ROOKERY_CA_FILE" "/etc/rookery/tls/tls.crt" -}}

{{- $fields := dict "POD_NAME" "metadata.name" "POD_NAMESPACE" "metadata.namespace" -}}
{{- if eq .component "edge" -}}
{{- /* A node that never votes holds no replicas either, so scaling these moves no data. */ -}}
{{- $_ = set $own "ROOKERY_CLUSTER__VOTE" "false" -}}
{{- else -}}
{{- /* With five nodes five voters, and back, without a restart. */ -}}
{{- $_ = set $own "ROOKERY_CLUSTER__VOTERS" "5" -}}
{{- if include "rookery.isRecent" $root -}}
{{- $_ = set $fields "ROOKERY_QUEUES__ZONE" (.nodes.zoneFrom | default "metadata.labels['topology.kubernetes.io/zone']") -}}
{{- if .nodes.persistence.enabled -}}
{{- $record := printf "%s-cluster/%s" (include "rookery.fullname" $root) (include "rookery.recordKey" $root) -}}
{{- $_ = set $own "ROOKERY_CLUSTER__KUBERNETES_RECORD" $record -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- $lines := list -}}
{{- range $name, $path := $fields -}}
{{- if not (hasKey $settings $name) -}}
{{- $lines = append $lines (printf "- {name: %s, valueFrom: {fieldRef: {fieldPath: %s}}}" $name (quote $path)) -}}
{{- end -}}
{{- end -}}
{{- range $name, $value := $settings -}}
{{- $_ = set $own $name $value -}}
{{- end -}}
{{- range $name, $value := $own -}}
{{- $lines = append $lines (printf "- {name: %s, value: %s}" $name (quote $value)) -}}
{{- end -}}
{{- join "\n" $lines -}}
{{- end -}}
