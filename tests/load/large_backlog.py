"""Measures what a large backlog costs on three nodes with default settings.

    tests/.venv/bin/python tests/load/large_backlog.py target/release/rookery --gigabytes 10

One paused output and one offline session each get the whole backlog. The tool then restarts a node, compares the
replicas, takes a backup, moves a node's replicas to a fourth node, and lets both consumers catch up. It prints the time
of each step, the CPU time of all nodes, and the peak memory of any node. Compare two sizes: times should grow in
proportion, and memory not at all.

The nodes use TMPDIR, which needs about twelve times the size, or less with --random-percent. The exit code is 1 if a
message is missing. With `--outputs 2 --publishers 1`, one partition holds a backlog that two outputs share.
"""

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / it) for it in ("harness/python", "outputs", "devices")]

from clients import PASSWORD  # type: ignore[attr-defined]  # mypy finds the directory tests/clients.
from nodes import Node, cluster, until_whole
from raw_client import RawClient
from raw_mqtt import PUBACK, PUBLISH, puback
from receiver import Receiver, Request
from stage import Stage, same

MIB = 1 << 20
TOPIC = "readings"
WINDOW_BYTES = MIB
DISK_FACTOR = 12


class Meter:
    """Times steps, and samples the memory of all nodes meanwhile."""

    def __init__(self, nodes: list[Node], patience_s: float) -> None:
        self.nodes, self.patience_s, self.peak_bytes = nodes, patience_s, 0
        self.cpu_s: dict[int, float] = {}
        self.sample()
        threading.Thread(target=self.keep_sampling, daemon=True).start()
        print("| Step | Seconds | CPU seconds | Peak memory of a node |\n| --- | --- | --- | --- |")

    def sample(self) -> None:
        for node in [node for node in self.nodes if node.process]:
            with contextlib.suppress(OSError, ValueError):
                pid = node.process.pid
                _, resident, shared, *_ = map(int, Path(f"/proc/{pid}/statm").read_text().split())
                self.peak_bytes = max(self.peak_bytes, (resident - shared) * os.sysconf("SC_PAGE_SIZE"))
                self.cpu_s = self.cpu_s | {pid: node.cpu_s()}

    def keep_sampling(self) -> None:
        while True:
            self.sample()
            time.sleep(0.1)

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        self.peak_bytes, begun, cpu_s = 0, time.monotonic(), sum(self.cpu_s.values())
        yield
        seconds, cpu_s = time.monotonic() - begun, sum(self.cpu_s.values()) - cpu_s
        row = f"{seconds:.1f} | {cpu_s:.0f} | {self.peak_bytes / MIB:.0f} MiB"
        print(f"| {name} | {row} |", flush=True)

    def wait(self, condition: Callable[[], object], what: str) -> None:
        end = time.monotonic() + self.patience_s
        while not condition():
            assert time.monotonic() < end, f"timed out waiting: {what}"
            time.sleep(0.5)

    def run(self, node: Node, *arguments: str | Path) -> None:
        """As `Node.run`, with a timeout that fits the size."""
        command = [node.stage.program, *arguments]
        subprocess.run(command, env=node.variables(), stdout=subprocess.DEVNULL, timeout=self.patience_s, check=True)


class CountingTarget:
    """Counts the lines of the batches instead of keeping them."""

    def __init__(self, stage: Stage) -> None:
        self.lines: list[int] = []
        self.receiver = Receiver(stage, self.count)

    def count(self, request: Request) -> int:
        self.lines.append(len(request.body.splitlines()))
        request.body = b""
        return 200


