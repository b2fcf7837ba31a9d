"""The operations to measure. Each checks its result, and fails if anything that was acknowledged is missing."""

import base64
import hashlib
import json
import random
import re
import statistics
import time
from collections.abc import Callable

from fleet_clients import PASSWORD, Client, Wakes, device_id
from fleet_meter import MIB, Row, measured
from fleet_nodes import Cluster, Node, wait_for
from raw_mqtt import PUBACK, publish

CONFIG = b'{"interval":900,"tariff":"night-1","limits":{"amperes":63}}'
PACED_RATE, PACED_SECONDS = 500, 20
SAMPLE_DEVICES = 50_000
LIVE_DELAY_MAX_S = 0.1
CRASHES = 3
OVERVIEW = (
    *("fleet", "cluster", "warnings", "history?range=HOUR", "refusedClients?limit=5"),
    *("certificates?endsWithinS=2592000&pageSize=5", "devices?presence=OFFLINE&order=LATEST&pageSize=5"),
)


def cheap_hash() -> str:
    """An imported hash of one round, which costs about as much as a generated password's and which 0.4.0 accepts."""
    salt = random.randbytes(12)
    digest = hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), salt, 1)
    return f"$7$1${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}"


class Fleet:
    def __init__(self, cluster: Cluster, devices: int) -> None:
        self.cluster, self.devices = cluster, devices
        self.woken = 0

    def found(self, settings: dict[str, object]) -> None:
        """Starts the first node, and creates the bystanders' namespace and a registry with these settings."""
        self.cluster.add_node()
        login: dict[str, object] = {"passwords": {"password": {"hash": cheap_hash()}}}
        registry = {"id": "meters", "name": "meters"} | settings | login
        spaces = {"registries": [registry], "brokers": [{"id": "bystanders", "name": "bystanders"} | login]}
        self.cluster.cli("apply", "-f", self.cluster.file("spaces.json", spaces))

    def import_devices(self) -> None:
        cluster = self.cluster
        with (cluster.folder / "meters.csv").open("w") as table:
            table.write("id,name,label.site,label.model,password_hash\n")
            for number in range(self.devices):
                table.write(f"{device_id(number)},{device_id(number)},site-{number % 1000},m{number % 7},{cheap_hash()}\n")
        with measured(cluster, "import csv"):
            cluster.cli("import", "csv", "meters.csv", "--registry-id", "meters", "--out", "imported")
        with measured(cluster, "apply") as row:
            cluster.cli("apply", "-f", "imported")
            row.count = self.devices

    def build(self, nodes: int) -> None:
        cluster = self.cluster
        self.found({"mailbox": "24h"})
        empty_bytes = cluster.nodes[0].memory_bytes()
        self.import_devices()
        with measured(cluster, "a config for each") as row:
            self.publish_to_each(row, "config", CONFIG)
        with measured(cluster, "first wake of each, subscribing") as row:
            self.wake(row, self.devices, subscribes=True, expected=1)
        with measured(cluster, "asleep", has_bystanders=False) as row:
            time.sleep(35)
            row.notes.append(f"{(cluster.nodes[0].memory_bytes() - empty_bytes) / self.devices:.0f} bytes per device")
        while len(cluster.nodes) < nodes:
            with measured(cluster, f"node {len(cluster.nodes) + 1} joins"):
                cluster.add_node()
        cluster.cli("cluster", "wait", "--timeout", "900", *["--allow-no-redundancy"] * (nodes < 3))
        cluster.settle()

    def wake(self, row: Row, count: int, rate: int = 0, subscribes: bool = False, expected: int = 0, series: int = 0) -> None:
        """Wakes the devices that have slept longest."""
        ports = [node.ports["mqtt"] for node in self.cluster.running()]
        wakes = Wakes(ports, self.devices, self.woken, count, rate, subscribes=subscribes, expected=expected, series=series)
        wakes.run()
        self.woken += count
        row.count = count
        row.notes.append(f"median {statistics.median(wakes.durations) * 1000:.0f} ms, max {max(wakes.durations) * 1000:.0f}")

    def paced(self, title: str, rate: int = PACED_RATE, subscribes: bool = False, expected: int = 0) -> None:
        first = self.cluster.nodes[0]
        with measured(self.cluster, title, has_bystanders=False) as row:
            before = first.metric("raft_applied_index")
            self.wake(row, min(rate * PACED_SECONDS, self.devices // 4), rate, subscribes, expected)
            row.notes.append(f"{first.metric('raft_applied_index') - before:.0f} log entries")

    def publish_to_each(self, row: Row, topic: str, payload: bytes) -> None:
        """A backend publishes once to each device, 500 at a time."""
        backend = Client(self.cluster.nodes[0].ports["mqtt"], "meters", "backend")
        for first in range(0, self.devices, 500):
            numbers = range(first, min(first + 500, self.devices))
            messages = (publish(f"$devices/{device_id(each)}/{topic}", payload, each % 500 + 1) for each in numbers)
            backend.socket.sendall(b"".join(messages))
            for _ in numbers:
                backend.receive(PUBACK)
        backend.close()
        row.count = self.devices

    def broadcast(self, topic: str) -> None:
        # The gauge may still count messages that the previous step has delivered.
        time.sleep(3)
        with measured(self.cluster, f"one message to all: {topic}"):
            wanted = self.cluster.total("queued_messages") + self.devices
            self.cluster.cli("message", "publish", "meters", "-t", f"$registries/meters/{topic}", "-m", CONFIG.decode())
            wait_for(lambda: self.cluster.total("queued_messages") >= wanted, 180, "every device has it queued")

    def idle(self, title: str) -> None:
        self.cluster.settle()
        with measured(self.cluster, title, has_bystanders=False):
            time.sleep(10)

    def snapshot(self) -> None:
        first = self.cluster.nodes[0]
        index = first.metric("raft_applied_index")
        try:
            self.cluster.cli("node", "snapshot", "--retry", "1")
        except ChildProcessError as error:
            # Release 0.4.0 stops waiting for a large snapshot.
            if "UNAVAILABLE" not in str(error):
                raise
        wait_for(lambda: first.metric("raft_snapshot_index") >= index, 600, "the snapshot is written")


def wakes(fleet: Fleet) -> None:
    fleet.idle("idle")
    fleet.paced("20 wakes a second", rate=20)
    fleet.paced("500 wakes a second")
    fleet.paced("500 a second, subscribing", subscribes=True, expected=1)
    with measured(fleet.cluster, "wakes, 500 at a time") as row:
        fleet.wake(row, fleet.devices // 10)


def status(fleet: Fleet) -> None:
    cluster = fleet.cluster
    cluster.settle()
    with measured(cluster, "status, with its background work", has_bystanders=False):
        cluster.cli("status")
        cluster.settle()
    with measured(cluster, "a wake", has_bystanders=False) as row:
        fleet.wake(row, 1)
    with measured(cluster, "console overview, with background", has_bystanders=False):
        for path in OVERVIEW:
            cluster.nodes[0].api(path)
        cluster.settle()


def waiting(fleet: Fleet) -> None:
    """Changes a setting and broadcasts. Wakes then fetch a broadcast and a command of their own."""
    with measured(fleet.cluster, "lower the session expiry"):
        fleet.cluster.cli("registry", "update", "meters", "--session-expiry", "6d")
        fleet.cluster.settle()
    fleet.broadcast("config")
    with measured(fleet.cluster, "a command for each") as row:
        fleet.publish_to_each(row, "commands", b'{"read":"profile"}')
    time.sleep(30)
    fleet.idle("idle, messages waiting")
    fleet.paced("500 a second, messages waiting", expected=2)


def crash(fleet: Fleet) -> None:
    """Kills the last node, which then loads its own snapshot."""
    cluster, node = fleet.cluster, fleet.cluster.nodes[-1]
    node.server.run("node", "snapshot")
    for _ in range(CRASHES):
        node.kill()
        time.sleep(5)
        with measured(cluster, "a killed node is ready again", has_bystanders=False) as row:
            start(node, row)
        cluster.settle()


def start(node: Node, row: Row) -> None:
    """Starts a node, waits until its replicas have caught up, and notes its memory."""
    peak_bytes = 0

    def has_returned() -> bool:
        nonlocal peak_bytes
        peak_bytes = max(peak_bytes, node.memory_bytes())
        return node.is_ready("?replicas")

    began = time.monotonic()
    node.start()
    wait_for(lambda: has_returned() or node.is_ready(), 900, "the node serves")
    row.notes.append(f"serving after {time.monotonic() - began:.1f} s")
    wait_for(has_returned, 900, "the node is ready")
    row.notes.append(f"this node {node.memory_bytes() // MIB} MiB, peak {peak_bytes // MIB}")


def restart(fleet: Fleet) -> None:
    """Kills the last node, and has it miss so much log that it needs a snapshot."""
    cluster, node = fleet.cluster, fleet.cluster.nodes[-1]
    with measured(cluster, "a node is killed"):
        node.kill()
        time.sleep(10)
    if len(cluster.nodes) > 2:
        backend = Client(cluster.nodes[0].ports["mqtt"], "meters", "backend")
        for _ in range(fleet.devices // 50):
            backend.socket.sendall(publish(f"$devices/{device_id(0)}/config/filler", bytes(100_000)))
            backend.receive(PUBACK)
        backend.close()
        with measured(cluster, "a snapshot without it"):
            fleet.snapshot()
        cluster.settle()
    with measured(cluster, "the node returns", has_bystanders=len(cluster.nodes) > 2) as row:
        start(node, row)
    cluster.settle()


def rollout(fleet: Fleet) -> None:
    cluster = fleet.cluster
    if "rollout" not in cluster.cli("--help"):
        return
    plan = {"name": "tariff", "registry": "meters", "config": {"tariff": "day"}, "waves": ["100%"]}
    with measured(cluster, "start a rollout"):
        cluster.cli("rollout", "start", "-f", cluster.file("rollout.json", plan))
        time.sleep(5)
    with measured(cluster, "an open rollout, all asleep", has_bystanders=False):
        time.sleep(20)
    with measured(cluster, "the same, with bystanders"):
        time.sleep(10)
    with measured(cluster, "cancel the rollout"):
        cluster.cli("rollout", "cancel", "tariff", "--registry-name", "meters")


def bulk(fleet: Fleet) -> None:
    """A bulk command enters every mailbox, and is canceled. Neither may hold up the live messages of other clients."""
    cluster, registry = fleet.cluster, ("--registry-name", "meters")
    if "--dry-run" not in cluster.cli("command", "send", "--help"):
        return
    with measured(cluster, "a bulk command to all") as sending:
        printed = cluster.cli("command", "send", *registry, "--where", "true", "-m", "read", "--format", "json")
        sent = json.loads(printed[printed.index("{") :])
        sending.count = fleet.devices
    fleet.idle("idle, a bulk command waiting")
    with measured(cluster, "cancel the bulk command") as canceling:
        cluster.cli("rollout", "cancel", sent["name"], *registry)
    if sent["counts"]["started"] + sent["counts"]["pending"] != fleet.devices:
        raise AssertionError(f"the command has missed devices: {sent['counts']}")
    if (delay_s := max(row.waits_s["live"] for row in (sending, canceling))) > LIVE_DELAY_MAX_S:
        raise AssertionError(f"a live message was delayed by {delay_s * 1000:.0f} ms")


def verify(fleet: Fleet) -> None:
    """Broadcasts, wakes a sample, kills a node, and wakes the rest. All states and messages must survive."""
    cluster, sample = fleet.cluster, min(fleet.devices // 2, SAMPLE_DEVICES)
    fleet.broadcast("config/final")
    with measured(cluster, "wakes that fetch the broadcast") as row:
        fleet.wake(row, sample, expected=1, series=7)
    time.sleep(5)
    queued = cluster.total("queued_messages")
    with measured(cluster, "a node is killed and restarts", has_bystanders=False) as row:
        cluster.nodes[-1].kill()
        cluster.nodes[-1].start()
        wait_for(lambda: cluster.nodes[-1].is_ready("?replicas"), 900, "the node is ready")
        wait_for(lambda: cluster.total("queued_messages") == queued, 180, f"{queued:.0f} messages are queued again")
        row.notes.append(f"{queued:.0f} messages queued before and after")
    with measured(cluster, "all others fetch the broadcast") as row:
        fleet.wake(row, fleet.devices - sample, expected=1, series=7)
    with measured(cluster, "count the states"):
        counts = cluster.cli("device", "find", "--count-by", "state.series")
    if queued < fleet.devices - sample or not re.search(rf"\b7\b.*\b{fleet.devices}\b", counts.replace(",", "")):
        raise AssertionError(f"messages or states are missing:\n{counts}")


def files(fleet: Fleet) -> None:
    for title, name, words in (("export", "export.yaml", "export --out"), ("backup", "backup", "backup create --queues")):
        with measured(fleet.cluster, title) as row:
            fleet.cluster.cli(*words.split(), name)
            row.notes.append(f"{(fleet.cluster.folder / name).stat().st_size / 1e6:.0f} MB")


def delete(fleet: Fleet) -> None:
    cluster = fleet.cluster
    empty = cluster.file("empty.json", {"registries": [{"id": "meters", "devices": []}]})
    with measured(cluster, "delete all devices") as row:
        cluster.cli("apply", "-f", empty, "--prune", "--deletions-max", str(2 * fleet.devices))
        row.count = fleet.devices
    time.sleep(20)
    fleet.idle("idle, no devices")


STEPS: dict[str, Callable[[Fleet], None]] = {
    step.__name__: step for step in (crash, wakes, status, rollout, bulk, waiting, restart, verify, files, delete)
}
