"""Runs seeds of the random operator test side by side, and prints the output of those that fail.

tests/.venv/bin/python tests/mistakes/seeds.py target/release/rookery 1 100 --jobs 8
"""

import argparse
import concurrent.futures
import json
import os
import pathlib
import subprocess
import sys


def passes(program, seed):
    command = [sys.executable, pathlib.Path(__file__).with_name("run.py"), "random_operators", "long"]
    environment = os.environ | {"ROOKERY_OPERATORS_SEED": str(seed)}
    plan = json.dumps({"program": program})
    ended = subprocess.run(command, input=plan, env=environment, capture_output=True, text=True, check=False)
    result = f"FAILED\n{ended.stdout}{ended.stderr}" if ended.returncode else "passed"
    print(f"seed {seed} {result}", flush=True)
    return ended.returncode == 0


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("first", type=int)
    parser.add_argument("last", type=int)
    parser.add_argument("--jobs", type=int, default=4)
    options = parser.parse_args()
    seeds = range(options.first, options.last + 1)
    with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
        results = pool.map(lambda seed: passes(options.program, seed), seeds)
        failed = [seed for seed, has_passed in zip(seeds, results, strict=True) if not has_passed]
    print(f"{len(seeds) - len(failed)} of {len(seeds)} seeds passed; failed: {failed}")
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
