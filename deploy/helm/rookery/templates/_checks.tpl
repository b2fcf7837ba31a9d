{{- /* Checks the values before anything is applied. Fails with all errors, or returns the warnings, one per line.
A value that may be in use in a working release only gets a warning, unless strictValues is set. "advice" has
the warnings about valid values, which never fail. */ -}}
{{- define "rookery.check" -}}
{{- $found := dict "errors" list "warnings" list "advice" list -}}
{{- $types := .Files.Get "value-types.yaml" | fromYaml -}}
{{- include "rookery.check.value" (dict "found" $found "path" "" "value" .Values "type" $types) -}}
{{- if not $found.errors -}}
  {{- include "rookery.check.combinations" (dict "found" $found "root" .) -}}
  {{- include "rookery.check.immutable" (dict "found" $found "root" .) -}}
{{- end -}}
{{- with concat $found.errors (ternary $found.warnings list (not (empty .Values.strictValues))) -}}
  {{- fail (printf "invalid values; nothing was changed:\n- %s" (join "\n- " .)) -}}
{{- end -}}
{{- join "\n" (concat $found.warnings $found.advice) -}}
{{- end -}}

{{- /* Takes a list: the findings, "errors", "warnings" or "advice", and the parts of a message. */ -}}
{{- define "rookery.report" -}}
{{- $message := slice . 2 | join " " | replace "\n" " " -}}
{{- $_ := set (first .) (index . 1) (append (get (first .) (index . 1)) $message) -}}
{{- end -}}

{{- /* Checks .value at .path against .type, recursively. Null and "" mean that a value is not set. .unused is
true inside a disabled feature, where a wrong value only gets a warning. */ -}}
{{- define "rookery.check.value" -}}
{{- $text := include "rookery.text" .value -}}
{{- $words := splitList " " (toString .type) -}}
{{- $expected := "" -}}
{{- if eq $text "" -}}
{{- else if and (kindIs "map" .type) (kindIs "map" .value) -}}
  {{- $unused := or .unused (and (eq (toString .type.enabled) "boolean") (not .value.enabled)) -}}
  {{- range $key, $value := .value -}}
    {{- $path := printf "%s.%s" $.path $key | trimPrefix "." -}}
    {{- if hasKey $.type $key -}}
      {{- include "rookery.check.value" (dict "found" $.found "path" $path "value" $value "type" (get $.type $key) "unused" $unused) -}}
    {{- else if not (kindIs "invalid" $value) -}}
      {{- include "rookery.report" (list $.found "warnings" $path "is not a value of this chart and is ignored") -}}
    {{- end -}}
  {{- end -}}
{{- else if or (kindIs "map" .type) (eq (first $words) "map") -}}
  {{- if and .value (not (kindIs "map" .value)) }}{{ $expected = "a map" }}{{ end -}}
{{- else if eq (first $words) "list" -}}
  {{- if kindIs "slice" .value -}}
    {{- range $index, $item := .value -}}
      {{- $path := printf "%s[%d]" $.path $index -}}
      {{- include "rookery.check.value" (dict "found" $.found "path" $path "value" $item "type" (trimPrefix "list of " $.type) "unused" $.unused) -}}
    {{- end -}}
  {{- else if .value }}{{ $expected = "a list" }}{{ end -}}
{{- else if eq (first $words) "integer" -}}
  {{- $min := index $words 1 | int64 -}}
  {{- $max := index (append $words "2147483647") 2 | int64 -}}
  {{- if not (and (regexMatch "^[0-9]{1,10}$" $text) (ge (int64 $text) $min) (le (int64 $text) $max)) -}}
    {{- $expected = ternary (printf "an integer from %d to %d" $min $max) (printf "an integer of at least %d" $min) (eq (len $words) 3) -}}
  {{- end -}}
{{- else if eq (first $words) "one" -}}
  {{- if not (has $text (slice $words 2)) }}{{ $expected = printf "one of %s" (slice $words 2 | join ", ") }}{{ end -}}
{{- else if eq .type "quantity" -}}
  {{- if not (regexMatch "^[0-9]*\\.?[0-9]+([KMGTPE]i|[mkMGTPE]|[eE][0-9]+)?$" $text) -}}
    {{- $expected = "a quantity such as 500 or 20Gi" -}}
  {{- end -}}
{{- else if eq .type "string" -}}
  {{- if and .value (has (kindOf .value) (list "map" "slice")) }}{{ $expected = "a string" }}{{ end -}}
{{- else if and (eq .type "boolean") (not (kindIs "bool" .value)) -}}
  {{- include "rookery.report" (list .found "warnings" .path "should be true or false without quotes;" (toJson .value) "counts as" (not (empty .value))) -}}
{{- end -}}
{{- if $expected -}}
  {{- $got := ternary (printf "a %s" (kindOf .value | replace "slice" "list")) $text (has (kindOf .value) (list "map" "slice")) -}}
  {{- include "rookery.report" (list .found (ternary "errors" "warnings" (not .unused)) .path "must be" $expected (printf "(got %s)" $got)) -}}
{{- end -}}
{{- end -}}

