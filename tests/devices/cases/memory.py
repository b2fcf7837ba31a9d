"""A node near its memory limit stays within it, and keeps serving the clients that it has."""

import concurrent.futures
import os

from capped import CappedNode
from exhaustion import EVENTS
from raw_client import RawClient
from raw_mqtt import PUBACK, packet
from stage import same
from teams import Team

MIB = 1 << 20


def publish(client, messages, retain=False):
    """Sends (topic, payload) pairs without waiting, and expects a PUBACK for each."""
    packets = [client.message(number, *message) for number, message in enumerate(messages, 1)]
    client.send(*(bytes([it[0] | retain]) + it[1:] for it in packets))
    same([client.receive() for _ in packets], [(PUBACK, number.to_bytes(2)) for number in range(1, len(packets) + 1)])


def replacements_and_retained_messages(stage):
    """Replacing pictures exceeded the limit, and a subscriber was disconnected before it had read them."""
    node = CappedNode(stage, 256 * MIB, {}).up()
    red, picture = Team(node, "red"), os.urandom(100_000)
    count = red.fill("files/{}".format, 2400, len(picture), retain=True) // len(picture) - 8
    camera, subscriber = RawClient.connected(node, "red-0"), RawClient.connected(node, "red")
    for first in 2 * list(range(0, count - 4, 4)):
        publish(camera, [(f"files/{first + it}", picture) for it in range(4)], retain=True)
    print(f"{count} pictures; memory: {node.check_memory()}")
    subscriber.subscribe("files/#")
    for _ in range(count):
        subscriber.send(packet(PUBACK, subscriber.message_id()))
    node.check_memory()


def burst_beside_stalled_senders(stage):
    """A burst of large queued messages exceeded the limit, and its publishers were closed as slow subscribers.

    Freed pages also counted as used, so the node sometimes closed the publishers for lack of memory.
    """
    node = CappedNode(stage, 192 * MIB, {}).up()
    red, payload = Team(node, "red"), os.urandom(250_000)
    red.abandon_session(EVENTS)
    stalled, publishers = ([RawClient.connected(node, "red-0") for _ in range(count)] for count in (50, 300))
    for client in stalled:
        client.send(client.message(1, EVENTS, payload)[:20_000])
    for client in publishers:
        client.socket.settimeout(300)
    with concurrent.futures.ThreadPoolExecutor(len(publishers)) as pool:
        list(pool.map(lambda client: publish(client, [(EVENTS, payload)] * 3), publishers))
    print(f"{node.metric('reads_paused_total')} reads paused; memory: {node.check_memory()}")
    same(node.metric("sessions_closed_slow_total"), 0)
