"""The recipes in docs/devices/gateways.md, and in republish.md and sparkplug.md of docs/integrations/."""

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
FAN = "0x00124b0000000003"
SWITCH = f"z2m/home-7/{PLUG}/set"
CONFIG = "$devices/plug-7/config/switch"
SETTING = b'{"power_on_behavior":"off"}'


def blocks_of(heading, page="devices/gateways.md"):
    """The language and text of each code block between a heading and the next."""
    section = (GUIDES.parent / page).read_text().split(f"# {heading}\n")[1]
    return re.findall(r"^```(\w*)\n(.*?)^```$", re.split(r"\n##+ ", section)[0], re.MULTILINE | re.DOTALL)


def recipe(node, heading, page="devices/gateways.md", *, retains=False):
    """Applies the section's fleet file, and returns its other code blocks. `retains` changes its first `republish`."""
    blocks = blocks_of(heading, page)
    fleet = dict(blocks)["yaml"].replace("republish: {", "republish: {retain: true, ", int(retains))
    generated = node.stage.folder / "generated.csv"
    node.run("apply", "-f", node.stage.file("fleet.yaml", fleet), "--secrets-out", generated)
    if generated.exists():
        generated.replace(node.stage.folder / "passwords.csv")
    return [text for language, text in blocks if language != "yaml"]


def follow(node, heading):
    [(_, commands)] = blocks_of(heading)
    shell(node, commands)


def until_found(node, where, *names):
    until(lambda: [it["name"] for it in node.json("device", "find", "--where", where)] == list(names), where)


def until_latest(client, suffix, **expected):
    def matches():
        payloads = [json.loads(payload) for topic, payload in client.heard() if topic.endswith(suffix)]
        return payloads and expected.items() <= payloads[-1].items()

    until(matches, lambda: f"{expected} in {client.heard()[-5:]}")


def as_printed(stage):
    node = Node(stage).up()
    preview, shown, switch, unconfirmed = recipe(node, "Zigbee2MQTT")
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
    hub.until_heard(SWITCH, SETTING)
    assert PLUG in shell(node, unconfirmed)
    hub.publish({"state": "ON", "device": {"ieeeAddr": PLUG}}, topic="z2m/home-7/plug")
    until(lambda: PLUG not in shell(node, unconfirmed), "the plug confirms the switch")
    same(alice.verdict_on({"state": "ON"}, "$devices/plug-7/config"), NOT_AUTHORIZED)
    hub.received.clear()
    follow(node, "After a gateway restarts or is replaced")
    hub.until_got(SETTING)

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
    victron.publish(b"", topic="N/c0619ab1/battery/512/Soc")
    until_found(node, "state.Dc_0_Voltage == 52.1 && !has(state.Soc)", "c0619ab1-battery-512")

    recipe(node, "Sparkplug B", "integrations/sparkplug.md")
    recipe(node, "Retain births", "integrations/sparkplug.md")
    births = {"spBv1.0/plant-7/NBIRTH/press-1": b"\x08\xff", "spBv1.0/plant-7/DBIRTH/press-1/axis": b"\x08\xfe"}
    press = log_in(stage, node, "press-1")
    for topic, birth in births.items():
        press.publish(birth, topic=topic)
    until(lambda: node.json("output", "get", "births")["status"]["sent"] == len(births), "the births are retained")
    host = log_in(stage, node, "host-application").subscribe("sparkplug/certificates/#")
    for topic, birth in births.items():
        host.until_heard(f"sparkplug/certificates/{topic}", birth)

    preview, shown = recipe(node, "Route by a label", "integrations/republish.md")
    same(shell(node, preview), shown)
    display = log_in(stage, node, "display-1").subscribe("sites/riga/#")
    log_in(stage, node, "freezer-1").publish({"door": "open"}, {"temperature": -18.5}, topic="$me/device/state")
    display.until_got(b"-18.5")
    recipe(node, "Keep presence topics", "integrations/republish.md")
    display.subscribe("presence/+")
    log_in(stage, node, "freezer-1")
    display.until_heard("presence/freezer-1", b"true")
    node.run("device", "delete", "freezer-1", "--yes")
    display.until_heard("presence/freezer-1", b"false")

    poll, command = recipe(node, "Your own Modbus gateway")
    cabinet = log_in(stage, node, "cabinet-1").subscribe("$me/device/commands/#")
    cabinet.publish(poll.encode(), topic="$me/device/events/poll")
    until_found(node, 'part("power").state.serial != ""', "meter-3")
    shell(node, command)
    [(topic, payload)] = until(cabinet.heard, "the command")
    assert "/commands/meter-3" in topic and payload == b"reset", (topic, payload)


def retained_copies(stage):
    """With `retain`, a copy restored a config that was deleted, or outdated after a move."""
    node = Node(stage).up()
    recipe(node, "Zigbee2MQTT", retains=True)

    def until_copies(*gateways):
        def copies():
            return [it["topic"] for it in node.json("message", "list", "homes", "--topic", "z2m/#")]

        until(lambda: copies() == [f"z2m/{it}/{PLUG}/set" for it in gateways], copies)

    node.run("twin", "set", "plug-7", SETTING.decode())
    until_copies("home-7")
    node.run("message", "delete", "homes", "--topic", "$devices/plug-7/config", "--yes")
    until_copies()
    node.run("twin", "set", "plug-7", SETTING.decode())
    until_copies("home-7")
    follow(node, "When a child moves")
    until_copies("home-8")
    # The steps do not rely on the output, which may be behind when the plug gets its next label.
    node.run("output", "pause", "to-zigbee")
    follow(node, "Before a sale")
    until_copies()
    same(node.json("twin", "get", "plug-7")["config"], None)


