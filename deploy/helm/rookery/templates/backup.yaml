{{- /* The pod that makes a backup. */ -}}
{{- define "rookery.backupPod" -}}
{{- $backup := .root.Values.backup -}}
metadata: {{- include "rookery.jobPodMetadata" (dict "root" .root "name" "backup") | nindent 2 }}
spec:
  restartPolicy: {{ .restartPolicy }}
  {{- include "rookery.jobPod" .root | nindent 2 }}
  containers:
    - name: backup
      {{- include "rookery.image" .root | nindent 6 }}
      command: [rookery]
      args: [backup, create, --directory=/backups, --keep={{ $backup.keep }}, {{ if .queues }}--queues-timeout=5h{{ else }}--queues=false{{ end }}]
      env: {{- include "rookery.caller.env" .root | nindent 8 }}
        {{- if $backup.keySecret }}
        - {name: ROOKERY_BACKUP_KEY_FILE, value: /etc/rookery/backup/backup.key}
        {{- end }}
      {{- include "rookery.confined" .root | nindent 6 }}
      {{- with $backup.resources }}
      resources: {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts: {{- include "rookery.caller.mounts" . | nindent 8 }}
        - {name: backups, mountPath: /backups}
        - {name: scratch, mountPath: /tmp}
        {{- if $backup.keySecret }}
        - {name: key, mountPath: /etc/rookery/backup, readOnly: true}
        {{- end }}
  volumes: {{- include "rookery.caller.volumes" .root | nindent 4 }}
    - name: backups
      persistentVolumeClaim: {claimName: {{ include "rookery.backupClaimName" .root }}}
    # Holds the plaintext if the backup volume cannot read a file that is being written.
    - name: scratch
      emptyDir: {}
    {{- with $backup.keySecret }}
    - name: key
      secret: {secretName: {{ . }}, defaultMode: 0440}
    {{- end }}
{{- end -}}

{{- if .Values.backup.enabled }}
{{- $full := include "rookery.fullname" . }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $full }}-backup
  {{- include "rookery.metadata" (dict "root" . "component" "backup") | nindent 2 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      # Long enough for a new token or certificate to reach the nodes.
      backoffLimit: 5
      # The backup was written without its queues. Each retry would only rotate an older backup out.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes: {containerName: backup, operator: In, values: [4]}
            # The schema of Kubernetes 1.27 requires this field.
            onPodConditions: []
      # An hour more than --queues-timeout, so that slow queues still leave a backup of everything else.
      activeDeadlineSeconds: 21600
      template: {{- include "rookery.backupPod" (dict "root" . "restartPolicy" "Never" "queues" .Values.backup.queues) | nindent 8 }}
{{- $isScheduled := lookup "batch/v1" "CronJob" .Release.Namespace (printf "%s-backup" $full) }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "rookery.backupClaimName" .) }}
{{- $isBound := eq (dig "status" "phase" "" $claim) "Bound" }}
{{- if and (ne (include "rookery.voters" .) "0") (not (and $isScheduled $isBound)) }}
{{- $pod := include "rookery.backupPod" (dict "root" . "restartPolicy" "OnFailure" "queues" false) }}
---
# An initial backup verifies the setup. It also binds the claim: most storage classes bind only when a pod uses the
# claim, and `helm --wait` waits for that. It omits the queues, so that a large backlog cannot fail an upgrade.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's pod template is immutable, so the name changes with the template.
  name: {{ $full }}-backup-first-{{ sha256sum $pod | trunc 5 }}
  {{- include "rookery.metadata" (dict "root" . "component" "backup") | nindent 2 }}
spec:
  # The cluster may still be forming.
  backoffLimit: 10
  activeDeadlineSeconds: 3600
  template: {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
