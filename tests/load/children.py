"""One gateway reports for many children on three nodes. Compares their cost with that of devices that connect.

    tests/.venv/bin/python tests/load/children.py target/release/rookery

The rows are those of fleet/sleeping_fleet.py. The exit code is 1 if a state is missing, or a goal is missed.
"""

import argparse
import json
import pathlib
import signal
import statistics
import sys
import time
from urllib.parse import urlencode

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / it) for it in ("harness/python", "load/fleet")]

import raw_mqtt
from fleet_clients import STRIDE, Client, Wakes, device_id
from fleet_meter import HEADER, Row, measured
from fleet_nodes import Cluster, wait_for
from fleet_steps import LIVE_DELAY_MAX_S, Fleet, cheap_hash
from stage import Stage

# As many as the target `child` keeps in flight.
IN_FLIGHT = 256
PUBACK_BYTES = 4
CPU_RATIO_MAX = 3
MERGE_RATIO_MAX = 1.5
CHILDREN_MAX = 1_000_000
ROUND_MAX_S = 600
STATE = b'{"firmware":"2.1","interval":900,"battery":87,"rssi":-71,"reading":%d,"series":%d}'
CHILD = {"name": "levels[1]", "topic": "state", "via": "hub={id}"}
OUTPUT = {"name": "children", "topics": ["up/+"], "child": CHILD}
MERGING_OUTPUT = {"name": "merged", "topics": ["merge/+"], "child": {**CHILD, "merge": True}}


class Site:
    """Three nodes with a gateway and its meters."""

    def __init__(self, stage: Stage, size: int, has_passwords: bool) -> None:
        self.cluster, self.size = Cluster(stage, "0"), size
        login = {"passwords": {"main": {"hash": cheap_hash()}}}
        gateway = {"id": "gateway", **login}
        rules = [{"publish": ["up/+", "merge/+"]}]
        Fleet(self.cluster, size).found({"rules": rules, "devices": [gateway], "outputs": [OUTPUT, MERGING_OUTPUT]})
        self.cluster.grow(3)
        # The first REST call has one-time costs, which no row should include.
        self.is_drained()
        self.empty_bytes = self.memory_bytes()
        self.ports = [node.ports["mqtt"] for node in self.cluster.nodes]
        own = {"labels": {"hub": "gateway"}, **(login if has_passwords else {})}
        meters = [{"id": it, "name": it, **own} for it in map(device_id, range(size))]
        fleet = json.dumps({"registries": [{"id": "meters", "name": "meters", "devices": meters}]}, indent=1)
        with measured(self.cluster, "apply", has_bystanders=False):
            self.cluster.cli("apply", "-f", str(stage.file("fleet.yaml", fleet)))
        self.cluster.settle()

    def memory_bytes(self) -> float:
        return statistics.mean(node.memory_bytes() for node in self.cluster.nodes)

    def bytes_per_meter(self) -> float:
        self.cluster.settle()
        return (self.memory_bytes() - self.empty_bytes) / self.size

    def publish(self, topics: list[str], series: int) -> None:
        """The gateway sends a state to each topic. Each series uses another node."""
        state = STATE % (time.time_ns(), series)
        packets = [raw_mqtt.publish(topic, state, number % 65535 + 1) for number, topic in enumerate(topics)]
        client = Client(self.ports[series % len(self.ports)], "gateway", "gateway")
        sent = received_bytes = 0
        while (acknowledged := received_bytes // PUBACK_BYTES) < len(packets):
            client.socket.sendall(b"".join(packets[sent : acknowledged + IN_FLIGHT]))
            sent = acknowledged + IN_FLIGHT
            if not (more := client.socket.recv(65536)):
                raise ConnectionError("the server closed the gateway's connection")
            received_bytes += len(more)
        client.close()

    def is_drained(self) -> bool:
        return all(int(it["status"]["waiting"]) == 0 for it in self.cluster.nodes[0].api("outputs")["outputs"])

    def report_for_children(self, series: int, merges: bool = False) -> Row:
        prefix, title = ("merge", "a merged state for each child") if merges else ("up", "a state for each child")
        topics = [f"{prefix}/{device_id(number * STRIDE % self.size)}" for number in range(self.size)]
        with measured(self.cluster, title) as row:
            self.publish(topics, series)
            wait_for(self.is_drained, ROUND_MAX_S, "the output has published all states")
            row.count = self.size
        where = f"device.id != 'gateway' && state.series == {series} && last_report_s < {ROUND_MAX_S}"
        search = "devices?" + urlencode({"where": where, "pageSize": 1})
        wait_for(lambda: int(self.cluster.nodes[0].api(search)["total"]) == self.size, 30, "each child has its state")
        self.cluster.settle()
        return row

    def report_for_itself(self, series: int) -> Row:
        with measured(self.cluster, "as many states of the gateway itself") as row:
            self.publish(["$me/device/state"] * self.size, series)
            row.count = self.size
        self.cluster.settle()
        return row


def sleeping_device_bytes(program: pathlib.Path, size: int) -> float:
    with Stage(program) as stage:
        site = Site(stage, size, has_passwords=True)
        with measured(site.cluster, "sleeping devices: the first wake", has_bystanders=False) as row:
            Wakes(site.ports, size, 0, size, window=IN_FLIGHT, subscribes=True).run()
            row.count = size
        return site.bytes_per_meter()


def cpu_ratio(rows: list[Row], baselines: list[Row]) -> float:
    return statistics.median(row.cpu_s / baseline.cpu_s for row, baseline in zip(rows, baselines, strict=True))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("--children", type=int, default=50_000)
    parser.add_argument("--rounds", type=int, default=3, choices=range(1, 10))
    arguments = parser.parse_args()
    program, size = arguments.program.resolve(), arguments.children
    if not 1 <= size <= CHILDREN_MAX:
        parser.error(f"--children must be 1 to {CHILDREN_MAX}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    print(HEADER, flush=True)
    with Stage(program) as stage:
        site = Site(stage, size, has_passwords=False)
        first = site.report_for_children(0)
        child_bytes = site.bytes_per_meter()
        replaced, merged, own = [], [], []
        for series in range(1, arguments.rounds + 1):
            replaced.append(site.report_for_children(series))
            # Another series, through the same node.
            merged.append(site.report_for_children(series + 10 * len(site.ports), merges=True))
            own.append(site.report_for_itself(series))
    ratio, merge_ratio = cpu_ratio(replaced, own), cpu_ratio(merged, replaced)
    wait_s = max(row.waits_s["live"] for row in [first, *replaced, *merged])
    results = [
        ("CPU of a child's state, relative to a device's own", ratio, CPU_RATIO_MAX),
        ("CPU of a merged state, relative to a replaced one", merge_ratio, MERGE_RATIO_MAX),
        ("kB per child and node", child_bytes / 1000, sleeping_device_bytes(program, size) / 1000),
        ("longest wait of a live message, ms", wait_s * 1000, LIVE_DELAY_MAX_S * 1000),
    ]
    for title, value, goal in results:
        print(f"{title}: {value:.2f} (goal: at most {goal:.2f})")
    return int(any(value > goal for _, value, goal in results))


if __name__ == "__main__":
    sys.exit(main())
