"""Tenants share the spool, through which stored messages reach the queues."""

from concurrent.futures import ThreadPoolExecutor

from nodes import Node
from raw_client import RawClient
from rest import Api
from stage import same, until
from teams import Team

SLEEPERS, PRICES = 100, 1000


def a_retained_feed_is_paced_and_arrives_whole(stage):
    """Nothing slowed a feed down to the speed of its subscribers' queues, so other tenants' states waited behind it."""
    node = Node(stage).up()
    Team(node, "red")
    Team(node, "blue")

    def sleep(number):
        client = RawClient.connected(node, "red", f"sleeper-{number}", is_kept=True)
        client.subscribe("files/#")
        client.leave()

    with ThreadPoolExecutor(20) as pool:
        list(pool.map(sleep, range(SLEEPERS)))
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
