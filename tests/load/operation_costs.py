"""Times the operations on alarms, recent messages, fleet files and rollouts, through the CLI and REST, at several sizes.

    tests/.venv/bin/python tests/load/operation_costs.py target/release/rookery [--devices 1000 20000]

Each size has its own node, on which every device has an alarm. The CLI calls the gRPC API, and its rows include starting
the program. Each cell has the elapsed time and the node's CPU time, in milliseconds. A read is the median of five.
"""

import argparse
import json
import signal
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / it) for it in ("harness/python", "load/fleet", "outputs")]

import raw_mqtt
from feature_costs import SETTINGS, Api, connected
from fleet_clients import PASSWORD
from fleet_steps import cheap_hash
from nodes import Node
from stage import Stage, until

DEVICES_MAX, SECONDS_MAX = 100_000, 900
READS = 5
# The most devices in one REST request.
SELECTED = 250
READING = json.dumps({"celsius": 90, "samples": list(range(50))}).encode()
RULE = {"name": "hot", "topics": ["$devices/+/state"], "alarm": {"raise": "json.celsius > 80"}}

# The name, the number of runs, and the call.
Operation = tuple[str, int, Callable[[], object]]


def report_heat(node: Node, api: Api, count: int) -> None:
    """The first device also fills its recent messages."""
    for number in range(count):
        with (client := connected(node, f"d{number}", PASSWORD)).socket:
            for _ in range(1 if number else 20):
                client.send(raw_mqtt.publish("$me/device/state", READING))
                client.read_packet()
            client.send(raw_mqtt.packet(raw_mqtt.DISCONNECT))
    until(lambda: int(api.call("GET", "alarms?pageSize=1")["active"]) == count, "all alarms are raised")


def operations(node: Node, count: int) -> Iterator[Operation]:
    api, registry = Api(node), ("--registry-name", "plant")

    def cli(*arguments: object) -> Callable[[], object]:
        return partial(node.run, *arguments)

    login = {"passwords": {"main": {"hash": cheap_hash()}}}
    devices = [{"id": f"d{it}", "name": f"d{it}", "labels": {"site": f"s{it % 9}"}} | login for it in range(count)]
    fleet = {"registries": [{"id": "plant", "name": "plant", "devices": devices, "outputs": [RULE]}]}
    file = node.stage.file("fleet.json", json.dumps(fleet))
    yield "CLI apply, all new", 1, cli("apply", "-f", file)
    yield "CLI apply --prune, unchanged", 1, cli("apply", "-f", file, "--prune")
    yield "CLI export", 1, cli("export")
    report_heat(node, api, count)

    yield "CLI device messages", READS, cli("device", "messages", "d0")
    yield "REST recent messages", READS, partial(api.call, "GET", "devices/d0/messages")
    yield "CLI alarm list, all", 1, cli("alarm", "list")
    yield "REST a page of alarms", READS, partial(api.call, "GET", "alarms?pageSize=50")
    yield "REST a search of alarms", READS, partial(api.call, "GET", "alarms?pageSize=50&search=d99")
    selected = {"deviceIds": [f"d{it}" for it in range(SELECTED)]}
    alarms = "registries/plant/alarms"
    yield f"REST acknowledge {SELECTED}", 1, partial(api.call, "POST", f"{alarms}/hot:acknowledge", selected)
    yield "CLI alarm ack --all", 1, cli("alarm", "ack", "--all", *registry, "--yes")
    yield f"REST mute {SELECTED}", 1, partial(api.call, "POST", f"{alarms}:mute", selected | {"durationS": 600})
    yield "CLI alarm mute, all", 1, cli("alarm", "mute", "--where", "true", "--for", "1h", *registry, "--yes")
    yield "REST a page of mutes", READS, partial(api.call, "GET", "alarmMutes?pageSize=50")
    yield "CLI alarm unmute, all", 1, cli("alarm", "unmute", "--where", "true", *registry, "--yes")
    until(lambda: int(api.call("GET", "alarms?pageSize=1")["active"]) == count, "all alarms are raised again")
    yield "CLI alarm clear --all", 1, cli("alarm", "clear", "--all", *registry, "--yes")
    rollout = {"name": "update", "registry": "plant", "config": {"version": 2}, "immediate": True, "waves": ["100%"]}
    node.run("rollout", "start", "-f", node.stage.file("rollout.json", json.dumps(rollout)), "--yes")
    until(lambda: node.json("rollout", "get", "update", *registry)["state"] == "done", "the rollout is done")
    yield "CLI rollout rollback --dry-run", READS, cli("rollout", "rollback", "update", *registry, "--dry-run")
    yield "CLI rollout rollback", 1, cli("rollout", "rollback", "update", *registry, "--yes")
    yield "CLI status", READS, partial(node.attempt, "status")


def measure(node: Node, runs: int, call: Callable[[], object]) -> str:
    samples = []
    for _ in range(runs):
        began, cpu_before_s = time.monotonic(), node.cpu_s()
        call()
        samples.append((time.monotonic() - began, node.cpu_s() - cpu_before_s))
    return "".join(f"{statistics.median(it) * 1000:9.1f}" for it in zip(*samples, strict=True))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("--devices", type=int, nargs="+", default=[1000, 20_000])
    arguments = parser.parse_args()
    if not all(SELECTED <= it <= DEVICES_MAX for it in arguments.devices):
        parser.error(f"--devices must be from {SELECTED} to {DEVICES_MAX}")
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"the run has taken more than {SECONDS_MAX} s"))
    signal.alarm(SECONDS_MAX)
    rows: dict[str, str] = defaultdict(str)
    for count in arguments.devices:
        with Stage(arguments.program.resolve()) as stage:
            node = Node(stage, settings=SETTINGS).up()
            rows["devices"] += f"{count:18}"
            for name, runs, call in operations(node, count):
                rows[name] += measure(node, runs, call)
    print("\n".join(f"{name:32}{cells}" for name, cells in rows.items()))


if __name__ == "__main__":
    main()
