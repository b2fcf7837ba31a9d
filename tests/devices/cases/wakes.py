"""Devices that return to their persistent sessions after a long sleep."""

import time

from fleet_calls import Fleet
from raw_client import RawClient
from raw_mqtt import PUBACK, PUBLISH, PUBREC, packet
from stage import same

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
