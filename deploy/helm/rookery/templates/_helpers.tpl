{{- /* `helm upgrade --reuse-values` does not add the defaults of a newer chart, so every template must work without
the values that the previous release lacked. */ -}}

{{- define "rookery.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- if contains $name .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "rookery.selector" -}}
app.kubernetes.io/name: {{ default .Chart.Name .Values.nameOverride }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- /* The metadata of an object, except its name. .component, .labels and .annotations are optional. */ -}}
{{- define "rookery.metadata" -}}
{{- $root := .root -}}
{{- $own := include "rookery.selector" $root | fromYaml -}}
{{- $_ := set $own "app.kubernetes.io/version" $root.Chart.AppVersion -}}
{{- $_ = set $own "app.kubernetes.io/managed-by" $root.Release.Service -}}
{{- $_ = set $own "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") -}}
{{- with .component }}{{ $_ = set $own "app.kubernetes.io/component" . }}{{ end -}}
namespace: {{ toYaml $root.Release.Namespace }}
labels: {{- include "rookery.strings" (list $root.Values.commonLabels $own .labels) | nindent 2 }}
{{- with include "rookery.strings" (list $root.Values.commonAnnotations .annotations) }}
annotations: {{- . | nindent 2 }}
{{- end }}
{{- end -}}

{{- /* A value as the operator wrote it. Go would print 1048576 from a values file as 1.048576e+06. */ -}}
{{- define "rookery.text" -}}
{{- if kindIs "string" . }}{{ . }}{{ else if not (kindIs "invalid" .) }}{{ toRawJson . }}{{ end -}}
{{- end -}}

{{- /* Merges a list of maps into YAML. Later maps replace whole fields, and null removes a field. */ -}}
{{- define "rookery.override" -}}
{{- $merged := dict -}}
{{- range compact . -}}
{{- range $key, $value := . -}}
{{- $_ := set $merged $key $value -}}
{{- if kindIs "invalid" $value }}{{ $_ = unset $merged $key }}{{ end -}}
{{- end -}}
{{- end -}}
{{- toYaml $merged -}}
{{- end -}}

{{- /* The same for labels and annotations, whose values must be strings. Empty if there are none. */ -}}
{{- define "rookery.strings" -}}
{{- $strings := dict -}}
{{- range $key, $value := include "rookery.override" . | fromYaml -}}
{{- $_ := set $strings $key (include "rookery.text" $value) -}}
{{- end -}}
{{- with $strings }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{- define "rookery.secretName" -}}
{{- .Values.secrets.existingSecret | default (printf "%s-secrets" (include "rookery.fullname" .)) -}}
{{- end -}}

{{- define "rookery.tlsSecretName" -}}
{{- .Values.tls.secretName | default (printf "%s-tls" (include "rookery.fullname" .)) -}}
{{- end -}}

{{- /* Non-empty if `lookup` can reach the cluster. It cannot in `helm template` and Argo CD. */ -}}
{{- define "rookery.seesCluster" -}}
{{- if lookup "v1" "ServiceAccount" .Release.Namespace "default" -}}
true
{{- else if lookup "v1" "Namespace" "" "kube-system" -}}
true
{{- end -}}
{{- end -}}

{{- /* Fails if the chart cannot look up existing secrets, unless secrets.generate is set. Otherwise every
rendering would replace the secrets that nodes and devices trust. */ -}}
{{- define "rookery.mayGenerate" -}}
{{- if not .Values.secrets.generate -}}
{{- if not (include "rookery.seesCluster" .) -}}
{{- fail "this rendering cannot see the cluster, so it would make new secrets each time, and devices would no longer trust the nodes. Make the secrets once and name them in secrets.existingSecret and tls.secretName (docs/operations/kubernetes.md has the commands), or set secrets.generate=true to have new ones with each rendering" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Annotations for a secret that the chart generates once and then leaves to the operator. A hook belongs to
no revision, so `helm rollback` cannot restore a secret that was replaced. */ -}}
{{- define "rookery.madeOnce" -}}
helm.sh/resource-policy: keep
{{- if include "rookery.seesCluster" . }}
helm.sh/hook: pre-install,pre-upgrade
{{- end }}
{{- end -}}

{{- /* The addresses that a new node joins: the first voters by name, and a Service for all voters, because the
values do not reflect `kubectl scale`. The list changes, and restarts the pods, only when you scale to or from
one voter. */ -}}
{{- define "rookery.join" -}}
{{- $full := include "rookery.fullname" . -}}
{{- $rest := printf "$(POD_NAMESPACE).svc.%s:8550" .Values.clusterDomain -}}
{{- range $ordinal := until (ternary 1 3 (eq (.Values.voters.replicas | int) 1)) -}}
{{- printf "%s-%d.%s-peers.%s," $full $ordinal $full $rest -}}
{{- end -}}
{{- printf "%s-voters.%s" $full $rest -}}
{{- end -}}

{{- define "rookery.image" -}}
image: "{{ .Values.image.repository }}:{{ include "rookery.text" (.Values.image.tag | default .Chart.AppVersion) }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end -}}

{{- /* The spec of a PersistentVolumeClaim, from values with size and storageClass. */ -}}
{{- define "rookery.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ . }}
{{- end }}
resources:
  requests: {storage: {{ include "rookery.text" .size }}}
{{- end -}}

{{- define "rookery.backupClaimName" -}}
{{- .Values.backup.existingClaim | default (printf "%s-backups" (include "rookery.fullname" .)) -}}
{{- end -}}

{{- /* The ConfigMap key under which the nodes record their cluster. If an installation finds no volumes of an
earlier one, it uses the next key, which allows it to bootstrap a new cluster. */ -}}
{{- define "rookery.recordKey" -}}
{{- $record := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-cluster" (include "rookery.fullname" .)) -}}
{{- $key := dig "metadata" "annotations" "rookery/key" "cluster-1" $record -}}
{{- if and .Release.IsInstall (dig "data" $key "" $record) -}}
{{- $ofNodes := printf "^data-%s(-edge)?-[0-9]+$" (include "rookery.fullname" .) -}}
{{- $hasVolumes := false -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- $hasVolumes = or $hasVolumes (regexMatch $ofNodes .metadata.name) -}}
{{- end -}}
{{- if not $hasVolumes -}}
{{- $key = printf "cluster-%d" (trimPrefix "cluster-" $key | int | add1) -}}
{{- end -}}
{{- end -}}
{{- $key -}}
{{- end -}}
