"""Compares two builds by the CPU time of a broadcast to persistent sessions, and of saturated stored messages.

    tests/.venv/bin/python tests/load/shapes/delivery_cost.py target/release/rookery --against PROGRAM

| Workload | Unit |
| --- | --- |
| broadcast:N | One delivery of a 200 kB message with QoS 1 to N connected persistent sessions |
| broadcast:N:cluster | The same on three nodes, with the sessions spread evenly |
| stored:N:cluster | One of N states from 50 devices with 20 in flight each, which one backend receives |

The builds alternate, and each run has new nodes. Prints the medians in µs of all nodes together, and their ratio.
"""

import argparse
import contextlib
import itertools
import os
import pathlib
import signal
import statistics
import sys

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / it) for it in ("harness/python", "devices")]

from pressure import raise_file_limit
from raw_mqtt import CONNACK, PUBACK, PUBLISH
from shape_brokers import Rookery, Variant
from shape_clients import Client, Run
from stage import Stage
from swarm import cheap_password

LIMIT_MIB = 4096
LARGE_BYTES, STATE_BYTES = 200_000, 256
DEVICES, IN_FLIGHT = 50, 20
WORKLOADS = ["broadcast:2000", "broadcast:9000", "stored:100000:cluster"]


def broadcast(_broker: Rookery, run: Run, sessions: int) -> None:
    run.subscribers(sessions, lambda _: ["firmware"], 1, is_kept=True)
    backend = run.client()
    backend.publish(["firmware"], sessions, qos=1)
    payload = os.urandom(LARGE_BYTES)
    with run.measure(sessions):
        backend.publish(["firmware"], sessions, payload=payload, qos=1)


def stored(broker: Rookery, run: Run, messages: int) -> None:
    names, passwords = [f"device-{number}" for number in range(DEVICES)], cheap_password()
    devices = [{"id": name, "name": name, "passwords": passwords} for name in names]
    broker.apply({"registries": [{"id": "site", "name": "site", "passwords": passwords, "devices": devices}]})
    ports = itertools.cycle(broker.ports)
    backend, *publishers = (Client(run, name, next(ports), 4, username=name) for name in ["site", *names])
    run.expect(CONNACK, 1 + DEVICES)
    backend.subscribe(["$devices/+/state"], 1)
    payload = bytes(STATE_BYTES)
    packets = {
        client: itertools.cycle([client.message(f"$devices/{name}/state", payload, qos=1) for _ in range(200)])
        for client, name in zip(publishers, names, strict=True)
    }
    sent = dict.fromkeys(publishers, 0)

    def is_delivered(each: int) -> bool:
        """Refills the windows of the publishers, unless the backend is far behind."""
        if run.seen[PUBACK] - run.seen[PUBLISH] < DEVICES * IN_FLIGHT:
            for client in publishers:
                if count := min(each, client.seen[PUBACK] + IN_FLIGHT) - sent[client]:
                    client.send(b"".join(itertools.islice(packets[client], count)))
                    sent[client] += count
        return run.seen[PUBLISH] == each * DEVICES

    def progress() -> str:
        return f"{run.seen[PUBLISH]} messages"

    warm_up, measured = 5 * IN_FLIGHT, messages // DEVICES
    run.until(lambda: is_delivered(warm_up), progress)
    with run.measure(measured * DEVICES):
        run.until(lambda: is_delivered(warm_up + measured), progress)


def cost_us(program: pathlib.Path, workload: str) -> float:
    name, size, *flags = workload.split(":")
    variant = Variant.parse("+".join(flags) or "plain")
    with Stage(program.resolve()) as stage:
        broker = Rookery(stage, variant, limit_mib=LIMIT_MIB)
        with contextlib.closing(Run(broker, variant)) as run:
            {"broadcast": broadcast, "stored": stored}[name](broker, run, int(size))
            return run.cpu_us


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("program", type=pathlib.Path, help="a release build")
    parser.add_argument("--against", type=pathlib.Path, help="the release build to compare with")
    parser.add_argument("--workloads", nargs="+", default=WORKLOADS, help="default: %(default)s")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    raise_file_limit()
    programs = [it for it in (options.program, options.against) if it]
    for workload in options.workloads:
        runs = [[cost_us(program, workload) for program in programs] for _ in range(options.runs)]
        own, *other = (statistics.median(costs) for costs in zip(*runs, strict=True))
        comparison = f" against {other[0]:.1f}, ratio {own / other[0]:.2f}" if other else ""
        details = "; ".join(" / ".join(f"{cost:.1f}" for cost in costs) for costs in runs)
        print(f"{workload}: {own:.1f} µs{comparison} ({details})", flush=True)


if __name__ == "__main__":
    main()
