"""The memory breakdown, and how much of the heap's growth it explains.

ROOKERY_BREAKDOWN_SCALE=10 gives the full sizes, for a release build.
"""

import contextlib
import os
import resource
import signal
import ssl
from concurrent.futures import ThreadPoolExecutor

import cycles
import raw_mqtt
from aged import AgedNode, AgingClock, apply, memory_parts
from certificates import authority
from clients import PASSWORD
from nodes import Node
from proxies import let_time_pass
from raw_client import RawClient
from rest import Api
from signed_tokens import signed_token
from stage import HOST, PATIENCE_S, same, until
from swarm import cheap_password

SCALE = float(os.environ.get("ROOKERY_BREAKDOWN_SCALE", "1"))
BATCH = 1000
# The first persistent sessions start the queue partitions, which costs the same for any fleet.
WARM_UP_SESSIONS = 300


def shown_everywhere(stage):
    node = Node(stage).up()
    cycles.set_up(node)
    assert RawClient.connected(node, "home").try_publish("large", size=200_000, retain=True)
    until(lambda: 200_000 < memory_parts(node)["stored_messages"] < 210_000, lambda: memory_parts(node))
    (memory,) = Api(node).get("usage")["nodes"]
    sizes = [it["bytes"] for it in memory["parts"]]
    same(sizes, sorted(sizes, reverse=True))
    same(sum(sizes), memory["usedBytes"])
    rows = [line.replace("|", " ").split() for line in node.run("usage").splitlines()]
    shown = {row[1] for row in rows if row[:1] == ["n1"]}
    assert shown >= {"devices", "credentials", "sessions", "stored_messages", "operation_history", "connections"}, rows


def counted_node(stage):
    # The full sizes take longer than a case's usual limit.
    signal.alarm(3000)
    node = AgedNode(AgingClock(stage), counts_heap=True).up()
    cycles.set_up(node)
    return node


@contextlib.contextmanager
def explained(node):
    def measure():
        # The node updates its estimates once a second.
        let_time_pass(3)
        return node.heap_bytes() + node.metric("memory_socket_bytes"), memory_parts(node) | {"other": 0}

    heap_before, before = measure()
    yield
    heap, parts = measure()
    grown = {part: size - before[part] for part, size in parts.items() if size != before[part]}
    share = sum(grown.values()) / (heap - heap_before)
    print(f"the breakdown explains {share:.0%} of {heap - heap_before} bytes: {grown}", flush=True)
    assert 0.75 <= share <= 1.25


def apply_devices(node, count, describe):
    for first in range(0, count, BATCH):
        devices = [describe(number) for number in range(first, min(count, first + BATCH))]
        apply(node, registries=[{"id": "plant", "name": "plant", "devices": devices}])


def sleeping_devices(stage):
    node, ca, passwords = counted_node(stage), authority(stage), cheap_password()
    count = int(20_000 * SCALE)

    def describe(number):
        certificate = ca.issue(f"meter-{number}", key=ca.key)
        certificate.file.unlink()
        certificate.key_file.unlink()
        identity = {"id": certificate.name, "name": certificate.name, "labels": {"site": "north", "model": "m1"}}
        return identity | {"passwords": passwords, "certificates": [{"pem": certificate.pem}]}

    def wake(number):
        client = RawClient(node.ports["mqtt"], f"meter-{number}", "meter", is_clean=False)
        assert all(client.try_subscribe("$me/device/config", "$me/device/commands/#"))
        client.publish("$me/device/state", ['{"reading": 123456}'])
        client.leave()

    with ThreadPoolExecutor(100) as pool:
        apply_devices(node, WARM_UP_SESSIONS, lambda number: describe(count + number))
        list(pool.map(wake, range(count, count + WARM_UP_SESSIONS)))
        with explained(node):
            apply_devices(node, count, describe)
            list(pool.map(wake, range(count)))


def connections(stage):
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    node = counted_node(stage)
    trust = ssl.create_default_context(cafile=node.data / "pki/ca.pem")

    def connect(listener):
        client = raw_mqtt.Connection(HOST, node.ports[listener], PATIENCE_S)
        if listener == "mqtts":
            client.socket = trust.wrap_socket(client.socket, server_hostname=HOST)
        stage.enter_context(client.socket)
        name = f"client-{next(stage.numbers)}"
        client.send(raw_mqtt.connect(name, "home", PASSWORD), raw_mqtt.subscribe(f"to/{name}"))
        same([client.read_packet()[0] for _ in range(2)], [raw_mqtt.CONNACK, raw_mqtt.SUBACK])

    for listener in ("mqtt", "mqtts"):
        connect(listener)
        with explained(node), ThreadPoolExecutor(20) as pool:
            list(pool.map(connect, [listener] * int(500 * SCALE)))


def retained_messages(stage):
    node = counted_node(stage)
    client = RawClient.connected(node, "home")
    messages = [(f"site/{number}/temperature", "21.5") for number in range(int(50_000 * SCALE))]
    with explained(node):
        assert all(client.publish_all(messages, window=500, size=100, retain=True))


def topic_lists(stage):
    node, secret = counted_node(stage), "Zq7w" * 8
    binding = {"audience": "app", "registry": "plant", "topics_from": {"subscribe": ["subs"]}}
    issuers = [{"name": "accounts", "url": "accounts", "shared_secret": stage.secret(secret), "mqtt": [binding]}]
    apply(node, registries=[{"id": "plant", "name": "plant", "rules": [{"subscribe": ["{listed}#"]}]}], issuers=issuers)
    count = int(10_000 * SCALE)
    apply_devices(node, (WARM_UP_SESSIONS + count) // 10, lambda number: {"name": f"user-{number}"})

    def wake(number):
        filters = [f"homes/{number:08}/things/{it:08}/{'#' if it % 2 else 'state'}" for it in range(20)]
        token = signed_token(secret, {"iss": "accounts", "aud": "app", "sub": f"user-{number // 10}", "subs": filters})
        client = RawClient(node.ports["mqtt"], "app", f"phone-{number}", password=token, is_clean=False)
        client.subscribe("homes/#").leave()

    with ThreadPoolExecutor(50) as pool:
        list(pool.map(wake, range(WARM_UP_SESSIONS)))
        with explained(node):
            list(pool.map(wake, range(WARM_UP_SESSIONS, WARM_UP_SESSIONS + count)))


def nightly_apply(stage):
    node = counted_node(stage)

    def synchronize(night):
        def describe(number):
            labels = {"model": "px-200", "owner": f"customer-{number}", "iccid": f"{number:019}", "synced": str(night)}
            return {"name": f"pump-{number}", "description": f"Pump {number} in the cellar", "labels": labels}

        apply_devices(node, int(1000 * SCALE), describe)

    synchronize(0)
    with explained(node):
        for night in range(1, 31):
            synchronize(night)
