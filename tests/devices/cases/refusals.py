"""What a refused message, or a mailbox at its limit, means for the publisher's other messages."""

import time

from clients import PASSWORD
from fleet_calls import COMMANDS, Fleet, with_quotas
from nodes import Node, cluster
from peers import connected
from plant import REGISTRY
from raw_client import RawClient
from raw_mqtt import PUBACK, PUBREC, string
from stage import HOST, same, until
from teams import QUOTA_EXCEEDED, Team

HEALTHY = "$devices/d2/commands"


def quota_disconnects_once(stage):
    """One dead device put the backend into a reconnect loop, and a healthy device got a command in each round."""
    fleet = Fleet(stage, with_quotas(stage, commands_per_device_max=8, permanent_topics_per_entity_max=1))
    fleet.change(mailbox="1h")
    fleet.connect(REGISTRY).publish(*[b"x"] * 8, topic=COMMANDS)
    fleet.publish("$devices/d1/config", b"x")
    for topic, qos in ((COMMANDS, 1), ("$devices/d1/config/a", 1), ("$devices/d1/config/b", 2)):
        # A resent message is recognized by DUP, or by its client ID, packet ID and content.
        for client_id, dup in (("", True), ("backend", False)):
            before = len(fleet.commands("d2"))
            backend = RawClient.connected(fleet.node, REGISTRY, client_id=client_id)
            backend.send(backend.message(1, topic, qos=qos), backend.message(2, HEALTHY))
            same(backend.acknowledged_until_closed(), [2])
            same(len(fleet.commands("d2")), before + 1)
            backend = RawClient.connected(fleet.node, REGISTRY, client_id=client_id)
            backend.send(backend.message(1, topic, qos=qos, dup=dup), backend.message(3, topic, b"new"))
            same(backend.receive(), (PUBACK if qos == 1 else PUBREC, b"\0\1"))
            same(backend.acknowledged_until_closed(), [])
    logged = f'message refused: publish to topic "{COMMANDS}"'
    until(lambda: logged in fleet.node.run("registry", "logs", "plant"), "the dropped command is logged")
    # The acknowledged commands used to have no status.
    fleet.restart()
    failed = [it for it in fleet.commands() if it["status"] != "waiting"]
    same([(it["status"], it["attempts"], "mailbox" in it["failureReason"]) for it in failed], [("failed", 0, True)] * 2)


def new_messages_over_quota_are_never_acknowledged(stage):
    """Unless the operator has chosen `drop`, the PUBACK for a first transmission proves that it was stored."""
    fleet = Fleet(stage, with_quotas(stage, commands_per_device_max=0))
    fleet.change(mailbox="1h")
    for client_id, *message in (
        ("a", 1, COMMANDS, b"x"),
        ("b", 1, COMMANDS, b"x"),
        ("a", 2, COMMANDS, b"x"),
        ("a", 1, COMMANDS + "/valve", b"x"),
        ("a", 1, COMMANDS, b"y"),
        ("", 1, COMMANDS, b"x"),
        ("", 1, COMMANDS, b"x"),
    ):
        backend = RawClient.connected(fleet.node, REGISTRY, client_id=client_id)
        backend.send(backend.message(*message))
        same(backend.receive(), None)
    assert "exceeded a quota" in fleet.node.run("status", "--warnings")
    fleet.node.run("registry", "update", "plant", "--refused-publish", "drop")
    backend = RawClient.connected(fleet.node, REGISTRY)
    backend.send(backend.message(1, COMMANDS))
    same(backend.receive(), (PUBACK, b"\0\1"))


def a_backlog_drops_no_state(stage):
    """While a backlog was at its quota, a retransmitted MQTT 3.1.1 state was acknowledged and dropped."""
    node, topic = Node(stage).up(), "$devices/red-0/state"
    red = Team(node, "red")
    node.run("registry", "update", "--id", "red", "--refused-publish", "drop")
    red.abandon_session("$devices/#")
    node.run("quota", "set", "red", "--queue-bytes=100KiB")
    probe = red.device()
    probe.publish(bytes(200_000))
    until(lambda: probe.verdict_on(b"0", f"{topic}/probe") == QUOTA_EXCEEDED, "the quota is enforced")
    waiting = {}
    for qos in (1, 2):
        for dup in (False, True):
            clean = RawClient.connected(node, "red-0", client_id="clean")
            clean.send(clean.message(1, topic, b"1", qos=qos, dup=dup))
            same(clean.receive(), None)
        # A persistent session stays connected. A later deletion must not overtake the state.
        kept = waiting[qos] = RawClient.connected(node, "red-0", client_id=f"kept-{qos}", is_kept=True)
        kept.send(kept.message(1, topic, b"1", qos=qos, dup=True), kept.message(2, topic, b""))
        kept.subscribe("files/none")
    connected(node, "red", is_kept=True, client_id="abandoned")
    for qos, kept in waiting.items():
        same(kept.acknowledged_until_closed(), [])
        resumed = RawClient.connected(node, "red-0", client_id=f"kept-{qos}", is_kept=True)
        resumed.send(resumed.message(1, topic, b'{"qos":%d}' % qos, qos=qos, dup=True))
        same(resumed.receive(), (PUBACK if qos == 1 else PUBREC, b"\0\1"))
        same(red.api.get("devices/red-0/twin")["state"], {"qos": qos})


