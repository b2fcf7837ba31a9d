"""Measures one operation: the nodes' CPU and memory, and how long the clients of another namespace wait."""

import contextlib
import random
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

from fleet_clients import Client
from fleet_nodes import Cluster
from raw_mqtt import PUBLISH, SUBACK, puback, publish, subscribe

MIB = 1 << 20
COLUMNS = "{:<38}{:>7}{:>8}{:>7}{:>7}{:>21}  {}"
HEADER = COLUMNS.format("", "s", "CPU s", "MiB", "peak", "live/queued/conn ms", "")
SERIAL_WORK = {
    "route misses": ("route_misses_total", 1),
    "us of apply": ("catalog_apply_milliseconds_total", 1000),
    "us of partitions": ("partitions_busy_milliseconds_total", 1000),
}


class Bystander(threading.Thread):
    """Sends itself a live or a queued message, or connects, and remembers the longest wait."""

    def __init__(self, kind: str, port: int) -> None:
        super().__init__(daemon=True)
        self.kind, self.port = kind, port
        self.client: Client | None = None
        self.longest_s, self.has_failed, self.ending = 0.0, False, threading.Event()
        self.has_succeeded = False
        with contextlib.suppress(OSError):
            self.exchange()
            self.has_succeeded = True
        self.start()

    def exchange(self) -> None:
        if self.kind == "connect":
            return Client(self.port, "bystanders", self.kind).close()
        if not self.client:
            self.client = Client(self.port, "bystanders", self.kind, is_clean=self.kind == "live")
            self.client.socket.sendall(subscribe(self.kind))
            self.client.receive(SUBACK)
        mark, message = random.randbytes(8), b""
        self.client.socket.sendall(publish(self.kind, mark, random.randrange(1, 65536)))
        while not message.endswith(mark):
            message = self.client.receive(PUBLISH)
            self.client.socket.sendall(puback(message))

    def run(self) -> None:
        waiting_since = None
        while not self.ending.wait(0.05 if self.kind == "live" else 0.25):
            began = waiting_since or time.monotonic()
            try:
                self.exchange()
                waiting_since = None
            except OSError:
                self.client, self.has_failed, waiting_since = None, True, began
            self.longest_s = max(self.longest_s, time.monotonic() - began)

    def result(self) -> str:
        """The longest wait in milliseconds, with a `!` after a disconnect or refusal."""
        self.ending.set()
        self.join()
        if self.client:
            self.client.close()
        return f"{self.longest_s * 1000:.0f}" + "!" * self.has_failed


@dataclass
class Row:
    # The number of devices or wakes to divide the CPU time by.
    count: int = 0
    notes: list[str] = field(default_factory=list)
    peak_bytes: int = 0
    # The duration, the CPU time, and the longest wait of each kind of bystander, once the work has ended.
    seconds: float = 0
    cpu_s: float = 0
    waits_s: dict[str, float] = field(default_factory=dict)


@contextlib.contextmanager
def serial_work(cluster: Cluster, row: Row) -> Iterator[dict[str, float]]:
    """Notes the route misses and the busy times for each operation of a row. Returns them once the work has ended."""
    before = {title: cluster.total(metric) for title, (metric, _) in SERIAL_WORK.items()}
    figures: dict[str, float] = {}
    yield figures
    for title, (metric, factor) in SERIAL_WORK.items():
        # Releases before 0.12.0 lack the busy times.
        if after := cluster.total(metric):
            figures[title] = (after - before[title]) * factor / row.count
            row.notes.append(f"{figures[title]:.2f} {title}")


@contextlib.contextmanager
def measured(cluster: Cluster, title: str, has_bystanders: bool = True) -> Iterator[Row]:
    """Prints the row of the enclosed work: CPU of all nodes together, and anonymous memory of the largest."""
    kinds = ("live", "queued", "connect") if has_bystanders else ()
    bystanders = [Bystander(kind, cluster.nodes[0].ports["mqtt"]) for kind in kinds]
    row, ending = Row(), threading.Event()

    def sample_memory() -> int:
        memory = max((node.memory_bytes() for node in cluster.running()), default=0)
        row.peak_bytes = max(row.peak_bytes, memory)
        return memory

    def keep_sampling() -> None:
        while not ending.wait(0.2):
            sample_memory()

    threading.Thread(target=keep_sampling, daemon=True).start()
    began, cpu_before = time.monotonic(), sum(node.cpu_s() for node in cluster.nodes)
    cluster.cli_bytes = 0
    try:
        yield row
    finally:
        ending.set()
        for bystander in bystanders:
            bystander.ending.set()
    seconds, cpu_s = time.monotonic() - began, sum(node.cpu_s() for node in cluster.nodes) - cpu_before
    waits = "/".join(bystander.result() for bystander in bystanders)
    row.seconds, row.cpu_s = seconds, cpu_s
    row.waits_s = {bystander.kind: bystander.longest_s for bystander in bystanders}
    if row.count:
        row.notes.insert(0, f"{row.count} x {cpu_s / row.count * 1e6:.0f} us")
    if cluster.cli_bytes > 100 * MIB:
        row.notes.append(f"CLI {cluster.cli_bytes // MIB} MiB")
    memory, notes = sample_memory() // MIB, "; ".join(row.notes)
    line = COLUMNS.format(title, f"{seconds:.1f}", f"{cpu_s:.2f}", memory, row.peak_bytes // MIB, waits, notes)
    print(cluster.label + line, flush=True)
