"""Work waits for the memory budget without losing anything, and a node that its catalog has filled keeps serving."""

import contextlib
import pathlib
import socket
import subprocess
import sys
import threading
import time

from nodes import Node, cluster
from raw_client import RawClient
from raw_mqtt import (
    DISCONNECT,
    PINGREQ,
    PINGRESP,
    PUBACK,
    PUBLISH,
    SUBACK,
    packet,
    subscribe,
)
from stage import PATIENCE_S, same, until

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "load/shapes"))

import pressure
from shape_brokers import PASSWORD, Rookery, Variant
from shape_clients import TLS, Run

# With this many subscribers, a message of 2,000 bytes needs credit.
DISPLAYS = 8


class CgroupNode(Node):
    """A node in an imitated cgroup, which reports whatever usage the test sets."""

    def __init__(self, stage, limit_bytes=1 << 30, **options):
        super().__init__(stage, **options)
        self.limit_bytes = limit_bytes
        self.cgroup = stage.file("cgroup/memory.max", str(limit_bytes)).parent
        self.write_usage(10)
        mounts = 'mount --bind "$0" /sys/fs/cgroup && mount --bind "$1" /proc/$$/cgroup && shift && exec "$@"'
        wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", mounts]
        self.command = [*wrapper, self.cgroup, stage.file("membership", "0::/\n"), *self.command]

    def write_usage(self, percent):
        self.stage.file("cgroup/next", f"anon {self.limit_bytes * percent // 100}\n").rename(self.cgroup / "memory.stat")

    def fill(self, percent):
        self.write_usage(percent)
        until(lambda: round(100 * self.metric("memory_used_bytes") / self.limit_bytes) == percent, "the measurement")

    def exhaust(self, publisher):
        """Leaves no credit, so that only each tick lets something continue."""
        self.fill(100)
        waits = self.metric("memory_waits_total")
        until(lambda: publisher.publish("probe", ["x"], size=20_000) or self.metric("memory_waits_total") > waits, "waiting")

    def client(self, client_id="", **options):
        return RawClient.connected(self, "lab", client_id, password=PASSWORD, **options)


class FilledNode(CgroupNode):
    """A single such node that serves, with the broker `lab`."""

    def __init__(self, stage, limit_bytes=1 << 30, **options):
        super().__init__(stage, limit_bytes, **options)
        self.up()
        self.run("broker", "create", "lab", "--id", "lab")
        self.run("broker", "password", "add", "--broker-id", "lab", "--password", PASSWORD)


def burst(publisher, count, retain=False, size=2000):
    return [publisher.message(0, "all", str(it).ljust(size).encode(), qos=0, retain=retain) for it in range(count)]


def numbers(count):
    return [str(it) for it in range(count)]


def full_catalog_passes_messages_and_deletions(stage):
    """Only the tick would serve a waiter without credit, so each part would outlast the client's patience."""
    node = FilledNode(stage)
    displays, backend = [node.client().subscribe("all") for _ in range(DISPLAYS)], node.client()
    archive = node.client("archive", is_kept=True).subscribe("queued")
    for percent in (80, 91, 96):
        node.fill(10)
        backend.publish("stored", ["old"], retain=True)
        node.fill(percent)
        backend.publish("all", numbers(300), size=2000)
        backend.publish("queued", numbers(300), size=12_000)
        backend.publish("stored", [""], retain=True)
        for client in (*displays, archive):
            same(client.take(300), numbers(300))
    same(node.metric("sessions_closed_slow_total"), 0)


