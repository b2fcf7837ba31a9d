"""Credentials of existing fleets that could not move to Rookery: tokens, services and server certificates."""

import json
import os
import ssl
import subprocess

from cases.http_authentication import EXTERNAL, Service
from clients import BAD_LOGIN, UNAVAILABLE
from mqtt_fleet import AUDIENCE, REGISTRY, MqttFleet, issuer
from nodes import Node
from provider import Provider
from signed_tokens import signed_token
from stage import HOST, PATIENCE_S, same, succeed

ISSUER, SECRET, SHORT_SECRET = "my-backend", "Zq7w" * 12, "Kx9Lm2-short"


def token(secret, bits=256, **claims):
    return signed_token(secret, {"iss": ISSUER, "aud": AUDIENCE, "sub": "app"} | claims, bits)


def shared_secret(stage):
    provider = Provider(stage)
    backend = issuer(provider, name="backend", url=ISSUER, shared_secret=stage.secret(SECRET))
    fleet = MqttFleet(stage, issuers=[backend, issuer(provider)])
    node = fleet.node
    fleet.secrets |= {SECRET, SHORT_SECRET}
    assert fleet.connect(token(SECRET)).try_publish("users/app/a")
    fleet.connect(token(SECRET, 384))
    fleet.check_rejected("token-algorithm", BAD_LOGIN, token(SECRET, 512))
    assert "too short for HS512" in node.run("issuer", "test", "backend")
    fleet.check_rejected("token-signature", BAD_LOGIN, token(SECRET.lower()))
    fleet.check_rejected("token-expired", BAD_LOGIN, token(SECRET, exp=1))
    fleet.check_rejected("token-algorithm", BAD_LOGIN, provider.token("app", AUDIENCE, iss=ISSUER))
    fleet.check_rejected("token-algorithm", BAD_LOGIN, token(SECRET, iss=provider.url))
    same(node.rest("GET", "/rookery/v1/devices", token=token(SECRET))[0], 401)

    for settings, problem in [
        ({"shared_secret": stage.secret(SHORT_SECRET)}, "at least 32 bytes"),
        ({"shared_secret": stage.secret(f"-----BEGIN PUBLIC KEY-----{SECRET}")}, "belong in `jwks`"),
        ({"jwks": stage.secret(json.dumps(provider.jwks()))}, "cannot be combined with `jwks`"),
        ({"sso": {"client_id": "console"}}, "cannot be combined with `sso`"),
    ]:
        file = stage.file("invalid.yaml", json.dumps({"issuers": [backend | settings]}))
        assert problem in node.run("apply", "-f", file, code=1)

    fleet.apply(issuers=[backend | {"shared_secret": stage.secret(SHORT_SECRET), "allow_short_secret": True}])
    fleet.check_rejected("token-signature", BAD_LOGIN, token(SECRET))
    assert "nothing changes" in node.run("apply", "-f", stage.file("exported.yaml", node.attempt("export").stdout))
    node.stop()
    node.up()
    fleet.connect(token(SHORT_SECRET, 512))

    create = ("issuer", "create", "cli", "--url", "cli", "--audience", AUDIENCE, "--registry-id", REGISTRY)
    node.run(*create, "--admit", "any", "--shared-secret-file", stage.file("secret.txt", f"{SECRET}\n"))
    fleet.connect(token(SECRET, iss="cli", sub="other"))
    assert "shared secret" in node.run("issuer", "list")
    fleet.check_no_secret_leaked()


