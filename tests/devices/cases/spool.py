"""Tenants share the spool, through which stored messages reach the queues."""

import time
from concurrent.futures import ThreadPoolExecutor

from nodes import Node, cluster
from raw_client import RawClient
from raw_mqtt import DISCONNECT, packet, publish
from rest import Api
from stage import same, until
from teams import Team

SLEEPERS, PRICES = 100, 1000


def add_sleepers(node, count):
    def sleep(number):
        client = RawClient.connected(node, "red", f"sleeper-{number}", is_kept=True)
        client.subscribe("files/#")
        client.leave()

    with ThreadPoolExecutor(20) as pool:
        list(pool.map(sleep, range(count)))


def a_retained_feed_is_paced_and_arrives_whole(stage):
    """Nothing slowed a feed down to the speed of its subscribers' queues, so other tenants' states waited behind it."""
    node = Node(stage).up()
    Team(node, "red")
    Team(node, "blue")
    add_sleepers(node, SLEEPERS)
    archive, pump = RawClient.connected(node, "blue", "archive", is_kept=True), RawClient.connected(node, "blue-0")
    archive.subscribe("$devices/+/state")
    exchange = RawClient.connected(node, "red-0")
    for number in range(PRICES):
        exchange.start_publish("files/price", str(number), 0, qos=0, retain=True)
    until(lambda: node.metric("stored_publishes_paused_total") > 0, "the feed is paused")
    pump.publish("$me/device/state", ["on"])
    same(archive.take(1), ["on"])
    until(lambda: node.metric("queued_messages") >= SLEEPERS * PRICES, "the whole feed is queued")
    sleeper = RawClient.recording(node.ports["mqtt"], "red", "sleeper-0", is_kept=True, resumes=True)
    same(sleeper.take(PRICES), [str(number) for number in range(PRICES)])
    until(lambda: not Api(node).get("warnings")["notices"], "the spool does not lag")


def the_last_write_wins_on_whichever_node_it_waits(stage):
    """Only the clients of a burst's own node were ordered behind it, so it replaced what other nodes had written since."""
    nodes = cluster(stage, long_lease=True)
    Team(nodes[0], "red")
    add_sleepers(nodes[0], 3 * SLEEPERS)
    clients = [RawClient.connected(node, "red-0", node.name) for node in nodes]
    expected = {}
    # The later writers go backward, and so meet the first burst while its messages are in flight.
    for node, client, numbers in zip(nodes, clients, (range(PRICES), range(PRICES)[::-2], range(PRICES)[::-3])):
        written = {f"files/{number}": f"{number} {node.name}" for number in numbers}
        expected |= written
        burst = b"".join(publish(topic, text.encode(), qos=0, retain=True) for topic, text in written.items())
        read = node.metric("bytes_received_total") + len(burst)
        client.send(burst, packet(DISCONNECT))
        until(lambda node=node, read=read: node.metric("bytes_received_total") > read, "the node has read the burst")
        # Writes within a round trip between the nodes are concurrent.
        time.sleep(0.3)
    until(lambda: not any(node.metric("connections_open") for node in nodes), "the bursts are proposed")
    for node in nodes:
        # This is committed after everything that its node has proposed.
        RawClient.connected(node, "red-0", node.name).publish("$me/device/state", ["done"])
    viewer = RawClient.recording(nodes[2].ports["mqtt"], "red", "viewer")
    viewer.subscribe("files/#")
    same(sorted(set(viewer.take(PRICES)) - set(expected.values())), [])
    assert nodes[0].metric("messages_superseded_total") > 0, "the first burst did not wait"
