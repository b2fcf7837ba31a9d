"""Lets a fleet fall silent at once and then resume, and checks that a webhook gets both events of each device.

    tests/.venv/bin/python tests/load/silence.py target/release/rookery

The rows are those of fleet/sleeping_fleet.py. The exit code is 1 if an event is missing or was emitted twice, or if
another client's live message waits longer than 100 ms in a phase without a killed leader.
"""

import argparse
import contextlib
import json
import pathlib
import signal
import socket
import struct
import sys
import time

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / it) for it in ("harness/python", "load/fleet", "outputs")]

import raw_mqtt
from fleet_clients import PASSWORD, WAKE_TIMEOUT_S, device_id
from fleet_meter import HEADER, measured
from fleet_nodes import Cluster, wait_for
from fleet_steps import LIVE_DELAY_MAX_S, Fleet, cheap_hash
from receiver import Receiver
from stage import HOST, Stage

DEVICES_MAX = 1_000_000
PHASES = ("silent", "resumed")
REGISTRY = {"id": "meters", "name": "meters"}
# Longer than any run, so that no device falls silent while the others still report.
LONG_THRESHOLD, SHORT_THRESHOLD = "24h", "10s"
CONCURRENT_LOGINS = 250
ATTEMPTS_MAX = 5
# After an election, `silent` waits for a grace period of ten minutes.
PHASE_MAX_S = 1200
# The documented time from a report to `resumed`.
RESUMED_DELAY_MAX_S = 60


def report_batch(ports: list[int], devices: list[str]) -> None:
    """Each device sends CONNECT and PUBLISH in one segment, and resets its connection after the PUBACK."""
    report = raw_mqtt.publish("$me/device/events", b"21.5")
    with contextlib.ExitStack() as sockets:
        connections = []
        for index, device in enumerate(devices):
            connection = raw_mqtt.Connection(HOST, ports[index % len(ports)], WAKE_TIMEOUT_S)
            # A reset leaves no port in TIME_WAIT.
            connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            sockets.enter_context(connection.socket)
            connection.send(raw_mqtt.connect("", device, PASSWORD), report)
            connections.append(connection)
        for connection in connections:
            connection.skip_to(raw_mqtt.PUBACK)


