"""Measures how much a single node with little traffic writes to its disk, and scales that to a day.

    tests/.venv/bin/python tests/load/quiet_writes.py target/release/rookery

Each workload runs on a node of its own, all at once. Each node has an ext4 file system on a loop device, whose written
sectors include the journal. Needs root.
"""

import argparse
import itertools
import json
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / it) for it in ("harness/python", "outputs", "devices")]

from isolation import Isolation
from nodes import Node
from raw_client import RawClient
from raw_mqtt import PUBACK, PUBLISH, packet, string
from stage import Stage, installed, same, succeed
from swarm import cheap_password

DISCONNECT, RETAIN = 0xE0, 1
DAY_S, PAYLOAD_BYTES, WARM_UP_STEPS = 86_400, 100, 40
Step = Callable[[], None]


def publish(client: RawClient, flags: int = 0) -> None:
    message = client.message(1, "readings", os.urandom(PAYLOAD_BYTES))
    client.send(bytes([message[0] | flags]) + message[1:])
    same(client.receive()[0], PUBACK)


def live(node: Node) -> Step:
    client = RawClient.connected(node, "bus")
    return lambda: publish(client)


def retained(node: Node) -> Step:
    client = RawClient.connected(node, "bus")
    return lambda: client.send(packet(PUBLISH | RETAIN, string("readings") + os.urandom(PAYLOAD_BYTES)))


def queued(node: Node) -> Step:
    publisher = RawClient.connected(node, "bus")
    subscriber = RawClient.connected(node, "bus", client_id="backend", is_kept=True)
    subscriber.subscribe("readings")

    def step() -> None:
        publish(publisher)
        subscriber.send(packet(PUBACK, subscriber.message_id()))

    return step


def wake(node: Node) -> Step:
    client_ids = itertools.cycle(f"meter-{number}" for number in range(WARM_UP_STEPS))

    def step() -> None:
        client = RawClient.connected(node, "bus", client_id=next(client_ids), is_kept=True)
        publish(client, RETAIN)
        client.send(packet(DISCONNECT, b""))
        client.socket.close()

    return step


def start_on_own_disk(stage: Stage, name: str) -> Node:
    image, node = stage.file(f"{name}.img", ""), Node(stage, name)
    os.truncate(image, 8 << 30)
    node.data.mkdir()
    succeed(installed("mkfs.ext4", "e2fsprogs"), "-q", "-J", "size=16", image)
    succeed("mount", "-o", "loop,noinit_itable", image, node.data)
    stage.callback(succeed, "umount", "--lazy", node.data)
    return node.up()


def written_bytes(node: Node) -> int:
    device = node.data.stat().st_dev
    sectors = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]
    return int(sectors) * 512


def bytes_per_day(node: Node, workload: Callable[[Node], Step], seconds: int) -> float:
    step = workload(node)
    for _ in range(WARM_UP_STEPS):
        step()
    time.sleep(5)
    succeed("sync", "--file-system", node.data)
    before, begun = written_bytes(node), time.monotonic()
    for second in range(1, seconds + 1):
        step()
        time.sleep(max(0, begun + second - time.monotonic()))
    return (written_bytes(node) - before) * DAY_S / seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--seconds", type=int, default=300)
    arguments = parser.parse_args()
    workloads = [live, retained, queued, wake]
    with Stage(arguments.binary.resolve()) as stage, ThreadPoolExecutor(len(workloads)) as pool:
        Isolation(stage)
        broker = {"id": "bus", "name": "bus", "passwords": cheap_password()}
        nodes = [start_on_own_disk(stage, workload.__name__) for workload in workloads]
        for node in nodes:
            node.run("apply", "-f", stage.file("bus.json", json.dumps({"brokers": [broker]})))
        results = pool.map(bytes_per_day, nodes, workloads, itertools.repeat(arguments.seconds))
        for node, result in zip(nodes, results, strict=True):
            print(f"{node.name:10} once a second: {result / 1e9:.2f} GB a day")


if __name__ == "__main__":
    main()
