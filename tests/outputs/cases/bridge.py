"""Bridges to Mosquitto and to another Rookery."""

import json
import re
from collections import Counter

from clients import PASSWORD, Client, properties
from nodes import Node, cluster, until_serving, until_whole
from plant import DEVICES, REGISTRY, Plant, check_arrivals, without_repeats
from proxies import OldBroker
from stage import HOST, same, until

COMMANDS = ["$devices/+/commands/#"]


def until_subscribed(remote, device, topic):
    """Nothing is kept for a bridge before its first subscription, so the remote knocks until the device hears."""

    def is_heard():
        remote.publish(b"knock", topic=topic)
        return device.heard()

    until(is_heard, "the bridge has subscribed")


def pause(plant, mosquitto):
    """Returns once the bridge has disconnected, so that Mosquitto queues its messages."""
    start = len(mosquitto.log.read_text())
    plant.node.run("output", "pause", "out")
    until(lambda: re.search(r"Client rookery\w+ ", mosquitto.log.read_text()[start:]), "the bridge disconnects")


def commands(device):
    return without_repeats(payload for _, payload in device.heard() if payload != b"knock")


def both_ways(stage, mosquitto):
    plant, centre = Plant(stage), mosquitto.centre
    plant.apply(out=mosquitto.output(receive=[*COMMANDS, "$devices/+/state"]) | {"topics": ["$devices/+/events/#"]})
    device = plant.client().subscribe("$devices/d1/commands/#")
    sent = properties(UserProperty=[("unit", "C")], ContentType="text/plain", CorrelationData=b"\x00\x01")
    device.publish(b"\xff21", topic="$me/device/events/air", properties=sent)
    centre.until_heard("site/devices/d1/events/air", b"\xff21")
    [message] = centre.received
    same(
        (message.qos, message.properties.ContentType, message.properties.CorrelationData),
        (1, "text/plain", b"\x00\x01"),
    )
    same(sorted(name for name, _ in message.properties.UserProperty), ["rookery-hash", "rookery-via", "unit"])

    until_subscribed(centre, device, "site/devices/d1/commands")
    centre.publish(
        b"open", topic="site/devices/d1/commands/valve", properties=properties(UserProperty=[("by", "anna")])
    )
    device.until_heard("$devices/d1/commands/valve", b"open")
    assert ("by", "anna") in device.received[-1].properties.UserProperty

    # A registry may not publish the state of a device.
    centre.publish(b"forged", topic="site/devices/d1/state")
    plant.until_status(dead=1)
    assert "devices/d1/state" in plant.dead_letters()[0]["message"]["topic"]


def remote_keeps_commands(stage, mosquitto):
    """What is published there while the node is down arrives afterwards. The filter is written as for 0.10.0."""
    plant, centre = Plant(stage), mosquitto.centre
    keys = mosquitto.output(receive=["devices/+/commands/#"]) | {"topics": []}
    assert "write $devices/+/commands/#" in plant.node.run("apply", "--dry-run", "-f", plant.fleet(out=keys), code=3)
    # An unrelated rule silenced the warning.
    for pattern, warns in (("sites/{name}/#", True), ("devices/{name}/commands/#", False)):
        plant.registry["rules"] = [{"subscribe": [pattern]}]
        same("write $devices/" in plant.node.run("apply", "--dry-run", "-f", plant.fleet(out=keys), code=3), warns)
    del plant.registry["rules"]
    plant.registry["strict_topics"] = False
    plant.apply(out=keys)
    device = plant.connect("d1", is_kept=True).subscribe("$devices/d1/commands")
    until_subscribed(centre, device, "site/devices/d1/commands")
    device.publish(b"stays here")
    plant.node.stop()
    orders = [f"order {it}".encode() for it in range(30)]
    centre.publish(*orders, topic="site/devices/d1/commands")
    plant.node.up()
    until(lambda: len(commands(device)) >= len(orders), device.heard)
    same(commands(device), orders)
    same({topic for topic, _ in centre.heard()}, {"site/devices/d1/commands"})


def remote_without_mqtt_5(stage, mosquitto):
    plant, proxy = Plant(stage), OldBroker(stage, mosquitto.plain)
    keys = mosquitto.output(receive=COMMANDS, url=f"mqtt://{HOST}:{proxy.port}", tls=False)
    plant.apply(out=keys | {"topics": ["$devices/+/events"]})
    plant.node.run("output", "test", "out")
    device = plant.client().subscribe("$devices/d1/commands")
    plant.publish_from_all(range(30))
    check_arrivals(mosquitto, {it: list(range(30)) for it in DEVICES})
    until_subscribed(mosquitto.centre, device, "site/devices/d1/commands")
    assert proxy.refused


