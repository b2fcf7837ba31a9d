"""Addresses a whole fleet with one large message and with a burst of small ones, at each QoS, beside Mosquitto.

    tests/.venv/bin/python tests/load/shapes/broadcasts.py target/release/rookery

Prints the brokers' CPU time per delivery in µs. The exit code is 1 if a row misses a target.
"""

import argparse
import contextlib
import itertools
import math
import pathlib
import signal
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "harness/python"))

from pressure import peak_mib, raise_file_limit
from raw_mqtt import PUBLISH, PUBREL
from shape_brokers import Broker, Mosquitto, Rookery, Variant
from shape_clients import Run, ShapeError
from stage import Stage

LIMIT_MIB = 512
LARGE_BYTES, SMALL_BYTES, BURST_MESSAGES = 200_000, 100, 500
FLAGS = ("cluster", "persistent", "tls")
VARIANTS = [Variant(**dict(zip(FLAGS, values))) for values in itertools.product((False, True), repeat=len(FLAGS))]

# The CPU time per delivery in µs, by workload and QoS.
Costs = dict[tuple[str, int], float]


def measure(broker: Broker, variant: Variant, clients: int, burst_messages: int) -> Costs:
    costs = {}
    with contextlib.closing(Run(broker, variant)) as run:
        fleet, backend, sent = run.subscribers(clients, lambda _: ["jobs/#"], 2), run.client(), 0
        for (name, count, size), qos in itertools.product(
            (("large", 1, LARGE_BYTES), ("burst", burst_messages, SMALL_BYTES)), range(3)
        ):
            with run.measure(count * clients):
                backend.publish([f"jobs/{it}" for it in range(count)], clients, count, payload=bytes(size), qos=qos)
                run.expect(PUBREL & 0xF0, count * clients * (qos == 2))
            costs[name, qos], sent = run.cpu_us, sent + count
            if any(client.seen[PUBLISH] != sent for client in fleet):
                raise ShapeError(f"a client has not received exactly {sent} messages")
    return costs


def print_rows(program: pathlib.Path, variant: Variant, clients: int, mosquitto_messages: int) -> bool:
    """Returns whether all rows meet the targets."""
    with Stage(program) as stage:
        rookery = Rookery(stage, variant, limit_mib=LIMIT_MIB)
        own, peak = measure(rookery, variant, clients, BURST_MESSAGES), peak_mib(rookery)
    other: Costs = {}
    if not variant.cluster:
        with Stage(None) as stage:
            other = measure(Mosquitto(stage, variant), variant, clients, mosquitto_messages)
    passes = True
    for (name, qos), cpu_us in own.items():
        other_us = other.get((name, qos), math.nan)
        misses = ["SLOWER"] * (cpu_us > other_us and not variant.persistent) + ["MEMORY"] * (peak >= LIMIT_MIB)
        print(f"{variant!s:24}{name:8}{qos:4}{cpu_us:10.2f}{other_us:11.2f}{peak:6.0f}".replace("nan", "  -"), *misses)
        passes &= not misses
    sys.stdout.flush()
    return passes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("program", type=pathlib.Path, help="a release build")
    parser.add_argument("--clients", type=int, default=10_000)
    parser.add_argument(
        "--variants",
        nargs="+",
        type=Variant.parse,
        default=VARIANTS,
        help=f"plain, or any of {', '.join(FLAGS)}, joined by +; default: all combinations",
    )
    parser.add_argument(
        "--mosquitto-messages",
        type=int,
        default=20,
        help=f"the length of Mosquitto's burst; {BURST_MESSAGES} take minutes for each row (default: %(default)s)",
    )
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    raise_file_limit()
    print(f"{'variant':24}{'':8}{'QoS':>4}{'Rookery':>10}{'Mosquitto':>11}{'MiB':>6}")
    program = options.program.resolve()
    results = [print_rows(program, it, options.clients, options.mosquitto_messages) for it in options.variants]
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
