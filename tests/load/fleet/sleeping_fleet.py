"""Measures a fleet of sleeping meters on loopback, and prints one row for each operation.

    python3 tests/load/fleet/sleeping_fleet.py target/release/rookery --devices 200000 [--before OLDER_BINARY] [STEP...]

Each meter has a password, two labels, a persistent session with two subscriptions, a config and a state. A wake
connects, publishes the state and disconnects. The fleet is built on one node, which the step `starts` restarts. The
other nodes then join. With --before, each binary has its own fleet, and the two take turns.
"""

import argparse
import contextlib
import signal
import statistics
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "harness/python"))

from fleet_certificates import KEY_OPTIONS
from fleet_meter import HEADER
from fleet_nodes import Cluster
from fleet_starts import starts
from fleet_steps import CLUSTER_STEPS, Fleet, Step
from stage import Stage

STEPS = [step.__name__ for step in (starts, *CLUSTER_STEPS)]


def alternate(step: Step, fleets: list[Fleet]) -> None:
    """Runs a step on each fleet, and switches fleets wherever it yields, because the machine's speed drifts."""
    running = [turns for fleet in fleets if (turns := step(fleet))]
    while running:
        running = [turns for turns in running if next(turns, "ended") is None]


def print_summary(fleets: list[Fleet]) -> None:
    """The median of each figure over the rounds, and the ratio of the last fleet's to the first one's."""
    labels = [fleet.cluster.label.strip() for fleet in fleets] + ["ratio"] * (len(fleets) > 1)
    print(f"\n{'== medians':<56}" + "".join(f"{label:>12}" for label in labels))
    for figure in dict.fromkeys(figure for fleet in fleets for figure in fleet.figures):
        medians = [statistics.median(fleet.figures.get(figure, [float("nan")])) for fleet in fleets]
        if len(fleets) > 1 and medians[0]:
            medians.append(medians[-1] / medians[0])
        print(f"{figure:<56}" + "".join(f"{value:12.{0 if value >= 100 else 2}f}" for value in medians))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("steps", nargs="*", default=STEPS, help=f"by default all: {', '.join(STEPS)}")
    parser.add_argument("--before", type=Path, help="another binary to compare with; 0.4.0 skips the rollout")
    parser.add_argument("--devices", type=int, default=200_000)
    parser.add_argument("--certificates", choices=KEY_OPTIONS, default="", help="register one with this key for each device")
    parser.add_argument("--tls", action="store_true", help="devices connect with their certificates")
    parser.add_argument("--before-without-certificates", action="store_true", help="shows the cost of --certificates")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--memory", default="0", help="node.memory_bytes_max, such as 4GiB")
    parser.add_argument("--rounds", type=int, default=1, help="repetitions of the measurements of starts and wakes")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep the data directories there, and reuse them")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.steps) - set(STEPS):
        parser.error(f"no such step: {', '.join(sorted(unknown))}")
    if arguments.rounds < 1:
        parser.error(f"--rounds must be at least 1 (got {arguments.rounds})")
    if arguments.tls and (arguments.certificates != "p256" or arguments.before_without_certificates):
        parser.error("--tls needs --certificates p256 for every fleet")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    with contextlib.ExitStack() as stages:
        fleets = []
        for name, program in (("before", arguments.before), ("after", arguments.program)):
            if program:
                label = f"{name:<7}" if arguments.before else ""
                print(f"== {label}{program}: {arguments.devices} devices, {arguments.nodes} nodes")
                cluster = Cluster(stages.enter_context(Stage(program.resolve())), arguments.memory, label)
                key = "" if name == "before" and arguments.before_without_certificates else arguments.certificates
                saved = arguments.keep and arguments.keep / name
                fleets.append(Fleet(cluster, arguments.devices, arguments.rounds, saved, key, arguments.tls))
        print(" " * len(fleets[0].cluster.label) + HEADER, flush=True)
        # A step that fails must not lose the figures of earlier steps.
        stages.callback(print_summary, fleets)
        alternate(Fleet.build, fleets)
        if "starts" in arguments.steps:
            alternate(starts, fleets)
        steps = [step for step in CLUSTER_STEPS if step.__name__ in arguments.steps]
        if steps:
            for step in (lambda fleet: fleet.join(arguments.nodes), *steps):
                alternate(step, fleets)


main()
