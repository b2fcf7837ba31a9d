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

{{- define "rookery.labels" -}}
{{ include "rookery.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}

{{- define "rookery.secretName" -}}
{{- .Values.secrets.existingSecret | default (printf "%s-secrets" (include "rookery.fullname" .)) -}}
{{- end -}}

{{- define "rookery.tlsSecretName" -}}
{{- .Values.tls.secretName | default (printf "%s-tls" (include "rookery.fullname" .)) -}}
{{- end -}}

{{- /* How many nodes a set has. What `kubectl scale` or an autoscaler has set stays, until the values ask for another number than
they did before. Empty where an autoscaler decides and nothing is known of the cluster. */ -}}
{{- define "rookery.replicas" -}}
{{- $isScaled := and (eq .component "edge") .root.Values.edge.autoscaling.enabled -}}
{{- $name := printf "%s%s" (include "rookery.fullname" .root) .suffix -}}
{{- $live := lookup "apps/v1" "StatefulSet" .root.Release.Namespace $name -}}
{{- $before := dig "metadata" "annotations" "rookery/replicas-by-values" "" $live -}}
{{- if and $live (or $isScaled (eq $before (toString .nodes.replicas))) -}}
{{- $live.spec.replicas -}}
{{- else if not $isScaled -}}
{{- .nodes.replicas -}}
{{- end -}}
{{- end -}}

{{- /* Not empty unless the rendering is blind, as those of `helm template` and Argo CD are. */ -}}
{{- define "rookery.seesCluster" -}}
{{- if lookup "v1" "ServiceAccount" .Release.Namespace "default" -}}
true
{{- else if lookup "v1" "Namespace" "" "kube-system" -}}
true
{{- end -}}
{{- end -}}

{{- /* Stops a blind rendering that would make new secrets without being told: each would replace those that the nodes and the
devices trust. */ -}}
{{- define "rookery.mayGenerate" -}}
{{- if not .Values.secrets.generate -}}
{{- if not (include "rookery.seesCluster" .) -}}
{{- fail "this rendering cannot see the cluster, so it would make new secrets each time, and devices would no longer trust the nodes. Make the secrets once and name them in secrets.existingSecret and tls.secretName (deploy/README.md has the commands), or set secrets.generate=true to have new ones with each rendering" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* The annotations of a secret that the chart makes once, and that is the operator's from then on. As a hook it is no part of
any revision, so `helm rollback` cannot bring back what was replaced. */ -}}
{{- define "rookery.madeOnce" -}}
helm.sh/resource-policy: keep
{{- if include "rookery.seesCluster" . }}
helm.sh/hook: pre-install,pre-upgrade
{{- end }}
{{- end -}}

{{- /* Where nodes find their cluster on their first start: the first voters, and through a Service all others, which the
values know nothing of after `kubectl scale`. Only a change to or from one voter changes the list, and restarts pods. */ -}}
{{- define "rookery.join" -}}
{{- $full := include "rookery.fullname" . -}}
{{- $rest := printf "$(POD_NAMESPACE).svc.%s:8550" .Values.clusterDomain -}}
{{- range $ordinal := until (ternary 1 3 (eq (.Values.voters.replicas | int) 1)) -}}
{{- printf "%s-%d.%s-peers.%s," $full $ordinal $full $rest -}}
{{- end -}}
{{- printf "%s-voters.%s" $full $rest -}}
{{- end -}}

{{- define "rookery.image" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end -}}

{{- /* Empty if image.tag names a release before 0.3.0, which refuses to start with settings that it does not know. */ -}}
{{- define "rookery.isRecent" -}}
{{- if not (regexMatch "^v?0\\.[12]\\." (toString .Values.image.tag)) -}}
true
{{- end -}}
{{- end -}}

{{- /* What all pods have in common. With the next one, the restricted profile of the pod security standards. */ -}}
{{- define "rookery.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "rookery.confined" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{- /* The spec of a claim, from values with size and storageClass. */ -}}
{{- define "rookery.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end -}}

{{- define "rookery.backupClaimName" -}}
{{- .Values.backup.existingClaim | default (printf "%s-backups" (include "rookery.fullname" .)) -}}
{{- end -}}

{{- /* How many voters there are after this rendering. */ -}}
{{- define "rookery.voters" -}}
{{- include "rookery.replicas" (dict "root" . "component" "voter" "suffix" "" "nodes" .Values.voters) -}}
{{- end -}}

{{- /* The key under which the nodes note their cluster. An installation that finds no volume of an earlier one takes the next
key, and so may found a cluster again. */ -}}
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
