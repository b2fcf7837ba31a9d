"""Makes planned changes to a cluster with default settings, and prints the longest waits of an untouched node's clients.

python3 tests/load/shapes/planned_changes.py target/release/rookery
"""

import argparse
import contextlib
import pathlib
import signal
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "harness/python"))

from nodes import Node
from shape_brokers import Rookery, Variant
from shape_clients import Run
from stage import HOST, Stage

# Enough for a queue in most partitions.
QUEUES = 48
PAUSE_S, AFTERMATH_S = 0.02, 2


def longest_waits(run: Run, is_done: Callable[[], bool]) -> dict[str, float]:
    """Connects, subscribes and publishes to every queue until `is_done`. A rejection raises an error."""
    waits: dict[str, float] = {}

    @contextlib.contextmanager
    def timed(packet: str) -> Iterator[None]:
        start = time.monotonic()
        yield
        waits[packet] = max(waits.get(packet, 0), time.monotonic() - start)

    while not is_done():
        with timed("CONNACK"):
            client = run.client()
        with timed("SUBACK"):
            client.subscribe([f"reply/{client.client_id}"])
        with timed("PUBACK"):
            client.publish([f"queued/{number}" for number in range(QUEUES)], receivers=0, qos=1)
        client.disconnect()
        time.sleep(PAUSE_S)
    return waits


def shut_down(node: Node) -> None:
    node.ending = signal.SIGTERM
    node.stop()


def changes(stage: Stage, voters: list[Node]) -> Iterator[str]:
    """Makes one change per step, and yields its name. The first voter is never touched."""
    first, second, third = voters
    secret = stage.file("join.secret", "a-join-secret-of-the-tests")
    joining = ["--join", f"{HOST}:{first.ports['peer']}", "--join-secret-file", secret]

    def leave(node: Node) -> None:
        node.run("node", "leave", "--yes", "--data-dir", node.data)
        shut_down(node)

    first.run("cluster", "transfer-leader", second.name)
    yield "transfer the leadership"
    for role, node in (("a follower", third), ("the leader", second)):
        shut_down(node)
        node.up().run("cluster", "wait")
        yield f"restart {role}"
    edge = Node(stage, "edge", arguments=joining, settings={"ROOKERY_CLUSTER__VOTE": "false"}).up()
    yield "an edge node joins"
    leave(edge)
    yield "the edge node leaves"
    Node(stage, "n4", arguments=joining).up().run("cluster", "wait")
    yield "a storage node joins"
    first.run("cluster", "transfer-leader", second.name)
    leave(second)
    yield "the leader leaves"


def measure(stage: Stage) -> None:
    variant = Variant(cluster=True)
    broker = Rookery(stage, variant, long_lease=False)
    steps = changes(stage, broker.servers)
    broker.servers, broker.client_ports = broker.servers[:1], broker.client_ports[:1]

    def step() -> str | None:
        name = next(steps, None)
        time.sleep(AFTERMATH_S)
        return name

    with contextlib.closing(Run(broker, variant)) as run, ThreadPoolExecutor(1) as operator:
        for sleeper in run.subscribers(QUEUES, lambda number: [f"queued/{number}"], 1, is_kept=True):
            sleeper.disconnect()
        broker.servers[0].run("cluster", "wait")
        while True:
            change = operator.submit(step)
            waits = longest_waits(run, change.done)
            if not (name := change.result()):
                return
            print(f"{name:26}", *(f"{packet} {wait * 1000:5.0f} ms " for packet, wait in waits.items()), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("program", type=pathlib.Path, help="a release build")
    program = parser.parse_args().program.resolve()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with Stage(program) as stage:
        measure(stage)


if __name__ == "__main__":
    main()