def fill(nodes: list[Node], count: int, options: argparse.Namespace) -> None:
    numbers = range(options.publishers)
    publishers = [RawClient.connected(nodes[it % len(nodes)], "bus", f"sensor-{it}") for it in numbers]
    window = min(max(1, WINDOW_BYTES // options.payload_bytes), 500)
    random_bytes = options.payload_bytes * options.random_percent // 100
    for turn, first in enumerate(range(0, count, window)):
        publisher, packet_ids = publishers[turn % len(publishers)], range(1, min(window, count - first) + 1)
        payloads = (os.urandom(random_bytes).ljust(options.payload_bytes) for _ in packet_ids)
        publisher.send(*(publisher.message(it, TOPIC, payload) for it, payload in zip(packet_ids, payloads)))
        for packet_id in packet_ids:
            same(publisher.expect(PUBACK).id, packet_id)


def drain(node: Node, count: int) -> None:
    recorder = RawClient.connected(node, "bus", "recorder", is_kept=True)
    for _ in range(count):
        first_byte, body = recorder.read_packet()
        same(first_byte & 0xF0, PUBLISH)
        recorder.send(puback(body))
    recorder.leave()


def measure(stage: Stage, options: argparse.Namespace) -> bool:
    gigabytes, payload_bytes = options.gigabytes, options.payload_bytes
    nodes, target = cluster(stage, long_lease=True), CountingTarget(stage)
    first, count = nodes[0], int(gigabytes * 1e9) // payload_bytes
    first.run("broker", "create", "bus", "--id", "bus", "--password", PASSWORD)
    names = ["archive", *(f"copy-{it}" for it in range(1, options.outputs))]
    output, *copies = (f"/rookery/v1/spaces/bus/outputs/{name}" for name in names)
    for name, path in zip(names, [output, *copies]):
        same(first.rest("PUT", path, target.receiver.output({"body": "lines"}))[0], 200)
        first.run("output", "pause", name)
    RawClient.connected(first, "bus", "recorder", is_kept=True).subscribe(TOPIC).leave()
    until_whole(nodes)
    meter = Meter(nodes, patience_s=300 + 600 * gigabytes)
    timeout = ("--timeout", str(int(meter.patience_s)))

    with meter.step(f"Publish {count:,} messages of {payload_bytes:,} bytes"):
        fill(nodes, count, options)
    with meter.step("Restart a node"):
        nodes[2].stop()
        nodes[2].up()
        meter.run(first, "cluster", "wait", *timeout)
    with meter.step("Compare the replicas"):
        meter.run(first, "partition", "verify", *timeout)
    with meter.step("Take a backup"):
        meter.run(first, "backup", "create", "--queues", stage.folder / "backup")
    (stage.folder / "backup").unlink()
    with meter.step("Move the replicas of a node"):
        joining = ["--join", f"{first.peer_host}:{first.ports['peer']}", "--join-secret-file", "join.secret"]
        nodes.append(Node(stage, "n4", arguments=joining, settings={"ROOKERY_CLUSTER__LEASE_MS": "10000"}).up())
        meter.run(first, "node", "evacuate", "n3", *timeout)
    if copies:
        with meter.step("Delete the other outputs, and watch for a minute"):
            for name in names[1:]:
                first.run("output", "delete", name, "--discard")
            time.sleep(60)
    with meter.step("The session catches up"):
        drain(first, count)
    with meter.step("The output catches up"):
        first.run("output", "resume", "archive")
        meter.wait(lambda: first.rest("GET", output)[1]["status"]["waiting"] == 0, "the output is empty")
    status = first.rest("GET", output)[1]["status"]
    print(f"\nThe output accepted {status['accepted']:,} messages and sent {sum(target.lines):,}.")
    return bool(status["processed"] == count <= sum(target.lines) and status["dead"] == 0)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--gigabytes", type=float, default=1, help="the size of each of the two backlogs")
    parser.add_argument("--payload-bytes", type=int, default=4096)
    parser.add_argument("--random-percent", type=int, default=100, help="the part of a payload that does not compress")
    parser.add_argument("--publishers", type=int, default=48, help="an output keeps each one's messages in one partition")
    parser.add_argument("--outputs", type=int, default=1, help="all but one are deleted before the catch-up")
    arguments = parser.parse_args()
    with Stage(arguments.binary.resolve()) as stage:
        needed_gb = DISK_FACTOR * arguments.gigabytes * arguments.random_percent / 100
        free_gb = shutil.disk_usage(stage.folder).free / 1e9
        if free_gb < needed_gb:
            parser.error(f"this size needs {needed_gb:.0f} GB in {stage.folder.parent}, which has {free_gb:.0f} GB")
        return int(not measure(stage, arguments))


if __name__ == "__main__":
    sys.exit(main())