{{- /* The rules that a type cannot express. */ -}}
{{- define "rookery.check.combinations" -}}
{{- $found := .found -}}
{{- $values := .root.Values -}}
{{- if eq (int $values.voters.replicas) 2 -}}
  {{- /* `helm template` reports an installation even when it renders a running release. */ -}}
  {{- $isNew := and .root.Release.IsInstall (include "rookery.seesCluster" .root) -}}
  {{- include "rookery.report" (list $found (ternary "warnings" "errors" (not $isNew))
      "voters.replicas must be 1, or 3 or more: two voters cannot form a cluster, and tolerate no failure") -}}
{{- end -}}
{{- $machines := int $values.voters.minMachines -}}
{{- if and (gt $machines 1) (gt (int $values.voters.replicas) $machines) (not $values.voters.topologySpreadConstraints) -}}
  {{- include "rookery.report" (list $found "advice" "voters.replicas exceeds voters.minMachines: with only" $machines
      "machines, draining one that holds two pods never ends. Keep a spare machine, or lower voters.minMachines") -}}
{{- end -}}
{{- if le (int $values.drain.terminationGracePeriodSeconds) 30 -}}
  {{- include "rookery.report" (list $found "warnings"
      "drain.terminationGracePeriodSeconds should be more than 30, or pods may be killed before they have drained") -}}
{{- end -}}
{{- with $values.edge.autoscaling -}}
  {{- if and .enabled (or (eq (toString .minReplicas) "0") (lt (int .maxReplicas) (max 1 .minReplicas))) -}}
    {{- include "rookery.report" (list $found "errors" "edge.autoscaling.minReplicas must be from 1 to maxReplicas") -}}
  {{- end -}}
  {{- if and .enabled (not (or (int .targetCPUUtilizationPercentage) .targetConnectionsPerPod)) -}}
    {{- include "rookery.report" (list $found "warnings"
        "edge.autoscaling has no targetCPUUtilizationPercentage or targetConnectionsPerPod, so Kubernetes targets 80% CPU") -}}
  {{- end -}}
  {{- $resources := $values.edge.resources | default dict -}}
  {{- if and .enabled (int .targetCPUUtilizationPercentage) (not (or ($resources.requests).cpu ($resources.limits).cpu)) -}}
    {{- include "rookery.report" (list $found "warnings" "edge.resources.requests.cpu is not set, so the autoscaler cannot compute CPU utilization") -}}
  {{- end -}}
{{- end -}}
{{- if and $values.mqtt.service.edgeOnly (not $values.edge.autoscaling.enabled) -}}
  {{- if and (eq (include "rookery.edgeNodes" .root) "0") (ne (include "rookery.voters" .root) "0") -}}
    {{- include "rookery.report" (list $found "errors" "mqtt.service.edgeOnly needs edge nodes: set edge.replicas or edge.autoscaling.enabled") -}}
  {{- end -}}
{{- end -}}
{{- if and $values.mqtt.plain.enabled (eq (int $values.mqtt.plain.port) (int $values.mqtt.service.port)) -}}
  {{- include "rookery.report" (list $found "errors" "mqtt.plain.port must differ from mqtt.service.port") -}}
{{- end -}}
{{- range $path, $service := dict "api.service" $values.api.service "mqtt.service" $values.mqtt.service -}}
  {{- if and $service.loadBalancerSourceRanges (ne (toString $service.type) "LoadBalancer") -}}
    {{- include "rookery.report" (list $found "warnings" (printf "%s.loadBalancerSourceRanges" $path) "restricts nothing unless the type is LoadBalancer") -}}
  {{- end -}}
  {{- range $service.loadBalancerSourceRanges | default list -}}
    {{- if not (regexMatch "^ *[0-9a-fA-F.:]+/[0-9]{1,3} *$" (toString .)) -}}
      {{- include "rookery.report" (list $found "errors" (printf "%s.loadBalancerSourceRanges must list networks such as 192.0.2.0/24 (got %v)" $path .)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $policy := $values.networkPolicy -}}
{{- range $name, $peers := dict "apiFrom" $policy.apiFrom "metricsFrom" $policy.metricsFrom "egress.kubernetesApiTo" ($policy.egress).kubernetesApiTo -}}
  {{- $selector := dict "matchLabels" "map" "matchExpressions" "list of map" -}}
  {{- $type := dict "namespaceSelector" $selector "podSelector" $selector "ipBlock" (dict "cidr" "string" "except" "list of string") -}}
  {{- range $index, $peer := $peers | default list -}}
    {{- $path := printf "networkPolicy.%s[%d]" $name $index -}}
    {{- include "rookery.check.value" (dict "found" $found "path" $path "value" $peer "type" (ternary $type $selector (eq (include "rookery.isPeer" $peer) "true"))) -}}
  {{- end -}}
{{- end -}}
{{- $api := $values.api.service -}}
{{- $hidesClients := and (has (toString $api.type) (list "LoadBalancer" "NodePort")) (ne (toString $api.externalTrafficPolicy) "Local") -}}
{{- if and $policy.enabled $hidesClients (contains "\"ipBlock\":" (toJson $policy.apiFrom)) -}}
  {{- include "rookery.report" (list $found "advice" "networkPolicy.apiFrom has an ipBlock, but the policy may see the address of a machine"
      "instead of the client's: set api.service.externalTrafficPolicy=Local") -}}
{{- end -}}
{{- range $name, $value := $values.settings | default dict -}}
  {{- if kindIs "map" $value -}}
    {{- include "rookery.report" (list $found (ternary "errors" "warnings" (hasPrefix "ROOKERY_" $name)) (printf "settings.%s" $name)
        "must not be a map: write ROOKERY_SECTION__KEY: VALUE, or use extraEnv for valueFrom") -}}
  {{- end -}}
{{- end -}}
{{- end -}}
