"""Finding a busy client, naming the publisher of a message, and tracing packets."""

import base64
import contextlib
import json
import pathlib
import runpy
import socket
import subprocess
import threading

from clients import PASSWORD, Client, properties
from fleet_calls import Fleet, with_quotas
from nodes import TOKEN, cluster
from plant import REGISTRY
from raw_client import RawClient
from raw_mqtt import connect, packet, publish
from receiver import Receiver
from rest import INVALID_ARGUMENT, NOT_FOUND, PERMISSION_DENIED, UNAUTHENTICATED, Api
from stage import HOST, PATIENCE_S, same, until

CONSOLE = pathlib.Path(__file__).resolve().parents[2] / "console"
RULES = [{"publish": ["alarms/#"], "subscribe": ["news/#"]}]
DISCONNECT = packet(0xE0, b"")
FLOOD_BURSTS_MAX = 3000


def plant(stage, node=None):
    fleet = Fleet(stage, node)
    fleet.change(rules=RULES)
    return fleet


def plain(topic, payload=b"x"):
    """A QoS 0 PUBLISH of MQTT 3.1.1."""
    return publish(topic, payload, qos=0)


def stream(node, path, token=TOKEN, **query):
    answer = Api(node, token).open("GET", path, **query)
    assert answer.status == 200, answer.read()
    return map(json.loads, answer)


class Trace:
    def __init__(self, node, token=TOKEN, **query):
        self.responses = stream(node, "messages:trace", token, **{"durationS": PATIENCE_S} | query)
        self.events, self.skipped = [], 0
        self.read()

    def read(self):
        response = next(self.responses)
        self.events += response["events"]
        self.skipped += response["skipped"]

    def until_closed(self):
        """Takes the events up to the end of the next connection."""
        while "CLOSED" not in (types := [it["type"] for it in self.events]):
            self.read()
        count = types.index("CLOSED") + 1
        taken, self.events = self.events[:count], self.events[count:]
        return taken


def outcomes(events):
    return [it["outcome"] for it in events if it.get("outcome")]


def outcome_of_each_publish(stage):
    fleet = plant(stage)
    fleet.apply(hook=Receiver(stage).output(topics=["alarms/fire"]))
    fleet.connect(REGISTRY, is_kept=True).subscribe("alarms/fire").leave()
    fleet.connect(REGISTRY).subscribe("alarms/fire")
    view = stream(fleet.node, "messages:follow", spaceId=REGISTRY, filter="#")
    trace = Trace(fleet.node, entityId="d1")
    device = RawClient.connected(fleet.node, "d1", version=5, client_id="esp", is_kept=True, properties=b"\x11\0\0\1\0")
    device.subscribe("news/#")
    topics = ["alarms/fire", "alarms/other", "forbidden", "$me/device/state"]
    device.send(*(device.message(number, topic) for number, topic in enumerate(topics, 1)))
    device.send(*(device.message(number, "alarms/fire", qos=2) for number in (5, 6, 6)))
    same([device.receive()[1][1] for _ in range(7)], [1, 2, 3, 4, 5, 6, 6])
    fleet.publish("news/large", b"n" * 5000, qos=0)
    device.receive()
    device.send(DISCONNECT)

    events = trace.until_closed()
    routed, unmatched = ("ROUTED", 2, ["hook"]), ("UNMATCHED", 0, [])
    expected = [routed, unmatched, ("REJECTED", 0, []), unmatched, routed, routed, ("DUPLICATE", 0, [])]
    same([(it["kind"], it["sessions"], it["outputs"]) for it in outcomes(events)], expected)
    same(outcomes(events)[2]["reason"], 'publish to topic "forbidden" not allowed')
    same([it["topic"] for it in events if it.get("outcome", {}).get("stored")], ["$me/device/state"])
    sent = [it for it in events if it["direction"] == "OUT"]
    same([it["type"] for it in sent], ["CONNACK", "SUBACK", *["PUBACK"] * 4, *["PUBREC"] * 3, "PUBLISH"])
    same((sent[-1]["payloadBytes"], base64.b64decode(sent[-1]["payload"])), (5000, b"n" * 1024))
    same(next(view)["message"]["clientId"], "esp")

    # As without a trace, nothing is published after a packet that closes the connection.
    device = RawClient.connected(fleet.node, "d1")
    device.send(plain("alarms/fire"), plain("forbidden"), plain("alarms/fire"))
    same([(it["kind"], it["sessions"]) for it in outcomes(trace.until_closed())], [("ROUTED", 1), ("REJECTED", 0)])


