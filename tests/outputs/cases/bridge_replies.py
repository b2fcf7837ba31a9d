"""Replies that copy the user properties of their request. A bridge took them for loops, and dropped them."""

import json
import os
import pathlib

from bridged import Namespace
from clients import PASSWORD, properties
from nodes import Node
from stage import HOST, Server, installed, same, until
from targets import PASSWORD as REMOTE_PASSWORD

from cases.bridge import until_subscribed

NODE_RED = pathlib.Path(__file__).parents[1] / "node-red/node_modules/node-red/red.js"
HOPS_MAX = 8


def two_way_bridge(stage, mosquitto):
    site = Namespace(Node(stage).up(), "site")
    site.bridge(mosquitto.output(receive=["plant/#"]), topics=["plant/#"])
    local = site.connect().subscribe("plant/#")
    until_subscribed(mosquitto.centre, local, "site/plant/knock")
    return site, local


def reply(client, prefix, request, payload):
    client.until_heard(f"{prefix}plant/talk", request)
    message = next(it for it in client.received if it.payload == request)
    copied = properties(UserProperty=message.properties.UserProperty)
    client.publish(payload, topic=f"{prefix}plant/talk", properties=copied)


def copied_properties(stage, mosquitto):
    """Both sides answer each other until the hop limit ends the exchange."""
    site, local = two_way_bridge(stage, mosquitto)
    sides = [(mosquitto.centre, "site/"), (local, "")]
    local.publish(b"0", topic="plant/talk")
    for hop in range(HOPS_MAX + 1):
        reply(*sides[hop % 2], b"%d" % hop, b"%d" % (hop + 1))
    # An identical payload cannot be told from a loop.
    reply(*sides[0], b"0", b"0")
    until(lambda: site.counts("discarded", "waiting") == [2, 0], local.heard)
    same([int(payload) for topic, payload in local.heard() if topic == "plant/talk"], list(range(HOPS_MAX + 1)))


def check_ring(nodes):
    """Each bridge changes the topic and the payload. A message from any namespace crosses each bridge once."""
    ring = [Namespace(node, f"ring{number}") for number, node in enumerate(nodes)]
    for own, following in zip(ring, ring[1:] + ring):
        own.bridge(following.output(prefix="next/"), topics=["#"], fields={"n": "json.n + 1"})
    clients = [it.connect().subscribe("#") for it in ring]
    for client in clients:
        client.publish({"n": 0}, topic="news")

    def counts():
        return [it.counts("sent", "skipped", "waiting") for it in ring]

    until(lambda: counts() == [[3, 1, 0]] * 3 and all(len(it.received) >= 4 for it in clients), counts)
    for client in clients:
        same(sorted(json.loads(payload)["n"] for _, payload in client.heard()), [0, 1, 2, 3])


def ring_with_fields(stage):
    check_ring([Node(stage).up()] * 3)


def ring_with_previous_release(stage):
    current = Node(stage).up()
    stage.program = os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"]
    check_ring([current, Node(stage, "previous").up(), current])


def flow(name, port, prefix):
    """Answers each message on `plant/NAME/request`, and passes the rest of `msg` on, as ordinary flows do."""
    broker = {"id": name, "type": "mqtt-broker", "broker": HOST, "port": port, "protocolVersion": "5"}
    mqtt, topic = {"broker": name, "qos": "1"}, f"{prefix}plant/{name}"
    steps = [
        mqtt | {"type": "mqtt in", "topic": f"{topic}/request", "datatype": "utf8"},
        {"type": "function", "func": "msg.payload = `re: ${msg.payload}`; return msg;", "outputs": 1},
        mqtt | {"type": "mqtt out", "topic": f"{topic}/reply"},
    ]
    for number, step in enumerate(steps):
        wires = [[f"{name}{number + 1}"]] if step is not steps[-1] else []
        step.update(id=f"{name}{number}", z="tab", x=0, y=0, wires=wires)
    return [broker, *steps]


def node_red(stage, mosquitto):
    site, local = two_way_bridge(stage, mosquitto)
    flows = [*flow("site", site.node.ports["mqtt"], ""), *flow("centre", mosquitto.plain, "site/")]
    passwords = {"site": PASSWORD, "centre": REMOTE_PASSWORD}
    stage.file("flows_cred.json", json.dumps({it: {"user": it, "password": passwords[it]} for it in passwords}))
    offline = {"httpAdminRoot": False, "httpNodeRoot": False, "telemetry": {"enabled": False}}
    settings = stage.file("settings.js", f"module.exports = {json.dumps(offline | {'credentialSecret': False})};")
    file = stage.file("flows.json", json.dumps([{"id": "tab", "type": "tab"}, *flows]))
    command = [installed("node", "Node.js"), NODE_RED, "--userDir", stage.folder, "--settings", settings, file]
    server = Server(stage, "node-red", command)
    server.start()

    def ask(client, topic):
        def is_answered():
            client.publish(b"knock", topic=f"{topic}/request")
            return (f"{topic}/reply", b"re: knock") in client.heard()

        server.wait_until(is_answered)
        client.publish(b"95", b"end", topic=f"{topic}/request", properties=properties(UserProperty=[("trace", "7")]))
        client.until_heard(f"{topic}/reply", b"re: end")
        [answer] = [it for it in client.received if (it.topic, it.payload) == (f"{topic}/reply", b"re: 95")]
        assert ("trace", "7") in answer.properties.UserProperty, "Node-RED no longer copies user properties"

    ask(local, "plant/centre")
    ask(mosquitto.centre, "site/plant/site")