def waiting_publisher_pings_leaves_and_returns(stage):
    node = FilledNode(stage)
    displays = [node.client().subscribe("all", 0) for _ in range(DISPLAYS)]
    backend, other = node.client("backend", keep_alive_s=4, will=("all", "gone")), node.client().subscribe("own")
    returning = node.client("returning", is_kept=True)
    node.exhaust(other)
    backend.send(*burst(backend, 40), packet(PINGREQ))
    backend.expect(PINGRESP)
    other.publish("own", ["small"])
    same(other.take(1), ["small"])
    assert node.metric("messages_sent_total") < 40 * DISPLAYS, "the burst has not waited"
    backend.send(packet(DISCONNECT))
    backend.socket.close()
    node.fill(10)
    same(displays[0].take(40), numbers(40))

    # A takeover handles the QoS 0 messages of the old connection first.
    node.exhaust(other)
    returning.send(*burst(returning, 40))
    same(displays[0].take(1), ["0"])
    node.write_usage(10)
    node.client("returning", is_kept=True).publish("all", ["back"])
    same(displays[0].take(40), [*numbers(40)[1:], "back"])

    # A stop or a takeover dropped stored messages without credit. Even a full node stores these, which do not grow.
    backend = node.client()
    backend.publish("all", ["old"], retain=True, size=2000)
    node.exhaust(other)
    backend.send(*burst(backend, 40, retain=True), packet(DISCONNECT))
    same(displays[0].take(2), ["old", "0"])
    node.process.terminate()
    same(node.process.wait(PATIENCE_S), 0)
    node.write_usage(10)
    same(node.up().client().subscribe("all").take(1), ["39"])


def waiting_uploads_outlast_their_keep_alive_leave_and_return(stage):
    """A large packet or TLS record is not read without credit, so the end of its stream waits in the socket."""
    node = FilledNode(stage, settings={"ROOKERY_NODE__CONNECTION_THREADS": "1"})
    display, other = node.client().subscribe("all", 0), node.client()
    for tls in (None, TLS):
        crowd, returning = [node.client(tls=tls) for _ in range(14)], node.client("returning", tls=tls, is_kept=True)
        leaving = node.client("leaving", tls=tls, keep_alive_s=4, will=("all", "gone"))
        node.exhaust(other)
        # Each tick admits one reader, so the crowd takes longer than the keep-alive.
        paused = node.metric("reads_paused_total") + len(crowd)
        for client in crowd:
            client.start_publish("crowd", "x", 1, 0, size=20_000)
        until(lambda paused=paused: node.metric("reads_paused_total") >= paused, "the crowd waits")
        leaving.send(*burst(leaving, 2, size=20_000), packet(DISCONNECT))
        leaving.socket.close()
        same(display.take(2), numbers(2))

        returning.send(*burst(returning, 3, size=20_000), packet(DISCONNECT))
        same(display.take(1), ["0"])
        node.write_usage(10)
        node.client("returning", tls=tls, is_kept=True).publish("all", ["back"])
        same(display.take(3), ["1", "2", "back"])


@contextlib.contextmanager
def lagging_subscribers(node):
    """Four clients that read backlogs of 4 MB at 200 kB/s."""
    slow, backend, is_over = [], node.client(), threading.Event()
    for number in range(4):
        slow.append(node.client().subscribe(f"slow/{number}", 0))
        slow[-1].socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        backend.publish(f"slow/{number}", numbers(40), size=100_000)

    def read():
        while not is_over.wait(0.3):
            for client in filter(RawClient.is_readable, slow):
                client.socket.recv(64 << 10)

    reader = threading.Thread(target=read)
    reader.start()
    try:
        yield
    finally:
        is_over.set()
        reader.join()


def small_messages_behind_lagging_subscribers_ping_leave_and_return(stage):
    node = FilledNode(stage, limit_bytes=256 << 20)
    display, other = node.client().subscribe("all", 0), node.client()
    with lagging_subscribers(node):
        node.fill(76)
        waits = node.metric("memory_waits_total")
        until(lambda: other.publish("probe", ["x"]) or node.metric("memory_waits_total") > waits, "a small message waits")
        backend = node.client("backend", keep_alive_s=2, will=("all", "gone"))
        backend.send(*burst(backend, 300, size=100), packet(PINGREQ))
        backend.expect(PINGRESP)
        backend.send(packet(DISCONNECT))
        backend.socket.close()
        same(display.take(300), numbers(300))

        returning = node.client("returning", is_kept=True)
        returning.send(*burst(returning, 300, size=100))
        same(display.take(1), ["0"])
        node.client("returning", is_kept=True).publish("all", ["back"])
        same(display.take(300), [*numbers(300)[1:], "back"])


