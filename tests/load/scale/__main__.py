"""Measures work on a large fleet, and what other clients notice of it.

    tests/.venv/bin/python tests/load/scale target/release [apply] [rules] [retained] [rest]

The folder holds `rookery` and `rookery-load`. Each measurement starts its own nodes on this machine, prints its
figures, and fails if a message or an answer is wrong.
"""

import argparse
import asyncio
import resource
import sys
from pathlib import Path

# The MQTT client of the rolling restart.
sys.path.append(str(Path(__file__).resolve().parents[2] / "deploy"))

import apply
import rest
import retained
import rules

MEASUREMENTS = {module.__name__: module.measure for module in (apply, rules, retained, rest)}
SECONDS_MAX = 600


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path)
    parser.add_argument("names", nargs="*", default=list(MEASUREMENTS))
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - set(MEASUREMENTS):
        parser.error(f"no such measurement: {', '.join(unknown)}")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    for name in arguments.names:
        print(f"== {name}", flush=True)
        asyncio.run(asyncio.wait_for(MEASUREMENTS[name](arguments.programs.resolve()), SECONDS_MAX))


if __name__ == "__main__":
    main()
