{{- with .Values.restore }}
{{- if .enabled }}
{{- $full := include "rookery.fullname" $ -}}
{{- $backup := $.Values.backup -}}
{{- $voters := include "rookery.voters" $ -}}
{{- $edge := include "rookery.edgeNodes" $ -}}
{{- if or (ne $voters "0") (ne $edge "0") }}
{{- fail (printf "restore.enabled needs a cluster that is stopped: there are %s voters and %s edge nodes" $voters $edge) }}
{{- end }}
{{- $inputs := list .file $backup.keySecret $backup.resources (include "rookery.jobPodMetadata" (dict "root" $ "name" "restore")) }}
{{- range list "rookery.image" "rookery.jobPod" "rookery.confined" "rookery.backupClaimName" }}
{{- $inputs = append $inputs (include . $) }}
{{- end }}
{{- /* The value is missing after `helm upgrade --reuse-values` from an earlier chart. */ -}}
{{- $discards := eq (toString .queues) "false" }}
{{- if $discards }}
{{- $inputs = append $inputs "--queues=false" }}
{{- end }}
{{- $checksum := toJson $inputs | sha256sum | trunc 16 }}
{{- $live := lookup "batch/v1" "Job" $.Release.Namespace (printf "%s-restore" $full) }}
{{- if ne (dig "metadata" "annotations" "rookery/checksum" $checksum $live) $checksum }}
{{- fail (printf "the job %s-restore exists with other values, and Kubernetes cannot change it. Delete the job to restore again, or set restore.enabled=false" $full) }}
{{- end }}
# Restores a backup into the first voter's volume, as the first node of a new cluster.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $full }}-restore
  {{- include "rookery.metadata" (dict "root" $ "component" "restore" "annotations" (dict "rookery/checksum" $checksum)) | nindent 2 }}
spec:
  # The first attempts can fail while the old node is still terminating.
  backoffLimit: 6
  template:
    metadata: {{- include "rookery.jobPodMetadata" (dict "root" $ "name" "restore") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "rookery.jobPod" $ | nindent 6 }}
      containers:
        - name: restore
          {{- include "rookery.image" $ | nindent 10 }}
          command: [rookery]
          args: [backup, restore, {{ printf "/backups/%s" (.file | default "") | trimSuffix "/" | quote }}, --to=/var/lib/rookery, --replace{{ if $discards }}, --queues=false{{ end }}]
          {{- if $backup.keySecret }}
          env:
            - {name: ROOKERY_BACKUP_KEY_FILE, value: /etc/rookery/backup/backup.key}
          {{- end }}
          {{- include "rookery.confined" $ | nindent 10 }}
          {{- with $backup.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/rookery}
            - {name: backups, mountPath: /backups, readOnly: true}
            {{- if $backup.keySecret }}
            - {name: key, mountPath: /etc/rookery/backup, readOnly: true}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $full }}-0}
        - name: backups
          persistentVolumeClaim: {claimName: {{ include "rookery.backupClaimName" $ }}}
        {{- with $backup.keySecret }}
        - name: key
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
{{- end }}
{{- end }}