def shared_subscription(stage, mosquitto):
    """Its messages used to be discarded. Those queued for a filter that was removed still are, and are counted."""
    plant = Plant(stage)
    plant.apply(out=mosquitto.output(receive=["$share/sites/$devices/+/commands", "old"]) | {"topics": []})
    device = plant.client().subscribe("$devices/d1/commands")
    until_subscribed(mosquitto.centre, device, "site/devices/d1/commands")
    pause(plant, mosquitto)
    mosquitto.centre.publish(b"x", topic="site/old")
    plant.apply(out=mosquitto.output(receive=COMMANDS) | {"topics": []})
    plant.node.run("output", "resume", "out")
    until(lambda: plant.status().get("discarded"), plant.status)


def overlap_needs_mqtt_5(stage, mosquitto):
    plant, proxy = Plant(stage), OldBroker(stage, mosquitto.plain)
    shared = {"topics": ["#"]} | mosquitto.output(receive=["$share/sites/plant/#"])
    assert "loop" in plant.node.run("apply", "-f", plant.fleet(out=shared), code=1)
    keys = mosquitto.output(receive=COMMANDS, url=f"mqtt://{HOST}:{proxy.port}", tls=False) | {"topics": ["$devices/#"]}
    plant.apply(out=keys)
    assert "needs MQTT 5" in plant.node.run("output", "test", "out", code=1)
    plant.client().publish(b"waits")
    plant.until_problem("needs MQTT 5")
    same(mosquitto.centre.heard(), [])


class TwoWay:
    """A bridge that carries `plant/#` and the commands and configurations of devices both ways."""

    def __init__(self, stage, mosquitto, node=None):
        self.plant, self.centre = Plant(stage, node), mosquitto.centre
        self.plant.registry |= {"mailbox": "1h", "rules": [{"publish": ["plant/#"], "subscribe": ["plant/#"]}]}
        topics = ["plant/#", "$devices/+/commands/#", "$devices/+/config/#"]
        self.plant.apply(out=mosquitto.output(receive=topics) | {"topics": topics})

    def listen(self, node=None):
        self.site = self.plant.connect(REGISTRY, node, is_kept=True).subscribe("plant/#")
        until_subscribed(self.centre, self.site, "site/plant/knock")

    def counts(self):
        """How often each payload has arrived at the site, and at the centre.

        A killed node redelivers recently acknowledged messages with DUP. Such a copy is not an echo."""
        site, centre = Counter(), Counter()
        for counts, client in ((site, self.site), (centre, self.centre)):
            for message in list(client.received):
                if message.payload != b"knock" and not (message.dup and message.payload in counts):
                    counts[message.payload] += 1
        return [site, centre]

    def until_arrived(self, payloads):
        until(lambda: all(set(payloads) <= it.keys() for it in self.counts()), self.counts)

    def settle(self, name):
        """Both directions keep their order, so an echo of an earlier message would arrive before a second round."""
        for turn in ("first", "second"):
            up, down = (f"{name} {turn} {it}".encode() for it in ("up", "down"))
            self.site.publish(up, topic="plant/mark")
            self.centre.publish(down, topic="site/plant/mark")
            self.until_arrived([up, down])
            self.plant.until_status(waiting=0, dead=0)


def same_topics_both_ways(stage, mosquitto):
    """Such a bridge was rejected as a loop."""
    bridge = TwoWay(stage, mosquitto)
    bridge.listen()
    plant, site, centre = bridge.plant, bridge.site, bridge.centre
    site.publish(b"retained up", topic="plant/up", retain=True)
    centre.publish(b"retained down", topic="site/plant/down", retain=True)
    centre.publish(b"command", topic="site/devices/d1/commands")
    centre.publish(b"config", topic="site/devices/d1/config")
    # The markers can overtake retained messages, which would then be in flight during the restart.
    bridge.until_arrived([b"retained up", b"retained down"])
    bridge.settle("start")
    mosquitto.restart_with("")
    until(centre.paho.is_connected, "the centre reconnects")
    bridge.settle("remote restart")
    plant.node.stop()
    plant.node.up()
    until(site.paho.is_connected, "the site reconnects")
    bridge.settle("local restart")
    # A restart can repeat the last messages before it, whose acknowledgements were in flight.
    for counts in bridge.counts():
        same((counts[b"retained up"], counts[b"retained down"]), (1, 1))
        same({count for payload, count in counts.items() if b"first" in payload}, {1})
    same((bridge.counts()[1][b"command"], bridge.counts()[1][b"config"]), (1, 1))
    plant.client().subscribe("$devices/d1/commands").until_heard("$devices/d1/commands", b"command")
    for client, prefix in ((plant.connect(REGISTRY), ""), (mosquitto.connect(), "site/")):
        client.subscribe(f"{prefix}plant/#").until_heard(f"{prefix}plant/up", b"retained up")
        client.until_heard(f"{prefix}plant/down", b"retained down")