def rejections_after_the_packet(stage):
    fleet = plant(stage, with_quotas(stage, commands_per_device_max=1))
    fleet.change(mailbox="1h")
    backend = RawClient.connected(fleet.node, REGISTRY, version=5, client_id="backend")
    trace = Trace(fleet.node, clientId="backend")
    for number in (1, 2):
        backend.send(backend.message(number, "$devices/d1/commands"))
        backend.receive()
    backend.socket.shutdown(socket.SHUT_RDWR)
    events = trace.until_closed()
    same([it["type"] for it in events], ["PUBLISH", "PUBACK", "PUBLISH", "NOT_STORED", "PUBACK", "CLOSED"])
    same(outcomes(events)[0]["kind"], "COMMAND")
    # A crash was logged like an orderly disconnect.
    crash = "disconnected: client disconnected without an MQTT DISCONNECT"
    until(lambda: crash in fleet.node.run("registry", "logs", "plant"), "the cause in the connection log")


def messages_above_the_maximum_packet_size(stage):
    # The trace showed nothing for a message that the client's own limit kept from it.
    fleet = plant(stage)
    for is_kept in (False, True):
        trace = Trace(fleet.node, clientId=f"small-{is_kept}")
        device = fleet.connect(version=5, is_kept=is_kept, client_id=f"small-{is_kept}", MaximumPacketSize=100)
        device.subscribe("news/#")
        for payload, qos in ((b"n" * 200, 0), (b"n" * 200, 1), (b"fits", 1)):
            fleet.publish("news/today", payload, qos=qos)
        device.until_got(b"fits")
        device.leave()
        dropped = [it["details"] for it in trace.until_closed() if it["type"] == "DROPPED"]
        same(["Maximum Packet Size" in it for it in dropped], [True, True])


def access_and_credentials(stage):
    fleet = plant(stage)
    node, path = fleet.node, "messages:trace"
    stranger = node.token("--grant", "elsewhere=admin", "--grant", "default=viewer")
    editor = fleet.api.call("POST", "tokens", {"grants": [{"folderId": "default", "role": "EDITOR"}]})
    fleet.caller(role="VIEWER").refused(PERMISSION_DENIED, "GET", path, ipAddress=HOST)
    Api(node, node.token("--grant", "default=viewer")).refused(PERMISSION_DENIED, "GET", path, ipAddress=HOST)
    Api(node, stranger).refused(PERMISSION_DENIED, "GET", path, entityId="d1")
    fleet.api.refused(NOT_FOUND, "GET", path, entityId="nobody")
    for query in ({}, {"ipAddress": "pump"}, {"entityId": "d1", "durationS": 3601}):
        fleet.api.refused(INVALID_ARGUMENT, "GET", path, **query)

    everything, own, foreign = (Trace(node, token, ipAddress=HOST) for token in (TOKEN, editor["secret"], stranger))
    for username, entity in (("secret-username", ""), ("d1", "d1")):
        with socket.create_connection((HOST, node.ports["mqtt"]), PATIENCE_S) as client:
            client.sendall(connect("esp", username, "secret-password"))
            events = everything.until_closed()
        same([(it["type"], it["entityId"]) for it in events], [(it, entity) for it in ("CONNECT", "CONNACK", "CLOSED")])
        same(outcomes(events)[0]["kind"], "REJECTED")
        assert "secret" not in json.dumps(events), events
    same(own.until_closed(), events)
    # The first connection that the stranger sees is a later one in their own folder, so their trace ran all along.
    node.run("broker", "create", "theirs", "--id", "theirs", "--folder-id", "elsewhere")
    with socket.create_connection((HOST, node.ports["mqtt"]), PATIENCE_S) as client:
        client.sendall(connect("esp", "theirs", "wrong-password"))
        same(({it["entityId"] for it in foreign.until_closed()}, foreign.skipped), ({"theirs"}, 0))
    fleet.api.call("DELETE", f"tokens/{editor['token']['id']}")
    same(list(own.responses)[-1]["error"]["code"], UNAUTHENTICATED)
    audited = node.json("audit", "--resource", HOST)
    assert any(it["event_type"].endswith(".Trace") and it["subject_id"] == editor["token"]["id"] for it in audited)


