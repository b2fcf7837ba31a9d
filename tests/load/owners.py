"""Measures label conditions in a small and a large fleet, in which every device has a subscribed owner.

    tests/.venv/bin/python tests/load/owners.py target/release/rookery

Each fleet runs on its own node. Most owners have an offline persistent session, because of the limit of open files.
The figures are medians of alternating turns, in CPU µs of the node.
"""

import argparse
import asyncio
import base64
import hashlib
import json
import pathlib
import statistics
import subprocess
import sys
from collections.abc import Callable

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / "harness/python"), str(TESTS / "devices")]

import raw_mqtt
from nodes import Node
from rest import YANDEX, Api
from stage import HOST, PATIENCE_S, Stage

PASSWORD = "Passw0rdOfTheTests"
CONNECTED, BURST, SALES, CONCURRENT_LOGINS = 100, 50, 50, 200
OWNED = "$devices/+/events"
RULES = [
    {"publish": ["dt/{id}"], "subscribe": ["dt/{id}"]},
    {"devices": {"type": "user"}, "subscribe": ["$devices/[owner={id}]/events"]},
]


def fleet_file(size: int) -> str:
    # A cheap hash in Mosquitto's format: Argon2id would dominate the setup.
    parts = [bytes(12), hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), bytes(12), 1)]
    passwords = {"main": {"hash": "$7$1$" + "$".join(base64.b64encode(part).decode() for part in parts)}}
    lamps = [{"id": f"lamp{it}", "labels": {"owner": f"user{it}"}, "passwords": passwords} for it in range(size)]
    users = [{"id": f"user{it}", "type": "user", "passwords": passwords} for it in range(size)]
    return json.dumps({"registries": [{"id": "homes", "rules": RULES, "devices": lamps + users}]}, indent=1)


async def subscribe_offline(port: int, numbers: range) -> None:
    for number in numbers:
        reader, writer = await asyncio.open_connection(HOST, port)
        writer.write(raw_mqtt.connect("phone", f"user{number}", PASSWORD, is_clean=False) + raw_mqtt.subscribe(OWNED))
        answers = [await raw_mqtt.read_packet_async(reader) for _ in range(2)]
        assert [body[-1] for _, body in answers] == [0, 1], answers
        writer.write(raw_mqtt.packet(raw_mqtt.DISCONNECT))
        await reader.read()
        writer.close()


class OwnedFleet:
    def __init__(self, stage: Stage, size: int) -> None:
        self.node = Node(stage, f"n{size}").up()
        command = [stage.program, "apply", "-f", stage.file("fleet.yaml", fleet_file(size))]
        subprocess.run(command, env=self.node.variables(), stdout=subprocess.DEVNULL, check=True)
        self.size, self.api, self.sales = size, Api(self.node), 0
        asyncio.run(self.subscribe_all())
        self.lamps = [self.connect(f"lamp{it}") for it in range(CONNECTED)]
        self.owners = [self.connect(f"user{it}", OWNED) for it in range(CONNECTED)]
        self.displays = [self.connect(f"lamp{it}", f"dt/lamp{it}") for it in range(CONNECTED)]

    async def subscribe_all(self) -> None:
        shares = [range(CONNECTED + it, self.size, CONCURRENT_LOGINS) for it in range(CONCURRENT_LOGINS)]
        await asyncio.gather(*(subscribe_offline(self.node.ports["mqtt"], it) for it in shares))

    def connect(self, login: str, topic: str | None = None) -> raw_mqtt.Connection:
        connection = raw_mqtt.Connection(HOST, self.node.ports["mqtt"], PATIENCE_S)
        connection.send(raw_mqtt.connect("", login, PASSWORD))
        assert connection.read_packet()[1][1] == 0
        if topic:
            connection.send(raw_mqtt.subscribe(topic, qos=0))
            assert connection.read_packet()[1][-1] == 0
        return connection

    def cpu_us(self, count: int, work: Callable[[], None]) -> float:
        before = self.node.cpu_s()
        work()
        return (self.node.cpu_s() - before) * 1e6 / count

    def message_us(self, topic: str, readers: list[raw_mqtt.Connection]) -> float:
        def work() -> None:
            for number, (lamp, reader) in enumerate(zip(self.lamps, readers, strict=True)):
                burst = raw_mqtt.publish(topic.format(number), bytes(64), qos=0) * BURST
                lamp.send(burst)
                assert reader.read_exactly(len(burst)) == burst

        return self.cpu_us(CONNECTED * BURST, work)

    def sale_us(self) -> float:
        def work() -> None:
            self.sales += 1
            for number in range(CONNECTED, CONNECTED + SALES):
                change = {"updateMask": "labels", "labels": {"owner": f"user{number + self.sales}"}}
                self.api.call("PATCH", f"{YANDEX}/devices/lamp{number}", change)

        return self.cpu_us(SALES, work)

    def turn(self) -> tuple[float, float, float]:
        """A sale discards the cached routes, so the figures for messages include one lookup for each burst."""
        to_owner = self.message_us("$devices/lamp{}/events", self.owners)
        return to_owner, self.message_us("dt/lamp{}", self.displays), self.sale_us()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("--sizes", type=int, nargs="+", default=[500, 50_000])
    parser.add_argument("--turns", type=int, default=15)
    arguments = parser.parse_args()
    with Stage(arguments.program.resolve()) as stage:
        fleets = [OwnedFleet(stage, size) for size in arguments.sizes]
        turns = [[fleet.turn() for fleet in fleets] for _ in range(arguments.turns)]
        print("devices  to the owner  custom topic  ratio  change of owner")
        for index, size in enumerate(arguments.sizes):
            owner, custom, sale = (statistics.median(turn[index][figure] for turn in turns) for figure in range(3))
            print(f"{size:7} {owner:13.1f} {custom:13.1f} {owner / custom:6.2f} {sale:16.0f}")


if __name__ == "__main__":
    main()
