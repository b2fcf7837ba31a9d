"""Looks for performance cliffs: runs each workload at two sizes, ten times apart, on Rookery and on Mosquitto.

    tests/.venv/bin/python tests/load/shapes/shapes.py target/release/rookery
    tests/.venv/bin/python tests/load/shapes/shapes.py target/release/rookery request fan-out --variants registry+persistent

Prints the brokers' CPU time per result in µs. The exit code is 1 if a row misses a target.
"""

import argparse
import contextlib
import dataclasses
import math
import pathlib
import resource
import signal
import statistics
import sys

sys.path.extend(str(pathlib.Path(__file__).resolve().parents[2] / it) for it in ("harness/python", "load/fleet"))

from fleet_latency import Delays
from shape_brokers import MEMORY_LIMIT_MIB, Mosquitto, Rookery, Variant
from shape_clients import Run, ShapeError
from shape_neighbor import Neighbor, neighbor
from shape_workloads import SHAPES, Shape
from stage import Stage

GROWTH_MAX = 2
NEIGHBOR_WAIT_MAX_S = 2
SLOW_FSYNC_MS = 20
VARIANTS = ("plain", "options", "registry+options", "persistent+options", "cluster+options")
HEADER = f"{'shape':24}{'variant':28}{'N':>6} {'per':13}{'Rookery N':>10}{'10 N':>9}{'Mosquitto N':>13}{'10 N':>9}  MiB"


@dataclasses.dataclass
class Result:
    cpu_us: float = math.nan
    peak_mib: float = 0
    error: str = ""
    neighbor_s: float = 0


def run_once(program: pathlib.Path | None, shape: Shape, variant: Variant, size: int) -> Result:
    """Runs Mosquitto if `program` is `None`."""
    with Stage(program) as stage:
        delays = Delays(stage) if program and variant.slow else None
        broker = Rookery(stage, variant) if program else Mosquitto(stage, variant)
        if delays:
            delays.set(SLOW_FSYNC_MS, 0)
        beside = neighbor(broker) if isinstance(broker, Rookery) and variant.neighbor else contextlib.nullcontext(Neighbor())
        with beside as other, contextlib.closing(Run(broker, variant)) as run:
            try:
                shape.workload(run, size)
            except ShapeError as error:
                return Result(peak_mib=run.peak_mib, error=f"{type(broker).__name__} at {size}: {error}")
        return Result(run.cpu_us, run.peak_mib, other.error, other.longest_s)


def measure(program: pathlib.Path, shape: Shape, variant: Variant, size: int, repeats: int) -> list[Result]:
    """The medians of alternating runs, for Rookery and for Mosquitto."""
    has_equivalent = not (variant.cluster or variant.neighbor or shape.needs_registry)
    pairs = [
        (run_once(program, shape, variant, size), run_once(None, shape, variant, size) if has_equivalent else Result())
        for _ in range(repeats)
    ]
    return [
        Result(
            statistics.median(it.cpu_us for it in runs),
            max(it.peak_mib for it in runs),
            max(it.error for it in runs),
            max(it.neighbor_s for it in runs),
        )
        for runs in zip(*pairs)
    ]


def print_row(program: pathlib.Path, name: str, variant: Variant, repeats: int) -> bool:
    """Returns whether the row meets all targets."""
    shape = SHAPES[name]
    own, other = zip(*(measure(program, shape, variant, size, repeats) for size in (shape.size, 10 * shape.size)))
    is_logged, peak_mib = shape.is_logged or variant.persistent, max(it.peak_mib for it in own)
    checks = {
        "CLIFF": not variant.neighbor and own[1].cpu_us > GROWTH_MAX * own[0].cpu_us,
        "SLOWER": not is_logged and any(a.cpu_us > b.cpu_us for a, b in zip(own, other)),
        "MEMORY": peak_mib > MEMORY_LIMIT_MIB,
        "NEIGHBOR": any(it.neighbor_s > NEIGHBOR_WAIT_MAX_S for it in own),
        "FAILED": any(it.error for it in own),
    }
    notes = ["fsync"] * is_logged + [text for text, is_missed in checks.items() if is_missed]
    notes += [f"neighbor {max(it.neighbor_s for it in own):.2f} s"] * variant.neighbor
    notes += [it.error for it in own + other if it.error]
    costs = "".join(f"{it.cpu_us:{width}.2f}".replace("nan", "  -") for it, width in zip(own + other, (10, 9, 13, 9)))
    print(f"{name:24}{variant!s:28}{shape.size:6} {shape.unit:13}{costs}{peak_mib:5.0f}", *notes, flush=True)
    return not any(checks.values())


def main() -> None:
    listing = "shapes:\n" + "\n".join(f"  {name:25}{it.description}" for name, it in SHAPES.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=listing, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("program", type=pathlib.Path, help="a release build")
    parser.add_argument("shapes", nargs="*", metavar="SHAPE", help="default: all")
    parser.add_argument(
        "--variants",
        nargs="+",
        type=Variant.parse,
        default=[Variant.parse(it) for it in VARIANTS],
        help="plain, or any of options, persistent, registry, cluster, tls, neighbor and slow, joined by +\n"
        f"default: {' '.join(VARIANTS)}",
    )
    parser.add_argument("--repeats", type=int, default=1, choices=range(1, 10), metavar="COUNT")
    options = parser.parse_args()
    if unknown := set(options.shapes) - SHAPES.keys():
        parser.error(f"unknown shape {min(unknown)}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    print(HEADER)
    rows = [
        print_row(options.program.resolve(), name, variant, options.repeats)
        for variant in options.variants
        for name in options.shapes or SHAPES
        if variant.registry or not SHAPES[name].needs_registry
    ]
    print(f"{sum(rows)} of {len(rows)} rows meet the targets")
    sys.exit(not rows or not all(rows))


if __name__ == "__main__":
    main()