def a_flood_is_counted(stage):
    fleet, count = plant(stage), 5000
    node, backend = fleet.node, fleet.connect(REGISTRY, client_id="backend").subscribe("alarms/#")
    Client(stage, node.ports["mqtt"], "d2", client_id="esp-2", will="alarms/gone")
    device = RawClient.connected(node, "d1", client_id="esp")
    trace = Trace(node, entityId="d1")
    device.send(plain("alarms/door") * count)
    until(lambda: len(backend.received) == count, "the subscriber has every message")

    same(node.json("session", "list", "--by-traffic", "--limit", "1")[0]["entity_name"], "pump-1")
    busiest = node.json("session", "list", "--by-traffic", "bytes-out")[0]
    same((busiest["client_id"], int(busiest["traffic"]["messages_sent"])), ("backend", count))
    filtered = node.json("session", "list", "--by-traffic", "--limit", "1", "--entity", "pump-2")
    same([it["client_id"] for it in filtered], ["esp-2"])
    same(int(node.json("session", "show", "esp")["session"]["traffic"]["messages_received"]), count)
    quiet = node.json("session", "show", "pump-2")
    same((quiet["keep_alive_s"], quiet["last_will"]["topic"]), (PATIENCE_S, "alarms/gone"))

    assert "outside folder" in node.run("session", "kick", "esp", "--folder-id", "elsewhere", code=1)
    namesake = RawClient.connected(node, "d3", client_id="esp")
    assert "pump-3" in node.run("session", "kick", "esp", code=1)
    node.run("session", "kick", "pump-1")
    shown = len(trace.until_closed()) - 1
    same((shown + trace.skipped, trace.skipped > 0), (count, True))

    command = [stage.program, "trace", "pump-3", "--count", "1", "--duration", f"{PATIENCE_S}s"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, env=node.variables(), text=True, **pipes) as tracing:
        assert tracing.stderr.readline().startswith("tracing")
        namesake.send(plain("alarms/door", b"open\x1b"))
        line = tracing.stdout.read()
    assert "n1 [pump-3 esp] in  PUBLISH alarms/door 'open" in line and line.endswith("-> 1 session\n"), line
    assert "\x1b" not in line


def publishers_across_nodes(stage):
    """Live messages and previews had no publisher on topics that several devices share."""
    first, second, third = cluster(stage, long_lease=True)
    fleet = plant(stage, first)
    fleet.publish("alarms/old", b"stored", "d2", retain=True)
    backend = fleet.connect(REGISTRY, version=5).subscribe("alarms/door")
    view = {"spaceId": REGISTRY, "filter": "alarms/#"}
    everyone, by_device, by_client = (
        stream(first, "messages:follow", **view, **query) for query in ({}, {"publisherId": "d1"}, {"clientId": "b"})
    )

    def expect(messages, *fields):
        message = next(messages)["message"]
        same((message["topic"], message["publisherName"], message["clientId"]), fields)
        return message

    expect(everyone, "alarms/old", "pump-2", "")
    trace = Trace(first, entityId="d1")
    for node, client_id in ((second, "a"), (third, "b"), (first, "c")):
        device = Client(stage, node.ports["mqtt"], "d1", client_id=client_id, will="alarms/gone")
        device.publish(client_id.encode(), topic="alarms/door", properties=properties(UserProperty=("unit", "K")))
        same(expect(everyone, "alarms/door", "pump-1", client_id)["userProperties"], [{"name": "unit", "value": "K"}])
        same(backend.message(client_id.encode()).properties.UserProperty, [("unit", "K")])
        device.publish(b"on", topic="alarms/kept", retain=True)
        expect(everyone, "alarms/kept", "pump-1", client_id)
        device.drop()
        expect(everyone, "alarms/gone", "pump-1", client_id)
        same({it["node"] for it in trace.until_closed()}, {node.name})
    expect(by_device, "alarms/door", "pump-1", "a")
    expect(by_client, "alarms/door", "pump-1", "b")
    third.run("message", "publish", "pump-3", "-t", "alarms/api", "-m", "x")
    expect(everyone, "alarms/api", "pump-3", "")

    fleet.apply(hook=Receiver(stage).output(topics=["alarms/#"], when='device.labels.hall == "north"'))
    preview = ["output", "preview", "hook", "-t", "alarms/door", "-m", "{}", "--publisher"]
    same(len(first.json(*preview, "pump-2")["records"]), 1)
    assert "must be an existing device" in first.run(*preview, "nobody", code=1)

    third.stop()
    same(fleet.api.get("sessions", order="BYTES_SENT")["silentNodes"], ["n3"])
    assert any(it["silentNodes"] == ["n3"] for it in trace.responses)


