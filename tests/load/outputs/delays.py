"""How long messages take to a web service at a steady rate, also beside a backlog and when a node is lost."""

import asyncio
import itertools
import pathlib
import re
import time
from collections.abc import Callable, Iterator

from nodes import Node, cluster, until_whole
from plant import Plant
from publishers import COUNT, connected, fill, publish
from stage import HOST, Stage, until

BACKLOG = 1_000_000
# The home of device d1. The publishers are four devices, so a node may lead none of their partitions.
USED_PARTITION = 18

# By the number of a message.
Times = dict[int, float]


def output(port: int) -> dict[str, object]:
    return {
        "topics": ["$devices/+/events/paced"],
        "fields": {"n": "json.n"},
        "http": {"url": f"http://{HOST}:{port}/", "body": "lines"},
    }


async def exchange(
    node: Node, port: int, per_second: int, seconds: int, meanwhile: Callable[[], None] | None = None
) -> tuple[Times, Times]:
    """By number, when each message was acknowledged and when it first arrived. The publishers take turns."""
    count = per_second * seconds
    acknowledged: Times = {}
    arrived: Times = {}

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while head := await reader.readuntil(b"\r\n\r\n"):
                body = await reader.readexactly(int(head.lower().split(b"content-length:")[1].split()[0]))
                for number in re.findall(rb"\d+", body):
                    arrived.setdefault(int(number), time.monotonic())
                writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        except (asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError):
            writer.close()

    async def listen(reader: asyncio.StreamReader, first: int) -> None:
        for number in range(first, count, COUNT):
            await reader.readexactly(4)
            acknowledged[number] = time.monotonic()

    server = await asyncio.start_server(serve, HOST, port)
    streams = [(*await asyncio.open_connection(sock=it), login) for it, login in connected(node.ports["mqtt"])]
    listening = asyncio.gather(*(listen(reader, first) for first, (reader, *_) in enumerate(streams)))
    begun = time.monotonic()
    for number in range(count):
        if (early := begun + number / per_second - time.monotonic()) > 0:
            await asyncio.sleep(early)
        if meanwhile and number == count // 4:
            meanwhile()
        _, writer, login = streams[number % COUNT]
        writer.write(publish(f"$devices/{login}/events/paced", number))
    await listening
    while len(arrived) < count:
        await asyncio.sleep(0.1)
    server.close()
    return acknowledged, arrived


def p99(plant: Plant, port: int) -> str:
    acknowledged, arrived = asyncio.run(exchange(plant.node, port, 5000, 5))
    delays = sorted(arrived[number] - at for number, at in acknowledged.items())
    return f"p99 from PUBACK to target {delays[len(delays) * 99 // 100] * 1000:.0f} ms"


def resident_mib(node: Node) -> int:
    return int(pathlib.Path(f"/proc/{node.process.pid}/status").read_text().split("VmRSS:")[1].split()[0]) // 1024


def paced(stage: Stage) -> Iterator[tuple[str, str]]:
    plant, port = Plant(stage), stage.port()
    plant.apply(
        out=output(port), down={"topics": ["$devices/+/events"], "http": {"url": f"http://{HOST}:{stage.port()}/"}}
    )
    yield f"just after the partitions have started: {p99(plant, port)}", "none"
    yield f"5,000 a second: {p99(plant, port)}", "below 50 ms"
    idle = resident_mib(plant.node)
    fill(connected(plant.node.ports["mqtt"]), BACKLOG)
    plant.until_status("down", waiting=BACKLOG)
    yield f"the same beside a million that wait: {p99(plant, port)}", "unaffected"
    yield f"a million wait: {resident_mib(plant.node) - idle} MiB more than before", "at most 64 MiB"


def node_lost(stage: Stage) -> Iterator[tuple[str, str]]:
    nodes, port = cluster(stage), stage.port()
    Plant(stage, nodes[0]).apply(out=output(port))
    until_whole(nodes)
    leader = until(lambda: nodes[0].json("partition", "list")[USED_PARTITION]["leader"], "the partition has a leader")
    lost, other, _ = sorted(nodes, key=lambda node: node.name != leader)
    _, arrived = asyncio.run(exchange(other, port, 1000, 12, lost.process.kill))
    of_publishers = ([arrived[it] for it in range(first, len(arrived), COUNT)] for first in range(COUNT))
    pause = max(after - before for times in of_publishers for before, after in itertools.pairwise(times))
    yield f"longest pause of a publisher's messages: {pause:.1f} s", "at most 5 s"
