---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: rookery
  namespace: rookery
  labels:
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: rookery
      app.kubernetes.io/instance: rookery
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: mqtts}
    - ports:
        - {port: api}
    - ports:
        - {port: peer}
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: rookery
              app.kubernetes.io/instance: rookery
    - ports:
        - {port: ops}
      from:
        - namespaceSelector: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: rookery-voter
  namespace: rookery
  labels:
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: rookery
      app.kubernetes.io/instance: rookery
      app.kubernetes.io/component: voter
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: rookery-edge
  namespace: rookery
  labels:
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: rookery
      app.kubernetes.io/instance: rookery
      app.kubernetes.io/component: edge
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: rookery
  namespace: rookery
  labels:
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
---
# The nodes record here that their cluster exists. After that, a pod with an empty volume joins the cluster and never
# bootstraps a second one.
apiVersion: v1
kind: ConfigMap
metadata:
  name: rookery-cluster
  # Kept on uninstall, like the volumes.
  namespace: rookery
  labels:
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
  annotations:
    helm.sh/resource-policy: keep
    rookery/key: cluster-1
---
# A terminating pod reads the replica count of its StatefulSet, and leaves the cluster only on a scale-down.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: rookery
  namespace: rookery
  labels:
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [rookery, rookery-edge]
    verbs: [get]
  # The ConfigMap in which the nodes record that their cluster exists.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [rookery-cluster]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: rookery
  namespace: rookery
  labels:
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: rookery
subjects:
  - kind: ServiceAccount
    name: rookery
    namespace: rookery
---
# DNS names for peer connections. Includes unready pods, because none is ready while the cluster forms.
apiVersion: v1
kind: Service
metadata:
  name: rookery-peers
  namespace: rookery
  labels:
    app.kubernetes.io/component: peers
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: rookery
    app.kubernetes.io/instance: rookery
  ports:
    - {name: peer, port: 8550, targetPort: peer}
    - {name: ops, port: 8080, targetPort: ops}
---
# One name for all voters, through which a node with an empty volume finds its cluster. It excludes edge nodes, because
# a cluster bootstraps only if all responding nodes expect the same number of voters.
apiVersion: v1
kind: Service
metadata:
  name: rookery-voters
  namespace: rookery
  labels:
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: rookery
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/component: voter
  ports:
    - {name: peer, port: 8550, targetPort: peer}
---
apiVersion: v1
kind: Service
metadata:
  name: rookery
  namespace: rookery
  labels:
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: rookery
    app.kubernetes.io/instance: rookery
  ports:
    - name: mqtts
      port: 8883
      targetPort: mqtts
---
apiVersion: v1
kind: Service
metadata:
  name: rookery-api
  namespace: rookery
  labels:
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: rookery
    app.kubernetes.io/instance: rookery
  ports:
    - name: api
      port: 443
      targetPort: api
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: rookery
  namespace: rookery
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
  annotations:
    rookery/replicas-by-values: "3"
