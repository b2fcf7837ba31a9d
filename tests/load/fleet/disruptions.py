"""Measures how long clients wait during a mass disconnect, during a snapshot on a slow disk, or with slow commits.

    python3 tests/load/fleet/disruptions.py target/release/rookery outage [--before OLDER_BINARY]
"""

import argparse
import resource
import signal
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "harness/python"))

from fleet_latency import latency
from fleet_meter import HEADER
from fleet_nodes import Cluster
from fleet_outage import outage
from fleet_slow_disk import slow_disk
from stage import Stage


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("scenario", choices=("outage", "slow-disk", "latency"))
    parser.add_argument("--before", type=Path, help="another binary to measure first")
    parser.add_argument("--devices", type=int, default=90_000, help="the connected devices of an outage")
    parser.add_argument("--megabytes", type=int, default=800, help="the size of the snapshot on a slow disk")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    for program in filter(None, (arguments.before, arguments.program)):
        print(f"== {program}\n{HEADER}", flush=True)
        with Stage(program.resolve()) as stage:
            if arguments.scenario == "outage":
                outage(Cluster(stage, "0"), arguments.devices)
            elif arguments.scenario == "latency":
                latency(Cluster(stage, "0"))
            else:
                slow_disk(Cluster(stage, "0"), arguments.megabytes)


if __name__ == "__main__":
    main()
