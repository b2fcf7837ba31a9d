"""Work waits for the memory budget without losing anything, and a node that its catalog has filled keeps serving."""

import pathlib
import sys

from nodes import Node
from raw_client import RawClient
from raw_mqtt import DISCONNECT, PINGREQ, PINGRESP, PUBACK, SUBACK, packet, subscribe
from stage import PATIENCE_S, same, until

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "load/shapes"))

import pressure
from shape_brokers import PASSWORD

LIMIT_BYTES = 1 << 30
# With this many subscribers, a message of 2,000 bytes needs credit.
DISPLAYS = 8


class FilledNode(Node):
    """A node in an imitated cgroup, which reports whatever usage the test sets."""

    def __init__(self, stage):
        super().__init__(stage)
        self.cgroup = stage.file("cgroup/memory.max", str(LIMIT_BYTES)).parent
        self.write_usage(10)
        mounts = 'mount --bind "$0" /sys/fs/cgroup && mount --bind "$1" /proc/$$/cgroup && shift && exec "$@"'
        wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", mounts]
        self.command = [*wrapper, self.cgroup, stage.file("membership", "0::/\n"), *self.command]
        self.up()
        self.run("broker", "create", "lab", "--id", "lab")
        self.run("broker", "password", "add", "--broker-id", "lab", "--password", PASSWORD)

    def write_usage(self, percent):
        self.stage.file("cgroup/next", f"anon {LIMIT_BYTES * percent // 100}\n").rename(self.cgroup / "memory.stat")

    def fill(self, percent):
        self.write_usage(percent)
        until(lambda: round(100 * self.metric("memory_used_bytes") / LIMIT_BYTES) == percent, "the node has measured")

    def exhaust(self, publisher):
        """Leaves no credit, so that only each tick lets something continue."""
        self.fill(100)
        waits = self.metric("memory_waits_total")
        until(lambda: publisher.publish("probe", ["x"], size=20_000) or self.metric("memory_waits_total") > waits, "waiting")

    def client(self, client_id="", **options):
        return RawClient.connected(self, "lab", client_id, password=PASSWORD, **options)


def burst(publisher, count, retain=False):
    return [publisher.message(0, "all", str(it).ljust(2000).encode(), qos=0, retain=retain) for it in range(count)]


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


def run_seeds(stage, seeds, scale):
    pressure.raise_file_limit()
    for seed in seeds:
        with type(stage)(stage.program) as own_stage:
            same(pressure.run_seed(own_stage, seed, scale), [])


def random_pressure(stage):
    """A debug build on a busy machine cannot promise a round trip."""
    run_seeds(stage, range(1, 3), pressure.Scale(256, 1.5, 600, 60_000, 60))


def long_random_pressure(stage):
    run_seeds(stage, range(1, 11), pressure.Scale(256, 5, 3000, 500_000, 60))
