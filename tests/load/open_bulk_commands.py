"""Times a rollout to three devices of a large registry, without and with open bulk commands.

    tests/.venv/bin/python tests/load/open_bulk_commands.py target/release/rookery

The devices of the bulk commands are offline and have small mailboxes, so most commands are deferred. The exit code is 1
if the rollout takes more than twice as long beside them.
"""

import argparse
import statistics
import sys
import time
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / it) for it in ("harness/python", "outputs", "devices")]

from fleet_calls import with_quotas
from rollout_calls import ROLLOUTS, Pumps, firmware
from stage import Stage

RATIO_MAX = 2
REPETITIONS = 3
ROLLOUT_MAX_S = 300


def rollout_s(fleet: Pumps, name: str) -> float:
    begun = time.monotonic()
    fleet.start(name, firmware(name, waves=["100%"]))
    while fleet.rollout(name)["state"] != "done":
        if time.monotonic() - begun > ROLLOUT_MAX_S:
            raise TimeoutError(f"rollout {name} has not finished within {ROLLOUT_MAX_S} s")
        time.sleep(0.05)
    return time.monotonic() - begun


def median_s(fleet: Pumps, label: str) -> float:
    times = [rollout_s(fleet, f"{label}-{number}") for number in range(REPETITIONS)]
    print(f"{label:8}", *(f"{it:6.2f} s" for it in times), flush=True)
    return statistics.median(times)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--devices", type=int, default=20_000)
    parser.add_argument("--commands", type=int, default=100)
    parser.add_argument("--matching", type=int, default=1000, help="devices of each bulk command")
    arguments = parser.parse_args()
    with Stage(arguments.binary.resolve()) as stage:
        fleet = Pumps(stage, 3, [with_quotas(stage, commands_per_device_max=8)])
        meters = [f"m{number:07}" for number in range(arguments.devices)]
        fleet.change(devices=fleet.registry["devices"] + [{"id": it, "name": it} for it in meters])
        fleet.swarm.wake(fleet.pumps)
        alone_s = median_s(fleet, "alone")
        where = f'device.id >= "m" && device.id < "m{arguments.matching:07}"'
        for number in range(arguments.commands):
            spec = {"where": where, "command": {"payload": str(number)}, "bulk": True, "expires": "24h"}
            fleet.api.call("POST", ROLLOUTS, {"spec": spec})
        ratio = median_s(fleet, "beside") / alone_s
    print(f"ratio {ratio:.2f}")
    return int(ratio > RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
