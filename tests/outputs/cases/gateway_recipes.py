"""The recipes in docs/devices/gateways.md and docs/integrations/republish.md."""

import csv
import json
import pathlib
import re

from clients import NOT_AUTHORIZED, Client
from nodes import Node
from stage import HOST, Server, same, until

from cases.recipes import GUIDES, log_in, shell

RADIO = pathlib.Path(__file__).resolve().parents[1] / "zigbee2mqtt/radio.js"
PLUG = "0x00124b0000000002"
SWITCH = f"z2m/home-7/{PLUG}/set"
CONFIG = "$devices/plug-7/config"


def recipe(node, heading, page="devices/gateways.md"):
    """Applies the section's fleet file, and returns its other code blocks."""
    section = (GUIDES.parent / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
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
    preview, shown, switch = recipe(node, "Zigbee2MQTT")
    same(shell(node, preview), shown)
    alice = log_in(stage, node, "alice").subscribe("$devices/+/state", "$monitoring/+/json")
    until_latest(alice, "/json", device_name=PLUG, via_gateway=False)
    hub = log_in(stage, node, "home-7").subscribe(SWITCH)
    hub.publish({"state": "OFF", "device": {"ieeeAddr": PLUG}}, topic="z2m/home-7/Küche/Desk lamp")
    until_latest(alice, "/state", state="OFF")
    until_latest(alice, "/json", online=False, via_gateway=True)
    alice.publish(b'{"state":"OFF"}', topic=CONFIG)
    hub.until_heard(SWITCH, b'{"state":"OFF"}')
    shell(node, switch)
    hub.until_heard(SWITCH, b'{"state":"ON"}')

    same(recipe(node, "ChirpStack"), [])
    sensor = "application/7/device/a84041000181c061"
    server = log_in(stage, node, "chirpstack").subscribe("application/+/device/+/command/down")
    server.publish({"fCnt": 1}, {"object": {"litres": 412}, "rxInfo": [{"rssi": -97}]}, topic=f"{sensor}/event/up")
    status_frames = [{"fPort": 5, "object": it} for it in (None, {}, {"battery_mv": 3012})]
    server.publish(*status_frames, topic=f"{sensor}/event/up")
    until_found(node, "state.litres == 412 && state.battery_mv == 3012 && state.rssi == -97", "a84041000181c061")
    log_in(stage, node, "chirpstack").publish(b"{}", topic=f"{sensor}/command/down")
    server.until_heard(f"{sensor}/command/down", b"{}")

    recipe(node, "Tasmota")
    reports = [{"ZbReceived": {"0x4A21": {"Name": "Cellar door", it: 3}}} for it in ("Temperature", "BatteryVoltage")]
    log_in(stage, node, "bridge-1").publish(*reports, topic="tele/bridge-1/SENSOR")
    until_found(node, "state.Temperature == 3 && state.BatteryVoltage == 3", "Cellar-door")

    recipe(node, "A topic per value")
    victron = log_in(stage, node, "c0619ab1")
    for path, value in [("Dc/0/Voltage", 52.1), ("Soc", 80)]:
        victron.publish({"value": value}, topic=f"N/c0619ab1/battery/512/{path}")
    until_found(node, "state.Dc_0_Voltage == 52.1 && state.Soc == 80", "c0619ab1-battery-512")

    preview, shown = recipe(node, "Raise an alert", "integrations/republish.md")
    same(shell(node, preview), shown)
    display = log_in(stage, node, "display-1").subscribe("alerts/riga/#")
    log_in(stage, node, "freezer-1").publish({"temperature": 4}, {"temperature": 31.5}, topic="$me/device/state")
    display.until_got(b"31.5")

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
    create = ["device", "create", "bob", "--id=bob", "--registry-name=homes", "--type=user"]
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

    def until_in_sync(state):
        until_found(node, f'in_sync && config.state == "{state}" && state.state == "{state}"', PLUG)
        until_latest(alice, "/state", state=state)

    def switch_on_and_off():
        node.run("twin", "set", PLUG, '{"state":"ON"}')
        until_in_sync("ON")
        for topic in (CONFIG, SWITCH):
            same(bob.verdict_on({"state": "OFF"}, topic), NOT_AUTHORIZED)
        alice.publish({"state": "OFF"}, topic=CONFIG)
        until_in_sync("OFF")

    switch_on_and_off()
    rename = {"from": "plug", "to": "Küche/Desk lamp"}
    log_in(stage, node, "home-7").publish(rename, topic="z2m/home-7/bridge/request/device/rename")
    until_found(node, f'state.device.friendlyName == "{rename["to"]}"', PLUG)
    switch_on_and_off()
    assert not bob.try_subscribe("z2m/home-7/#")

    node.run("registry", "update", "homes", "--silent-after", "hub=home-7:20s")
    (home / "plug.dead").touch()
    until_latest(alice, "/json", via_gateway=True, silent=True)
    until_found(node, 'silent && state.state == "OFF"', PLUG)
    assert "gateway" in node.json("device", "why", PLUG)["advice"]
    (home / "plug.dead").unlink()
    until_latest(alice, "/json", silent=False)
    # Each further report reaches the app, long after it has subscribed.
    alice.received.clear()
    until_latest(alice, "/json", via_gateway=True)
    same(bob.heard(), [])
    status = node.json("output", "get", "zigbee2mqtt")["status"]
    assert status["ignored_rows"] > 0 and status["dead"] == 0, status
    same([it["name"] for it in status["ignored_names"]], ["0x00124b0000000003"])
