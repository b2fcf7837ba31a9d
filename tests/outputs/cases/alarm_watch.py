"""A watch that reconnects at random equals the list."""

import base64
import contextlib
import http.client
import json
import os
import random
import signal
import socket
import ssl
import subprocess
import threading
import time
import urllib.parse

from nodes import TOKEN, cluster, until_serving, until_whole
from plant import DEVICES, OUTPUTS, REGISTRY
from stage import HOST, PATIENCE_S, same, until

from cases.alarm_handling import post
from cases.alarms import ACKNOWLEDGED, NO_COUNTS, OFF, ON, RAISED, Site, rule

UNAVAILABLE, UNAUTHENTICATED = 14, 16
RULE_NAMES = ("probe", "door")


class Watch:
    """A client that follows the manual. It never reads the list."""

    def __init__(self, stage, token=TOKEN, **query):
        self.token, self.path = token, f"/rookery/v1/alarms:watch?{urllib.parse.urlencode(query)}"
        self.alarms, self.lines, self.faults, self.reader, self.socket = {}, [], [], None, None
        self.may_read = threading.Lock()
        stage.callback(self.disconnect)

    def connect(self, node):
        """Returns before the first line has arrived, so that changes race with the first part of the stream."""
        self.disconnect()
        trust = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
        connection = http.client.HTTPSConnection(HOST, node.ports["api"], context=trust, timeout=PATIENCE_S)
        connection.request("GET", self.path, headers={"authorization": f"Bearer {self.token}"})
        self.lines, self.socket = [], connection.sock
        self.reader = threading.Thread(target=self.read, args=[connection], daemon=True)
        self.reader.start()
        return self

    def disconnect(self):
        if self.reader:
            with contextlib.suppress(OSError):
                socket.socket.shutdown(self.socket, socket.SHUT_RDWR)
            self.reader.join()

    def read(self, connection):
        incoming = {}
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            for text in connection.getresponse():
                if not text.endswith(b"\n"):
                    break
                with self.may_read:
                    line = json.loads(text)
                if line.get("synced"):
                    self.alarms = incoming
                elif alarm := line.get("alarm"):
                    self.apply(incoming, alarm)
                self.lines.append(line)

    def apply(self, alarms, alarm):
        """After `synced`, a repeated or skipped event shows as an impossible change of state."""
        before = alarms.get(alarm["id"], {}).get("state")
        possible = {RAISED: [None], ACKNOWLEDGED: [RAISED], "cleared": [RAISED, ACKNOWLEDGED]}[alarm["state"]]
        if alarms is self.alarms and before not in possible and alarm.get("reason") != "rule-deleted":
            self.faults.append((before, alarm))
        if alarm["state"] == "cleared":
            alarms.pop(alarm["id"], None)
        else:
            alarms[alarm["id"]] = alarm

    def until_synced(self):
        return until(lambda: next((it for it in self.lines if it.get("synced")), None), lambda: self.lines)

    def until_error(self):
        until(lambda: not self.reader.is_alive(), "the watch ends")
        return self.lines[-1]["error"]

    def until_equal(self, site, **query):
        def of_list():
            code, page = site.node.rest("GET", f"/rookery/v1/alarms?pageSize=1000&{urllib.parse.urlencode(query)}")
            return code == 200 and {it["id"]: it for it in page["alarms"]}

        self.until_synced()
        until(lambda: self.alarms == of_list(), lambda: f"the watch has {self.alarms}, the list {of_list()}")
        same(self.faults, [])


def watched_site(stage, node=None):
    site = Site(stage, node)
    site.set_rules(probe=rule("probe/+", {"labels": {"n": "string(json.n)"}}), door=rule("door", fields={"n": "json.n"}))
    return site


def report(site, device, subtopic, payload):
    """Publishes through the API, because a failover can disconnect the MQTT clients of the surviving nodes too."""
    data = base64.b64encode(json.dumps(payload).encode()).decode()
    request = f"/iot-devices/v1/devices/{device}/publish", {"topic": f"$me/device/events/{subtopic}", "data": data}
    until(lambda: site.node.rest("POST", *request)[0] == 200, "the reading is accepted")


def random_step(site, draw):
    """One change, without waiting for its effect."""
    device, name = draw.choice(list(DEVICES)), draw.choice(RULE_NAMES)
    kind = draw.choices(["report", "acknowledge", "clear", "mute", "unmute", "replace"], [20, 3, 2, 2, 4, 0.5])[0]
    if kind == "report":
        subtopic = f"probe/{draw.randrange(3)}" if name == "probe" else name
        for n in range(draw.randint(1, 3)):
            report(site, device, subtopic, draw.choice([ON, ON, OFF]) | {"n": n})
    elif kind == "replace":
        same(site.node.rest("DELETE", f"{OUTPUTS}/{name}?discard=true")[0], 200)
        same(site.node.rest("PUT", f"{OUTPUTS}/{name}", site.rules[name])[0], 200)
    elif kind in ("mute", "unmute"):
        duration = {"durationS": draw.choice([1, 600])} if kind == "mute" else {}
        assert post(site, f":{kind}", {"deviceIds": [device], "name": draw.choice([name, ""])} | duration) < 400
    else:
        assert site.change(kind, name, device) < 400


