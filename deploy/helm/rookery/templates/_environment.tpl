{{- /* The environment variables of a node. Takes the arguments of "rookery.nodes". Entries of `settings`
replace the chart's variables, because Helm 4 rejects duplicate names. */ -}}
{{- define "rookery.environment" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- $settings := $values.settings | default dict -}}
{{- $own := dict "ROOKERY_LOG__FORMAT" "json" "ROOKERY_LOG_ONLY" "true" "ROOKERY_NODE__DRAIN_RATE" $values.drain.sessionsPerSecond -}}

{{- /* These are variables rather than flags, so that `rookery doctor` in the pod sees them too. */ -}}
{{- $_ := set $own "ROOKERY_SECURITY__TLS_CERT" "/etc/rookery/tls/tls.crt" -}}
{{- $_ = set $own "ROOKERY_SECURITY__TLS_KEY" "/etc/rookery/tls/tls.key" -}}
{{- $_ = set $own "ROOKERY_PRE_STOP_S" (include "rookery.preStopSeconds" $root) -}}
{{- /* Without this variable, `rookery doctor` would report the cluster settings below as errors. */ -}}
{{- $_ = set $own "ROOKERY_CLUSTER__JOIN" (include "rookery.join" $root) -}}

{{- /* For CLI commands that run in the pod. They trust the node's own certificate, whatever its issuer and
names. */ -}}
{{- $_ = set $own "ROOKERY_DATA_DIR" "/var/lib/rookery" -}}
{{- $_ = set $own "ROOKERY_ENDPOINT" (ternary "[::1]:8443" "127.0.0.1:8443" (hasPrefix "[" $values.listen)) -}}
{{- $_ = set $own "ROOKERY_TOKEN_FILE" "/etc/rookery/secrets/admin.token" -}}
{{- $_ = set $own "ROOKERY_CA_FILE" "/etc/rookery/tls/tls.crt" -}}

{{- $fields := dict "POD_NAME" "metadata.name" "POD_NAMESPACE" "metadata.namespace" -}}
{{- if eq .component "edge" -}}
{{- /* A non-voting node holds no queue replicas, so scaling edge nodes moves no data. */ -}}
{{- $_ = set $own "ROOKERY_CLUSTER__VOTE" "false" -}}
{{- else -}}
{{- /* Lets the cluster grow to five voters, and shrink again, without a restart. */ -}}
{{- $_ = set $own "ROOKERY_CLUSTER__VOTERS" "5" -}}
{{- $_ = set $fields "ROOKERY_QUEUES__ZONE" (.nodes.zoneFrom | default "metadata.labels['topology.kubernetes.io/zone']") -}}
{{- if .nodes.persistence.enabled -}}
{{- $record := printf "%s-cluster/%s" (include "rookery.fullname" $root) (include "rookery.recordKey" $root) -}}
{{- $_ = set $own "ROOKERY_CLUSTER__KUBERNETES_RECORD" $record -}}
{{- end -}}
{{- end -}}

{{- /* Only the pods behind the MQTT Service rebalance. */ -}}
{{- $mode := ($values.rebalance).mode | default "auto" -}}
{{- $rebalances := or (eq $mode "always") (and (eq $mode "auto") $values.edge.autoscaling.enabled) -}}
{{- $hasClients := or (eq .component "edge") (not $values.mqtt.service.edgeOnly) -}}
{{- if and $rebalances $hasClients -}}
{{- $_ = set $own "ROOKERY_CLUSTER__REBALANCE_RATE" (($values.rebalance).sessionsPerSecond | default 20) -}}
{{- end -}}

{{- with $values.displayName -}}
{{- $_ = set $own "ROOKERY_CLUSTER__DISPLAY_NAME" . -}}
{{- end -}}

{{- range $name, $value := $settings -}}
{{- $_ = set $own $name $value -}}
{{- $_ = unset $fields $name -}}
{{- end -}}
{{- range .nodes.extraEnv -}}
{{- $_ = unset $own .name -}}
{{- $_ = unset $fields .name -}}
{{- end -}}

{{- $lines := list -}}
{{- range $name, $path := $fields -}}
{{- $lines = append $lines (printf "- {name: %s, valueFrom: {fieldRef: {fieldPath: %s}}}" $name (quote $path)) -}}
{{- end -}}
{{- range $name, $value := $own -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $lines = append $lines (printf "- {name: %s, value: %s}" $name (include "rookery.text" $value | quote)) -}}
{{- end -}}
{{- end -}}
{{- join "\n" $lines -}}
{{- end -}}