def omitted_claims(stage):
    """Tokens without `iss` or `aud`, as backends for EMQX sign them, could not be admitted."""

    def bare(secret=SECRET, **claims):
        return token(secret, **{"iss": None, "aud": None} | claims)

    service, binding = Service(stage), {"registry": REGISTRY, "admit": "any"}
    named = {"name": "named", "url": ISSUER, "shared_secret": stage.secret(SECRET)}
    named["mqtt"] = [binding | {"audience": AUDIENCE}]
    fleet = MqttFleet(stage, issuers=[named], authenticators=[service.authenticator(username_prefix="old-")])
    node = fleet.node
    fleet.check_rejected("token-issuer", BAD_LOGIN, bare())
    create = ("--registry-id", REGISTRY, "--admit", "any", "--shared-secret-file", stage.file("secret.txt", SECRET))
    assert "password resets" in node.run("issuer", "create", "bare", *create)
    assert "bare already takes" in node.run("issuer", "create", "second", *create, code=1)
    assert fleet.connect(bare(client_id="phone")).try_publish("users/app/a")
    assert "(legacy)" in node.run("issuer", "test", "bare", "--jwt-file", stage.file("token.jwt", bare()))
    for code, password in [
        ("signature", bare(SECRET.lower())),
        ("no-expiry", bare(exp=None)),
        *(("issuer", bare(iss=it)) for it in ("other", "", 7)),
        *(("audience", bare(aud=it)) for it in (AUDIENCE, "", [])),
        ("audience", bare(iss=ISSUER)),
    ]:
        fleet.check_rejected(f"token-{code}", BAD_LOGIN, password)
    for password in (bare(), bare(iss="")):
        fleet.check_rejected("authenticator-denied", BAD_LOGIN, password, "old-meter")

    public = {"name": "public", "url": f"http://{HOST}:{stage.port()}", "mqtt": [binding]}
    assert "audience" in node.run("apply", "-f", stage.file("public.yaml", json.dumps({"issuers": [public]})), code=1)
    fleet.apply(issuers=[named | {"mqtt": [binding]}])
    assert "nothing changes" in node.run("apply", "-f", stage.file("exported.yaml", node.attempt("export").stdout))
    node.stop()
    node.up()
    fleet.connect(bare())
    fleet.connect(bare(iss=ISSUER, sub="other"))


def version_1_server_certificate(stage):
    """The node did not start with a certificate that was made without extensions, as is common for Mosquitto."""
    key, certificate = stage.folder / "old.key", stage.folder / "old.crt"
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=broker", "-config", os.devnull]
    # OpenSSL 3.2 changed the default version.
    has_flag = b"-x509v1" in subprocess.check_output(["openssl", "req", "-help"], stderr=subprocess.STDOUT)
    succeed(*request, *["-x509v1"] * has_flag, "-keyout", key, "-out", certificate)
    assert b"Version: 1 " in subprocess.check_output(["openssl", "x509", "-text", "-in", certificate])

    node = Node(stage, arguments=["--tls-cert", certificate, "--tls-key", key]).up()
    served = ssl.get_server_certificate((HOST, node.ports["mqtts"]), ca_certs=certificate, timeout=PATIENCE_S)
    same(served, certificate.read_text())
    mismatched = Node(stage, "n2", arguments=["--tls-cert", certificate, "--tls-key", stage.certificate()[2]])
    mismatched.start()
    assert mismatched.process.wait(PATIENCE_S) != 0 and "belong to the first" in mismatched.log.read_text()


def status_only(stage):
    service = Service(stage)
    fleet = MqttFleet(stage, authenticators=[service.authenticator(cache="0s")])
    service.response = 200, b""
    fleet.check_rejected("authenticator-unavailable", UNAVAILABLE, EXTERNAL, "meter")

    fleet.apply(authenticators=[service.authenticator(cache="0s", status_only=True)])
    assert "status_only: true" in fleet.node.run("export")
    for service.response in [(200, b""), (201, b"ok")]:
        assert fleet.connect(EXTERNAL, "meter", session="m1").try_publish("users/meter/a")
    same(service.requests[-1]["clientid"], "m1")
    for status in (400, 404):
        service.response = status, {"result": "allow"}
        fleet.check_rejected("authenticator-denied", BAD_LOGIN, EXTERNAL, "meter")
    for status in (302, 429, 500):
        service.response = status, b""
        fleet.check_rejected("authenticator-unavailable", UNAVAILABLE, EXTERNAL, "meter")
    # This service denies a wrong password in the body of a 200.
    assert "allowed a random username" in fleet.node.run("authenticator", "test", "legacy", code=1)
