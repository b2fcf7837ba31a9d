"""Measures a fleet of sleeping meters on loopback, and prints one row for each operation.

    python3 tests/load/fleet/sleeping_fleet.py target/release/rookery --devices 200000 [--before OLDER_BINARY] [STEP...]

Each meter has a password, two labels, a persistent session with two subscriptions, a config and a state. A wake
connects, publishes the state and disconnects. The fleet is built on one node, and the other nodes then join.
"""

import argparse
import signal
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "harness/python"))

from fleet_meter import HEADER
from fleet_nodes import Cluster
from fleet_steps import STEPS, Fleet
from stage import Stage


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("steps", nargs="*", default=list(STEPS), help=f"by default all: {', '.join(STEPS)}")
    parser.add_argument("--before", type=Path, help="another binary to measure first; 0.4.0 skips the rollout")
    parser.add_argument("--devices", type=int, default=200_000)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--memory", default="0", help="node.memory_bytes_max, such as 4GiB")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.steps) - set(STEPS):
        parser.error(f"no such step: {', '.join(sorted(unknown))}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    for program in filter(None, (arguments.before, arguments.program)):
        print(f"== {program}: {arguments.devices} devices, {arguments.nodes} nodes\n{HEADER}", flush=True)
        with Stage(program.resolve()) as stage:
            fleet = Fleet(Cluster(stage, arguments.memory), arguments.devices)
            fleet.build(arguments.nodes)
            for name, step in STEPS.items():
                if name in arguments.steps:
                    step(fleet)


main()