def start_zigbee2mqtt(stage, node, name="zigbee2mqtt"):
    """Starts the gateway `home-7`, which keeps its data in the folder `name`. Returns the server and that folder."""
    with (stage.folder / "passwords.csv").open() as table:
        [password] = [row["password"] for row in csv.DictReader(table) if row["login"] == "home-7"]
    home = stage.folder / name
    home.mkdir(exist_ok=True)
    command = ["node", RADIO, home, f"{HOST}:{node.ports['mqtt']}", "home-7"]
    hub = Server(stage, f"{name}-{next(stage.numbers)}", command, environment={"MQTT_PASSWORD": password})
    reports = log_in(stage, node, "home-7").subscribe("z2m/home-7/#")
    hub.start()
    hub.wait_until(lambda: any(b'"linkquality":90' in payload for payload in reports.payloads()))
    reports.leave()
    return hub, home


def real_zigbee2mqtt(stage):
    """The radio also has a plug named `fan`, which is not a device."""
    node = Node(stage).up()
    recipe(node, "Zigbee2MQTT")
    create = ["device", "create", "bob", "--id=bob", "--registry-name=homes", "--type=user"]
    bob = Client(stage, node.ports["mqtt"], "bob", password=node.json(*create, "--generate-password")["password"])
    alice = log_in(stage, node, "alice")
    for user in (alice, bob):
        user.subscribe("$devices/+/state", "$monitoring/+/json")
    _, home = start_zigbee2mqtt(stage, node)
    until_latest(alice, "/state", state="OFF")
    until_latest(alice, "/json", via_gateway=True, silent=False)

    def until_in_sync(state):
        until_found(node, f'part("switch").config.state == "{state}" && state.state == "{state}"', PLUG)
        until_latest(alice, "/state", state=state)

    def switch_on_and_off():
        node.run("twin", "set", PLUG, "--part", "switch", '{"state":"ON"}')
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


def real_zigbee2mqtt_configs(stage):
    """A setting used to switch the plug, a missed config could not be sent again, and a sold plug got an old one."""
    node = Node(stage).up()
    *_, switch, unconfirmed = recipe(node, "Zigbee2MQTT")
    node.run("device", "create", FAN, "--registry-name=homes", "--labels=hub=home-7")
    hub, home = start_zigbee2mqtt(stage, node)

    def commands():
        """What the radio has sent to the plug since the last call."""
        file = home / "plug.commands"
        sent = file.read_text().splitlines() if file.exists() else []
        file.unlink(missing_ok=True)
        return sent

    def set_all(value):
        patch = json.dumps({"power_on_behavior": value})
        node.run("twin", "set", "--registry-name", "homes", "--where", "has(device.labels.hub)", patch)

    def until_in_sync(value):
        until_found(node, f'in_sync && state.power_on_behavior == "{value}" && state.state == "OFF"', PLUG, FAN)

    shell(node, switch)
    until_found(node, 'in_sync && state.power_on_behavior == "off" && state.state == "ON"', PLUG)
    same((PLUG in shell(node, unconfirmed), sorted(commands())), (False, ["on", "power-on 0"]))
    (home / "plug.pressed").touch()
    until(lambda: PLUG in shell(node, unconfirmed), "the plug is switched off by hand")
    set_all("previous")
    until_in_sync("previous")
    same(commands(), ["power-on 255"])

    hub.stop()
    set_all("on")
    until(lambda: node.json("output", "get", "to-zigbee")["status"]["sent"] == 5, "the configs are missed")
    for folder in ("zigbee2mqtt", "replacement"):
        hub, home = start_zigbee2mqtt(stage, node, folder)
        until_found(node, "!in_sync", PLUG, FAN)
        follow(node, "After a gateway restarts or is replaced")
        until_in_sync("on")
        same(commands(), ["power-on 1"])
        hub.stop()

    # A retained copy is applied at each reconnect, but not after the sale.
    hub, home = start_zigbee2mqtt(stage, node, "replacement")
    recipe(node, "Zigbee2MQTT", retains=True)
    bridge = Client(stage, node.ports["mqtt"], **registry_login(node)).subscribe("z2m/home-7/bridge/state")

    def reconnect():
        bridge.received.clear()
        for action in ("disable", "enable"):
            node.run("device", action, "home-7")
        bridge.message(b'{"state":"online"}')

    set_all("off")
    same(until(commands, "the seller's config"), ["power-on 0"])
    reconnect()
    same(until(commands, "the retained copy"), ["power-on 0"])
    follow(node, "Before a sale")
    reconnect()

    def set_buyers_config():
        """Repeated, because the gateway says that it is online before it has subscribed."""
        node.run("message", "publish", "homes", "-t", "$devices/plug-7/config", "-m", '{"power_on_behavior":"on"}')
        return commands()

    same(set(until(set_buyers_config, "the buyer's config")), {"power-on 1"})


def registry_login(node):
    password = node.json("registry", "password", "add", "homes", "--generate-password")["password"]
    return {"login": node.json("registry", "get", "homes")["id"], "password": password}
