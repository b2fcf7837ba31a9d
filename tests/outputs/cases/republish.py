"""The target `republish`, and the variable `addressee`."""

import json
import os
import re
import time

from clients import PASSWORD, properties
from plant import OUTPUTS, REGISTRY, Plant
from receiver import Receiver
from stage import same, until

from cases.children import JWT_SECRET, Site, child, device, with_keys

TO_GATEWAY = "'down/' + addressee.labels.hub + '/' + addressee.name"
NOT_CUSTOM = "resolves to a built-in topic"


def republish(source, topic, **keys):
    return {"topics": [source], "republish": {"topic": topic} | keys}


def topics_and_loops(stage):
    site = Site(stage)
    site.registry["strict_topics"] = False
    site.registry["devices"][1]["topic_aliases"] = {"valve": "$devices/{id}/commands"}
    site.apply(
        out=republish("in", "json.to", payload="json.say"),
        forth=republish("a", "'b'", payload="text + '!'", retain=True),
        back=republish("b", "'a'"),
        states=republish("$devices/+/state", "'up/fan'", retain=True),
        backend=child("backend"),
        gateway=child(topics=["echo/+"]),
    )
    hub, reader = site.client(), site.connect(REGISTRY).subscribe("a", "b", "up/+")
    valve = site.connect("d2").subscribe("$me/device/commands", "$me/device/config")

    built_in = ["$devices/d2/commands", "devices/d2/commands", "devices/d2/config", "valve", "$me/registry/config"]
    invalid = ["$devices/d2/state", "$lifecycle/d2/connected", "$share/g/a", "a/#", "", "a\0", "a" * 2000, 7]
    messages = [{"to": topic, "say": "open"} for topic in built_in + invalid]
    hub.publish(*messages, {"to": None, "say": 1}, {"to": "a"}, topic="in")
    site.until_status(waiting=0, sent=0, skipped=2, dead=len(messages))
    errors = {json.loads(it["message"]["payload"])["to"]: it["error"] for it in site.dead_letters()}
    for message in messages:
        previewed = site.preview("d1", "in", json.dumps(message))["error"]
        assert previewed, message
        if message["to"] in built_in:
            assert NOT_CUSTOM in previewed and previewed == errors[message["to"]], (previewed, errors)
    site.client(REGISTRY).publish(b"end", topic="$devices/d2/commands")
    valve.until_got(b"end")

    # Only an unchanged payload keeps its content type.
    sent = properties(ContentType="text/plain", UserProperty=[("unit", "C")])
    hub.publish(b"1", topic="a", properties=sent)
    hub.publish(b"2", topic="b", properties=sent, retain=True)
    for name in ("forth", "back"):
        site.until_status(name, waiting=0, sent=1, skipped=1)
    until(lambda: sorted(reader.heard()) == [("a", b"1"), ("a", b"2"), ("b", b"1!"), ("b", b"2")], reader.heard)
    changed, unchanged = reader.message(b"1!"), reader.received[reader.heard().index(("a", b"2"))]
    same((changed.qos, changed.retain, unchanged.retain), (1, True, False))
    same((hasattr(changed.properties, "ContentType"), unchanged.properties.ContentType), (False, "text/plain"))
    same([name for name, _ in changed.properties.UserProperty], ["unit", "rookery-via", "rookery-hash"])

    # No properties let a device's payload pass as the backend's.
    stamps = [[("rookery-hash", it)] for it in ("0:99:0", "0:0:255", "x")] + [changed.properties.UserProperty]
    for stamp in stamps:
        hub.publish({"to": "up/fan", "say": "forged"}, topic="in", properties=properties(UserProperty=stamp))
    site.until_status("backend", waiting=0, sent=0, skipped=len(stamps))

    # A gateway that echoes the tag still reports. The child's state is republished once, and becomes no further state.
    hub.publish(b"1!", topic="echo/lamp", properties=changed.properties)
    reader.until_heard("up/fan", b"1!")
    site.until_status("backend", waiting=0, sent=0, skipped=len(stamps) + 1)
    same(site.states(), {"lamp-id/state": b"1!"})
    site.client(REGISTRY).publish(b"real", topic="up/fan", properties=sent)
    site.until_status("backend", waiting=0, sent=1, skipped=len(stamps) + 2)