def start_flood(stage, client):
    stopped = threading.Event()

    def flood():
        with contextlib.suppress(OSError):
            for _ in range(FLOOD_BURSTS_MAX):
                client.send(plain("alarms/door", b"<b>open</b>") * 5)
                if stopped.wait(0.2):
                    return

    stage.callback(stopped.set)
    threading.Thread(target=flood, daemon=True).start()


def check_layout(browser):
    """At phone width, and then at desktop width again."""
    for width in (400, 1280):
        screen = {"width": width, "height": 0, "deviceScaleFactor": 1, "mobile": False}
        browser.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
        browser.wait(lambda: browser.script("return document.documentElement.scrollWidth <= innerWidth"), "fit")


def console_finds_the_flooding_device(stage):
    nodes = cluster(stage, long_lease=True)
    fleet, passwords = plant(stage, nodes[0]), {"main": stage.secret(PASSWORD)}
    fleet.change(devices=[{"id": f"d{it}", "name": f"pump-{it}", "passwords": passwords} for it in range(1, 61)])
    devices = {it: RawClient.connected(nodes[it % 3], f"d{it}", client_id=f"esp-{it}") for it in range(1, 61)}
    for device in devices.values():
        device.send(plain("alarms/door"))
    # A long client ID must not widen the table.
    RawClient.connected(nodes[0], REGISTRY, client_id="0" * 64)
    start_flood(stage, devices[41])
    new_browser, url = runpy.run_path(CONSOLE / "browser.py")["Browser"], f"https://{HOST}:{nodes[0].ports['api']}"

    with new_browser(url) as browser:
        browser.sign_in(nodes[0].token("--grant", "elsewhere=admin"))
        browser.open("sessions?view=traffic")
        browser.says("No connected clients")
        browser.open("trace?entity=d41")
        browser.says("Nothing has this name or username.")
        browser.open(f"trace?address={HOST}")
        browser.says("Tracing · 0 events")
        witness = Trace(nodes[1], entityId="d41")
        while len(witness.events) < 50:
            witness.read()
        assert "Tracing · 0 events" in browser.text() and "skipped" not in browser.text()

    with new_browser(url) as browser:
        # Selenium's own text extraction takes seconds for hundreds of rows.
        browser.text = lambda: browser.script("return document.body.innerText")
        browser.sign_in(TOKEN)
        browser.open("messages")
        browser.says("pump-41 esp-41")
        check_layout(browser)
        browser.write("Publisher", "pump-7")
        browser.press("Show")
        browser.wait(lambda: "pump-41" not in browser.text(), "filtered view")
        browser.wait(lambda: devices[7].send(plain("alarms/door")) or "pump-7 esp-7" in browser.text(), "message")
        assert "pump-41" not in browser.text()
        browser.open("devices/d7")
        browser.press("Watch messages from the device")
        browser.wait(lambda: devices[7].send(plain("alarms/door", b"shut")) or browser.visible(".feed li"), "message")
        browser.wait(lambda: "shut" in browser.visible(".values")[0].text, "last value")
        assert "<b>open</b>" not in browser.text(), "another device's messages are shown"
        check_layout(browser)

        browser.open("sessions?view=traffic")
        browser.wait(lambda: browser.visible("tbody a")[0].text == "pump-41", "the flooding device at the top")
        check_layout(browser)
        browser.click("tbody a.button")
        browser.says("alarms/door <b>open</b>")
        browser.says("No subscribers")
        browser.says(f"esp-41 · {HOST} · n3")
        browser.press("Stop")
        browser.says("The trace has ended")
        check_layout(browser)
        browser.press("pump-41")
        browser.press("Disable")
        witness = Trace(nodes[1], entityId="d41")
        browser.named("dialog button", "Disable", lambda button: button.click())
        same(witness.until_closed()[-1]["details"], "credentials revoked")
        same(browser.complaints(), [])