spec:
  replicas: 3
  serviceName: rookery-peers
  # The pods must start together, because none is ready until the cluster has a quorum.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: rookery
      app.kubernetes.io/instance: rookery
      app.kubernetes.io/component: voter
  template:
    metadata:
      # Omits the chart version, so that a chart upgrade alone does not restart the pods.
      labels:
        app.kubernetes.io/component: voter
        app.kubernetes.io/instance: rookery
        app.kubernetes.io/name: rookery
    spec:
      serviceAccountName: rookery
      terminationGracePeriodSeconds: 300
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: rookery
              app.kubernetes.io/instance: rookery
              app.kubernetes.io/component: voter
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          # Spread the voters, because two on one machine would fail together.
          whenUnsatisfiable: DoNotSchedule
          # Machines that accept no pods, such as a tainted control plane, do not count toward the skew.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: rookery
              app.kubernetes.io/instance: rookery
              app.kubernetes.io/component: voter
      containers:
        - name: rookery
          image: "rookery:0.12.0"
          imagePullPolicy: IfNotPresent
          command: [rookery]
          args:
            - serve
            - --node-name=$(POD_NAME)
            - --data-dir=/var/lib/rookery
            - --mqtts=0.0.0.0:8883
            - --api=0.0.0.0:8443
            - --ops=0.0.0.0:8080
            - --peer=0.0.0.0:8550
            - --advertise-peer=$(POD_NAME).rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550
            - --join=rookery-0.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-1.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-2.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-voters.$(POD_NAMESPACE).svc.cluster.local:8550
            - --expect-voters=3
            - --join-secret-file=/etc/rookery/secrets/join.secret
            - --admin-token-file=/etc/rookery/secrets/admin.token
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: "metadata.name"}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: "metadata.namespace"}}}
            - {name: ROOKERY_QUEUES__ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: ROOKERY_CA_FILE, value: "/etc/rookery/tls/tls.crt"}
            - {name: ROOKERY_CLUSTER__JOIN, value: "rookery-0.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-1.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-2.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-voters.$(POD_NAMESPACE).svc.cluster.local:8550"}
            - {name: ROOKERY_CLUSTER__KUBERNETES_RECORD, value: "rookery-cluster/cluster-1"}
            - {name: ROOKERY_CLUSTER__VOTERS, value: "5"}
            - {name: ROOKERY_DATA_DIR, value: "/var/lib/rookery"}
            - {name: ROOKERY_ENDPOINT, value: "127.0.0.1:8443"}
            - {name: ROOKERY_LOG_ONLY, value: "true"}
            - {name: ROOKERY_LOG__FORMAT, value: "json"}
            - {name: ROOKERY_NODE__DRAIN_RATE, value: "500"}
            - {name: ROOKERY_PRE_STOP_S, value: "270"}
            - {name: ROOKERY_SECURITY__TLS_CERT, value: "/etc/rookery/tls/tls.crt"}
            - {name: ROOKERY_SECURITY__TLS_KEY, value: "/etc/rookery/tls/tls.key"}
            - {name: ROOKERY_TOKEN_FILE, value: "/etc/rookery/secrets/admin.token"}
          ports:
            - {name: mqtts, containerPort: 8883}
            - {name: api, containerPort: 8443}
            - {name: ops, containerPort: 8080}
            - {name: peer, containerPort: 8550}
          # Succeeds once the node has opened its log. Replaying a long log takes time.
          startupProbe:
            httpGet: {path: /livez, port: ops}
            periodSeconds: 1
            failureThreshold: 600
          # Fails if the process is stuck. It never depends on other nodes.
          livenessProbe:
            httpGet: {path: /livez, port: ops}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
            # A stuck process cannot drain, so its preStop hook does not get the pod's whole grace period.
            terminationGracePeriodSeconds: 30
          # Ready means that the node is a member, holds a lease and is not draining.
          # Its queue replicas must have caught up too, so rolling updates and evictions wait for them.
          readinessProbe:
            httpGet: {path: "/readyz?replicas", port: ops}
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
                  - --rate=500
                  - --timeout=270
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 250m
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/rookery}
            - {name: secrets, mountPath: /etc/rookery/secrets, readOnly: true}
            - {name: tls, mountPath: /etc/rookery/tls, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: rookery-secrets, defaultMode: 0440}
        - name: tls
          secret: {secretName: rookery-tls, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: rookery-edge
  namespace: rookery
  labels:
    app.kubernetes.io/component: edge
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
  annotations:
    rookery/replicas-by-values: "0"
spec:
  replicas: 0
  serviceName: rookery-peers
  # The pods must start together, because none is ready until the cluster has a quorum.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: rookery
      app.kubernetes.io/instance: rookery
      app.kubernetes.io/component: edge
  template:
    metadata:
      # Omits the chart version, so that a chart upgrade alone does not restart the pods.
      labels:
        app.kubernetes.io/component: edge
        app.kubernetes.io/instance: rookery
        app.kubernetes.io/name: rookery
    spec:
      serviceAccountName: rookery
      terminationGracePeriodSeconds: 300
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: rookery
              app.kubernetes.io/instance: rookery
              app.kubernetes.io/component: edge
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          # Spread the voters, because two on one machine would fail together.
          whenUnsatisfiable: ScheduleAnyway
          # Machines that accept no pods, such as a tainted control plane, do not count toward the skew.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: rookery
              app.kubernetes.io/instance: rookery
              app.kubernetes.io/component: edge
      containers:
        - name: rookery
          image: "rookery:0.12.0"
          imagePullPolicy: IfNotPresent
          command: [rookery]
          args:
            - serve
            - --node-name=$(POD_NAME)
            - --data-dir=/var/lib/rookery
            - --mqtts=0.0.0.0:8883
            - --api=0.0.0.0:8443
            - --ops=0.0.0.0:8080
            - --peer=0.0.0.0:8550
            - --advertise-peer=$(POD_NAME).rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550
            - --join=rookery-0.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-1.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-2.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-voters.$(POD_NAMESPACE).svc.cluster.local:8550
            - --join-secret-file=/etc/rookery/secrets/join.secret
            - --admin-token-file=/etc/rookery/secrets/admin.token
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: "metadata.name"}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: "metadata.namespace"}}}
            - {name: ROOKERY_CA_FILE, value: "/etc/rookery/tls/tls.crt"}
            - {name: ROOKERY_CLUSTER__JOIN, value: "rookery-0.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-1.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-2.rookery-peers.$(POD_NAMESPACE).svc.cluster.local:8550,rookery-voters.$(POD_NAMESPACE).svc.cluster.local:8550"}
            - {name: ROOKERY_CLUSTER__VOTE, value: "false"}
            - {name: ROOKERY_DATA_DIR, value: "/var/lib/rookery"}
            - {name: ROOKERY_ENDPOINT, value: "127.0.0.1:8443"}
            - {name: ROOKERY_LOG_ONLY, value: "true"}
            - {name: ROOKERY_LOG__FORMAT, value: "json"}
            - {name: ROOKERY_NODE__DRAIN_RATE, value: "500"}
            - {name: ROOKERY_PRE_STOP_S, value: "270"}
            - {name: ROOKERY_SECURITY__TLS_CERT, value: "/etc/rookery/tls/tls.crt"}
            - {name: ROOKERY_SECURITY__TLS_KEY, value: "/etc/rookery/tls/tls.key"}
            - {name: ROOKERY_TOKEN_FILE, value: "/etc/rookery/secrets/admin.token"}
          ports:
            - {name: mqtts, containerPort: 8883}
            - {name: api, containerPort: 8443}
            - {name: ops, containerPort: 8080}
            - {name: peer, containerPort: 8550}
          # Succeeds once the node has opened its log. Replaying a long log takes time.
          startupProbe:
            httpGet: {path: /livez, port: ops}
            periodSeconds: 1
            failureThreshold: 600
          # Fails if the process is stuck. It never depends on other nodes.
          livenessProbe:
            httpGet: {path: /livez, port: ops}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
            # A stuck process cannot drain, so its preStop hook does not get the pod's whole grace period.
            terminationGracePeriodSeconds: 30
          # Ready means that the node is a member, holds a lease and is not draining.
          readinessProbe:
            httpGet: {path: "/readyz", port: ops}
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
                  - --rate=500
                  - --timeout=270
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/rookery}
            - {name: secrets, mountPath: /etc/rookery/secrets, readOnly: true}
            - {name: tls, mountPath: /etc/rookery/tls, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: rookery-secrets, defaultMode: 0440}
        - name: tls
          secret: {secretName: rookery-tls, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
