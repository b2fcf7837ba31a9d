"""Offers a node several times its memory, in random combinations of workloads that all begin at once.

    tests/.venv/bin/python tests/load/shapes/pressure.py target/release/rookery --seeds 1..100

Every run must stay within the memory limit, deliver every QoS 1 and stored message to the clients that keep up, and
serve another tenant. The exit code is 1 if a seed fails.
"""

import argparse
import contextlib
import dataclasses
import functools
import pathlib
import random
import re
import resource
import signal
import sys
import time
from collections.abc import Callable

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "harness/python"))

from raw_mqtt import PUBACK, PUBLISH
from shape_brokers import Rookery, Variant
from shape_clients import Client, Run, ShapeError
from shape_neighbor import neighbor
from stage import Stage

MIB = 1 << 20
# Half of the default `queue_bytes_max`, so that no client reaches its own limit.
CLIENT_BYTES_MAX = 8 * MIB
READ_INTERVAL_S = 0.2
# Linux grows a buffer to megabytes on loopback. That would hide the backlog, and each read, from the node.
RECEIVE_BUFFER_BYTES = 64 * 1024


@dataclasses.dataclass(frozen=True)
class Scale:
    limit_mib: int = 256
    # The bytes of all deliveries, as a multiple of the limit.
    offered: float = 10
    clients_max: int = 3000
    deliveries_max: int = 2_000_000
    round_trip_max_s: float = 5


