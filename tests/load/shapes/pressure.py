"""Offers a node or a cluster several times its memory, in random combinations of workloads that all begin at once.

    tests/.venv/bin/python tests/load/shapes/pressure.py target/release/rookery --seeds 1..100

Every node must stay within its memory limit, deliver every message to the clients that keep reading, and serve another
tenant. The exit code is 1 if a seed fails. The script needs network namespaces, /dev/net/tun and `ip`.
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
from typing import Any

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / it) for it in ("harness/python", "devices")]

from capped import limited_cgroup
from distant_link import distant_link, enter_own_network
from nodes import Node
from pressure_clients import PressureRun
from pressure_workloads import MIB, WORKLOADS, Load, Scale
from shape_brokers import Rookery, Variant
from shape_clients import Client, ShapeError
from shape_neighbor import neighbor
from stage import Stage

READ_INTERVAL_S = 0.1


def confined_node(limit_mib: int, stage: Stage, name: str = "n1", *, settings: dict[str, str], **options: Any) -> Node:
    """A node that must detect its limit, and that the kernel kills beyond it."""
    cgroup = limited_cgroup(stage, limit_mib * MIB, name)
    assert cgroup, "--cgroup needs the permission to create a child of this process's memory cgroup"
    settings = {key: value for key, value in settings.items() if key != "ROOKERY_NODE__MEMORY_BYTES_MAX"}
    node = Node(stage, name, settings=settings, **options)
    node.command = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', cgroup / "cgroup.procs", *node.command]
    return node


def start(run: PressureRun, loads: list[Load], scale: Scale) -> None:
    """Filling all sockets can take seconds. The clients read meanwhile, or the node would find them stalled."""
    run.begin(scale.slow_s)
    read_at = time.monotonic()
    for begin in (begin for load in loads for begin in load.starts):
        begin()
        if time.monotonic() > read_at + READ_INTERVAL_S:
            run.pump()
            read_at = time.monotonic()


def finish(run: PressureRun, loads: list[Load], scale: Scale) -> None:
    deadline = time.monotonic() + scale.run_max_s

    def await_packets(clients: list[Client], kind: int, count: int) -> None:
        def seen() -> int:
            return sum(client.seen[kind] for client in clients)

        def progress() -> str:
            return f"{seen()} of {count} packets {kind:#x} for {clients[0].client_id}"

        run.until(lambda: seen() >= count or run.peak_mib >= scale.limit_mib or time.monotonic() > deadline, progress)
        if seen() < count:
            raise ShapeError(f"gave up after {progress()}")

    for load in loads:
        for awaited in load.awaited:
            await_packets(*awaited)
    run.has_visitors = False
    run.visitors.until(lambda: not run.visitors.clients, lambda: f"{len(run.visitors.clients)} SUBSCRIBEs")


def peak_mib(broker: Rookery) -> float:
    """The largest peak of a node, without its program file."""
    texts = (pathlib.Path(f"/proc/{node.process.pid}/status").read_text() for node in broker.servers)
    sizes = [{key: int(kib) for key, kib in re.findall(r"(\w+):\s+(\d+) kB", text)} for text in texts]
    return max(it["VmHWM"] - it["RssFile"] for it in sizes) / 1024


def check_nodes(broker: Rookery, scale: Scale) -> list[str]:
    if ended := [node for node in broker.servers if node.process.poll() is not None]:
        return [f"{node.name} has ended with {node.process.returncode}" for node in ended]
    peak, limits = peak_mib(broker), {node.metric("memory_limit_bytes") / MIB for node in broker.servers}
    waits, closed = (sum(node.metric(f"{it}_total") for node in broker.servers) for it in ("memory_waits", "sessions_closed_slow"))
    print(f"  peak {peak:.0f} of {scale.limit_mib} MiB, {waits:.0f} waits, {closed:.0f} closed as slow", end="")
    print(f", {broker.cpu_s():.1f} s of CPU in the nodes", flush=True)
    failures = [f"the nodes have limits of {limits} MiB"] * (limits != {scale.limit_mib})
    return failures + [f"the peak is {peak:.0f} MiB"] * (peak >= scale.limit_mib)


def run_seed(stage: Stage, seed: int, scale: Scale, *, in_cgroup: bool) -> list[str]:
    """Prints the run, and returns its failures."""
    dice, failures = random.Random(seed), []
    variant = Variant(tls=dice.random() < 0.2, cluster=dice.random() < 0.5)
    threads = dice.choice([1, 1, 4, scale.limit_mib // 16])
    settings = {"ROOKERY_NODE__CONNECTION_THREADS": str(threads), "ROOKERY_CLUSTER__LEASE_MS": "10000"}
    new_node = functools.partial(confined_node, scale.limit_mib) if in_cgroup else Node
    broker = Rookery(stage, variant, limit_mib=scale.limit_mib, settings=settings, new_node=new_node)
    workloads = dice.sample(WORKLOADS, dice.choice([1, 2, 2, 3]))
    with neighbor(broker) as beside, contextlib.closing(PressureRun(broker, variant)) as run:
        loads = [Load(run, broker, dice, it.__name__, scale, len(workloads)) for it in workloads]
        try:
            try:
                for workload, load in zip(workloads, loads):
                    workload(load)
            finally:
                print(f"seed {seed}: {variant}, {threads} threads,", *loads, flush=True)
            start(run, loads, scale)
            finish(run, loads, scale)
        except (ShapeError, OSError) as error:
            failures.append(f"{error}; clients paused for up to {run.longest_pass_s:.1f} s")
    failures += [f"the neighbor waited {beside.longest_s:.1f} s"] * (beside.longest_s > scale.round_trip_max_s)
    return check_nodes(broker, scale) + failures + [beside.error] * bool(beside.error)


def warnings(stage: Stage) -> list[str]:
    """The last warnings in each node's log."""
    logs = sorted(stage.folder.glob("*.log"))
    found = {log.stem: re.findall(r"(?:WARN|ERROR|panicked).*", log.read_text(errors="replace")) for log in logs}
    return [f"\n    {name}: {line:.200}" for name, lines in found.items() for line in lines[-3:]]


def seed_range(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def raise_file_limit() -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("program", type=pathlib.Path, help="a release build")
    parser.add_argument("--seeds", type=seed_range, nargs="+", default=[range(1, 11)], help="FIRST..LAST; default: 1..10")
    parser.add_argument("--cgroup", action="store_true", help="give each node a cgroup, instead of node.memory_bytes_max")
    for field in dataclasses.fields(Scale):
        kind = float if field.type is float else int
        parser.add_argument(f"--{field.name.replace('_', '-')}", type=kind, default=field.default, help="%(default)s")
    options = parser.parse_args()
    scale = Scale(**{field.name: getattr(options, field.name) for field in dataclasses.fields(Scale)})
    enter_own_network()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    raise_file_limit()
    seeds, failed = [seed for some in options.seeds for seed in some], []
    with distant_link():
        for seed in seeds:
            started = time.monotonic()
            with Stage(options.program.resolve()) as stage:
                if failures := run_seed(stage, seed, scale, in_cgroup=options.cgroup):
                    print("  FAILED:", "; ".join(failures), *warnings(stage), flush=True)
                    failed.append(seed)
            print(f"  {time.monotonic() - started:.0f} s", flush=True)
    print(f"{len(seeds) - len(failed)} of {len(seeds)} seeds pass", *failed)
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
