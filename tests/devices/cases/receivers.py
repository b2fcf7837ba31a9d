"""Subscribers that read slowly or one packet at a time, have many filters, or change their client ID."""

import select

from clients import PASSWORD, new_paho, properties
from fleet_calls import COMMANDS, Fleet, with_quotas
from nodes import Node, cluster
from peers import VERSIONS
from plant import REGISTRY
from raw_client import RawClient
from stage import HOST, PATIENCE_S, same, until


class EventLoopClient:
    """Paho over TLS as Home Assistant drives it: one `loop_read` each time the socket is readable."""

    def __init__(self, node, version, transport):
        self.values, self.codes, self.acknowledged = {}, [], []
        self.paho = new_paho("", version, False, transport=transport)
        self.paho.on_message = lambda _client, _data, message: self.values.update({message.topic: message.payload})
        self.paho.on_subscribe = lambda _client, _data, _mid, codes, _properties: self.codes.extend(codes)
        self.paho.on_publish = lambda _client, _data, mid, *_: self.acknowledged.append(mid)
        self.paho.username_pw_set(REGISTRY, PASSWORD)
        self.paho.tls_set(node.data / "pki/ca.pem")
        self.paho.connect(HOST, node.ports["mqtts"], keepalive=PATIENCE_S)
        self.run_until(self.paho.is_connected)

    def run_until(self, is_done):
        while not is_done():
            self.paho.loop_write()
            assert select.select([self.paho.socket()], [], [], PATIENCE_S)[0], f"stuck at {len(self.values)} values"
            same(self.paho.loop_read(), 0)

    def until_values(self, expected):
        self.run_until(lambda: self.values == expected)
        self.values.clear()


def home_assistant(stage):
    """Packets that shared a TLS record stayed unread, and subscriptions beyond 1,000 were rejected."""
    fleet = Fleet(stage)
    fleet.change(rules=[{"publish": ["sensors/#"]}])
    device, topics = fleet.connect(), [f"sensors/{number}" for number in range(1200)]
    device.confirm([device.send(b"stored", topic, retain=True) for topic in topics])

    def check(home):
        for start in range(0, len(topics), 500):
            home.paho.subscribe([(topic, 0) for topic in topics[start : start + 500]])
        home.until_values(dict.fromkeys(topics, b"stored"))
        # Small payloads are copied, and large ones are shared. Messages to one topic are passed on as a burst.
        for size, used in ((1, topics[:20]), (3000, topics[:20]), (70_000, topics[:3]), (1, topics[:1] * 50)):
            messages = [(topic, bytes([number]) * size) for number, topic in enumerate(used)]
            for message in messages:
                device.paho.publish(*message)
            home.until_values(dict(messages))
        sent = [home.paho.publish("$devices/d1/config", b"{}", 1 + number % 2) for number in range(20)]
        home.run_until(lambda: len(home.acknowledged) == len(sent))
        home.paho.disconnect()

    for version in VERSIONS:
        for transport in ("tcp", "websockets"):
            check(EventLoopClient(fleet.node, version, transport))


def subscription_limits(stage):
    """The log blamed permissions for every rejected filter."""

    def codes(fleet, login, filters):
        client = fleet.connect(login, version=5, is_kept=True)
        for start in range(0, len(filters), 200):
            client.paho.subscribe([(it, 0) for it in filters[start : start + 200]])
        until(lambda: len(client.subscriptions) == len(filters), "all filters are answered")
        return [it.value for it in client.subscriptions]

    events = [f"$devices/d1/events/{number}" for number in range(3)]
    settings = {"ROOKERY_LIMITS__SUBSCRIPTIONS_MAX": "2"}
    fleet = Fleet(stage, Node(stage, settings=settings).up())
    too_long = "$devices/d1/events/" + "a" * 1025
    same(codes(fleet, REGISTRY, [too_long, "$devices/nobody/events", *events]), [0x8F, 0x87, 0, 0, 0x97])
    reasons = ["reason: the topic filter is malformed", "no device with this ID", '2"]; reason: the session has']
    until(lambda: all(it in fleet.node.run("registry", "logs", "plant") for it in reasons), "each reason is logged")
    assert "backend_subscriptions_max)." in fleet.node.run("registry", "why", "plant")

    settings |= {"ROOKERY_LIMITS__BACKEND_SUBSCRIPTIONS_MAX": "5000"}
    fleet = Fleet(stage, Node(stage, "n2", settings=settings).up())
    same(codes(fleet, "d1", [f"{COMMANDS}/{number}" for number in range(3)]), [0, 0, 0x97])
    same(codes(fleet, REGISTRY, [f"$share/g/{it}" for it in events] + events), [0, 0, 0x97, 0, 0, 0])
    # The largest possible session still fits into a snapshot.
    long = [f"$devices/d1/events/{number}/".ljust(1024 - 64, "x") for number in range(4100)]
    same(codes(fleet, REGISTRY, long), [0] * 4096 + [0x97] * 4)
    fleet.restore()


def expiry(stage):
    """Messages never expired while they waited for a clean MQTT 3.1.1 session."""
    stage.environment["ROOKERY_LIMITS__IN_FLIGHT_MESSAGES_MAX"] = "1"
    stage.environment["ROOKERY_LIMITS__REDELIVERY_INTERVAL_S"] = "0"
    nodes = cluster(stage, long_lease=True)
    fleet = Fleet(stage, nodes[0])

    def busy(node, version, topic=COMMANDS):
        return fleet.connect(node=node, version=version, withholds=True).subscribe(topic)

    # The second node has no MQTT 5 subscriber, for which properties would be forwarded anyway.
    doors = [busy(nodes[0], 5), busy(nodes[0], 3), busy(nodes[1], 3)]
    leaving = busy(nodes[2], 3, f"$share/doors/{COMMANDS}")
    backend = fleet.connect(REGISTRY, version=5)
    backend.publish(b"first", topic=COMMANDS)
    backend.publish(b"open", topic=COMMANDS, properties=properties(MessageExpiryInterval=3))
    backend.publish(b"lock", topic=COMMANDS, properties=properties(MessageExpiryInterval=3600))
    leaving.message(b"first")
    doors.append(busy(nodes[2], 3, f"$share/doors/{COMMANDS}"))
    leaving.drop()

    def expired(node):
        lines = [it for it in node.metrics().splitlines() if it.startswith("rookery_messages_dropped")]
        return sum(float(it.split()[-1]) for it in lines if "expired" in it)

    until(lambda: [expired(node) for node in nodes] == [2, 1, 1], "the message expires for each receiver")
    for door in doors:
        door.acknowledge(b"first")
        door.until_got(b"first", b"lock")


def random_client_ids(stage):
    """Empty sessions displaced the one with messages, and dead connections without keep-alive locked a device out."""
    fleet = Fleet(stage, with_quotas(stage, sessions_per_device_max=3))
    fleet.listener(is_kept=True, client_id="real").leave()
    fleet.until_online()
    fleet.connect(REGISTRY).publish(b"important", topic=COMMANDS)
    for number in range(5):
        fleet.listener(is_kept=True, client_id=f"random-{number}").leave()
        fleet.until_online()
    fleet.connect(is_kept=True, client_id="real").until_got(b"important")
    said = "random-2 and its queue were deleted"
    until(lambda: said in fleet.api.get("devices/d1/status")["sentence"], "the diagnosis names the deleted session")

    oldest, *_ = [RawClient.connected(fleet.node, "d2", f"dead-{number}", is_kept=True) for number in range(4)]
    same(oldest.receive(), None)
