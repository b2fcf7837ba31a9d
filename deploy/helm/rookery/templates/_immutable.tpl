{{- /* Reports values that would change an immutable field of a live object. Kubernetes would refuse only that object,
after Helm has upgraded the others. */ -}}
{{- define "rookery.check.immutable" -}}
{{- $found := .found -}}
{{- $root := .root -}}
{{- $namespace := $root.Release.Namespace -}}
{{- $full := include "rookery.fullname" $root -}}
{{- range $key, $name := dict "voters" $full "edge" (printf "%s-edge" $full) -}}
  {{- with lookup "apps/v1" "StatefulSet" $namespace $name -}}
    {{- $wanted := (get $root.Values $key).persistence -}}
    {{- $claim := .spec.volumeClaimTemplates | default list | first -}}
    {{- $current := dict -}}
    {{- if and (eq $key "voters") (ne (empty $claim) (empty $wanted.enabled)) -}}
      {{- $_ := set $current "enabled" (not (empty $claim)) -}}
    {{- else if $claim -}}
      {{- $size := $claim.spec.resources.requests.storage -}}
      {{- if ne (include "rookery.bytes" $size) (include "rookery.bytes" $wanted.size) -}}
        {{- $_ := set $current "size" $size -}}
      {{- end -}}
      {{- if ne (include "rookery.text" $claim.spec.storageClassName) (include "rookery.text" $wanted.storageClass | trimAll "\"'") -}}
        {{- $_ := set $current "storageClass" ($claim.spec.storageClassName | default "") -}}
      {{- end -}}
    {{- end -}}
    {{- range $field, $value := $current -}}
      {{- include "rookery.report" (list $found "errors" (printf "%s.persistence.%s is %s in the StatefulSet %s," $key $field (toJson $value) $name)
          "and Kubernetes cannot change it. Keep that value, or follow \"Grow the volumes\" in docs/operations/kubernetes-recovery.md") -}}
    {{- end -}}
    {{- if ne (get .spec.selector.matchLabels "app.kubernetes.io/name") (default $root.Chart.Name $root.Values.nameOverride) -}}
      {{- include "rookery.report" (list $found "errors" "nameOverride cannot change, because it is in the selector of the StatefulSet" $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- $backup := $root.Values.backup -}}
{{- if and (or $backup.enabled ($backup.files).enabled) (not $backup.existingClaim) -}}
  {{- with (lookup "v1" "PersistentVolumeClaim" $namespace (printf "%s-backups" $full)).spec -}}
    {{- if lt (include "rookery.bytes" $backup.size | int64) (include "rookery.bytes" .resources.requests.storage | int64) -}}
      {{- include "rookery.report" (list $found "errors" "backup.size cannot be less than the claim's current" .resources.requests.storage) -}}
    {{- end -}}
    {{- if and $backup.storageClass .storageClassName (ne (toString $backup.storageClass) (toString .storageClassName)) -}}
      {{- include "rookery.report" (list $found "errors" "backup.storageClass cannot change from" .storageClassName "while the claim exists") -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- range $key, $name := dict "mqtt" $full "api" (printf "%s-api" $full) -}}
  {{- with (lookup "v1" "Service" $namespace $name).spec -}}
    {{- $wanted := (get $root.Values $key).service -}}
    {{- if and $root.Values.ipFamilies (ne (first $root.Values.ipFamilies) (first .ipFamilies)) -}}
      {{- include "rookery.report" (list $found "errors" "ipFamilies must begin with" (first .ipFamilies) "while the Service" $name "exists") -}}
    {{- end -}}
    {{- if and $wanted.loadBalancerClass (eq .type "LoadBalancer") (ne $wanted.loadBalancerClass (toString .loadBalancerClass)) -}}
      {{- include "rookery.report" (list $found "warnings" (printf "%s.service.loadBalancerClass" $key) "is ignored until you delete the Service" $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- /* A quantity as an integer. Kubernetes normalizes quantities, for example 1.5Gi to 1536Mi. */ -}}
{{- define "rookery.bytes" -}}
{{- $text := include "rookery.text" . -}}
{{- $unit := regexFind "[kKMGTPE]i?$" $text -}}
{{- $bytes := trimSuffix $unit $text | float64 -}}
{{- range until (get (dict "K" 1 "M" 2 "G" 3 "T" 4 "P" 5 "E" 6) (trunc 1 $unit | upper) | int) -}}
  {{- $bytes = mulf $bytes (ternary 1024 1000 (hasSuffix "i" $unit)) -}}
{{- end -}}
{{- if hasSuffix "m" $text }}{{ $bytes = divf (trimSuffix "m" $text) 1000 }}{{ end -}}
{{- int64 $bytes -}}
{{- end -}}