class SilentFleet:
    def __init__(self, stage: Stage, size: int, nodes: int) -> None:
        self.cluster, self.receiver = Cluster(stage, "0"), Receiver(stage)
        self.devices = [device_id(number) for number in range(size)]
        # The `sequence` of each device's event, by type.
        self.sequences: dict[str, dict[str, int]] = {phase: {} for phase in PHASES}
        # The value of `reported` that `resumed` events must have.
        self.is_reported = False
        Fleet(self.cluster, size).found({})
        passwords = {"main": {"hash": cheap_hash()}}
        with measured(self.cluster, "apply", has_bystanders=False):
            self.apply(devices=[{"id": it, "passwords": passwords} for it in self.devices])
        with measured(self.cluster, "each device reports once", has_bystanders=False) as row:
            self.report(self.devices)
            row.count = size
        # Creating the output and the other nodes only now spares them the events and entries of the logins.
        topics = [f"$lifecycle/+/{phase}" for phase in PHASES]
        self.apply(outputs=[self.receiver.output({"body": "array"}, name="silence", topics=topics)])
        if nodes > 1:
            self.cluster.grow(nodes)
        self.cluster.settle()

    def apply(self, **keys: object) -> None:
        fleet = {"registries": [REGISTRY | {"silent_after": LONG_THRESHOLD} | keys]}
        self.cluster.cli("apply", "-f", str(self.cluster.stage.file("fleet.yaml", json.dumps(fleet, indent=1))))

    def set_threshold(self, threshold: str) -> None:
        self.cluster.cli("registry", "update", "meters", "--silent-after", threshold)

    def report(self, devices: list[str]) -> None:
        ports = [node.ports["mqtt"] for node in self.cluster.nodes]
        deadline = time.monotonic() + PHASE_MAX_S
        for first in range(0, len(devices), CONCURRENT_LOGINS):
            if time.monotonic() > deadline:
                raise TimeoutError(f"only {first} devices have reported within {PHASE_MAX_S} s")
            for attempt in range(1, ATTEMPTS_MAX + 1):
                try:
                    report_batch(ports, devices[first : first + CONCURRENT_LOGINS])
                    break
                except OSError:
                    if attempt == ATTEMPTS_MAX:
                        raise
                    time.sleep(attempt)

    def count(self, phase: str) -> int:
        """Reads the webhook's new requests, and returns how many devices have this event. Records may be resent."""
        while self.receiver.requests:
            request = self.receiver.requests.pop(0)
            for event in (record["payload"] for record in request.json()):
                sequence = self.sequences[event["type"]].setdefault(event["device_id"], event["sequence"])
                if sequence != event["sequence"]:
                    raise AssertionError(f"an event was emitted twice, first with the sequence {sequence}: {event}")
                if event["type"] == "resumed" and event["reported"] != self.is_reported:
                    raise AssertionError(f"expected `reported` to be {self.is_reported}: {event}")
        return len(self.sequences[phase])

    def until_count(self, phase: str, count: int, seconds: float = PHASE_MAX_S) -> None:
        try:
            wait_for(lambda: self.count(phase) >= count, seconds, phase)
        except TimeoutError:
            raise TimeoutError(f"{self.count(phase)} of {count} devices have `{phase}` after {seconds} s") from None

    def kill_leader(self) -> None:
        """Kills the leader, and restarts it once another node leads."""
        status = self.cluster.nodes[0].server.attempt("cluster", "status", "--format", "json")
        name = json.loads(status.stdout)["leader"]
        (leader,) = (node for node in self.cluster.nodes if node.server.name == name)
        survivor = next(node for node in self.cluster.nodes if node is not leader)
        term = survivor.metric("raft_term")
        leader.kill()
        wait_for(lambda: survivor.metric("raft_term") > term and survivor.is_ready(), 120, "an election")
        leader.start()
        wait_for(lambda: all(node.is_ready() for node in self.cluster.nodes), 300, "all nodes are ready")

    def change_threshold(self, threshold: str, phase: str, kills_leader: bool) -> None:
        """One change of the setting gives every device the event of this phase."""
        self.set_threshold(threshold)
        if kills_leader:
            self.until_count(phase, 1)
            self.kill_leader()
        self.until_count(phase, len(self.devices))

    def resume_by_reports(self, kills_leader: bool) -> None:
        # A longer threshold unmarks no device, and keeps the first ones from falling silent again.
        self.set_threshold(LONG_THRESHOLD)
        self.is_reported = True
        half = len(self.devices) // 2
        self.report(self.devices[:half])
        if kills_leader:
            self.kill_leader()
        self.report(self.devices[half:])
        if kills_leader:
            # The crash has lost the last seconds of activity, so those devices resume with their next report.
            with contextlib.suppress(TimeoutError):
                self.until_count("resumed", len(self.devices), RESUMED_DELAY_MAX_S)
            self.report([it for it in self.devices[:half] if it not in self.sequences["resumed"]])
        self.until_count("resumed", len(self.devices))

    def check_end(self) -> None:
        silent, resumed = (self.sequences[phase] for phase in PHASES)
        if misordered := [it for it in self.devices if silent[it] >= resumed[it]]:
            raise AssertionError(f"{len(misordered)} devices have resumed before `silent`, such as {misordered[0]}")
        wait_for(lambda: self.cluster.total("registry_devices_silent") == 0, 60, "no node counts a silent device")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("--devices", type=int, default=100_000)
    parser.add_argument("--resume-by", choices=("setting", "reports"), default="setting")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1)
    parser.add_argument("--kill-leader", choices=PHASES, action="append", default=[], help="can be repeated")
    arguments = parser.parse_args()
    if not 1 <= arguments.devices <= DEVICES_MAX:
        parser.error(f"--devices must be from 1 to {DEVICES_MAX} (got {arguments.devices})")
    if arguments.kill_leader and arguments.nodes == 1:
        parser.error("--kill-leader needs --nodes 3")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    print(HEADER, flush=True)
    waits_s = {}
    with Stage(arguments.program.resolve()) as stage:
        fleet = SilentFleet(stage, arguments.devices, arguments.nodes)
        for phase in PHASES:
            kills_leader = phase in arguments.kill_leader
            with measured(fleet.cluster, f"all devices: {phase}" + ", leader killed" * kills_leader) as row:
                if phase == "silent":
                    fleet.change_threshold(SHORT_THRESHOLD, phase, kills_leader)
                elif arguments.resume_by == "setting":
                    fleet.change_threshold("never", phase, kills_leader)
                else:
                    fleet.resume_by_reports(kills_leader)
                row.count = arguments.devices
            if not kills_leader:
                waits_s[phase] = row.waits_s["live"]
        fleet.check_end()
    print(f"the webhook got both events of all {arguments.devices} devices")
    for phase, wait_s in waits_s.items():
        print(f"{phase}: a live message waited up to {wait_s * 1000:.0f} ms (goal: {LIVE_DELAY_MAX_S * 1000:.0f} ms)")
    return int(any(wait_s > LIVE_DELAY_MAX_S for wait_s in waits_s.values()))


if __name__ == "__main__":
    sys.exit(main())
