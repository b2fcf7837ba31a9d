"""Certificates, access tokens, proxies and secret URLs."""

import base64
import json
import ssl
import urllib.parse

from nodes import Node
from plant import OUTPUTS, Plant
from receiver import Receiver
from stage import HOST, Server, installed, listens, same, succeed

CLIENT_SECRET = "Zq7/w+Kx9:Lm2&Vb"


def self_signed(stage, *, version):
    """With a common name only. Version 3 is marked as a CA, as `openssl req -x509` does by default."""
    certificate, key = (stage.folder / f"self-{next(stage.numbers)}.pem" for _ in range(2))
    new = ["openssl", "req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=db"]
    if version == 3:
        succeed(*new, "-x509", "-keyout", key, "-out", certificate)
    else:
        succeed("openssl", "x509", "-req", "-signkey", key, "-out", certificate, input=succeed(*new, "-keyout", key))
    return certificate, key


def pinned_certificates(stage):
    plant = Plant(stage)
    receiver = Receiver(stage, has_tls=True)

    def test(ca, code=0, **tls):
        plant.apply(out=receiver.output({"tls": {"ca": {"file": str(ca)}, **tls}}))
        return plant.node.run("output", "test", "out", code=code)

    names = []
    receiver.tls.sni_callback = lambda _socket, name, _context: names.append(name)
    test(receiver.ca, server_name="localhost")
    # The name comes twice if the server asks for a hybrid key share.
    same(set(names), {"localhost"})
    assert "tls.server_name" in test(receiver.ca, code=1, server_name="other.invalid")
    for version in (1, 3):
        certificate, key = self_signed(stage, version=version)
        receiver.tls.load_cert_chain(certificate, key)
        for protocol in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            receiver.tls.maximum_version = protocol
            test(certificate)
        assert "tls.ca" in test(self_signed(stage, version=version)[0], code=1)


def oauth(stage):
    """A token is shared by all requests, and replaced when it is revoked or expires. Errors show no secret."""
    tokens = []
    lifetime_s = 3600

    def issue(_request):
        tokens.append(f"Jw8Hq3Tz{next(stage.numbers)}")
        return 200, {}, json.dumps({"access_token": tokens[-1], "expires_in": lifetime_s}).encode()

    def judge(request):
        return 200 if request.headers["authorization"].removeprefix("Bearer ") in tokens else 401

    issuer = Receiver(stage, lambda request: (400, {}, request.headers["authorization"].encode()))
    service = Receiver(stage, judge)
    grant = {"token_url": issuer.url, "client_id": "site", "client_secret": stage.secret(CLIENT_SECRET), "scope": "a b"}
    plant = Plant(stage)
    plant.apply(out=service.output({"oauth": grant, "method": "PUT"}))
    plant.publish_from_all(range(5))
    plant.until_problem("Basic [secret]")
    issuer.judge = issue
    plant.until_status(state="ok", sent=20, dead=0)
    [request] = issuer.accepted()
    same(urllib.parse.parse_qs(request.body.decode()), {"grant_type": ["client_credentials"], "scope": ["a b"]})
    login = base64.b64decode(request.headers["authorization"].split()[1]).decode()
    same([urllib.parse.unquote(part) for part in login.split(":")], ["site", CLIENT_SECRET])
    same({request.method for request in service.requests}, {"PUT"})

    tokens.clear()
    lifetime_s = 1
    plant.client().publish({"n": 5})
    plant.until_status(state="ok", sent=21)
    service.judge = lambda request: (503, {}, request.headers["authorization"].encode()) if len(tokens) < 3 else 200
    plant.client().publish({"n": 6})
    plant.until_problem("Unavailable: [secret]")
    plant.until_status(state="ok", sent=22)

    plant.apply(out=service.output({"oauth": grant | {"credentials_in": "body"}}))
    plant.node.run("output", "test", "out")
    same(urllib.parse.parse_qs(issuer.requests[-1].body.decode())["client_secret"], [CLIENT_SECRET])
    assert CLIENT_SECRET not in plant.node.run("output", "get", "out")
    moved = service.output({"oauth": grant | {"token_url": service.url, "client_secret": {"keep": True}}})
    assert "must be given again" in plant.node.run("apply", "-f", plant.fleet(out=moved), code=1)


