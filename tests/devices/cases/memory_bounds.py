"""What a node counts as its memory, and work that would multiply that memory."""

import itertools
import json
import time
from concurrent.futures import ThreadPoolExecutor

from capped import CappedNode
from clients import PASSWORD
from nodes import Node
from raw_client import RawClient
from raw_mqtt import PINGREQ, PUBLISH, packet
from rest import OK, RESOURCE_EXHAUSTED, Api
from stage import PATIENCE_S, Stage, same, until

MIB = 1 << 20


def with_broker(node):
    broker = {"id": "home", "name": "home", "passwords": {"main": node.stage.secret(PASSWORD)}}
    node.run("apply", "-f", node.stage.file("fleet.json", json.dumps({"brokers": [broker]})))
    return node


def part(node, name):
    (memory,) = Api(node).get("usage")["nodes"]
    same(sum(it["bytes"] for it in memory["parts"]), memory["usedBytes"])
    return next(it["bytes"] for it in memory["parts"] if it["name"] == name)


def sockets_count_unless_the_limit_is_configured(stage):
    """Idle connections got a node killed, because it did not count the kernel's memory for their sockets."""
    detected = with_broker(Node(stage).up())
    configured = with_broker(Node(stage, "n2", settings={"ROOKERY_NODE__MEMORY_BYTES_MAX": "1 GiB"}).up())
    for node in (detected, configured):
        clients = [RawClient.connected(node, "home") for _ in range(50)]
        until(lambda it=node: part(it, "connections") > 50 * 2000, "the breakdown has the connections")
        if node is detected:
            until(lambda: detected.metric("memory_socket_bytes") >= 50 * 4096, "the sockets are counted")
        for client in clients:
            client.leave()
    same(configured.metric("memory_socket_bytes"), 0)


def deep_filters_and_shared_subscriptions_are_in_the_breakdown(stage):
    """Both took tens of times their estimates, and appeared as `other`."""
    node = with_broker(Node(stage).up())
    client = RawClient.connected(node, "home", "worker", is_kept=True)
    assert all(client.try_subscribe(*(f"{number}/{'a/' * 190}+" for number in range(60))))
    until(lambda: part(node, "sessions") > MIB, "the levels are counted")
    before = part(node, "sessions")
    assert all(client.try_subscribe(*(f"$share/workers/machine/{number}" for number in range(50))))
    until(lambda: part(node, "sessions") > before + MIB / 2, "the shared subscriptions are counted")
    RawClient.connected(node, "home", "worker").leave()
    until(lambda: part(node, "sessions") < MIB / 10, "both are freed")


def simultaneous_listings_stay_within_the_limit(stage):
    """Every listing was built at once, at about 4 MiB each."""
    node = with_broker(CappedNode(stage, 128 * MIB, {}).up())
    messages = [(f"settings/{number}", "on") for number in range(20)]
    assert all(RawClient.connected(node, "home").publish_all(messages, size=100_000, retain=True))

    def listing(_):
        return Api(node).once("GET", "messages", spaceId="home", pageSize=1000)[0]

    with ThreadPoolExecutor(24) as pool:
        codes = pool.map(listing, range(24))
        node.run("status")
        # On a busy machine, the last calls can wait too long.
        same(set(codes) - {RESOURCE_EXHAUSTED}, {OK})
    print(node.check_memory())


def ignored_messages_are_resent_when_memory_is_short(stage: Stage) -> None:
    """The node dropped its copy of a message that a busy client had left unacknowledged, and never resent it."""
    settings = {"ROOKERY_NODE__MEMORY_BYTES_MAX": "64 MiB", "ROOKERY_LIMITS__REDELIVERY_INTERVAL_S": "6"}
    node = with_broker(Node(stage, settings=settings).up())
    publisher, numbers = RawClient.connected(node, "home"), itertools.count()
    full_readings = 0
    while full_readings < 20:
        full_readings = full_readings + 1 if node.metric("memory_used_bytes") >= 0.7 * 64 * MIB else 0
        if not full_readings:
            assert publisher.try_publish(f"settings/{next(numbers)}", size=200_000, retain=True)
        time.sleep(0.1)

    # The first client only pings. The second is always in the middle of a publish, and acknowledges a later message.
    idle, busy = (RawClient.connected(node, "home").subscribe("jobs") for _ in range(2))
    publisher.publish("jobs", ["ignored", "handled"], size=20_000)
    first = {client: client.expect(PUBLISH) for client in (idle, busy)}
    busy.answer(busy.expect(PUBLISH))
    reading = busy.message(0, "readings", qos=0)
    busy.send(reading[:4])

    deadline = time.monotonic() + PATIENCE_S
    while first:
        assert time.monotonic() < deadline, f"{len(first)} of 2 clients get no resend"
        idle.send(packet(PINGREQ))
        busy.send(reading[4:] + reading[:4])
        first = {client: message for client, message in first.items() if message not in list(client.available())}
        time.sleep(0.2)
