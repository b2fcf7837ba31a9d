"""Devices that return to their persistent sessions after a long sleep, and what that costs others."""

import time

from fleet_calls import Fleet
from nodes import cluster
from plant import REGISTRY
from raw_client import RawClient
from raw_mqtt import PUBACK, PUBLISH, PUBREC, packet
from stage import same, until

# Longer than the pause after which a connection counts as a wake.
SLEEP_S = 33
CONFIG, PUBREL, PUBCOMP, DISCONNECT = "$devices/d2/config", 0x62, 0x70, 0xE0


def leave(client):
    client.send(packet(DISCONNECT, b""))
    same(client.receive(), None)


def receive_config(client, payload):
    first_byte, body = client.receive()
    same((first_byte, body[-len(payload) :]), (PUBLISH | 2, payload))
    client.send(packet(PUBACK, body[2 + len(CONFIG) :][:2]))


def an_idle_queue_costs_no_commit_and_misses_nothing(stage):
    """Each wake attached to its queue and detached again, which were two commits of the partition."""
    fleet = Fleet(stage)
    node = fleet.node

    def wake(device, client_id):
        return RawClient.connected(node, device, client_id=client_id, is_kept=True)

    for device, client_id in (("d1", "idle"), ("d2", "listens"), ("d2", "leaves"), ("d2", "qos2")):
        client = wake(device, client_id)
        client.subscribe(f"$devices/{device}/config")
        leave(client)
    time.sleep(SLEEP_S)

    syncs = node.metric("queue_sync_seconds_count")
    idle = wake("d1", "idle")
    idle.send(idle.message(1, "$devices/d1/state"))
    same(idle.receive(), (PUBACK, b"\0\1"))
    leave(idle)
    time.sleep(1)
    same(node.metric("queue_sync_seconds_count"), syncs)

    listens, leaves, qos2 = (wake("d2", client_id) for client_id in ("listens", "leaves", "qos2"))
    leave(leaves)
    qos2.send(qos2.message(1, "$devices/d2/events", qos=2))
    same(qos2.receive(), (PUBREC, b"\0\1"))
    qos2.send(packet(PUBREL, b"\0\1"))
    same(qos2.receive(), (PUBCOMP, b"\0\1"))
    for payload in (b"first", b"second"):
        fleet.publish(CONFIG, payload)
        receive_config(listens, payload)
        receive_config(qos2, payload)
    # The messages were never sent to the connection that left, so they arrive without DUP.
    returned = wake("d2", "leaves")
    receive_config(returned, b"first")
    receive_config(returned, b"second")


def a_reconnect_keeps_the_routes_of_other_devices(stage):
    """Any reconnect of a subscribing client invalidated all routes of its registry, on every node."""
    nodes = cluster(stage, long_lease=True)
    Fleet(stage, nodes[0])
    meter = RawClient.connected(nodes[0], "d1")
    backend = RawClient.connected(nodes[1], REGISTRY).subscribe("$devices/+/events").subscribe("$devices/+/state")

    def total(metric):
        return sum(node.metric(metric) for node in nodes)

    def report():
        for kind in ("events", "state"):
            meter.publish(f"$me/device/{kind}", [kind])
            same(backend.take(1), [kind])

    report()
    # The publisher's node has computed two routes, the link one, and at least two nodes one for the stored state.
    assert total("route_misses_total") >= 5
    misses = 0
    for number in range(8):
        sleeper = RawClient.connected(nodes[number % 3], "d2", client_id="sleeper", is_kept=number % 4 > 0)
        # A new filter makes the SUBACK wait for all nodes. The backend's route to this device must then be new.
        same(sleeper.try_subscribe("$me/device/commands", f"$me/device/commands/{number}", qos=0), [True, True])
        backend.start_publish("$devices/d2/commands", str(number), 0, qos=0)
        same(sleeper.take(1), [str(number)])
        leave(sleeper)
        before = total("route_misses_total")
        report()
        misses += total("route_misses_total") - before
    # A hash collision may cause a miss.
    assert misses < 8, misses
    until(lambda: total("catalog_apply_milliseconds_total") and total("partitions_busy_milliseconds_total"), "both are counted")