def configs(stage):
    login = {"type": "user", "passwords": {"main": stage.secret(PASSWORD)}}
    users = [device(f"user-{number}") | login for number in range(4)]
    site = Site(stage, *users)
    site.registry["rules"] = [
        {"subscribe": ["down/{name}/+"]},
        {"devices": {"type": "user"}, "publish": ["$devices/+/config"]},
    ]
    site.apply(out=republish("$devices/#", TO_GATEWAY, payload="json.n"))
    hub, backend, config = site.client().subscribe("down/pump-1/+"), site.client(REGISTRY), "$devices/lamp-id/config"
    backend.publish(b"not JSON", topic=config)
    site.until_status(dead=1)
    with site.paused():
        for number in range(9):
            site.client(users[number % 4]["id"]).publish({"n": number}, topic=config)
        backend.publish({"n": "command"}, topic="$devices/lamp-id/commands")
    site.until_status(waiting=0, sent=1, skipped=9)
    hub.until_got(b"8")

    site.apply(out=republish("$devices/#", TO_GATEWAY))
    site.node.run("output", "dead", "retry", "out")
    site.until_status(waiting=0, dead=0, sent=1, skipped=10)
    backend.publish(b"", topic=config)
    hub.until_got(b"8", b"")

    # The child moves to a gateway that is offline, but has a persistent session.
    session = {"client_id": "second", "is_kept": True}
    site.connect("d2", **session).subscribe("down/pump-2/+").leave()
    site.node.run("device", "add-labels", "lamp", "--labels", "hub=pump-2")
    site.node.run("twin", "set", "lamp", '{"n":9}')
    site.until_status(sent=3)
    site.connect("d2", **session).until_got(b'{"n":9}')
    same(hub.payloads(), [b"8", b""])


def unroutable_records(stage):
    """A missing label discarded alerts and configs, and counted like a false `when`."""
    site = Site(stage)
    alerts = republish("up/+", "item > 50 ? null : 'alerts/' + device.labels[levels[1]]")
    site.apply(out=alerts | {"each": "json", "when": "item > 30"}, down=republish("$devices/+/config", TO_GATEWAY))
    node, pump = site.node, site.client()
    pump.publish([35], [4], [99], topic="up/hall")
    pump.publish([35, 36], [4], topic="up/site")
    site.client("d2").publish([35], topic="up/" + "€" * 200)
    node.run("twin", "set", "pump-3", '{"a":1}')

    site.until_status(waiting=0, sent=1, skipped=3, dead=2, unroutable=3)
    assert any('reads the missing key "site"' in it["error"] for it in site.dead_letters()), site.dead_letters()
    site.until_status("down", skipped=0, dead=1, unroutable=1)
    assert 'reads the missing key "site"' in site.preview("d1", "up/site", "[35]")["error"]
    code, answer = node.rest("GET", OUTPUTS + "/out", token=node.token("--role", "viewer"))
    same((code, "€" in json.dumps(answer, ensure_ascii=False)), (200, False))
    metrics = node.metrics()
    same(sorted(re.findall(r"^rookery_output_unroutable_records_total\S+ (\d+)$", metrics, re.MULTILINE)), ["1", "3"])
    assert "€" not in metrics + node.log.read_text()

    # A retry delivers the records once the label exists, and skips those of a disabled device.
    reader = site.connect(REGISTRY).subscribe("alerts/riga")
    node.run("device", "add-labels", "pump-1", "--labels", "site=riga")
    node.run("device", "disable", "pump-2")
    node.run("output", "dead", "retry", "out")
    reader.until_got(b"35", b"36")
    site.until_status(waiting=0, dead=0, sent=2, skipped=4)


def deleted_devices(stage):
    """A deleted device had an empty name, so it stayed online on its own topic, and its backlog went to `sites/`."""
    site = Site(stage)
    site.apply(
        out=republish("$devices/+/events", "'sites/' + device.name"),
        presence=republish("$lifecycle/+/+", "'presence/' + device.name", payload="[json.online, device.name]"),
    )
    reader = site.connect(REGISTRY).subscribe("presence/#", "sites/#")
    with site.paused():
        site.client("d2").publish({"device_name": "forged"})
        reader.until_heard("presence/pump-2", b'[true,"pump-2"]')
        site.node.run("output", "pause", "presence")
        site.node.run("device", "delete", "pump-2", "--yes")
        site.node.run("output", "resume", "presence")
    # Other expressions still get the empty name.
    reader.until_heard("presence/pump-2", b'[false,""]')
    site.until_status("presence", waiting=0, unroutable=0)
    site.until_status(waiting=0, sent=0, dead=0, unroutable=1)
    same({topic for topic, _ in reader.heard()}, {"presence/pump-2"})


INVALID = [
    (republish("a", ""), "missing field `topic`"),
    (republish("a", "alerts"), "a string needs quotes"),
    (republish("a", "addressee.hub"), "addressee has no hub"),
    (republish("a", "'b'") | {"topics": []}, "topics: must be given"),
    (republish("a", "'b'") | {"format": "raw"}, "format: cannot be combined"),
    (republish("a", "'b'") | {"stream": "s"}, "stream: cannot be combined"),
    (republish("a", "'b'", payload="1") | {"fields": {"a": "1"}}, "republish.payload: cannot be combined"),
    *((republish(it, "'b'"), "takes no commands") for it in ("$devices/+/commands/#", "$me/registry/commands")),
]


