---
# The first voter's claim, as its StatefulSet would make it. The job that restores is the first to use it, so the volume is made in
# the zone of the backups.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-rookery-0
  # It stays when the restore is switched off.
  labels:
    app.kubernetes.io/component: voter
    app.kubernetes.io/instance: rookery
    app.kubernetes.io/name: rookery
    app.kubernetes.io/version: 0.5.0
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
