"""A JWT as the MQTT password."""

import base64
import hmac
import json
import pathlib
import time
from concurrent.futures import ThreadPoolExecutor

from clients import (
    ACCEPTED,
    BAD_LOGIN,
    BANNED,
    MAXIMUM_CONNECT_TIME,
    NOT_AUTHORIZED,
    UNAVAILABLE,
)
from mqtt_fleet import AUDIENCE, PASSWORD, REGISTRY, MqttFleet, connect_once, issuer
from nodes import Node, cluster, start_all
from provider import PUBLIC_CLIENT_ID, Provider
from stage import HOST, same, succeed, until


def encoded(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def with_header(token, **header):
    return f"{encoded(json.dumps(header).encode())}.{token.split('.', 1)[1]}"


def issuer_test(fleet, token, code):
    output = fleet.node.run("issuer", "test", "company", "--jwt-file", fleet.stage.secret(token)["file"], code=code)
    assert token[-40:] not in output
    return " ".join(output.split())


def paho_and_mqttjs_connect(stage):
    provider = Provider(stage, algorithms=("ES256", "RS256", "PS256", "EdDSA"), tls=True)
    fleet = MqttFleet(stage, issuers=[issuer(provider, tls={"ca": {"file": str(provider.ca)}})])
    assert "would create device app" in issuer_test(fleet, provider.token("app", AUDIENCE), 0)
    same(sorted(fleet.devices()), ["listed", "local"])
    for algorithm, version, transport in zip(provider.algorithms, (5, 5, 3, 3), ("tcp", "websockets") * 2):
        token = provider.token("app", [AUDIENCE, "unrelated"], algorithm=algorithm)
        assert fleet.connect(token, version=version, transport=transport).try_publish("users/app/status")
    for scheme in ("mqtts", "wss"):
        task = {"url": f"{scheme}://{HOST}:{fleet.node.ports['mqtts']}", "token": token, "topic": "users/app/echo"}
        task["ca"] = (fleet.node.data / "pki/ca.pem").read_text()
        same(succeed("node", pathlib.Path(__file__).parents[1] / "mqttjs.mjs", input=json.dumps(task)), "hello\n")

    room = 16 * 1024 - len(provider.token("app", AUDIENCE, padding=""))
    largest = provider.token("app", AUDIENCE, padding="x" * (room * 3 // 4 - 1))
    for transport in ("tcp", "websockets"):
        fleet.connect(largest, transport=transport)
    same(connect_once(fleet.node, largest, largest).connack, None)
    fleet.connect(f"{token}\n")
    # The username selects a local password, but never the identity of a token.
    assert fleet.connect(PASSWORD, "local-id").try_publish("users/local/status")
    assert not fleet.connect(token, "local-id").try_publish("users/local/status")
    fleet.until_diagnosed("app", "online since")
    until(lambda: "issuer:company" in json.dumps(fleet.get("auditRecords?eventType=CreateDevice")), "the audit record")
    assert 'authentications_total{kind="issuer",source="company",result="accepted"} 0' not in fleet.node.metrics()
    assert 'authentications_total{kind="issuer",source="company",result="rejected"} 0' in fleet.node.metrics()
    fleet.check_no_secret_leaked()


def each_rejection_has_its_reason(stage):
    provider = Provider(stage)
    sso = {"client_id": PUBLIC_CLIENT_ID, "roles": [{"require": {"groups": "staff"}, "role": "viewer"}]}
    bindings = {"admit": "listed", "require": {"scope": "mqtt"}}, {"audience": "second"}
    node = Node(stage, settings={"ROOKERY_LOG__FILTER": "rookery=debug"}).up()
    fleet = MqttFleet(stage, node, issuers=[issuer(provider, *bindings, sso=sso)])

    def token(subject="listed", audience=AUDIENCE, **claims):
        return provider.token(subject, audience, **claims)

    valid, [key] = token(), provider.keys
    public_key = succeed("openssl", "pkey", "-pubout", "-in", key["file"]).encode()
    content = with_header(valid, alg="HS256", kid=key["kid"]).rsplit(".", 1)[0]
    for code, password in [
        ("algorithm", with_header(valid, alg="none").rsplit(".", 1)[0] + "."),
        ("signature", f"{valid.rsplit('.', 1)[0]}.{token('other').rsplit('.', 1)[1]}"),
        ("algorithm", f"{content}.{encoded(hmac.digest(public_key, content.encode(), 'sha256'))}"),
        ("unknown-key", with_header(valid, alg="ES256", kid="other", jku=f"{provider.url}/other-keys")),
        ("malformed", f"{valid}!"),
        ("too-large", token(padding="x" * 16 * 1024)),
        ("issuer", token(iss=f"{provider.url}/")),
        ("audience", token(audience="other")),
        ("ambiguous", token(audience=[AUDIENCE, PUBLIC_CLIENT_ID])),
        ("audience", token(audience=PUBLIC_CLIENT_ID, groups="staff")),
        ("name", token(None)),
        ("no-expiry", token(exp=None)),
        ("not-yet-valid", token(nbf=int(time.time()) + 1800)),
        ("expired", token(exp=int(time.time()) - 5)),
    ]:
        # Some clients send the token as the username too. The response does not reveal whether a username exists.
        for username in ("ignored" if code in ("malformed", "too-large") else password, "local-id"):
            fleet.check_rejected(f"token-{code}", BAD_LOGIN, password, username)
    fleet.until_diagnosed("listed", "was rejected: the token has expired")
    fleet.check_rejected("token-requirement", NOT_AUTHORIZED, token(scope="mqtt-read"))
    assert 'scope is "mqtt-read"; expected "mqtt"' in issuer_test(fleet, token(scope="mqtt-read"), 1)
    fleet.check_rejected("identity-name-taken", NOT_AUTHORIZED, token("local"))
    same(fleet.check_rejected("identity-not-listed", NOT_AUTHORIZED, token("new"))["login"], "new")
    same(provider.requests("/other-keys"), 0)
    same(node.rest("GET", "/rookery/v1/devices", token=valid)[0], 401)
    fleet.connect(valid)
    fleet.check_no_secret_leaked()


def claims_become_labels(stage):
    provider = Provider(stage)
    keys = stage.secret(json.dumps(provider.jwks()))
    fleet = MqttFleet(stage, issuers=[issuer(provider, {"labels_from": {"site": "place.site"}}, jwks=keys)])
    backend = fleet.connect(PASSWORD, REGISTRY)
    assert backend.try_subscribe("$lifecycle/+/updated") and backend.try_subscribe("$lifecycle/+/deleted")

    def connect(site):
        return fleet.connect(provider.token("auth0|7", AUDIENCE, place={"site": site}))

    first = connect("riga")
    [name] = fleet.devices().keys() - {"local", "listed"}
    assert first.try_publish("sites/riga/a") and connect("riga").try_publish(f"users/{name}/a")
    assert connect("oslo").try_publish("sites/oslo/a") and first.try_publish("sites/riga/a")
    # The JSON library would read the last one as the string "oslo".
    for site in (None, "+", "#", "oslo/a", ["oslo"], {"$serde_json::private::RawValue": '"oslo"'}):
        assert not connect(site).try_publish("sites/oslo/a"), site
        same(fleet.devices()[name]["labels"], {})
    assert not fleet.connect(provider.token(name, AUDIENCE)).try_publish(f"users/{name}/a")
    # Only the change to oslo and the removal were updates.
    fleet.node.run("device", "delete", name, "--yes")
    until(lambda: any(b"deleted" in it for it in backend.payloads()), "the last event")
    same(len(backend.payloads()), 3)
    same((provider.requests("/jwks"), provider.requests("/.well-known/openid-configuration")), (1, 0))


def exports_omit_copied_labels(stage):
    """Applying an export turned a device's own claim into an operator's label, which meets label conditions."""
    provider = Provider(stage)
    keys = stage.secret(json.dumps(provider.jwks()))
    fleet = MqttFleet(stage, issuers=[issuer(provider, {"labels_from": {"owner": "owner"}}, jwks=keys)])
    node, path = fleet.node, f"/rookery/v1/registries/{REGISTRY}/rules"
    fleet.connect(provider.token("pump", AUDIENCE, owner="claimed-owner"))
    node.run("device", "add-labels", "pump", "--labels", "hall=assigned-hall")
    assert "claimed-owner" in node.run("export")

    rule = {"devices": {"type": "user"}, "subscribe": ["$devices/[owner={name}]/state"]}
    same(node.rest("PUT", path, {"rules": [rule], "revision": node.rest("GET", path)[1]["revision"]})[0], 200)
    exported = node.run("export")
    assert "assigned-hall" in exported and "claimed-owner" not in exported, exported


def devices_keep_their_owner(stage):
    provider = Provider(stage)
    static = {"name": "partner", "url": "https://partner.invalid", "jwks": stage.secret(json.dumps(provider.jwks()))}
    fleet = MqttFleet(stage, issuers=[issuer(provider), issuer(provider, **static)])
    names = ("pump", "listed", "local", "gone")
    own = {name: provider.token(name, AUDIENCE) for name in names}
    foreign = {name: provider.token(name, AUDIENCE, iss=static["url"]) for name in names}
    pump, _, gone = (fleet.connect(own[name], session=name) for name in ("pump", "listed", "gone"))
    fleet.node.run("device", "disable", "gone")
    gone.until_ended()
    fleet.check_rejected("device-disabled", BANNED, own["gone"])
    fleet.node.run("device", "delete", "gone", "--yes")
    fleet.node.run("device", "update", "pump", "--new-name", "renamed")
    registries = stage.file("registries.yaml", json.dumps({"registries": [fleet.registry]}))
    fleet.node.run("apply", "-f", registries, "--prune")
    assert pump.try_publish("users/renamed/a")

    # A backup is a snapshot, here one with open sessions.
    backup, old = stage.folder / "cluster.backup", fleet.node
    old.run("backup", "create", backup)
    old.stop()
    fleet.node = Node(stage, "restored")
    old.run("backup", "restore", backup, "--to", fleet.node.data)
    fleet.node.up()

    for token in (foreign["pump"], foreign["listed"], foreign["local"], provider.token("renamed", AUDIENCE)):
        fleet.check_rejected("identity-name-taken", NOT_AUTHORIZED, token)
    fleet.check_rejected("identity-blocked", NOT_AUTHORIZED, own["gone"])
    fleet.node.run("registry", "unblock", "gone", "--registry-name", REGISTRY)
    fleet.connect(own["gone"])

    fleet.apply(issuers=[issuer(provider, {"adopt": True}, **static)])
    adopters = [fleet.connect(foreign[name]) for name in ("pump", "local")]
    owners = [fleet.connect(own["pump"]), fleet.connect(PASSWORD, "local-id")]
    fleet.apply(issuers=[issuer(provider, {"per_minute": 1}, **static)])
    same([it.until_ended() for it in adopters], [NOT_AUTHORIZED] * 2)
    assert owners[0].try_publish("users/renamed/a") and owners[1].try_publish()
    first, second = (provider.token(name, AUDIENCE, iss=static["url"]) for name in ("first", "second"))
    fleet.connect(first)
    fleet.check_rejected("identity-limit", UNAVAILABLE, second)
    fleet.connect(first)


def expiry_closes_the_connection(stage):
    provider = Provider(stage)
    fleet = MqttFleet(stage, issuers=[issuer(provider, {}, {"audience": "lasting", "disconnect_on_expiry": False})])
    backend = fleet.connect(PASSWORD, REGISTRY)
    assert backend.try_subscribe("users/+/status")
    assert fleet.connect(provider.token("app", AUDIENCE), session="phone").try_subscribe("users/app/inbox")
    expiry = int(time.time()) + 20
    lasting = fleet.connect(provider.token("sensor", "lasting", exp=expiry))
    older = fleet.connect(provider.token("older", AUDIENCE, exp=expiry), version=3)
    app = fleet.connect(provider.token("app", AUDIENCE, exp=expiry), session="phone", will="users/app/status")
    same(app.until_ended(), MAXIMUM_CONNECT_TIME)
    assert time.time() > expiry - 1
    older.until_ended()
    backend.message(b"offline")
    fleet.until_diagnosed("app", "because its token expired")
    assert backend.try_publish("users/app/inbox", b"queued")
    fleet.connect(provider.token("app", AUDIENCE), session="phone").message(b"queued")
    assert lasting.try_publish()


def removing_a_binding_closes_its_connections(stage):
    provider = Provider(stage)
    company, require = issuer(provider), {"require": {"realm_access.roles": "service"}}
    company["mqtt"].append({"audience": "backend", "registry": REGISTRY, "as": "registry"} | require)
    company["mqtt"].append({"audience": "lab", "broker": "lab", "as": "broker"} | require)
    fleet = MqttFleet(stage, brokers=[{"name": "lab"}], issuers=[company])
    fleet.check_rejected("token-requirement", NOT_AUTHORIZED, provider.token("app", "backend"))
    tokens = [provider.token("app", it["audience"], realm_access={"roles": ["service"]}) for it in company["mqtt"]]
    device, backend, lab = map(fleet.connect, tokens)
    assert backend.try_subscribe("$devices/+/events") and lab.try_publish("any/topic")

    company["mqtt"].pop()
    company["mqtt"][0]["admit"] = "listed"
    fleet.apply(issuers=[company])
    same(lab.until_ended(), NOT_AUTHORIZED)
    assert device.try_publish()
    backend.message(b"reading")
    company["mqtt"][1]["require"] = {"realm_access.roles": "admin"}
    fleet.apply(issuers=[company])
    same(backend.until_ended(), NOT_AUTHORIZED)
    assert device.try_publish()
    fleet.node.run("issuer", "delete", "company", "--yes")
    same(device.until_ended(), NOT_AUTHORIZED)
    fleet.attempt(BAD_LOGIN, tokens[0])


def rotation_and_an_outage_lock_nobody_out(stage):
    provider, nodes = Provider(stage), cluster(stage)
    fleet = MqttFleet(stage, nodes[0], issuers=[issuer(provider)])
    old = provider.token("pump", AUDIENCE)
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda node: fleet.connect(old, node=node), nodes * 2))
    same(sorted(fleet.devices()), ["listed", "local", "pump"])
    until(lambda: provider.requests("/jwks") >= len(nodes), "every node has fetched the keys")

    provider.rotate()
    new, started, fetches = provider.token("pump", AUDIENCE), time.monotonic(), provider.requests("/jwks")
    fleet.connect(new)
    # A valid token used to be rejected as a bad password if another client had just caused a fetch.
    provider.rotate()
    newest = provider.token("pump", AUDIENCE)
    assert connect_once(fleet.node, newest).connack in (UNAVAILABLE, ACCEPTED)
    for number in range(10):
        unknown = with_header(new, alg="ES256", kid=f"unknown-{number}")
        assert connect_once(fleet.node, unknown).connack in (UNAVAILABLE, BAD_LOGIN)
    # A starved node may have to repeat a fetch.
    assert provider.requests("/jwks") - fetches <= 3 + (time.monotonic() - started) // 60
    fleet.node.run("issuer", "test", "company")
    fleet.connect(newest)
    fleet.check_rejected("token-unknown-key", BAD_LOGIN, unknown)

    for server in (provider, *nodes):
        server.stop()
    start_all(nodes)
    clients = [fleet.connect(token, node=node) for node in nodes for token in (old, new)]
    until(lambda: "issuer_unreachable" in fleet.warnings(), fleet.warnings)
    assert "company" in nodes[0].attempt("status").stdout
    fleet.check_rejected("issuer-unavailable", UNAVAILABLE, with_header(new, alg="ES256", kid="unknown"))

    provider.rotate(keep_old=False)
    assert "not one of the issuer's keys" in issuer_test(fleet, old, 1)
    for node in nodes:
        node.run("issuer", "test", "company")
    until(lambda: "issuer_unreachable" not in fleet.warnings(), fleet.warnings)
    fleet.check_rejected("token-unknown-key", BAD_LOGIN, old)
    fleet.node.run("issuer", "delete", "company", "--yes")
    for client in clients:
        client.until_ended()


def a_broken_issuer_keeps_its_keys(stage):
    provider = Provider(stage)
    fleet = MqttFleet(stage, issuers=[issuer(provider)])
    token, discovery = provider.token("pump", AUDIENCE), "/.well-known/openid-configuration"
    fleet.connect(token)
    for path, fields, problem in [
        (discovery, {"issuer": f"{provider.url}/other"}, "must equal `url` exactly"),
        (discovery, {"jwks_uri": f"ftp://{HOST}:{provider.port}/jwks"}, "must use HTTPS"),
        (discovery, {"jwks_uri": f"{provider.url}/missing"}, "status 404"),
        ("/jwks", {"keys": None}, "must be a JSON Web Key Set"),
        ("/jwks", {"padding": "x" * 300_000}, "larger than"),
    ]:
        provider.set(overrides={path: fields})
        until(lambda problem=problem: problem in issuer_test(fleet, token, 1), problem)
        fleet.connect(token)
    with provider.paused():
        until(lambda: "timed out" in issuer_test(fleet, token, 1), "the fetch times out")
        fleet.connect(token)
