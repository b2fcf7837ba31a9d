"""Measures what an alarm rule costs while nothing changes, and when all devices raise and clear at once.

    tests/.venv/bin/python tests/load/alarms.py target/release/rookery

The rows are those of fleet/sleeping_fleet.py. The exit code is 1 if an event is missing or was emitted twice, or if a
goal is missed.
"""

import argparse
import contextlib
import json
import pathlib
import random
import signal
import socket
import statistics
import struct
import sys
import threading
import time

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / it) for it in ("harness/python", "load/fleet", "outputs")]

import raw_mqtt
from fleet_clients import PASSWORD, STRIDE, WAKE_TIMEOUT_S, Client, device_id
from fleet_meter import HEADER, Row, measured
from fleet_nodes import Cluster, wait_for
from fleet_steps import Fleet, cheap_hash
from receiver import Receiver
from stage import HOST, Stage

DEVICES_MAX = 1_000_000
CONCURRENT_LOGINS = 250
PHASE_MAX_S = 1200
CPU_RATIO_MAX = 1.2
STORM_MAX_S = 60
STORED_P99_MAX_MS = 250
GROWTH_MAX_MB = 100
READING = b'{"celsius":%d,"volts":231.5,"amperes":16,"firmware":"2.1"}'
COOL, HOT = 20, 90
CONDITION = "json.celsius > 80"
FIELDS = {"celsius": "json.celsius"}
RULE = {
    "name": "rule",
    "topics": ["$devices/+/events/rule"],
    "alarm": {"raise": CONDITION, "clear": "json.celsius < 75"},
    "fields": FIELDS,
}


