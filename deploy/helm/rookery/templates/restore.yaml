{{- with .Values.restore }}
{{- if .enabled }}
{{- $full := include "rookery.fullname" $ -}}
{{- $backup := $.Values.backup -}}
{{- $voters := include "rookery.voters" $ -}}
{{- $edge := include "rookery.replicas" (dict "root" $ "component" "edge" "suffix" "-edge" "nodes" $.Values.edge) -}}
{{- if or (ne $voters "0") (not (has $edge (list "0" ""))) }}
{{- fail (printf "restore.enabled needs a cluster that is stopped: there are %s voters and %s edge nodes" $voters $edge) }}
{{- end }}
# Makes the volume of the first voter that of the first node of a new cluster.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $full }}-restore
  labels: {{- include "rookery.labels" $ | nindent 4 }}
    app.kubernetes.io/component: restore
spec:
  # The first attempts may find that the node has not ended yet.
  backoffLimit: 6
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $full }}-restore
        app.kubernetes.io/instance: {{ $.Release.Name }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "rookery.pod" $ | nindent 6 }}
      containers:
        - name: restore
          {{- include "rookery.image" $ | nindent 10 }}
          command: [rookery]
          args: [backup, restore, {{ printf "/backups/%s" (.file | default "") | trimSuffix "/" | quote }}, --to=/var/lib/rookery, --replace]
          {{- if $backup.keySecret }}
          env:
            - {name: ROOKERY_BACKUP_KEY_FILE, value: /etc/rookery/backup/backup.key}
          {{- end }}
          {{- include "rookery.confined" . | nindent 10 }}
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