def settings_and_warnings(stage):
    plant = Plant(stage)
    node = plant.node
    for keys, error in INVALID:
        code, answer = node.rest("PUT", f"{OUTPUTS}/invalid", keys)
        assert code == 400 and error in answer["message"], (keys, answer)
    fleet = plant.fleet(out=republish("$devices/+/events", "'a/' + text"))
    preview = ["output", "preview", "out", "--topic", "$devices/d1/events", "-m", "x"]
    for command in ([*preview, "-f", fleet], *[["apply", "-f", fleet]] * 2, preview, ["output", "get", "out"]):
        shown = node.run(*command)
        assert "republish.topic: reads `text`" in shown and "no topic rule" in shown, shown
    plant.client().publish(b"x")
    plant.until_status(dead=1)

    site = Site(stage, node=node)
    outputs = {
        "out": republish("$devices/lamp-id/config", TO_GATEWAY, payload="json", retain=True),
        "states": with_keys(child(), merge=True, payload="json", source_properties=True),
    }
    assert "warning" not in node.run("apply", "-f", site.fleet(**outputs))
    node.run("output", "test", "out")
    [registry] = node.json("export")["registries"]
    same({it.pop("name"): it for it in registry["outputs"]}, outputs)

    for name in ("lamp", "fan"):
        site.client().publish({}, topic=f"up/{name}")
    until(lambda: [it["via_gateway"] for it in node.json("device", "find", "hub=pump-1")] == [True] * 2, "the reports")
    bulk = ["twin", "set", "--registry-name", "plant", '{"a":1}', "--where"]
    assert "gateway" not in node.run(*bulk, "device.name.replace('l', 'c') == 'camp'")
    site.until_status(sent=1)
    site.connect(REGISTRY).subscribe("down/#").until_heard("down/pump-1/lamp", b'{"a":1}')
    assert "1 device behind a gateway" in node.run(*bulk, "true")
    rollout = stage.file("rollout.yaml", "name: all\nregistry: plant\nwhere: 'true'\nconfig: {a: 2}\n")
    assert "2 devices behind a gateway" in node.run("rollout", "start", "-f", rollout, "--dry-run")

    presence = republish("$lifecycle/+/connected", "'online'", payload="device.name")
    same(node.rest("PUT", f"{OUTPUTS}/presence", presence, token=node.token("--role", "editor"))[0], 200)
    reader = site.connect(REGISTRY).subscribe("online")
    site.connect("d3")
    reader.message(b"pump-3")


def addressee(stage):
    site = Site(stage, device("off") | {"disabled": True})
    site.apply(out=Receiver(stage).output() | {"fields": {"to": "addressee"}})
    binding = {"audience": "mqtt", "registry": "plant", "admit": "any", "labels_from": {"hub": "h"}}
    issuer = {"name": "tests", "url": "tests", "shared_secret": stage.secret(JWT_SECRET), "mqtt": [binding]}
    others = {"registries": [{"name": "other", "devices": [device("foreign")]}], "issuers": [issuer]}
    site.node.run("apply", "-f", stage.file("others.yaml", json.dumps(others)))
    site.connect_with_claims("claimer", h="pump-1")

    def addressee_of(topic):
        return json.loads(site.preview("", f"$devices/{topic}")["records"][0])["to"]

    for topic in ("lamp/config", "lamp/config/part", "lamp/commands"):
        same(addressee_of(topic), device("lamp", hub="pump-1"))
    for topic in ("lamp/state", "off/config", "deleted/config", "foreign-id/config"):
        same(addressee_of(topic), None)
    same(addressee_of("claimer/config")["labels"], {})


def in_a_broker_namespace(stage):
    """A backlog arrives in order and without its expired messages, and other outputs take the copies."""
    plant, receiver = Plant(stage), Receiver(stage)
    outputs = [
        {"name": "out"} | republish("#", "'new/' + topic"),
        {"name": "web"} | receiver.output() | {"topics": ["new/last"]},
    ]
    broker = {"id": "shop", "name": "shop", "passwords": plant.registry["passwords"], "outputs": outputs}
    plant.node.run("apply", "-f", stage.file("broker.yaml", json.dumps({"brokers": [broker]})))
    client = plant.client("shop").subscribe("new/#")
    payloads = [b"\xff%500d" % number for number in range(3000)]
    with plant.paused():
        client.publish(b"expired", topic="a", properties=properties(MessageExpiryInterval=1))
        expired_at = time.monotonic() + 1.1
        client.publish(*payloads, topic="a")
        until(lambda: time.monotonic() > expired_at, "the first message expires")
    client.until_got(*payloads)
    client.publish(b"last", topic="last")
    until(lambda: plant.node.json("output", "get", "web")["status"]["sent"] == 1, "the webhook gets the copy")


def exported_by_the_previous_cli(stage):
    site = Site(stage)
    node, current = site.node, stage.program
    with_new_keys = [
        republish("a", "'b'"),
        *(with_keys(child(), **it) for it in ({"merge": True}, {"payload": "json"}, {"source_properties": True})),
    ]
    for keys in with_new_keys:
        site.apply(out=keys)
        stored = node.json("export")["registries"][0]["outputs"]
        stage.program = os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"]
        same(node.json("export")["registries"][0]["outputs"], stored)
        stage.program = current
