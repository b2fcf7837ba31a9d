"""The operations to measure. Each checks its result, and fails if anything that was acknowledged is missing."""

import base64
import contextlib
import hashlib
import json
import random
import re
import shutil
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from fleet_certificates import FleetCertificates
from fleet_clients import PASSWORD, Client, Wakes, device_id
from fleet_data import SavedData
from fleet_meter import MIB, Row, measured, serial_work
from fleet_nodes import Cluster, Node, wait_for
from fleet_publishers import Publishers
from raw_mqtt import PUBACK, publish

CONFIG = b'{"interval":900,"tariff":"night-1","limits":{"amperes":63}}'
PACED_RATE, PACED_SECONDS = 500, 20
QUIET_RATE, QUIET_SECONDS = 20, 30
# A link caches the routes of 16,384 topics.
PUBLISHERS, PUBLISH_RATE, WAKES_BESIDE_RATE = 8_000, 1_000, 100
# A device that has slept for over 30 s takes part in the group commit.
ASLEEP_S = 35
CYCLE_WAKES = "wakes between two snapshots"
SAMPLE_DEVICES = 50_000
# The CLI's memory grows with the file.
DEVICES_PER_FILE = 1_000_000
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
    def __init__(
        self, cluster: Cluster, devices: int, rounds: int = 1, saved: Path | None = None, key: str = "", uses_tls: bool = False
    ) -> None:
        """With a `key` type, each device also has a certificate. If the fleet `uses_tls`, devices connect with it."""
        self.key, self.uses_tls = key, uses_tls
        self.cluster, self.devices, self.rounds = cluster, devices, rounds
        # The directory for copies of the first node's data, and the copy from directly after the fleet was built.
        self.saved = saved or cluster.folder
        self.built = SavedData(self.saved / "snapshot")
        details = self.built.details()
        template = bytes.fromhex(details.get("template", "") if details.get("key") == key else "")
        self.certificates = FleetCertificates(key, uses_tls, template) if key else None
        self.empty_bytes = 0
        self.woken = 0
        # The value of `woken`, and the time, at the end of each series of wakes.
        self.series_ends: list[tuple[int, float]] = []
        # The values of each figure of the summary, one for each round.
        self.figures: dict[str, list[float]] = {}

    def record(self, figure: str, value: float) -> None:
        self.figures.setdefault(figure, []).append(value)

    def found(self, settings: dict[str, object]) -> None:
        """Starts the first node, and creates the bystanders' namespace and a registry with these settings."""
        self.cluster.add_node()
        login: dict[str, object] = {"passwords": {"password": {"hash": cheap_hash()}}}
        registry = {"id": "meters", "name": "meters"} | settings | login
        spaces = {"registries": [registry], "brokers": [{"id": "bystanders", "name": "bystanders"} | login]}
        self.cluster.cli("apply", "-f", self.cluster.file("spaces.json", spaces))

    def import_devices(self) -> None:
        for first in range(0, self.devices, DEVICES_PER_FILE):
            self.import_file(range(first, min(first + DEVICES_PER_FILE, self.devices)))

    def import_file(self, numbers: range) -> None:
        cluster = self.cluster
        with (cluster.folder / "meters.csv").open("w") as table:
            pems = self.certificates
            table.write(f"id,name,label.site,label.model,password_hash{',certificate_pem' if pems else ''}\n")
            for number in numbers:
                table.write(f"{device_id(number)},{device_id(number)},site-{number % 1000},m{number % 7},{cheap_hash()}")
                table.write(f',"{pems.pem(number)}"\n' if pems else "\n")
        with measured(cluster, "import csv"):
            cluster.cli("import", "csv", "meters.csv", "--registry-id", "meters", "--out", "imported")
        with measured(cluster, "apply") as row:
            cluster.cli("apply", "-f", "imported")
            row.count = len(numbers)
        shutil.rmtree(cluster.folder / "imported")

    def build(self) -> Iterator[None]:
        """Builds the fleet on one node and takes a snapshot, or starts that node on the data of an earlier run."""
        cluster = self.cluster
        if details := self.built.details():
            if details["devices"] != self.devices:
                raise ValueError(f"{self.built.path} has {details['devices']} devices (--devices is {self.devices})")
            if (details.get("key", ""), details.get("uses_tls", False)) != (self.key, self.uses_tls):
                raise ValueError(f"{self.built.path} was built with another value of --certificates or --tls")
            self.empty_bytes = details["empty_bytes"]
            with measured(cluster, "start on the kept fleet", has_bystanders=False):
                cluster.add_node(restore=self.built.restore)
                cluster.settle()
            return
        self.found({"mailbox": "24h"})
        node = cluster.nodes[0]
        self.empty_bytes = node.memory_bytes()
        self.import_devices()
        with measured(cluster, "a config for each") as row:
            self.publish_to_each(row, "config", CONFIG)
        with measured(cluster, "first wake of each, subscribing") as row:
            self.wake(row, self.devices, subscribes=True, expected=1)
        yield
        with measured(cluster, "asleep", has_bystanders=False) as row:
            self.let_sleep(self.devices)
            row.notes.append(f"{(node.memory_bytes() - self.empty_bytes) / self.devices:.0f} bytes per device")
        with measured(cluster, "a snapshot", has_bystanders=False):
            self.snapshot()
        cluster.settle()
        template = self.certificates.template.hex() if self.certificates else ""
        credentials = {"key": self.key, "uses_tls": self.uses_tls, "template": template}
        self.built.save(node, {"devices": self.devices, "empty_bytes": self.empty_bytes} | credentials)
        wait_for(node.is_ready, 60, "the node is ready after its pause")

    def join(self, nodes: int) -> None:
        cluster = self.cluster
        while len(cluster.nodes) < nodes:
            with measured(cluster, f"node {len(cluster.nodes) + 1} joins") as row:
                cluster.add_node()
            self.record("a join, s", row.seconds)
            self.record("a join, CPU s of all nodes", row.cpu_s)
        cluster.cli("cluster", "wait", "--timeout", "900", *["--allow-no-redundancy"] * (nodes < 3))
        cluster.settle()

    def wake(self, row: Row, count: int, rate: int = 0, **options: Any) -> None:
        """Wakes the devices that have slept longest. The options are those of `Wakes`."""
        running = self.cluster.running()
        ports = [node.ports["mqtts" if self.uses_tls else "mqtt"] for node in running]
        if self.uses_tls and (certificates := self.certificates):
            options["tls"] = lambda number: certificates.tls(number, running[number % len(running)].server.data / "pki/ca.pem")
        wakes = Wakes(ports, self.devices, self.woken, count, rate, **options)
        wakes.run()
        self.woken += wakes.count
        self.series_ends.append((self.woken, time.monotonic()))
        row.count = wakes.count
        row.notes.append(f"median {statistics.median(wakes.durations) * 1000:.0f} ms, max {max(wakes.durations) * 1000:.0f}")

    def let_sleep(self, count: int) -> None:
        """Waits until each of the next `count` devices has slept for `ASLEEP_S`."""
        previous_wakes = self.woken + count - self.devices
        if previous_wakes > 0:
            ended = next(ended for woken, ended in self.series_ends if woken >= previous_wakes)
            time.sleep(max(0, ended + ASLEEP_S - time.monotonic()))

    def paced(self, title: str, rate: int = PACED_RATE, seconds: int = PACED_SECONDS, **options: Any) -> Row:
        cluster, first, count = self.cluster, self.cluster.nodes[0], min(rate * seconds, self.devices // 4)
        self.let_sleep(count)
        before, snapshots = first.metric("raft_applied_index"), [node.snapshot_files() for node in cluster.nodes]
        with measured(cluster, title, has_bystanders=False) as row, serial_work(cluster, row):
            self.wake(row, count, rate, **options)
            entries = (first.metric("raft_applied_index") - before) / count
            row.notes.append(f"{entries:.2f} log entries per wake")
            if snapshots != [node.snapshot_files() for node in cluster.nodes]:
                row.notes.append("SNAPSHOT")
        self.record(f"{title}, CPU us per wake", row.cpu_s / count * 1e6)
        self.record(f"{title}, log entries per wake", entries)
        return row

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


def wakes(fleet: Fleet) -> Iterator[None]:
    cluster, first = fleet.cluster, fleet.cluster.nodes[0]
    for _ in range(fleet.rounds):
        cluster.settle()
        fleet.paced("20 wakes a second", QUIET_RATE, QUIET_SECONDS)
        yield
        paced = fleet.paced("500 wakes a second")
        cluster.settle()
        with measured(cluster, "a snapshot of one node", has_bystanders=False) as row:
            before = first.cpu_s()
            fleet.snapshot()
            snapshot_s = first.cpu_s() - before
            row.notes.append(f"this node {snapshot_s:.2f} CPU s")
        fleet.record("a snapshot of one node, CPU s", snapshot_s)
        if cycle := fleet.figures.get(CYCLE_WAKES):
            wake_s = paced.cpu_s / paced.count + len(cluster.nodes) * snapshot_s / cycle[-1]
            fleet.record("500 wakes a second with snapshots, CPU us per wake", wake_s * 1e6)
        yield
        snapshot_under_load(fleet)
        yield


def snapshot_under_load(fleet: Fleet) -> None:
    """The bystanders' node writes a snapshot while 500 devices wake each second."""

    def snapshot() -> None:
        # The load runs for a second before and after, which includes the purge of the log.
        time.sleep(1)
        fleet.snapshot()
        time.sleep(1)

    fleet.cluster.settle()
    with measured(fleet.cluster, "500 a second, during a snapshot") as row, ThreadPoolExecutor(1) as pool:
        writing = pool.submit(snapshot)
        fleet.wake(row, PACED_RATE * 900, PACED_RATE, is_over=writing.done)
        writing.result()
    for kind, wait_s in row.waits_s.items():
        fleet.record(f"longest wait during a snapshot, {kind}, ms", wait_s * 1000)


def rates(fleet: Fleet) -> None:
    fleet.idle("idle")
    fleet.paced("500 a second, subscribing", subscribes=True, expected=1)
    with measured(fleet.cluster, "wakes, 500 at a time") as row, serial_work(fleet.cluster, row):
        first = fleet.cluster.nodes[0]
        before = first.thread_cpu_us()
        fleet.wake(row, fleet.devices // 10)
        busiest = (first.thread_cpu_us() - before).most_common(6)
        row.notes.append("threads of n1: " + ", ".join(f"{name} {cpu_us / row.count:.0f} us" for name, cpu_us in busiest))


def connected(fleet: Fleet, title: str, kind: str, backend_filter: str, wake_rate: int) -> Iterator[None]:
    """Connected devices publish to a backend, which is persistent if it shares its subscription."""
    cluster, count = fleet.cluster, min(PUBLISHERS, fleet.devices // 4)
    rate, ports = PUBLISH_RATE * count // PUBLISHERS + 1, [node.ports["mqtt"] for node in cluster.running()]
    for _ in range(fleet.rounds):
        with contextlib.closing(Publishers(ports, count, kind, backend_filter, backend_filter.startswith("$share/"))) as publishers:
            with publishers.publishing(count, PUBLISH_RATE):
                pass
            with measured(cluster, title, has_bystanders=False) as row, serial_work(cluster, row) as figures:
                with publishers.publishing(rate * PACED_SECONDS, rate):
                    if wake_rate:
                        fleet.wake(row, min(wake_rate * PACED_SECONDS, fleet.devices), wake_rate, publishes=False)
                row.count = rate * PACED_SECONDS
        for figure, value in (figures | {"CPU us": row.cpu_s / row.count * 1e6}).items():
            fleet.record(f"{title}, {figure}", value)
        yield


def events(fleet: Fleet) -> Iterator[None]:
    return connected(fleet, "events beside 100 wakes a second", "events", "$devices/+/events", WAKES_BESIDE_RATE)


def states(fleet: Fleet) -> Iterator[None]:
    return connected(fleet, "states to a shared subscription", "state", "$share/readers/$devices/+/state", 0)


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


# A step that yields lets the other binary take its turn there.
Step = Callable[[Fleet], Iterator[None] | None]
CLUSTER_STEPS: tuple[Step, ...] = (
    *(crash, wakes, rates, events, states, status, rollout),
    *(bulk, waiting, restart, verify, files, delete),
)