def a_fair_share_takes_a_small_update(stage):
    """Beside an empty registry, a state that grew by one byte was dropped although the quota had room."""
    node = Node(stage, settings={"ROOKERY_QUOTAS__PERMANENT_BYTES_MAX": "1MiB"}).up()
    red, _ = Team(node, "red"), Team(node, "blue")
    red.device().publish(b'{"celsius":9}', topic="$devices/red-0/state")
    red.fill_stored()
    for celsius in (10, 100):
        device, state = RawClient.connected(node, "red-0"), b'{"celsius":%d}' % celsius + b" " * 7 * celsius
        device.send(device.message(1, "$devices/red-0/state", state))
        same(device.receive(), (PUBACK, b"\0\1"))
        node.stop()
        node.up()
        same(red.api.get("devices/red-0/twin")["state"], {"celsius": celsius})


def accepted_messages_are_acknowledged_first(stage):
    """A command ahead of a refused message was stored but not acknowledged, so the publisher sent it again."""
    fleet = Fleet(stage)
    fleet.change(mailbox="1h")
    for refused in (("$devices/d1/events", b"forbidden"), (COMMANDS, bytes(65 * 1024))):
        backend = RawClient.connected(fleet.node, REGISTRY, client_id="backend")
        backend.send(backend.message(1, HEALTHY), backend.message(2, *refused), backend.message(3, HEALTHY))
        same(backend.acknowledged_until_closed(), [1])
    same(len(fleet.commands("d2")), 2)
    backend = RawClient.connected(fleet.node, REGISTRY, client_id="backend")
    backend.send(backend.message(2, *refused))
    same(backend.receive(), (PUBACK, b"\0\2"))


def reason_strings(stage):
    """PUBACK and PUBREC had only a code."""
    fleet = Fleet(stage, with_quotas(stage, commands_per_device_max=0))
    fleet.change(mailbox="1h")
    text = 'publish to topic "$devices/d1/evnets" not allowed'
    explained = bytes([len(text) + 3, 0x1F]) + string(text)
    no_problem_information, small_packets = b"\x17\0", b"\x27" + (50).to_bytes(4)
    for properties, rest in ((no_problem_information, b""), (small_packets, b""), (b"", explained)):
        client = RawClient.connected(fleet.node, REGISTRY, version=5, client_id="a", properties=properties)
        for qos, answer in ((1, PUBACK), (2, PUBREC)):
            client.send(client.message(1, "$devices/d1/evnets", qos=qos))
            same(client.receive(), (answer, b"\0\1\x87" + rest))
    client.send(client.message(1, COMMANDS), client.message(2, "\ufffe" + "ж" * 900))
    assert b"commands of the device" in client.receive()[1]
    _, body = client.receive()
    assert len(body) < 256 and "\ufffe".encode() not in body, body
    login = ["-u", REGISTRY, "-P", PASSWORD]
    address = ["--server", f"{HOST}:{fleet.node.ports['mqtts']}"]
    said = fleet.node.run("mqtt", "publish", *login, *address, "-t", "$devices/d1/evnets", "-m", "x", "-q", "1", code=1)
    assert f"not authorized: {text}" in said, said


def bursts(stage):
    """A burst overflowed the mailbox of a device that was online and acknowledging."""
    nodes = cluster(stage, long_lease=True)
    fleet = Fleet(stage, nodes[0])
    fleet.change(mailbox="1h")
    device = fleet.listener()
    device.paho.on_message = lambda *message: (time.sleep(0.005), device.on_message(*message))
    backends = [RawClient.connected(node, REGISTRY, version=it) for node, it in zip(nodes, (4, 5, 5), strict=True)]
    numbers = range(1, 121)
    for index, backend in enumerate(backends):
        backend.send(*(backend.message(number, COMMANDS, bytes([index, number])) for number in numbers))
    for index, backend in enumerate(backends):
        same([backend.receive() for _ in numbers], [(PUBACK, number.to_bytes(2)) for number in numbers])
        device.message(bytes([index, numbers[-1]]))
        same([number for sender, number in device.payloads() if sender == index], list(numbers))
    # The publisher does not wait indefinitely for a device whose connection is dead.
    fleet.listener("d2", withholds=True)
    backend.send(*(backend.message(number, HEALTHY) for number in numbers))
    same([backend.receive()[1][2:3] for _ in numbers], [b""] * 100 + [b"\x97"] * 20)
