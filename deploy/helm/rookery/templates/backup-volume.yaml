{{- $full := include "rookery.fullname" . -}}
{{- /* `--reuse-values` does not add the defaults of a newer chart. */ -}}
{{- $files := .Values.backup.files | default dict -}}
{{- with .Values.backup }}
{{- if and (or .enabled $files.enabled) (not .existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $full }}-backups
  # Backups outlive the release.
  {{- include "rookery.metadata" (dict "root" $ "component" "backup" "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
spec: {{- include "rookery.claim" . | nindent 2 }}
{{- end }}
{{- if $files.enabled }}
---
# `kubectl cp` needs a running pod with tar, which Rookery's image does not have.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $full }}-files
  namespace: {{ toYaml $.Release.Namespace }}
  {{- include "rookery.jobPodMetadata" (dict "root" $ "name" "files") | nindent 2 }}
spec:
  # `sleep` ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  {{- /* A pod's spec is immutable, so an existing pod keeps its placement and security contexts. */}}
  {{- $live := (lookup "v1" "Pod" $.Release.Namespace (printf "%s-files" $full)).spec }}
  {{- if $live }}
  {{- pick $live "automountServiceAccountToken" "enableServiceLinks" "securityContext" "imagePullSecrets"
      "nodeSelector" "tolerations" "affinity" "priorityClassName" | toYaml | nindent 2 }}
  {{- else }}
  {{- include "rookery.jobPod" $ | nindent 2 }}
  {{- end }}
  containers:
    - name: files
      image: {{ $files.image | default "busybox:1.37" | quote }}
      command: [sleep, "2147483647"]
      workingDir: /backups
      {{- range ($live).containers }}
      {{- if eq .name "files" }}{{ pick . "securityContext" | toYaml | nindent 6 }}{{ end }}
      {{- else }}
      {{- include "rookery.confined" $ | nindent 6 }}
      {{- end }}
      resources:
        requests: {cpu: 10m, memory: 16Mi}
        limits: {memory: 256Mi}
      volumeMounts:
        - {name: backups, mountPath: /backups}
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: {{ include "rookery.backupClaimName" $ }}}
{{- end }}
{{- end }}