def slow_subscribers_delay_only_their_own_tenant_and_status_names_them(stage):
    """They took all credit, so other tenants got two large messages or queue pages a second."""
    node = FilledNode(stage, limit_bytes=256 << 20)
    node.run("broker", "create", "other", "--id", "other", "--password", PASSWORD)
    archive = RawClient.connected(node, "other", "archive", password=PASSWORD, is_kept=True).subscribe("files")
    gateway, backend = RawClient.connected(node, "other", password=PASSWORD), node.client()
    with lagging_subscribers(node):
        node.fill(76)
        waits = node.metric("memory_waits_total")
        until(lambda: backend.publish("probe", ["x"]) or node.metric("memory_waits_total") > waits, "a small message waits")
        backend.send(*burst(backend, 20, size=40_000))
        gateway.publish("files", numbers(100), size=20_000)
        same(archive.take(100), numbers(100))

        def notices():
            found = {it["kind"]: {case["entity_id"] for case in it["cases"]} for it in node.json("status")["notices"]}
            return "waiting_for_memory" in found and found

        same(until(notices, "the notice"), {"waiting_for_memory": {"lab"}, "large_backlog": {"lab"}})


def backlog_of_a_shared_subscription_waits_on_disk(stage):
    """Workers loaded 8 MiB each, until the node disconnected most of them."""
    node = FilledNode(stage, limit_bytes=128 << 20)
    worker, scanner = node.client("worker", is_kept=True).subscribe("$share/ocr/scans"), node.client()
    node.fill(70)
    scanner.publish("scans", numbers(30), size=200_000)
    time.sleep(1)
    assert 0 < node.metric("messages_sent_total") <= 12
    same(worker.take(30), numbers(30))


def a_low_total_leaves_slow_subscribers_the_kernels_buffers(stage):
    """The total counted data that the kernel had held before, so subscribers lost half of a burst."""
    node = FilledNode(stage, settings={"ROOKERY_LIMITS__OUTBOXES_BYTES_MAX": "8 MiB"})
    paused = [node.client().subscribe(f"paused/{it}", 0) for it in range(10)]
    reader, backend = node.client().subscribe("read"), node.client()
    for _ in range(20):
        for number in range(len(paused)):
            backend.publish_all([(f"paused/{number}", str(it)) for it in range(100)], size=1000)
        backend.publish("read", numbers(100), size=1000)
        same(reader.take(100), numbers(100))
    same(node.metric("messages_dropped_outbox_full_total"), 0)


def a_full_node_pauses_one_tenant_on_its_peers(stage):
    """A publisher waited only for the memory of its own node, so its subscribers on other nodes were disconnected."""

    def new_node(stage, name, **options):
        return (CgroupNode if name == "n2" else Node)(stage, name=name, **options)

    first, second, _ = cluster(stage, long_lease=True, settings={"ROOKERY_NODE__CONNECTION_THREADS": "1"}, new_node=new_node)
    for broker in ("lab", "other"):
        first.run("broker", "create", broker, "--id", broker, "--password", PASSWORD)
    displays = [second.client().subscribe("all", 0) for _ in range(DISPLAYS)]
    door = RawClient.connected(second, "other", password=PASSWORD).subscribe("open")
    backend, button = (RawClient.connected(first, it, password=PASSWORD) for it in ("lab", "other"))
    second.exhaust(second.client())
    backend.send(*burst(backend, 400))
    sent = [0]

    def pauses():
        backend.send(*burst(backend, 1))
        sent[0] += 1
        return first.metric("memory_waits_total")

    until(pauses, "the backend pauses")
    button.publish("open", ["now"])
    same(door.take(1), ["now"])
    assert second.metric("messages_sent_total") < 400 * DISPLAYS, "the burst has not waited"
    second.fill(10)
    for display in displays:
        same(display.take(400 + sent[0]), [*numbers(400), *["0"] * sent[0]])


