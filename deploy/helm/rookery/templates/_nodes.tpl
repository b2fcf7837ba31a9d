{{- /* The StatefulSet of one kind of node. .component is voter or edge, and .nodes is its values. */ -}}
{{- define "rookery.nodes" -}}
{{- $root := .root -}}
{{- $full := include "rookery.fullname" $root -}}
{{- $values := $root.Values -}}
{{- $isVoter := eq .component "voter" -}}
{{- $isPersistent := or (not $isVoter) .nodes.persistence.enabled -}}
{{- $listen := $values.listen -}}
{{- $grace := int $values.drain.terminationGracePeriodSeconds -}}
{{- $replicas := include "rookery.replicas" . | fromJson -}}
{{- $annotations := dict "rookery/replicas-by-values" $replicas.byValues -}}
{{- if $replicas.isOmitted }}{{ $_ := set $annotations "rookery/replicas-owner" "autoscaler" }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $full }}{{ .suffix }}
  {{- include "rookery.metadata" (dict "root" $root "component" .component "annotations" $annotations) | nindent 2 }}
spec:
  {{- if not $replicas.isOmitted }}
  replicas: {{ $replicas.count }}
  {{- end }}
  serviceName: {{ $full }}-peers
  # The pods must start together, because none is ready until the cluster has a quorum.
  podManagementPolicy: Parallel
  {{- with include "rookery.keptUpdateStrategy" (dict "root" $root "name" (print $full .suffix)) }}
  updateStrategy: {{ . }}
  {{- end }}
  minReadySeconds: 10
  {{- if $isPersistent }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    {{- if and $isVoter (eq (.nodes.replicas | int) 0) }}
    # With zero voters the cluster is stopped, and its volumes hold the only copy of the data.
    {{- end }}
    whenScaled: {{ ternary "Retain" .nodes.persistence.whenScaled (and $isVoter (eq (.nodes.replicas | int) 0)) }}
  {{- end }}
  selector:
    matchLabels: {{- include "rookery.selector" $root | nindent 6 }}
      app.kubernetes.io/component: {{ .component }}
  template:
    metadata:
      # Omits the chart version, so that a chart upgrade alone does not restart the pods.
      {{- $labels := set (include "rookery.selector" $root | fromYaml) "app.kubernetes.io/component" .component }}
      {{- include "rookery.podMetadata" (dict "root" $root "pod" .nodes "labels" $labels) | nindent 6 }}
    spec:
      serviceAccountName: {{ $full }}
      terminationGracePeriodSeconds: {{ $grace }}
      {{- include "rookery.pod" (dict "root" $root "pod" .nodes) | nindent 6 }}
      topologySpreadConstraints:
        {{- with .nodes.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "rookery.selector" $root | nindent 14 }}
              app.kubernetes.io/component: {{ .component }}
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          # Spread the voters, because two on one machine would fail together.
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" $isVoter }}
          # Machines that accept no pods, such as a tainted control plane, do not count toward the skew.
          nodeTaintsPolicy: Honor
          {{- if and $isVoter (gt (int .nodes.minMachines) 1) }}
          minDomains: {{ int .nodes.minMachines }}
          {{- end }}
          labelSelector:
            matchLabels: {{- include "rookery.selector" $root | nindent 14 }}
              app.kubernetes.io/component: {{ .component }}
        {{- end }}
      containers:
        - name: rookery
          {{- include "rookery.image" $root | nindent 10 }}
          command: [rookery]
          args:
            - serve
            - --node-name=$(POD_NAME)
            - --data-dir=/var/lib/rookery
            - --mqtts={{ $listen }}:8883
            {{- if $values.mqtt.plain.enabled }}
            - --mqtt={{ $listen }}:1883
            {{- end }}
            - --api={{ $listen }}:8443
            - --ops={{ $listen }}:8080
            - --peer={{ $listen }}:8550
            - --advertise-peer=$(POD_NAME).{{ $full }}-peers.$(POD_NAMESPACE).svc.{{ $values.clusterDomain }}:8550
            - --join={{ include "rookery.join" $root }}
            {{- if $isVoter }}
            - --expect-voters={{ ternary 1 3 (eq (.nodes.replicas | int) 1) }}
            {{- end }}
            - --join-secret-file=/etc/rookery/secrets/join.secret
            - --admin-token-file=/etc/rookery/secrets/admin.token
          env: {{- include "rookery.environment" . | nindent 12 }}
            {{- with .nodes.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: mqtts, containerPort: 8883}
            {{- if $values.mqtt.plain.enabled }}
            - {name: mqtt, containerPort: 1883}
            {{- end }}
            - {name: api, containerPort: 8443}
            - {name: ops, containerPort: 8080}
            - {name: peer, containerPort: 8550}
          # Succeeds once the node has opened its log. Replaying a long log takes time.
          startupProbe:
            httpGet: {path: /livez, port: ops}
            periodSeconds: 1
            failureThreshold: {{ mul 5 $values.startup.failureThreshold }}
          # Fails if the process is stuck. It never depends on other nodes.
          livenessProbe:
            httpGet: {path: /livez, port: ops}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
            # A stuck process cannot drain, so its preStop hook does not get the pod's whole grace period.
            terminationGracePeriodSeconds: {{ max 1 (min 30 $grace) }}
          # Ready means that the node is a member, holds a lease and is not draining.
          {{- if $isVoter }}
          # Its queue replicas must have caught up too, so rolling updates and evictions wait for them.
          {{- end }}
          readinessProbe:
            httpGet: {path: {{ ternary "/readyz?replicas" "/readyz" $isVoter | quote }}, port: ops}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 4
          lifecycle:
            preStop:
              exec:
                command:
                  - rookery
                  - node
                  - leave
                  - --if-scaled-down
                  - --rate={{ $values.drain.sessionsPerSecond }}
                  - --timeout={{ include "rookery.preStopSeconds" $root }}
          {{- include "rookery.confined" $root | nindent 10 }}
          {{- with .nodes.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/rookery}
            - {name: secrets, mountPath: /etc/rookery/secrets, readOnly: true}
            - {name: tls, mountPath: /etc/rookery/tls, readOnly: true}
            {{- with .nodes.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: secrets
          secret: {secretName: {{ include "rookery.secretName" $root }}, defaultMode: 0440}
        - name: tls
          secret: {secretName: {{ include "rookery.tlsSecretName" $root }}, defaultMode: 0440}
        {{- with .nodes.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not $isPersistent }}
        - name: data
          emptyDir: {}
        {{- end }}
  {{- if $isPersistent }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "rookery.claim" .nodes.persistence | nindent 8 }}
  {{- end }}
{{- end -}}

{{- /* How long the preStop hook may drain a node. */ -}}
{{- define "rookery.preStopSeconds" -}}
{{- $grace := int .Values.drain.terminationGracePeriodSeconds -}}
{{- max (sub $grace 30) (div $grace 2) 1 -}}
{{- end -}}

{{- /* The update strategy is the operator's, so the chart normally omits it. Kubernetes then defaults to a rolling update
with a partition, without which a deleted pod can return in the old revision. But a three-way merge resets a field that
the last revision had, and would roll pods that the operator holds back. So this repeats a changed strategy of the
StatefulSet .name, unless Helm uses server-side apply, which leaves the operator's fields alone. */ -}}
{{- define "rookery.keptUpdateStrategy" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .root.Release.Namespace .name -}}
{{- $strategy := dig "spec" "updateStrategy" dict $live -}}
{{- $isChanged := or (eq (dig "type" "" $strategy) "OnDelete") (dig "rollingUpdate" "partition" 0 $strategy)
    (ne (dig "rollingUpdate" "maxUnavailable" 1 $strategy | toString) "1") -}}
{{- if and $isChanged (not (include "rookery.applier" (dict "root" .root "live" $live))) -}}
{{- toJson $strategy -}}
{{- end -}}
{{- end -}}
