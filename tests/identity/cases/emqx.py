"""Moving from EMQX."""

import hashlib
import importlib
import json
import os
import re

from cases.console_tutorial import TESTS, TUTORIALS
from cases.existing_credentials import ISSUER, SECRET, token
from cases.http_authentication import ALLOW, EXTERNAL, KEY, Service
from cases.imported_hashes import BCRYPT, SALT, connack
from clients import ACCEPTED, BAD_LOGIN, NOT_AUTHORIZED, Client
from mqtt_fleet import AUDIENCE, REGISTRY, MqttFleet
from nodes import Node
from raw_client import RawClient
from stage import HOST, same, until

DENY_ALL = [{"permission": "deny", "action": "all", "topic": "#"}]


def ignored_fields_are_named(stage):
    """A response that denied all topics got everything that the rules allow, and the test printed only `ok`."""
    service = Service(stage)
    binding = {"audience": AUDIENCE, "registry": REGISTRY, "admit": "any"}
    issuer = {"name": "backend", "url": ISSUER, "shared_secret": stage.secret(SECRET), "mqtt": [binding]}
    fleet = MqttFleet(stage, issuers=[issuer], authenticators=[service.authenticator(cache="0s")])

    def ignored(text):
        return re.findall(r"(\w+) is ignored", text)

    def test_service():
        login = ["--username", "meter", "--password-file", stage.secret(EXTERNAL)["file"]]
        return ignored(fleet.node.run("authenticator", "test", "legacy", *login))

    def test_issuer(**claims):
        file = stage.secret(token(SECRET, **claims))["file"]
        return ignored(fleet.node.run("issuer", "test", "backend", "--jwt-file", file))

    service.response = 200, ALLOW | {"is_superuser": False, "acl": None}
    same(test_service() + test_issuer(), [])
    fleet.connect(EXTERNAL, "meter")
    fleet.attempt(BAD_LOGIN, token(SECRET.lower(), acl=DENY_ALL))

    service.response = 200, ALLOW | {"acl": DENY_ALL, "expire_at": 1, "is_superuser": True}
    expected = ["acl", "expire_at", "is_superuser", "acl"]
    for _ in range(2):
        meter = fleet.connect(EXTERNAL, "meter")
        same([meter.try_publish(f"users/{it}/a") for it in ("meter", "app")], [True, False])
        assert fleet.connect(token(SECRET, acl=DENY_ALL)).try_publish("users/app/a")
    same(test_service() + test_issuer(acl={"pub": []}), expected)
    until(lambda: "issuer backend: acl is ignored" in fleet.node.log.read_text(), "the warning")
    same(ignored(fleet.node.log.read_text()), expected)


def check_hash_table(node, page):
    """Each row's flags import a hash that is computed as EMQX's `emqx_passwd` does."""
    same(connack(node, "meter-1", "m3ter"), ACCEPTED)
    rows = re.findall(r"^\| `(\w+)` \| (?:`(\w+)` )?\| `(--.*)` \|$", page, re.MULTILINE)
    same(len(rows), 5)
    for name, position, flags in rows:
        salt, user = "" if position == "disable" else SALT, f"{name}-{position}-user"
        salted = f"{salt}password" if position == "prefix" else f"password{salt}"
        stored = {"bcrypt": BCRYPT, "plain": salted}.get(name) or hashlib.new(name, salted.encode()).hexdigest()
        node.stage.file("row.csv", f"user_id,password_hash,salt,is_superuser\n{user},{stored},{salt},false\n")
        node.run("import", "csv", "row.csv", "--map=id=user_id", "--registry-name=plant-7", "--out", user, *flags.split())
        node.run("apply", "-f", user)
        same(connack(node, user, "password"), ACCEPTED)