def both_ways_from_a_cluster(stage, mosquitto):
    """The catalog's leader and the node with the bridge are killed while messages flow, because all are in turn."""
    nodes = cluster(stage)
    bridge, sent = TwoWay(stage, mosquitto, nodes[0]), []
    plant, centre = bridge.plant, bridge.centre
    until_whole(nodes)
    bridge.listen()
    site = bridge.site

    def send(numbers):
        ups, downs = ([f"{way} {it}".encode() for it in numbers] for way in ("up", "down"))
        sent.extend(ups + downs)
        packets = [site.send(it, "plant/up") for it in ups], [centre.send(it, "site/plant/down") for it in downs]
        return lambda: (site.confirm(packets[0]), centre.confirm(packets[1]))

    for turn, dying in enumerate(nodes):
        until_whole(nodes)
        plant.node = nodes[turn - 1]
        confirm = send(range(200 * turn, 200 * turn + 100))
        dying.stop()
        confirm_more = send(range(200 * turn + 100, 200 * turn + 200))
        until_serving([it for it in nodes if it is not dying])
        dying.up()
        confirm()
        confirm_more()
        bridge.until_arrived(sent)
    bridge.settle("end")
    # A message that circled would come back to its own side with the bridge's tag.
    for side, way in ((site, b"up"), (centre, b"down")):
        own = [it for it in side.received if it.payload.startswith(way)]
        same([it.payload for it in own if getattr(it.properties, "UserProperty", None)], [])


def from_a_cluster(stage, mosquitto):
    """One node holds the bridge. Whichever it is, it is killed, because all are in turn."""
    nodes = cluster(stage)
    plant = Plant(stage, nodes[0])
    plant.apply(out=mosquitto.output())
    for turn, dying in enumerate(nodes):
        until_whole(nodes)
        plant.node, plant.clients = nodes[turn - 1], {}
        plant.publish_from_all(range(20 * turn, 20 * turn + 10))
        dying.stop()
        until_serving([it for it in nodes if it is not dying])
        plant.clients = {}
        plant.publish_from_all(range(20 * turn + 10, 20 * turn + 20))
        check_arrivals(mosquitto, {device: list(range(20 * turn + 20)) for device in DEVICES})
        dying.up()
    plant.until_status(state="ok", waiting=0, dead=0)


def two_rookeries(stage):
    """Each sends everything to the other. A message goes round once, and no further."""
    nodes = [Node(stage, name).up() for name in ("east", "west")]
    for node, other in (nodes, nodes[::-1]):
        password = stage.secret(PASSWORD)
        mqtt = {"url": f"mqtt://{HOST}:{other.ports['mqtt']}", "username": "lab", "password": password}
        broker = {"id": "lab", "name": "lab", "passwords": {"main": password}}
        node.run("apply", "-f", stage.file("lab.yaml", json.dumps({"brokers": [broker]})))
        stage.file(
            f"{node.name}.yaml", json.dumps({"brokers": [broker | {"outputs": [{"name": "out", "mqtt": mqtt}]}]})
        )
    for node in nodes:
        node.run("apply", "-f", f"{node.name}.yaml")
    east, west = (Client(stage, node.ports["mqtt"], "lab").subscribe("news/#") for node in nodes)
    east.publish(b"hello", topic="news/today", retain=True)
    west.until_heard("news/today", b"hello")
    assert west.received[0].retain

    def counts():
        statuses = [node.json("output", "get", "out")["status"] for node in nodes]
        return [[int(it.get(key, 0)) for key in ("sent", "skipped", "waiting")] for it in statuses]

    # Once the first has skipped its own message and nothing waits, nothing is left that could go round.
    until(lambda: counts() == [[1, 1, 0], [1, 0, 0]], counts)
    same(len(west.received), 1)
