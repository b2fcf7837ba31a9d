"""Issuers and authenticators have the same connection settings as webhooks."""

import base64
import json

from plant import Plant
from receiver import Receiver
from stage import same

ISSUER = "/rookery/v1/issuers/company"
AUTHENTICATOR = "/rookery/v1/authenticators/legacy"
PROXY_PASSWORD = "Zq7wKx9Lm2"
# The public key of RFC 8037, appendix A.
KEY = {"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}


def proxy_and_plain_http(stage):
    # Both settings were refused. The proxy answers for the service, whose name is never resolved.
    url = "http://auth.invalid:8000"
    responses = {
        f"{url}/.well-known/openid-configuration": {"issuer": url, "jwks_uri": f"{url}/keys"},
        f"{url}/keys": {"keys": [KEY]},
        f"{url}/": {"result": "allow"},
    }
    receiver = Receiver(stage, lambda request: (200, {}, json.dumps(responses[request.path]).encode()))
    proxy = {"url": receiver.url.removesuffix("/hook"), "username": "site", "password": stage.secret(PROXY_PASSWORD)}
    plant = Plant(stage)

    def apply(code=0, **keys):
        issuer = {"name": "company", "url": url, "mqtt": [{"audience": "mqtt", "registry": "plant"}]}
        authenticator = {"name": "legacy", "url": url, "registry": "plant", "admit": "any"}
        fleet = {"issuers": [issuer | keys], "authenticators": [authenticator | keys]}
        return plant.node.run("apply", "-f", stage.file("identities.yaml", json.dumps(fleet)), code=code)

    assert "`tls: false`" in apply(code=1, proxy=proxy)
    apply(proxy=proxy, tls=False)
    exported = plant.node.attempt("export").stdout
    assert proxy["url"] in exported and PROXY_PASSWORD not in exported
    plant.node.run("apply", "-f", stage.file("exported.yaml", exported))
    plant.node.run("issuer", "test", "company")
    plant.connect("meter-17")
    same({request.path for request in receiver.requests}, set(responses))
    credentials = base64.b64encode(f"site:{PROXY_PASSWORD}".encode()).decode()
    same({request.headers["proxy-authorization"] for request in receiver.requests}, {f"Basic {credentials}"})
    moved = proxy | {"url": Receiver(stage).url.removesuffix("/hook"), "password": {"keep": True}}
    assert "must be given again" in apply(code=1, proxy=moved, tls=False)
