"""Repeats one cycle of short-lived things on three nodes, and checks that memory and snapshots level off.

    tests/.venv/bin/python tests/load/churn.py target/release/rookery --minutes 30

A cycle has random client IDs, unique topics, QoS 2, commands, a rollout, created and deleted devices, and a crash of
the third node. Sessions expire after seconds, and the quotas of all histories are small. The exit code is 1 if one of
the other two nodes has grown between the middle and the last third of the run.
"""

import argparse
import json
import statistics
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

TESTS = Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / it) for it in ("harness/python", "outputs", "devices")]

from nodes import Node, cluster, until_whole
from raw_client import RawClient
from raw_mqtt import PUBACK, PUBREC, packet
from rest import YANDEX
from rollout_calls import Pumps, firmware
from stage import Stage, same
from swarm import cheap_password

PUBREL, PUBCOMP, DISCONNECT, RETAIN = 0x62, 0x70, 0xE0, 1
PUMPS, CLIENTS, DEVICES = 20, 30, 20
QUOTAS = {"operations_max": 200, "command_bytes_max": 32_768, "rollout_records_max": 10 * PUMPS}
MIB = 1 << 20
# The allocator's free pages alone vary by about this much.
MEMORY_GROWTH_BYTES_MAX = 4 * MIB
SNAPSHOT_GROWTH_MAX = 1.1
# A registry keeps the names and specifications of its last 1,000 rollouts, and no setting lowers that.
ARCHIVED_ROLLOUT_BYTES = 300


class Sample(NamedTuple):
    memory_bytes: int
    snapshot_bytes: int


def publish_exactly_once(client: RawClient, topic: str, payload: bytes, flags: int = 0) -> None:
    """Always with packet ID 1, like a device that has just woken."""
    message = client.message(1, topic, payload, qos=2)
    client.send(bytes([message[0] | flags]) + message[1:])
    same(client.receive()[0], PUBREC)
    client.send(packet(PUBREL, b"\0\1"))
    same(client.receive()[0], PUBCOMP)


def leave(client: RawClient) -> None:
    client.send(packet(DISCONNECT, b""))
    client.socket.close()


class Churn:
    def __init__(self, stage: Stage) -> None:
        settings = {f"ROOKERY_QUOTAS__{key.upper()}": str(value) for key, value in QUOTAS.items()}
        self.nodes: list[Node] = cluster(stage, long_lease=True, settings=settings)
        self.fleet = Pumps(stage, PUMPS, self.nodes)
        broker = {"id": "bus", "name": "bus", "passwords": cheap_password(), "session_expiry": "5s"}
        self.fleet.node.run("apply", "-f", stage.file("bus.json", json.dumps({"brokers": [broker]})))

    def use_session(self, number: int) -> None:
        """A session receives one message on a topic of its own, is sent another while offline, and then expires."""
        topic = f"jobs/{uuid.uuid4().hex}"
        publisher, subscriber = (
            RawClient.connected(self.nodes[at % 3], "bus", client_id=uuid.uuid4().hex, is_kept=True)
            for at in (number, number // 3)
        )
        subscriber.subscribe(topic)
        publish_exactly_once(publisher, topic, bytes(200), RETAIN)
        subscriber.send(packet(PUBACK, subscriber.message_id()))
        leave(subscriber)
        publish_exactly_once(publisher, topic, b"", RETAIN)
        leave(publisher)

    def use_sessions(self) -> None:
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(self.use_session, range(CLIENTS)))

    def use_devices(self) -> None:
        api = self.fleet.api
        for _ in range(DEVICES):
            request = {"registryId": self.fleet.registry["id"], "name": f"d-{uuid.uuid4().hex}"}
            device = api.call("POST", f"{YANDEX}/devices", request)["metadata"]["deviceId"]
            self.fleet.report({"version": "1"}, device)
            self.fleet.send(b"never delivered", device)
            api.call("DELETE", f"{YANDEX}/devices/{device}")

    def use_pumps(self, cycle: int) -> None:
        self.fleet.swarm.wake(self.fleet.pumps)
        for command in [self.fleet.send(b"reboot", pump) for pump in self.fleet.pumps]:
            self.fleet.until_command(command, done=True)
        name = f"firmware-{cycle:05}"
        self.fleet.start(name, firmware(f"2.{cycle:05}", waves=["100%"]))
        self.fleet.until_rollout(name, "done", succeeded=PUMPS)

    def crash(self) -> None:
        """The third node dies with connected pumps, and with a QoS 2 exchange that is never completed."""
        victim = RawClient.connected(self.nodes[2], "bus", client_id=uuid.uuid4().hex, is_kept=True)
        victim.send(victim.message(1, "unfinished", qos=2))
        same(victim.receive()[0], PUBREC)
        self.nodes[2].stop()
        victim.socket.close()
        self.nodes[2].up()
        until_whole(self.nodes)
        self.fleet.swarm.put_to_sleep(self.fleet.pumps)

    def sample(self, node: Node) -> Sample:
        self.fleet.api.call("POST", f"nodes/{node.name}:createSnapshot", {})
        status = Path(f"/proc/{node.process.pid}/status").read_text()
        snapshot = max((node.data / "raft/snapshots").glob("*.snap"))
        return Sample(int(status.split("RssAnon:")[1].split()[0]) * 1024, snapshot.stat().st_size)


def has_levelled_off(name: str, samples: list[Sample]) -> bool:
    third = len(samples) // 3
    middle, last = (
        Sample(*(round(statistics.median(column)) for column in zip(*part, strict=True)))
        for part in (samples[-2 * third : -third], samples[-third:])
    )
    memory = f"{middle.memory_bytes / MIB:.1f} to {last.memory_bytes / MIB:.1f} MiB"
    snapshot = f"{middle.snapshot_bytes} to {last.snapshot_bytes} bytes"
    print(f"{name}: in {third} cycles, memory {memory}, snapshot {snapshot}")
    snapshot_bytes_max = middle.snapshot_bytes * SNAPSHOT_GROWTH_MAX + third * ARCHIVED_ROLLOUT_BYTES
    has_level_memory = last.memory_bytes - middle.memory_bytes <= MEMORY_GROWTH_BYTES_MAX
    return has_level_memory and last.snapshot_bytes <= snapshot_bytes_max


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--minutes", type=float, default=30)
    arguments = parser.parse_args()
    with Stage(arguments.binary.resolve()) as stage:
        churn = Churn(stage)
        samples: dict[str, list[Sample]] = {node.name: [] for node in churn.nodes[:2]}
        end, cycle = time.monotonic() + arguments.minutes * 60, 0
        while time.monotonic() < end or cycle < 3:
            cycle += 1
            churn.use_sessions()
            churn.use_devices()
            churn.use_pumps(cycle)
            churn.crash()
            for node in churn.nodes[:2]:
                samples[node.name].append(churn.sample(node))
            latest = [taken[-1] for taken in samples.values()]
            figures = (f"{it.memory_bytes / MIB:6.1f} MiB {it.snapshot_bytes:8} bytes" for it in latest)
            print(f"cycle {cycle:4}", *figures, sep="   ", flush=True)
    verdicts = [has_levelled_off(name, taken) for name, taken in samples.items()]
    return int(not all(verdicts))


if __name__ == "__main__":
    sys.exit(main())