class Load:
    """One workload with randomly drawn quantities. Nothing is sent before `start`."""

    def __init__(self, run: Run, dice: random.Random, name: str, scale: Scale, loads: int) -> None:
        self.run, self.dice, self.name = run, dice, name
        self.clients = dice.choice([scale.clients_max // 10, scale.clients_max // 3, scale.clients_max]) // loads
        self.payload = bytes(dice.choice([100, 1000, 2000, 8000, 50_000, 200_000]))
        offered = min(scale.offered * scale.limit_mib * MIB / loads / self.clients, CLIENT_BYTES_MAX)
        self.messages = max(1, min(int(offered) // len(self.payload), scale.deliveries_max // loads // self.clients))
        self.stored_max = max(1, scale.limit_mib * MIB // 20 // len(self.payload))
        self.qos, self.retain, self.is_kept = dice.randrange(2), dice.random() < 0.25, dice.random() < 0.3
        self.stalled = int(self.clients * dice.choice([0, 0, 0.1, 0.5]))
        self.awaited: list[tuple[Client, int, int]] = []
        self.starts: list[Callable[[], None]] = []

    def __str__(self) -> str:
        flags = " retained" * self.retain + " persistent" * self.is_kept + f" {self.stalled} stalled" * bool(self.stalled)
        return f"{self.name}({self.clients} x {self.messages} x {len(self.payload)} B, QoS {self.qos}{flags})"

    def send_at_start(self, client: Client, topics: list[str], payload: bytes, *, retain: bool = False) -> None:
        packets = [client.message(topic, payload, qos=1, retain=retain) for topic in topics]
        self.starts.append(lambda: client.send(b"".join(packets)))
        self.awaited.append((client, PUBACK, len(topics)))

    def await_messages(self, subscribers: list[Client]) -> list[Client]:
        """Stalls some of the subscribers, and returns the others."""
        self.starts[:0] = [client.stall for client in subscribers[: self.stalled]]
        self.awaited += [(client, PUBLISH, self.messages) for client in subscribers[self.stalled :]]
        return subscribers[self.stalled :]


def broadcast(load: Load) -> None:
    """One backend addresses all devices, of which some also publish."""
    fleet = load.run.subscribers(load.clients, lambda _: ["all"], load.qos, is_kept=load.is_kept)
    load.send_at_start(load.run.client(), ["all"] * load.messages, load.payload, retain=load.retain)
    for device in load.await_messages(fleet)[::10]:
        load.send_at_start(device, ["replies"] * 3, load.payload)


def catch_up(load: Load) -> None:
    """All devices subscribe to retained messages."""
    load.messages, load.retain = min(load.messages, load.stored_max), True
    topics = [f"settings/{it}" for it in range(load.messages)]
    load.run.client().publish(topics, 0, qos=1, retain=True, payload=load.payload)
    fleet = load.run.connect(load.clients, is_kept=load.is_kept)
    load.await_messages(fleet)
    load.starts += [functools.partial(it.start_subscribe, ["settings/#"], load.qos) for it in fleet]


def upload(load: Load) -> None:
    """All devices send their backlogs to an offline archive."""
    load.qos, load.stalled, load.is_kept, load.retain = 1, 0, True, False
    # The disk sets the pace, so a smaller amount keeps the run short.
    load.messages = max(1, load.messages // 4)
    load.run.client(is_kept=True).subscribe(["readings/#"], 1).disconnect()
    for device in load.run.connect(load.clients):
        load.send_at_start(device, [f"readings/{device.client_id}"] * load.messages, load.payload)


def pairs(load: Load) -> None:
    """Each publisher streams to its own subscriber."""
    load.clients, load.stalled, load.retain = load.clients // 2, load.stalled // 2, False
    subscribers = load.run.subscribers(load.clients, lambda it: [f"pair/{it}"], load.qos, is_kept=load.is_kept)
    for number, publisher in enumerate(load.run.connect(load.clients)):
        load.send_at_start(publisher, [f"pair/{number}"] * load.messages, load.payload)
    load.await_messages(subscribers)


WORKLOADS = (broadcast, catch_up, upload, pairs)


def start(run: Run, loads: list[Load]) -> None:
    """Filling all sockets can take seconds. The clients read meanwhile, or the node would find them stalled."""
    read_at = time.monotonic()
    for begin in (begin for load in loads for begin in load.starts):
        begin()
        if time.monotonic() > read_at + READ_INTERVAL_S:
            run.pump()
            read_at = time.monotonic()


def finish(run: Run, loads: list[Load]) -> None:
    def await_packets(client: Client, kind: int, count: int) -> None:
        progress = f"of {count} packets {kind:#x} for client {client.client_id}"
        run.until(lambda: client.seen[kind] >= count, lambda: f"{client.seen[kind]} {progress}")

    for load in loads:
        for awaited in load.awaited:
            await_packets(*awaited)


def peak_mib(broker: Rookery) -> float:
    """The largest peak of a node, without its program file."""
    texts = (pathlib.Path(f"/proc/{node.process.pid}/status").read_text() for node in broker.servers)
    sizes = [{key: int(kib) for key, kib in re.findall(r"(\w+):\s+(\d+) kB", text)} for text in texts]
    return max(it["VmHWM"] - it["RssFile"] for it in sizes) / 1024


def run_seed(stage: Stage, seed: int, scale: Scale, *, cluster: bool = False) -> list[str]:
    """Prints the run, and returns its failures."""
    dice, failures = random.Random(seed), []
    variant, threads = Variant(tls=dice.random() < 0.25, cluster=cluster), dice.choice([1, 1, 4, 32])
    settings = {"ROOKERY_NODE__CONNECTION_THREADS": str(threads), "ROOKERY_CLUSTER__LEASE_MS": "10000"}
    broker = Rookery(stage, variant, limit_mib=scale.limit_mib, settings=settings)
    workloads = dice.sample(WORKLOADS, dice.choice([2, 3]))
    with neighbor(broker) as beside, contextlib.closing(Run(broker, variant, RECEIVE_BUFFER_BYTES)) as run:
        loads = [Load(run, dice, it.__name__, scale, len(workloads)) for it in workloads]
        try:
            for workload, load in zip(workloads, loads):
                workload(load)
            print(f"seed {seed}: {variant}, {threads} threads,", *loads, flush=True)
            start(run, loads)
            finish(run, loads)
        except ShapeError as error:
            failures.append(f"{error}; clients paused for up to {run.longest_pass_s:.1f} s")
    peak = peak_mib(broker)
    waits = sum(node.metric("memory_waits_total") for node in broker.servers)
    print(f"  peak {peak:.0f} of {scale.limit_mib} MiB, {waits:.0f} waits, neighbor {beside.longest_s:.1f} s", flush=True)
    failures += [f"the peak is {peak:.0f} MiB"] * (peak >= scale.limit_mib)
    failures += [f"the neighbor waited {beside.longest_s:.1f} s"] * (beside.longest_s > scale.round_trip_max_s)
    return failures + [beside.error] * bool(beside.error)


def seed_range(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def raise_file_limit() -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("program", type=pathlib.Path, help="a release build")
    parser.add_argument("--seeds", type=seed_range, default=range(1, 11), help="FIRST..LAST; default: 1..10")
    parser.add_argument("--cluster", action="store_true", help="use three nodes")
    for field in dataclasses.fields(Scale):
        kind = float if field.type is float else int
        parser.add_argument(f"--{field.name.replace('_', '-')}", type=kind, default=field.default, help="%(default)s")
    options = parser.parse_args()
    scale = Scale(**{field.name: getattr(options, field.name) for field in dataclasses.fields(Scale)})
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    raise_file_limit()
    failed = []
    for seed in options.seeds:
        with Stage(options.program.resolve()) as stage:
            if failures := run_seed(stage, seed, scale, cluster=options.cluster):
                print("  FAILED:", "; ".join(failures), flush=True)
                failed.append(seed)
    print(f"{len(options.seeds) - len(failed)} of {len(options.seeds)} seeds pass", *failed)
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
