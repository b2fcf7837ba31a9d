"""Manifests that were rendered without access to the cluster: those for Kustomize, and those of `helm template`."""

CERTIFICATES = """
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=ca -keyout ca.key -out ca.crt \\
        -addext keyUsage=critical,keyCertSign,cRLSign
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=mqtt -CA ca.crt -CAkey ca.key \\
        -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:mqtt.example.com -keyout tls.key -out tls.crt
"""


def applies(release):
    release.run(f"cd deploy/kustomize/base; openssl rand -hex 32 > admin.token; openssl rand -hex 32 > join.secret {CERTIFICATES}")
    release.type("kubectl apply -k")
    release.settles(voters=3)
    release.remove()


def a_template_applies_repeatedly(release):
    """As Argo CD does on every sync."""
    release.run(CERTIFICATES)
    release.type("create secret generic rookery-own")
    release.type("helm template rookery")
    release.settles(voters=3)
    before = release.pod_ids()
    release.type("helm template rookery")
    release.rolls_out()
    assert release.pod_ids() == before
    release.remove()
