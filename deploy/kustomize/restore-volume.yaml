---
# The first voter's claim, as its StatefulSet would create it. The restore job uses it first, so the volume is
# provisioned in the zone of the backups.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-rookery-0
  # Kept when restore.enabled is unset again.
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.12.0
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
