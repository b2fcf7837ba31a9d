"""Measures calls to devices on three nodes with default settings, and prints each figure with its goal.

    tests/.venv/bin/python tests/load/calls.py target/release/rookery --before OLD/rookery

Devices reply at once. Callers and devices are spread over the nodes, and share the machine's cores with them.
"""

import argparse
import asyncio
import base64
import itertools
import json
import pathlib
import ssl
import statistics
import sys
import time
import uuid
from collections.abc import Awaitable, Callable
from typing import Any

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path[:0] = [str(TESTS / it) for it in ("load", "harness/python", "outputs")]

import grpc
import raw_mqtt
from clients import PASSWORD  # type: ignore[attr-defined]  # mypy finds the directory tests/clients.
from devices.bench import populate
from nodes import TOKEN, Node, cluster
from plant import Plant
from stage import HOST, Stage

CALLERS, SECONDS, STATES_PER_SECOND, RUN_SECONDS_MAX = 64, 5, 1000, 600
PAYLOAD = b'{"connector":1}'
# Performs one operation on a device.
Operation = Callable[[str], Awaitable[None]]


async def connected(node: Node, device: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    reader, writer = await asyncio.open_connection(HOST, node.ports["mqtt"])
    writer.write(raw_mqtt.connect("", device, PASSWORD) + raw_mqtt.subscribe("$me/device/commands/#"))
    for expected in (raw_mqtt.CONNACK, raw_mqtt.SUBACK):
        assert (await raw_mqtt.read_packet_async(reader))[0] == expected
    return reader, writer


async def reply_to_commands(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while True:
        first_byte, body = await raw_mqtt.read_packet_async(reader)
        if first_byte & 0xF0 == raw_mqtt.PUBLISH:
            command = body[2 : 2 + int.from_bytes(body[:2])].rpartition(b"/")[2].decode()
            acknowledgement = raw_mqtt.puback(body) if first_byte & 0x06 else b""
            writer.write(acknowledgement + raw_mqtt.publish(f"$me/device/events/replies/{command}", b"done"))


async def report_states(writers: list[asyncio.StreamWriter]) -> None:
    begun = time.monotonic()
    for number, writer in enumerate(itertools.cycle(writers)):
        writer.write(raw_mqtt.publish("$me/device/state", b'{"n":%d}' % number, 2 + number % 60_000))
        await asyncio.sleep(begun + number / STATES_PER_SECOND - time.monotonic())


class RestCaller:
    """One HTTP connection, with less client CPU than a library needs."""

    def __init__(self, node: Node) -> None:
        self.node, self.numbers = node, itertools.count()
        self.streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def request(self, method: str, path: str, fields: dict[str, Any]) -> dict[str, Any]:
        if not self.streams:
            trust = ssl.create_default_context(cafile=self.node.data / "pki/ca.pem")
            self.streams = await asyncio.open_connection(HOST, self.node.ports["api"], ssl=trust)
        (reader, writer), body = self.streams, json.dumps(fields)
        head = f"{method} /rookery/v1/devices/{path} HTTP/1.1\r\nhost: {HOST}\r\nauthorization: Bearer {TOKEN}\r\n"
        head += f"idempotency-key: {uuid.uuid4()}\r\n" if path.endswith(":call") else ""
        writer.write(f"{head}content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
        headers = (await reader.readuntil(b"\r\n\r\n")).lower()
        answer = await reader.readexactly(int(headers.partition(b"content-length:")[2].split()[0]))
        assert headers.split()[1] == b"200", answer
        return dict(json.loads(answer))

    async def call(self, device: str) -> None:
        answer = await self.request("POST", f"{device}/commands:call", {"payload": base64.b64encode(PAYLOAD).decode()})
        assert answer["status"] == "succeeded", answer

    async def update(self, device: str) -> None:
        await self.request("PATCH", f"{device}/twin", {"config": {"n": f"{id(self)}-{next(self.numbers)}"}})

    async def send_and_wait(self, device: str) -> None:
        fields = {"payload": base64.b64encode(PAYLOAD).decode(), "expectReply": True}
        sent = await self.request("POST", f"{device}/commands", fields)
        answer = await self.request("GET", f"{device}/commands/{sent['id']}?waitS=10", {})
        assert answer["status"] == "succeeded", answer


def field(number: int, value: bytes) -> bytes:
    """A protobuf string or bytes field."""
    return bytes([number << 3 | 2]) + raw_mqtt.variable_integer(len(value)) + value


class GrpcCaller:
    def __init__(self, node: Node) -> None:
        credentials = grpc.ssl_channel_credentials((node.data / "pki/ca.pem").read_bytes())
        self.channel = grpc.aio.secure_channel(f"{HOST}:{node.ports['api']}", credentials)
        self.numbers = itertools.count()

    async def request(self, method: str, message: bytes) -> bytes:
        stub = self.channel.unary_unary(f"/rookery.devices.v1.{method}")
        key = [("idempotency-key", str(uuid.uuid4()))] if method.endswith("/Call") else []
        return bytes(await stub(message, metadata=[("authorization", f"Bearer {TOKEN}"), *key]))

    async def call(self, device: str) -> None:
        answer = await self.request("CommandService/Call", field(1, device.encode()) + field(4, PAYLOAD))
        assert field(2, b"succeeded") in answer, answer

    async def update(self, device: str) -> None:
        config = b'{"n":"%d-%d"}' % (id(self), next(self.numbers))
        await self.request("TwinService/Update", field(1, device.encode()) + field(3, config))


async def repeated(operation: Operation, device: str, seconds: float) -> list[float]:
    """The duration of each operation, in ms."""
    durations, end = [], time.monotonic() + seconds
    while (begun := time.monotonic()) < end:
        await operation(device)
        durations.append((time.monotonic() - begun) * 1000)
    return durations


async def median_ms(operations: list[Operation], devices: list[str]) -> float:
    """One operation at a time, through each node to a device on each node."""
    pairs = list(itertools.product(operations, devices[: len(operations)]))
    return statistics.median([it for one, device in pairs for it in await repeated(one, device, SECONDS / len(pairs))])


async def saturated(nodes: list[Node], operations: list[Operation], devices: list[str]) -> str:
    await asyncio.gather(*(one(device) for one, device in zip(operations, devices, strict=True)))
    cpu_s = sum(node.cpu_s() for node in nodes)
    callers = (repeated(one, device, SECONDS) for one, device in zip(operations, devices, strict=True))
    count = sum(map(len, await asyncio.gather(*callers)))
    cpu_us = (sum(node.cpu_s() for node in nodes) - cpu_s) / count * 1e6
    return f"{count / SECONDS:,.0f}/s with {CALLERS} callers, at {cpu_us:.0f} µs of CPU on all nodes"


async def measure(nodes: list[Node], devices: list[str], has_calls: bool) -> None:
    connections = [await connected(node, device) for node, device in zip(itertools.cycle(nodes), devices)]
    replying = [asyncio.create_task(reply_to_commands(*it)) for it in connections]
    # Most callers use another node than their device.
    homes = [nodes[number // len(nodes) % len(nodes)] for number in range(CALLERS)]
    if not has_calls:
        rate = await saturated(nodes, [RestCaller(it).send_and_wait for it in homes], devices)
        print(f"before, REST, send and wait: {rate}", flush=True)
    for name, kind in (("REST", RestCaller), ("gRPC", GrpcCaller)) if has_calls else ():
        callers = [kind(node) for node in nodes]
        for load in ("idle", f"beside {STATES_PER_SECOND} states/s"):
            writers = [] if load == "idle" else [writer for _, writer in connections[len(nodes) :]]
            reporting = asyncio.create_task(report_states(writers))
            call = await median_ms([it.call for it in callers], devices)
            update = await median_ms([it.update for it in callers], devices)
            print(f"{name}, {load}: a call takes {call:.1f} ms, {call / update:.1f} twin updates (goal: 3)")
            rate = await saturated(nodes, [kind(it).call for it in homes], devices)
            print(f"{name}, {load}: {rate} (goal: 1,000/s, with less CPU than before)", flush=True)
            reporting.cancel()
    for task in replying:
        task.cancel()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("--before", type=pathlib.Path, help="a program that sends commands and waits for the replies")
    arguments = parser.parse_args()
    for program, has_calls in ((arguments.before, False), (arguments.program, True)):
        if program:
            with Stage(program.resolve()) as stage:
                nodes = cluster(stage)
                devices = populate(Plant(stage, nodes[0]), CALLERS, CALLERS)
                asyncio.run(asyncio.wait_for(measure(nodes, devices, has_calls), RUN_SECONDS_MAX))


if __name__ == "__main__":
    main()
