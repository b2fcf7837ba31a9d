"""The plain manifests start a cluster."""


def applies(release):
    release.run("""
        cd deploy/kustomize/base
        openssl rand -hex 32 > admin.token; openssl rand -hex 32 > join.secret
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=ca -keyout ca.key -out ca.crt
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=mqtt -CA ca.crt -CAkey ca.key \\
            -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:mqtt.example.com -keyout tls.key -out tls.crt
    """)
    release.type("kubectl apply -k")
    release.settles(voters=3)
    release.remove()
