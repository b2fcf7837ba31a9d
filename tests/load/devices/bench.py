"""A fleet of any size, and what its node spends."""

import dataclasses
import pathlib
import time
from collections.abc import Callable, Iterator

from nodes import Node
from plant import PASSWORD, Plant

# Each with its goal.
Figures = Iterator[tuple[str, str]]


@dataclasses.dataclass(frozen=True)
class Options:
    scale: float
    before: pathlib.Path | None

    def scaled(self, count: int) -> int:
        return max(2, round(count * self.scale))


@dataclasses.dataclass(frozen=True)
class Rate:
    per_second: float
    cpu_us: float

    def __str__(self) -> str:
        return f"{self.per_second:,.0f}/s at {self.cpu_us:.0f} µs of CPU"

    def beside(self, peer: Rate, name: str) -> str:
        shares = f"{self.per_second / peer.per_second:.2f} of their rate, {peer.cpu_us / self.cpu_us:.2f} by CPU"
        return f"{self}; {name} {peer}: {shares}"


def own_bytes(node: Node) -> int:
    """Resident memory without the pages of the program's file."""
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    return int(status.split("RssAnon:")[1].split()[0]) * 1024


def own_bytes_after_restart(node: Node) -> int:
    """From a snapshot, so that neither the log nor the garbage of the load counts."""
    status, answer = node.rest("POST", f"/rookery/v1/nodes/{node.name}:createSnapshot", {})
    assert status == 200, answer
    node.stop()
    node.up()
    # The allocator gives free pages back after a while.
    time.sleep(3)
    return own_bytes(node)


def measured(node: Node, work: Callable[[], int]) -> Rate:
    """`work` returns how many items it has done."""
    cpu, begun = node.cpu_s(), time.monotonic()
    count = work()
    seconds, spent = time.monotonic() - begun, max(node.cpu_s() - cpu, 0.01)
    return Rate(count / seconds, spent / count * 1e6)


def populate(plant: Plant, count: int, with_password: int = 0) -> list[str]:
    """Adds devices, and returns their ids, which are equally long. Only the first can log in: hashes are slow."""
    ids, passwords = [f"m{number:07}" for number in range(count)], {"main": plant.stage.secret(PASSWORD)}
    plant.registry["devices"] += [
        {"id": it, "name": f"meter-{at}", "labels": {"site": f"s{at % 20}"}}
        | ({"passwords": passwords} if at < with_password else {})
        for at, it in enumerate(ids)
    ]
    plant.apply()
    return ids


def percentile_ms(seconds: list[float], percent: int) -> float:
    return sorted(seconds)[min(len(seconds) * percent // 100, len(seconds) - 1)] * 1000