def check_list_table(node, service, page):
    rows = re.findall(r"^\| `([{\[].*?)` \| (Can publish|Is rejected)(.*) \|$", page, re.MULTILINE)
    same(len(rows), 6)
    topics = {"room/7", "room/8/light", "room/%u", "office/7"}
    for number, (acl, result, details) in enumerate(rows):
        service.response = 200, ALLOW | {"acl": json.loads(acl)}
        client = RawClient.recording(node.ports["mqtt"], f"app-{number}", password=EXTERNAL)
        same(client.connack, ACCEPTED if result == "Can publish" else NOT_AUTHORIZED)
        if client.connack == ACCEPTED:
            same({it for it in topics if client.try_publish(it)}, set(re.findall(r"`(.*?)`", details)))
        client.socket.close()


def the_manual_page(stage):
    page = (TESTS.parent / "docs/migration/emqx.md").read_text()
    node, service, webhook = Node(stage).up(), Service(stage), importlib.import_module("receiver").Receiver(stage)
    service.response = 200, json.loads(re.search(r"```json\n(.*?)```", page, re.DOTALL)[1])
    stage.file("password.txt", EXTERNAL)
    (stage.folder / "rookery").symlink_to(stage.program)
    variables = node.variables() | {"PATH": f"{stage.folder}:{os.environ['PATH']}", "AUTH_KEY": KEY}
    urls = {
        "https://auth.example.com": f"http://{HOST}:{service.server_port}",
        "https://hooks.example.com": f"http://{HOST}:{webhook.port}",
    }
    TUTORIALS["follow_text"](page, TUTORIALS["Terminal"](stage, variables), urls)

    def connect(username, password, **options):
        return Client(stage, node.ports["mqtt"], username, password=password, **options)

    backend = connect("backend", "b4ckend")
    events = connect("backend", "b4ckend").subscribe("sys/clients/th2-1/+")
    sensor, hmi = connect("th2-1", "s3cret", client_id="hall"), connect("hmi", "panel").subscribe("#")
    fan = connect("fan-7", EXTERNAL).subscribe("#")
    same([sensor.try_publish(it) for it in ("dt/hall/up", "dt/other/up", "room/12")], [True, False, False])
    assert not fan.try_publish("sensor/temperature")
    for topic in ("plant/secret/key", "plant/line", "room/13", "room/12"):
        backend.publish(topic.encode(), topic=topic)
    hmi.until_got(b"plant/line")
    fan.until_got(b"room/12")

    sensor.publish(b"not JSON", {"celsius": 21}, {"celsius": 31}, topic="sensor/temperature")
    fan.until_heard("room/12", b'{"celsius":31,"fan":"on"}')
    same(len(fan.heard()), 2)
    until(lambda: webhook.requests, "the webhook's request")
    same(json.loads(webhook.requests[0].body), {"clientid": "hall", "celsius": 31})
    sensor.publish({"celsius": "32"}, topic="sensor/temperature")
    fan.until_heard("room/12", b'{"celsius":"32","fan":"on"}')

    # The tables' placeholders work for an imported user and for one that the service admits.
    def placeholder(variable):
        return re.search(rf"^\| `{re.escape(variable)}` \| `(\S+)`", page, re.MULTILINE)[1]

    pattern = f"up/{placeholder('${username}')}/{placeholder('${client_attrs.room}')}"
    assert "without a name" not in node.run("registry", "rule", "add", "plant-7", "--publish", pattern)
    topics = ["up/th2-1/12", "up/fan-7/12"]
    same([[it.try_publish(topic) for topic in topics] for it in (sensor, fan)], [[True, False], [False, True]])

    sensor.leave()
    until(lambda: len(events.heard()) == 2, events.heard)
    fields = {"clientid": "hall", "username": "th2-1", "ipaddress": HOST}
    expected = [("connected", fields | {"reason": None}), ("disconnected", fields | {"reason": "disconnected"})]
    same([(topic.split("/")[3], json.loads(payload)) for topic, payload in events.heard()], expected)

    old, new = re.search(r"`([^`]+)` becomes `([^`]+)`", page).groups()
    stage.file("odd.csv", f"user_id,password\n{old},secret\n")
    node.run("import", "csv", "odd.csv", "--map=id=user_id", "--registry-name=plant-7", "--out=odd")
    assert f"`{old}` is `{new}`" in (stage.folder / "odd/report.md").read_text()

    check_hash_table(node, page)
    check_list_table(node, service, page)