class StoredBystander(threading.Thread):
    """Times the configs of another registry, from their publish until a persistent session has them."""

    def __init__(self, port: int) -> None:
        super().__init__(daemon=True)
        self.backend, self.device = Client(port, "others", "backend"), Client(port, "other", "other", is_clean=False)
        self.device.socket.sendall(raw_mqtt.subscribe("$me/device/config"))
        self.device.receive(raw_mqtt.SUBACK)
        self.delays_s: list[float] = []
        self.ending = threading.Event()
        self.has_ended_well = False
        self.start()

    def run(self) -> None:
        while not self.ending.wait(0.02):
            began, mark, message = time.monotonic(), random.randbytes(8), b""
            self.backend.socket.sendall(raw_mqtt.publish("$devices/other/config", mark))
            while not message.endswith(mark):
                message = self.device.receive(raw_mqtt.PUBLISH)
                self.device.socket.sendall(raw_mqtt.puback(message))
            self.delays_s.append(time.monotonic() - began)
            self.backend.receive(raw_mqtt.PUBACK)
        self.has_ended_well = True

    def p99_ms(self) -> float:
        self.ending.set()
        self.join()
        if not self.has_ended_well:
            raise ConnectionError("a client of the other registry was disconnected")
        self.backend.close()
        self.device.close()
        return sorted(self.delays_s)[len(self.delays_s) * 99 // 100] * 1000


class AlarmedFleet:
    """Meters with an alarm rule on one topic, and on another a webhook with the same condition."""

    def __init__(self, stage: Stage, size: int, nodes: int) -> None:
        self.cluster, self.receiver, self.size = Cluster(stage, "0"), Receiver(stage), size
        # The `sequence` of each device's event, by state.
        self.sequences: dict[str, dict[str, int]] = {"raised": {}, "cleared": {}}
        baseline = self.receiver.output(name="webhook", topics=["$devices/+/events/webhook"], when=CONDITION, fields=FIELDS)
        events = self.receiver.output({"body": "array"}, name="events", topics=["$lifecycle/+/alarm"])
        Fleet(self.cluster, size).found({})
        login = {"passwords": {"main": {"hash": cheap_hash()}}}
        meters = {"id": "meters", "name": "meters", "devices": [{"id": device_id(it), **login} for it in range(size)]}
        others = {"id": "others", "name": "others", "devices": [{"id": "other", **login}], **login}
        with measured(self.cluster, "apply", has_bystanders=False):
            self.apply(meters, others)
        self.apply({"id": "meters", "name": "meters", "outputs": [RULE, baseline, events]})
        if nodes > 1:
            self.cluster.grow(nodes)
        self.cluster.settle()

    def apply(self, *registries: object) -> None:
        fleet = self.cluster.stage.file("fleet.yaml", json.dumps({"registries": registries}, indent=1))
        self.cluster.cli("apply", "-f", str(fleet))

    def report(self, output: str, celsius: int, messages: int) -> None:
        """Each device connects, sends its messages, and resets the connection after the last PUBACK."""
        topic, ports = f"$me/device/events/{output}", [node.ports["mqtt"] for node in self.cluster.nodes]
        packets = [raw_mqtt.publish(topic, READING % celsius, number + 1) for number in range(messages)]
        deadline = time.monotonic() + PHASE_MAX_S
        for first in range(0, self.size, CONCURRENT_LOGINS):
            if time.monotonic() > deadline:
                raise TimeoutError(f"only {first} devices have reported within {PHASE_MAX_S} s")
            with contextlib.ExitStack() as sockets:
                connections = []
                for number in range(first, min(first + CONCURRENT_LOGINS, self.size)):
                    connection = raw_mqtt.Connection(HOST, ports[number % len(ports)], WAKE_TIMEOUT_S)
                    connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                    sockets.enter_context(connection.socket)
                    connection.send(raw_mqtt.connect("", device_id(number * STRIDE % self.size), PASSWORD), *packets)
                    connections.append(connection)
                for connection in connections:
                    for _ in packets:
                        connection.skip_to(raw_mqtt.PUBACK)

    def count(self, output: str, counter: str) -> int:
        return int(self.cluster.nodes[0].api(f"spaces/meters/outputs/{output}")["status"][counter])

    def report_nothing_new(self, output: str, messages: int) -> Row:
        skipped = self.count(output, "skipped")
        with measured(self.cluster, f"unchanging messages: {output}", has_bystanders=False) as row:
            self.report(output, COOL, messages)
            wait_for(lambda: self.count(output, "waiting") == 0, PHASE_MAX_S, "the output has read all messages")
            row.count = self.size * messages
        if self.count(output, "sent") or self.count(output, "skipped") - skipped < row.count:
            raise AssertionError(f"the output {output} has not skipped all messages")
        self.cluster.settle()
        return row

    def event_count(self, state: str) -> int:
        """Reads the webhook's new requests, whose records may be repeats."""
        while self.receiver.requests:
            for event in (record["payload"] for record in self.receiver.requests.pop(0).json()):
                sequence = self.sequences[event["state"]].setdefault(event["device_id"], event["sequence"])
                if sequence != event["sequence"]:
                    raise AssertionError(f"an event was emitted twice, first with the sequence {sequence}: {event}")
        return len(self.sequences[state])

    def storm(self, state: str, celsius: int) -> tuple[Row, float]:
        """The rule finds a message of every device when it resumes. Returns the row, and the bystander's p99."""
        self.cluster.cli("output", "pause", "rule")
        self.report("rule", celsius, 1)
        self.cluster.settle()
        bystander = StoredBystander(self.cluster.nodes[0].ports["mqtt"])
        with measured(self.cluster, f"all devices: {state}") as row:
            self.cluster.cli("output", "resume", "rule")
            wait_for(lambda: self.event_count(state) == self.size, PHASE_MAX_S, f"each device has the event {state}")
            row.count = self.size
        return row, bystander.p99_ms()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("--devices", type=int, default=100_000)
    parser.add_argument("--messages", type=int, default=10, choices=range(1, 101), metavar="1..100", help="per login")
    parser.add_argument("--rounds", type=int, default=3, choices=range(1, 10))
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1)
    arguments = parser.parse_args()
    if not 1 <= arguments.devices <= DEVICES_MAX:
        parser.error(f"--devices must be from 1 to {DEVICES_MAX} (got {arguments.devices})")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    print(HEADER, flush=True)
    with Stage(arguments.program.resolve()) as stage:
        fleet = AlarmedFleet(stage, arguments.devices, arguments.nodes)
        # A device's first login stores its activity, which no compared row should include.
        fleet.report_nothing_new("webhook", 1)
        ratios = []
        for _ in range(arguments.rounds):
            webhook, rule = (fleet.report_nothing_new(it, arguments.messages) for it in ("webhook", "rule"))
            ratios.append(rule.cpu_s / webhook.cpu_s)
        memory_bytes = max(node.memory_bytes() for node in fleet.cluster.nodes)
        storms = [fleet.storm("raised", HOT), fleet.storm("cleared", COOL)]
    results = [
        ("CPU with the rule, relative to the webhook", statistics.median(ratios), CPU_RATIO_MAX),
        ("seconds until the webhook has all events of a storm", max(row.seconds for row, _ in storms), STORM_MAX_S),
        ("p99 of another registry's stored messages, ms", max(p99_ms for _, p99_ms in storms), STORED_P99_MAX_MS),
        ("growth of a node's memory, MB", (max(row.peak_bytes for row, _ in storms) - memory_bytes) / 1e6, GROWTH_MAX_MB),
    ]
    for title, value, goal in results:
        print(f"{title}: {value:.2f} (goal: at most {goal:.2f})")
    return int(any(value > goal for _, value, goal in results))


if __name__ == "__main__":
    sys.exit(main())
