{{- $full := include "rookery.fullname" . -}}
{{- $staying := include "rookery.voters" . | int -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $full -}}
{{- $leaving := list -}}
{{- /* A StatefulSet that is scaled to 0 keeps its queue replicas. */ -}}
{{- if $staying -}}
{{- range $ordinal := untilStep $staying (dig "spec" "replicas" 0 $live | int) 1 -}}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $full $ordinal) -}}
{{- /* Skip unready pods, which may never have joined, and pods of releases without queues. */ -}}
{{- range dig "status" "conditions" list $pod -}}
{{- if and (eq .type "Ready") (eq .status "True") (contains "ROOKERY_QUEUES__ZONE" (toJson $pod.spec)) -}}
{{- $leaving = append $leaving $pod.metadata.name -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if $leaving }}
{{- $seconds := .Values.drain.evacuationSeconds | default 3600 | int }}
# Moves queue replicas off the pods that this upgrade removes. Their preStop hooks do that too, but only within the
# grace period.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $full }}-evacuate
  {{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "rookery.metadata" (dict "root" . "component" "evacuate" "annotations" $hook) | nindent 2 }}
spec:
  backoffLimit: 4
  activeDeadlineSeconds: {{ $seconds }}
  template:
    metadata: {{- include "rookery.jobPodMetadata" (dict "root" . "name" "evacuate") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "rookery.jobPod" . | nindent 6 }}
      containers:
        - name: evacuate
          {{- include "rookery.image" . | nindent 10 }}
          command: [rookery]
          # The evacuation expires, so that the nodes receive replicas again if the upgrade is abandoned.
          args: [node, evacuate, {{ join ", " $leaving }}, --timeout={{ $seconds }}, --duration={{ add $seconds (int .Values.drain.terminationGracePeriodSeconds) }}]
          env: {{- include "rookery.caller.env" . | nindent 12 }}
          {{- include "rookery.confined" . | nindent 10 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          volumeMounts: {{- include "rookery.caller.mounts" . | nindent 12 }}
      volumes: {{- include "rookery.caller.volumes" . | nindent 8 }}
{{- end }}