def states_and_queues_wait_but_are_complete(stage):
    """Low memory omitted states after a successful SUBACK."""
    node = FilledNode(stage)
    for kind, owner in (("registry", ()), ("device", ("--registry-id", "plant"))):
        name = "plant" if kind == "registry" else "pump"
        node.run(kind, "create", name, "--id", name, *owner)
        node.run(kind, "password", "add", f"--{kind}-id", name, "--password", PASSWORD)
    pump = RawClient.connected(node, "pump", password=PASSWORD)
    pump.publish_all([(f"$me/device/state/{it:02}", str(it)) for it in range(50)], size=4000)
    readers = [RawClient.connected(node, "plant", password=PASSWORD) for _ in range(4)]
    archive, backend = node.client("archive", is_kept=True).subscribe("files"), node.client()
    node.fill(80)
    for reader in readers:
        reader.send(subscribe("$devices/+/state/#"))
    for reader in readers:
        reader.expect(SUBACK)
        same(reader.take(50), numbers(50))
    node.exhaust(backend)
    backend.send(*(backend.message(it + 1, "files", str(it).ljust(50_000).encode()) for it in range(3)))
    same(archive.take(3), numbers(3))
    same([backend.expect(PUBACK).id for _ in range(3)], [1, 2, 3])
    same(node.metric("stored_messages_left_out_total"), 0)


def other_clients_are_read_during_a_long_burst(stage):
    """The thread went from turn to turn without polling its sockets, so a CONNECT waited for the whole burst."""
    broker = Rookery(stage, Variant(), limit_mib=4096, settings={"ROOKERY_NODE__CONNECTION_THREADS": "1"})
    with contextlib.closing(Run(broker, Variant())) as run:
        run.subscribers(500, lambda _: ["jobs/#"])
        backend, other, display = (RawClient.connected(broker.servers[0], "lab", password=PASSWORD) for _ in range(3))
        display.subscribe("#", 0)
        backend.send(*(backend.message(0, f"jobs/{it % 2}", b"job", qos=0) for it in range(3000)))
        same(display.take(1), ["job"])
        other.start_publish("other", "between", 0, 0)
        assert "between" in display.take(2999)


def long_burst_for_persistent_sessions_that_acknowledge_late(stage):
    """Pages of small messages counted only with their content, and unacknowledged messages not at all."""
    pressure.raise_file_limit()
    broker = Rookery(stage, Variant(), limit_mib=128)
    with contextlib.closing(Run(broker, Variant())) as run:
        fleet, backend = run.subscribers(3000, lambda _: ["jobs"], 1, is_kept=True), run.client()
        backend.send(b"".join(backend.message("jobs", qos=1) for _ in range(300)))
        node = broker.servers[0]
        until(lambda: node.metric("memory_used_bytes") > 80 << 20, "the burst takes memory")
        # Less than the time after which the clients would count as stalled.
        time.sleep(2)
        run.expect(PUBLISH, 300 * len(fleet))
    print(f"peak {(peak := pressure.peak_mib(broker)):.0f} MiB")
    assert peak < 128


def run_seeds(stage, *arguments):
    """A debug build on a busy machine cannot promise a round trip."""
    script = ["setpriv", "--pdeathsig", "TERM", sys.executable, pressure.__file__, stage.program]
    subprocess.run([*script, "--round-trip-max-s", "60", "--run-max-s", "400", *arguments], check=True)


def random_pressure(stage):
    run_seeds(stage, "--seeds", "1..2", "--limit-mib", "256", "--offered", "1.5", "--deliveries-max", "60000")


def long_random_pressure(stage):
    run_seeds(stage, "--seeds", "1..10")
