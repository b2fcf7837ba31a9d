---
# Restores a backup into the first voter's volume, as the first node of a new cluster.
apiVersion: batch/v1
kind: Job
metadata:
  name: rookery-restore
  labels:
    app.kubernetes.io/component: restore
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
  annotations:
    rookery/checksum: e52270955722ec4f
spec:
  # The first attempts can fail while the old node is still terminating.
  backoffLimit: 6
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: rookery
        app.kubernetes.io/name: rookery-restore
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: restore
          image: "rookery:0.12.0"
          imagePullPolicy: IfNotPresent
          command: [rookery]
          args: [backup, restore, "/backups", --to=/var/lib/rookery, --replace]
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
              cpu: 100m
              memory: 256Mi
          volumeMounts:
            - {name: data, mountPath: /var/lib/rookery}
            - {name: backups, mountPath: /backups, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-rookery-0}
        - name: backups
          persistentVolumeClaim: {claimName: rookery-backups}