def random_rounds(site, nodes, rounds, between=lambda draw: None):
    seed = int(os.environ.get("ROOKERY_OUTPUTS_SEED", "1"))
    print("seed", seed)
    draw, queries = random.Random(seed), [{}, {"deviceId": "d2"}, {"registryId": REGISTRY, "name": "probe"}]
    watches = [Watch(site.stage, **query).connect(nodes[-1]) for query in queries]
    seen = set()
    for _ in range(rounds):
        for _ in range(20):
            random_step(site, draw)
            if draw.random() < 0.15:
                draw.choice(watches).connect(draw.choice(nodes))
        between(draw)
        for watch, query in zip(watches, queries, strict=True):
            if not watch.reader.is_alive():
                watch.connect(draw.choice(nodes))
            watch.until_equal(site, **query)
            seen |= {it["alarm"].get("reason", it["alarm"]["state"]) for it in watch.lines if it.get("alarm")}
    assert {RAISED, "condition"} < seen, seen


def equals_the_list(stage):
    site = watched_site(stage)
    random_rounds(site, [site.node], 8)
    permissions(site)
    in_the_cli(site)


def permissions(site):
    node = site.node
    post(site, ":unmute", {"deviceIds": list(DEVICES)})
    site.evaluate("d1", "door", OFF)
    grants = {"viewer": "default=viewer", "reader": "default=reader", "stranger": "elsewhere=admin"}
    tokens = {name: node.json("token", "create", name, "--grant", grant)["secret"] for name, grant in grants.items()}
    viewer, reader, stranger = (Watch(site.stage, it).connect(node) for it in tokens.values())
    same(stranger.until_synced()["counts"], NO_COUNTS)
    site.evaluate("d1", "door", ON | {"n": 7})
    alarm = site.alarms("door")["d1"]
    until(lambda: alarm["id"] in viewer.alarms and alarm["id"] in reader.alarms, "both get the alarm")
    same((reader.alarms[alarm["id"]]["fields"], "fields" in viewer.alarms[alarm["id"]]), ({"n": 7}, False))
    same(node.rest("GET", "/rookery/v1/alarms:watch?deviceId=d1", token=tokens["stranger"])[0], 404)
    same([it["subject_name"] for it in node.json("audit") if it["event_type"].endswith(".Watch")].count("reader"), 1)
    same(node.json("audit", "--subject", "viewer"), [])
    node.run("token", "revoke", "stranger")
    same(stranger.until_error()["code"], UNAUTHENTICATED)
    same([it for it in stranger.lines if it.get("alarm")], [])


def in_the_cli(site):
    """After a reconnect, it prints only what has changed meanwhile."""
    node, printed = site.node, site.stage.file("watch.txt", "")
    for device in DEVICES:
        site.evaluate(device, "door", ON if device != "d4" else OFF)
    command = [site.stage.program, "alarm", "list", "--watch", "--name", "door", "--format", "json"]
    with printed.open("w") as output:
        process = subprocess.Popen(command, env=node.variables(), stdout=output)
    site.stage.callback(process.kill)

    def until_lines(count):
        until(lambda: printed.read_text().count("\n") >= count, printed.read_text)
        return [(it["device_id"], it["state"]) for it in map(json.loads, printed.read_text().splitlines())]

    same(sorted(device for device, _ in until_lines(3)), ["d1", "d2", "d3"])
    site.evaluate("d2", "door", OFF)
    same(until_lines(4)[3], ("d2", "cleared"))
    process.send_signal(signal.SIGSTOP)
    node.process.terminate()
    same(node.process.wait(PATIENCE_S), 0)
    node.up()
    site.clients = {}
    site.evaluate("d3", "door", OFF)
    site.evaluate("d4", "door", ON)
    process.send_signal(signal.SIGCONT)
    same(until_lines(6)[4:], [("d4", RAISED), ("d3", "cleared")])


def with_a_slow_client(stage):
    """The client reads nothing during more events than the node and the sockets can hold."""
    site, count, start = Site(stage), 20_000, int(time.time()) - 86_400
    alarm = {"raise": "item.on", "time": "item.at"}
    site.set_rules(door=rule("door", alarm, each="json.items", fields={"n": "item.n", "padding": "json.padding"}))
    watch = Watch(stage).connect(site.node)
    watch.until_synced()
    with watch.may_read:
        for first in range(0, count, 200):
            items = [{"n": n, "on": n % 2 == 0, "at": start + n} for n in range(first, first + 200)]
            site.send("d1", "door", {"items": items, "padding": "x" * 900})
        site.until_status("door", waiting=0)
    until(lambda: not watch.reader.is_alive(), "the watch ends")
    # On a slow machine, TCP gives up on the connection before the client reads the error.
    if error := watch.lines[-1].get("error"):
        assert error["code"] == UNAVAILABLE and "watch again" in error["message"], error
    numbers = [it["alarm"]["fields"]["n"] for it in watch.lines if it.get("alarm")]
    assert 0 < len(numbers) < count and numbers == list(range(len(numbers))), numbers
    site.evaluate("d2", "door", {"items": [{"n": 0, "on": True, "at": start}], "padding": ""})
    watch.connect(site.node).until_equal(site)
    same(len(watch.alarms), 1)


def while_nodes_fail(stage):
    nodes = cluster(stage, long_lease=True)
    site = watched_site(stage, nodes[0])
    until_whole(nodes)

    def kill_another_node(draw):
        victim = draw.choice(nodes[1:])
        victim.stop()
        until_serving([node for node in nodes if node is not victim])
        victim.up()
        until_whole(nodes)

    random_rounds(site, nodes, 4, kill_another_node)

    # A node without a quorum must not pass for one on which nothing happens.
    watch = Watch(stage).connect(nodes[0])
    watch.until_synced()
    for node in nodes[1:]:
        node.stop()
    same(watch.until_error()["code"], UNAVAILABLE)
