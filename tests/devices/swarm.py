"""Many simulated devices on one thread, with firmware that installs versions and answers commands.

A version's name says what the firmware does with it: it `rejects` the version, `ignores` it, or reports success and
then `dies`, `hangs` with its socket open, or `loops` by reconnecting after each report. Any other version is
installed and reported.
"""

import asyncio
import contextlib
import json
import random
import resource
import threading
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from clients import PASSWORD
from nodes import Node
from raw_mqtt import (
    PUBACK,
    PUBLISH,
    SUBACK,
    connect,
    packet,
    puback,
    publish,
    read_packet_async,
    subscribe,
)
from stage import HOST, PATIENCE_S, cheap_hash, until

PART = "firmware"
FILTERS = (f"$me/device/config/{PART}", "$me/device/commands/#")
RETRY_S = 0.3
PING_S = 2
PINGREQ = packet(0xC0, b"")


def cheap_password() -> dict[str, Any]:
    """A hash in Mosquitto's format, because a debug build needs too long for a thousand Argon2 hashes."""
    return {"main": {"hash": cheap_hash(PASSWORD)}}


class SimulatedDevice:
    """Reconnects for as long as it is awake. `configs` lists the versions that it was sent."""

    def __init__(self, swarm: Swarm, name: str) -> None:
        self.swarm, self.name, self.dice = swarm, name, random.Random(f"{swarm.seed} {name}")
        self.state: dict[str, str] = {"version": "1"}
        self.configs: list[str] = []
        # The reply topic of each command by its ID, once the command is executed.
        self.commands: dict[str, str | None] = {}
        self.is_subscribed = self.is_dead = False
        self.fault = ""
        self.writer: asyncio.StreamWriter | None = None
        self.task: asyncio.Task[None] | None = None
        self.packet_id = 0

    async def live(self) -> None:
        while not self.is_dead:
            try:
                with contextlib.suppress(OSError, asyncio.IncompleteReadError):
                    await self.serve(self.dice.choice(self.swarm.nodes))
            finally:
                if self.writer:
                    self.writer.close()
                self.writer, self.is_subscribed = None, False
            await asyncio.sleep(RETRY_S)

    async def serve(self, node: Node) -> None:
        async with self.swarm.connecting, asyncio.timeout(PATIENCE_S / 4):
            reader, writer = await asyncio.open_connection(HOST, node.ports["mqtt"])
            self.writer = writer
            writer.write(connect(self.name, self.name, PASSWORD, keep_alive_s=self.swarm.keep_alive_s))
            if (await read_packet_async(reader))[1][1] != 0:
                return
        self.ping(writer)
        self.report()
        for topic in filter(None, self.commands.values()):
            self.publish(topic, b"")
        writer.write(subscribe(*FILTERS, packet_id=0xFFFF))
        while True:
            first, body = await read_packet_async(reader)
            if first >> 4 == PUBLISH >> 4:
                end = 2 + int.from_bytes(body[:2])
                self.take(body[2:end].decode(), body[end + 2 :])
                writer.write(puback(body))
            elif first == SUBACK:
                self.is_subscribed = True
            elif self.fault in ("dies", "loops") and first == PUBACK and int.from_bytes(body) == self.packet_id:
                return

    def ping(self, writer: asyncio.StreamWriter) -> None:
        if writer is self.writer and not self.is_dead:
            writer.write(PINGREQ)
            self.swarm.loop.call_later(PING_S, self.ping, writer)

    def publish(self, topic: str, payload: bytes) -> None:
        if self.writer:
            self.packet_id += 1
            self.writer.write(publish(topic, payload, self.packet_id))

    def report(self) -> None:
        self.publish(f"$me/device/state/{PART}", json.dumps(self.state).encode())

    def take(self, topic: str, payload: bytes) -> None:
        if "/commands" in topic:
            if (command := topic.rsplit("/", 1)[1]) not in self.commands:
                self.commands[command] = None
                self.swarm.history.append(("received", self.name))
                self.swarm.loop.call_later(self.dice.uniform(0, self.swarm.work_s), self.reply, command)
            return
        if (version := json.loads(payload).get("version")) is None:
            return
        self.configs.append(version)
        action = self.swarm.action(self.name, version)
        if action != "ignores":
            self.state = self.state | {"rejected": version} if action == "rejects" else {"version": version}
            self.fault, self.is_dead = action, action in ("dies", "hangs")
            self.report()

    def reply(self, command: str) -> None:
        has_failed = self.swarm.action(self.name, "command") == "rejects"
        self.commands[command] = topic = f"$me/device/events/replies/{command}" + "/failed" * has_failed
        self.swarm.history.append(("replied", self.name))
        self.publish(topic, b"")


class Swarm:
    """All devices are asleep at first. `action` can be replaced, to make single devices misbehave."""

    def __init__(self, nodes: Sequence[Node], names: Iterable[str], seed: int = 1) -> None:
        _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
        self.nodes, self.seed, self.work_s, self.keep_alive_s = nodes, seed, 0.0, 0
        self.action: Callable[[str, str], str] = lambda _name, version: version
        self.history: list[tuple[str, str]] = []
        self.devices = {name: SimulatedDevice(self, name) for name in names}
        self.loop, self.connecting = asyncio.new_event_loop(), asyncio.Semaphore(20)
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def wake(self, names: Sequence[str]) -> None:
        """Returns when each device has subscribed, or has died."""

        def start() -> None:
            for name in names:
                self.devices[name].task = self.loop.create_task(self.devices[name].live())

        self.loop.call_soon_threadsafe(start)
        devices = [self.devices[name] for name in names]
        until(lambda: all(it.is_subscribed or it.is_dead for it in devices), "the devices have subscribed")

    def put_to_sleep(self, names: Sequence[str]) -> None:
        for name in names:
            if task := self.devices[name].task:
                self.loop.call_soon_threadsafe(task.cancel)
        until(lambda: not any(self.devices[name].writer for name in names), "the devices have disconnected")

    def given(self, version: str) -> list[str]:
        return sorted(name for name, device in self.devices.items() if version in device.configs)

    def running(self, version: str) -> list[str]:
        return sorted(name for name, device in self.devices.items() if device.state["version"] == version)