def proxy(stage):
    port = stage.port()
    settings = stage.file("tinyproxy.conf", f"Port {port}\nListen {HOST}\nBasicAuth site Zq7wKx9Lm2\n")
    server = Server(stage, "tinyproxy", [installed("tinyproxy", "tinyproxy-bin"), "-d", "-c", settings])
    server.start()
    server.wait_until(lambda: listens(port))
    plant = Plant(stage, Node(stage, settings={"ROOKERY_OUTPUTS__ALLOW_NETWORKS": f'["{HOST}/32"]'}).up())
    plain, influx = Receiver(stage), Receiver(stage)
    secure = Receiver(stage, has_tls=True)
    anonymous = {"url": f"http://{HOST}:{port}"}

    def influx_output(keys):
        return {"fields": {"n": "json.n"}, "influx": {"url": influx.url, "measurement": "m", "proxy": keys}}

    def apply(keys):
        tls = {"ca": {"file": str(secure.ca)}}
        webhooks = {"plain": plain.output({"proxy": keys}), "secure": secure.output({"proxy": keys, "tls": tls})}
        plant.apply(influx=influx_output(keys), **webhooks)

    apply(anonymous)
    plant.client().publish({"n": 1})
    for name in ("plain", "secure", "influx"):
        plant.until_problem("407", name)
    apply(anonymous | {"username": "site", "password": stage.secret("Zq7wKx9Lm2")})
    assert "tinyproxy" in plain.until_accepted(1)[0].headers["via"]
    assert "tinyproxy" in influx.until_accepted(1)[0].headers["via"]
    assert "proxy-authorization" not in secure.until_accepted(1)[0].headers
    editor = plant.node.token("--role", "editor")
    for output in (plain.output({"proxy": anonymous}), influx_output(anonymous)):
        status, answer = plant.node.rest("PUT", f"{OUTPUTS}/own", output, editor)
        assert status == 403 and "global admin" in answer["message"], answer


def secret_url(stage):
    # A chat service's token in the path had to be written in the fleet file, and viewers could read it.
    token, keep = "Zq7wKx9Lm2", {"keep": True}
    receiver = Receiver(stage, lambda request: (404, {}, f"Cannot POST {request.path}".encode()))
    url = f"{receiver.url}/{token}?password={token}"
    plant = Plant(stage)
    node = plant.node
    plant.apply(out={"http": {"url": stage.secret(url + "\n"), "headers": {"X-Key": stage.secret("sesame")}}})
    plant.client().publish({"n": 1})
    plant.until_problem("Cannot POST [secret]")
    exported = node.attempt("export").stdout
    assert token not in exported + node.run("output", "get", "out") + node.log.read_text()
    same(node.json("output", "get", "out")["http"]["url"], f"http://{HOST}:{receiver.port}")
    node.run("apply", "-f", stage.file("exported.yaml", exported))
    plant.apply(out={"http": {"url": keep, "headers": {"X-Key": keep}}})
    receiver.judge = lambda _: 200
    same(receiver.until_accepted(1)[0].path, f"/hook/{token}?password={token}")

    for http, rule in [
        ({"url": f"http://{HOST}:{stage.port()}", "secret_url": keep}, "must be given again"),
        ({"url": stage.secret(f"{receiver.url}/other"), "headers": {"X-Key": keep}}, "must be given again"),
        ({"url": receiver.url, "secret_url": keep}, "must be omitted"),
        ({"url": keep, "secret_url": keep}, "must be omitted"),
        ({"url": stage.secret(token)}, "must be a URL"),
        ({"url": stage.secret(url.replace("//", f"//site:{token}@"))}, "Authorization"),
    ]:
        error = node.run("apply", "-f", plant.fleet(out={"http": http}), code=1)
        assert rule in error and token not in error, error
    assert "none to keep" in node.run("apply", "-f", plant.fleet(new={"http": {"url": keep}}), code=1)
    editor = node.token("--role", "editor")
    status, answer = node.rest("PUT", f"{OUTPUTS}/own", {"http": {"secretUrl": {"value": url}}}, editor)
    assert status == 403 and "private address" in answer["message"], answer
