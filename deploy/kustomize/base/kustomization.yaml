# kubectl apply -k deploy/kustomize/base, after making the files below; see docs/operations/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: rookery
resources:
  - rookery.yaml
# Scale here: applying puts back what `kubectl scale` has changed.
replicas:
  - {name: rookery, count: 3}
  - {name: rookery-edge, count: 0}
images:
  - name: rookery
    newName: rookery
    newTag: 0.12.0
generatorOptions:
  # The name stays the same when the content changes, so that new secrets restart no node.
  disableNameSuffixHash: true
secretGenerator:
  - name: rookery-secrets
    files: [admin.token, join.secret]
  - name: rookery-tls
    type: kubernetes.io/tls
    files: [tls.crt, tls.key, ca.crt]
