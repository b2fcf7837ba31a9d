"""The recipes in docs/devices/gateways.md."""

import csv
import json
import pathlib
import re

from clients import Client
from nodes import Node
from stage import HOST, Server, same, until

from cases.recipes import GUIDES, log_in, shell

RADIO = pathlib.Path(__file__).resolve().parents[1] / "zigbee2mqtt/radio.js"
SWITCH = "z2m/home-7/plug/set"


def recipe(node, heading):
    """Applies the section's fleet file, and returns its other code blocks."""
    section = (GUIDES.parent / "devices/gateways.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    blocks = re.findall(r"^```(\w*)\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
    (node.stage.folder / "passwords.csv").unlink(missing_ok=True)
    node.run("apply", "-f", node.stage.file("fleet.yaml", dict(blocks)["yaml"]), "--secrets-out", "passwords.csv")
    return [text for language, text in blocks if language != "yaml"]


def until_found(node, where, *names):
    until(lambda: [it["name"] for it in node.json("device", "find", "--where", where)] == list(names), where)


def until_latest(client, suffix, **expected):
    def matches():
        payloads = [json.loads(payload) for topic, payload in client.heard() if topic.endswith(suffix)]
        return payloads and expected.items() <= payloads[-1].items()

    until(matches, lambda: f"{expected} in {client.heard()[-5:]}")


def as_printed(stage):
    node = Node(stage).up()
    preview, shown = recipe(node, "Zigbee2MQTT")
    same(shell(node, preview), shown)
    alice = log_in(stage, node, "alice").subscribe("$devices/+/state", "$monitoring/+/json")
    until_latest(alice, "/json", device_name="home-7-plug", via_gateway=False)
    hub = log_in(stage, node, "home-7").subscribe(SWITCH)
    hub.publish({"state": "OFF"}, topic="z2m/home-7/plug")
    until_latest(alice, "/state", state="OFF")
    until_latest(alice, "/json", online=False, via_gateway=True)
    alice.publish(b'{"state":"ON"}', topic=SWITCH)
    hub.until_heard(SWITCH, b'{"state":"ON"}')

    same(recipe(node, "ChirpStack"), [])
    sensor = "application/7/device/a84041000181c061"
    server = log_in(stage, node, "chirpstack").subscribe("application/+/device/+/command/down")
    server.publish({"fCnt": 1}, {"object": {"litres": 412}, "rxInfo": [{"rssi": -97}]}, topic=f"{sensor}/event/up")
    until_found(node, "state.litres == 412 && state.rssi == -97", "a84041000181c061")
    log_in(stage, node, "chirpstack").publish(b"{}", topic=f"{sensor}/command/down")
    server.until_heard(f"{sensor}/command/down", b"{}")

    poll, command = recipe(node, "Your own Modbus gateway")
    cabinet = log_in(stage, node, "cabinet-1").subscribe("$me/device/commands/#")
    cabinet.publish(poll.encode(), topic="$me/device/events/poll")
    until_found(node, 'part("power").state.serial != ""', "meter-3")
    shell(node, command)
    [(topic, payload)] = until(cabinet.heard, "the command")
    assert "/commands/meter-3" in topic and payload == b"reset", (topic, payload)


def real_zigbee2mqtt(stage):
    """The radio also has a plug named `fan`, which is not a device."""
    node = Node(stage).up()
    recipe(node, "Zigbee2MQTT")
    create = ["device", "create", "bob", "--id=bob", "--registry-name=homes", "--type=user", "--labels=home=home-8"]
    bob = Client(stage, node.ports["mqtt"], "bob", password=node.json(*create, "--generate-password")["password"])
    alice = log_in(stage, node, "alice")
    for user in (alice, bob):
        user.subscribe("$devices/+/state", "$monitoring/+/json")
    with (stage.folder / "passwords.csv").open() as table:
        [password] = [row["password"] for row in csv.DictReader(table) if row["login"] == "home-7"]
    home = stage.folder / "zigbee2mqtt"
    home.mkdir()
    command = ["node", RADIO, home, f"{HOST}:{node.ports['mqtt']}", "home-7"]
    hub = Server(stage, "zigbee2mqtt", command, environment={"MQTT_PASSWORD": password})
    hub.start()
    hub.wait_until(lambda: any(topic.endswith("/state") for topic, _ in alice.heard()))
    until_latest(alice, "/state", state="OFF")
    until_latest(alice, "/json", via_gateway=True, silent=False)

    alice.publish({"state": "ON"}, topic=SWITCH)
    until_latest(alice, "/state", state="ON")
    attempt = bob.send({"state": "OFF"}, SWITCH)
    same(str(until(lambda: bob.answers.get(attempt), "the neighbour's PUBACK")), "Not authorized")
    assert not bob.try_subscribe("z2m/home-7/#")

    node.run("registry", "update", "homes", "--silent-after", "hub=home-7:20s")
    (home / "plug.dead").touch()
    until_latest(alice, "/json", via_gateway=True, silent=True)
    until_found(node, 'silent && state.state == "ON"', "home-7-plug")
    assert "gateway" in node.json("device", "why", "home-7-plug")["advice"]
    (home / "plug.dead").unlink()
    until_latest(alice, "/json", silent=False)
    # Each further report reaches the app, long after it has subscribed.
    alice.received.clear()
    until_latest(alice, "/json", via_gateway=True)
    same(bob.heard(), [])
    status = node.json("output", "get", "zigbee2mqtt")["status"]
    assert status["ignored_rows"] > 0 and status["dead"] == 0, status
