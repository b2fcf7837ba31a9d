{{- /* Decides spec.replicas of the StatefulSet for .component, and returns JSON:

  count      the number of pods after this revision
  isOmitted  whether the manifest leaves the field to the autoscaler, so that a rollback cannot change it
  byValues   the value that was last applied. A count set by `kubectl scale` stays until the value changes. */ -}}
{{- define "rookery.replicas" -}}
{{- $root := .root -}}
{{- $isEdge := eq .component "edge" -}}
{{- $nodes := ternary $root.Values.edge $root.Values.voters $isEdge -}}
{{- $name := printf "%s%s" (include "rookery.fullname" $root) (ternary "-edge" "" $isEdge) -}}
{{- $live := lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name -}}
{{- $count := dig "spec" "replicas" 0 $live | int -}}
{{- if and (not $live) $root.Release.IsUpgrade -}}
  {{- $count = include "rookery.orphans" (dict "root" $root "name" $name) | int -}}
{{- end -}}
{{- $wanted := int $nodes.replicas | toString -}}
{{- $byValues := dig "metadata" "annotations" "rookery/replicas-by-values" "" $live -}}
{{- $isOmitted := false -}}

{{- if not (and $isEdge $nodes.autoscaling.enabled) -}}
  {{- if not $live -}}
    {{- $count = max $count $wanted -}}
  {{- else if ne $byValues $wanted -}}
    {{- $count = int $wanted -}}
  {{- end -}}
  {{- $byValues = $wanted -}}
{{- else -}}
  {{- $resets := include "rookery.omissionResets" (dict "root" $root "live" $live) -}}
  {{- $wasOmitted := eq (dig "metadata" "annotations" "rookery/replicas-owner" "" $live) "autoscaler" -}}
  {{- if or $count $wasOmitted (eq (include "rookery.voters" $root) "0") -}}
    {{- $isOmitted = or (not $resets) (eq $count 1) -}}
  {{- else if $resets -}}
    {{- /* An autoscaler ignores an empty set, but raises the default of 1 to minReplicas at once. */ -}}
    {{- $isOmitted = true -}}
    {{- $count = 1 -}}
  {{- else -}}
    {{- $count = max 1 $nodes.autoscaling.minReplicas -}}
  {{- end -}}
{{- end -}}
{{- toJson (dict "count" (toString $count) "isOmitted" $isOmitted "byValues" ($byValues | default "0")) -}}
{{- end -}}

{{- /* Not empty if Kubernetes would set spec.replicas of .live to 1 when a manifest omits the field. Server-side apply
(Helm 4) does so if Helm is the field's only manager, and a three-way merge (Helm 3) if the last revision had it. */ -}}
{{- define "rookery.omissionResets" -}}
{{- $applier := include "rookery.applier" . -}}
{{- $managers := list -}}
{{- range dig "metadata" "managedFields" list .live -}}
  {{- $fields := dig "fieldsV1" "f:spec" dict . -}}
  {{- if hasKey $fields "f:replicas" }}{{ $managers = append $managers .manager }}{{ end -}}
{{- end -}}
{{- if $applier -}}
  {{- if and $managers (not (without $managers $applier)) }}true{{ end -}}
{{- else if ne (dig "metadata" "annotations" "rookery/replicas-owner" "" .live) "autoscaler" -}}
true
{{- end -}}
{{- end -}}

{{- /* Helm's field manager if this upgrade of the StatefulSet .live uses server-side apply, and otherwise empty. */ -}}
{{- define "rookery.applier" -}}
{{- $applier := "" -}}
{{- range dig "metadata" "managedFields" list .live -}}
  {{- $fields := dig "fieldsV1" "f:spec" dict . -}}
  {{- if and (eq .operation "Apply") (hasKey $fields "f:serviceName") }}{{ $applier = .manager }}{{ end -}}
{{- end -}}
{{- if not (hasPrefix "v3" .root.Capabilities.HelmVersion.Version) }}{{ $applier }}{{ end -}}
{{- end -}}

{{- /* The count that keeps all pods of the StatefulSet .name after `kubectl delete --cascade=orphan`. */ -}}
{{- define "rookery.orphans" -}}
{{- $count := 0 -}}
{{- range (lookup "v1" "Pod" .root.Release.Namespace "").items -}}
  {{- if and (regexMatch (printf "^%s-[0-9]+$" $.name) .metadata.name) (not .metadata.deletionTimestamp) -}}
    {{- $count = splitList "-" .metadata.name | last | add1 | max $count -}}
  {{- end -}}
{{- end -}}
{{- $count -}}
{{- end -}}

{{- define "rookery.voters" -}}
{{- (include "rookery.replicas" (dict "root" . "component" "voter") | fromJson).count -}}
{{- end -}}

{{- define "rookery.edgeNodes" -}}
{{- (include "rookery.replicas" (dict "root" . "component" "edge") | fromJson).count -}}
{{- end -}}
