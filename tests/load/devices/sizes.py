"""What large fleets cost: the memory of waiting commands and of idle devices, and the time of a search."""

import base64
import json
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from fleet_calls import Fleet
from nodes import Node
from plant import REGISTRY, Plant
from publishers import receive
from raw_mqtt import publish
from rest import Api
from stage import Stage

from .bench import (
    Figures,
    Options,
    own_bytes,
    own_bytes_after_restart,
    percentile_ms,
    populate,
)
from .flows import Caller, Publisher, logged_in, message, pump, request, subscribe

MIB = 1 << 20
COMMAND = b"x" * 32
COMMANDS_EACH = 10
STATE_BYTES = 250
SEARCHES = [
    {"where": 'state.firmware == "2.1" && state.temperature > 40'},
    {"where": 'device.labels.site == "s7"', "countBy": "state.firmware"},
    {"countBy": "state.firmware"},
    {"where": "!in_sync"},
]


def waiting(stage: Stage, options: Options) -> Figures:
    fleet, awake = Fleet(stage), options.scaled(50)
    fleet.change(mailbox="24h")
    ids = populate(fleet, options.scaled(20_000), awake)
    empty = own_bytes_after_restart(fleet.node)
    publishers = [Publisher(logged_in(fleet.node, REGISTRY)) for _ in range(min(awake, 50))]

    def commands(first: int) -> Iterator[bytes]:
        for number, device in enumerate(ids[first :: len(publishers)] * COMMANDS_EACH):
            yield message(f"$devices/{device}/commands", COMMAND, number)

    # Checking passwords has taken memory, too.
    connected = own_bytes(fleet.node)
    count = pump(publishers, commands)
    loaded, restarted = own_bytes(fleet.node) - connected, own_bytes_after_restart(fleet.node) - empty
    each = [f"{it / count - len(COMMAND):.0f}" for it in (restarted, loaded)]
    yield f"{count:,} commands: {each[0]} bytes each plus payload; {each[1]} before a restart, with the log", "300"
    delays = []
    for device in ids[:awake]:
        connection = subscribe(logged_in(fleet.node, device), "$me/device/commands")
        acknowledged = time.monotonic()
        assert receive(connection, 1) == b"\x32", "no command comes"
        delays.append(time.monotonic() - acknowledged)
        connection.close()
    figures = f"median {percentile_ms(delays, 50):.1f} ms, longest of {awake} {percentile_ms(delays, 100):.1f} ms"
    yield f"from SUBACK to the first command: {figures}", "50 ms"


def state(number: int) -> bytes:
    values = {"firmware": f"2.{number % 3}", "temperature": number % 50 + 0.5, "interval": 30, "uptime": number}
    values |= {"net": {"rssi": -70, "kind": "lte"}, "alarms": [1, 2], "valve": "open", "pressure": 2.25, "on": True}
    return (json.dumps(values, separators=(",", ":"))[:-1] + ',"note":"').ljust(STATE_BYTES - 2, "x").encode() + b'"}'


def delays_during(node: Node, work: Callable[[], object]) -> list[float]:
    """Of a message each millisecond from a device to a back end. One that is late counts from when it was due."""
    device, backend, topic = logged_in(node, "d1"), logged_in(node, REGISTRY), "$devices/d1/events"
    sent, has_ended = publish(topic, b"x" * 64, qos=0), threading.Event()
    subscribe(backend, topic)

    def exchange() -> list[float]:
        delays: list[float] = []
        due = time.monotonic()
        while not has_ended.is_set():
            if (early := due - time.monotonic()) > 0:
                time.sleep(early)
                due = time.monotonic()
            device.sendall(sent)
            receive(backend, len(sent))
            delays.append(time.monotonic() - due)
            due += 0.001
        return delays

    with device, backend, ThreadPoolExecutor(1) as thread:
        exchanged = thread.submit(exchange)
        try:
            work()
        finally:
            has_ended.set()
        return exchanged.result()


def search(stage: Stage, options: Options) -> Figures:
    fleet = Fleet(stage)
    ids = populate(fleet, options.scaled(100_000))
    callers = [Caller(fleet.node) for _ in range(min(100, options.scaled(100)))]

    def reports(first: int) -> Iterator[bytes]:
        for number in range(first, len(ids), len(callers)):
            sent = {"topic": f"$devices/{ids[number]}/state", "payload": base64.b64encode(state(number)).decode()}
            yield request("POST", "messages:publish", {"entityId": ids[number], "message": sent | {"qos": 1}})

    pump(callers, reports)
    # A snapshot that the load has made due would pass for the cost of a search.
    fleet.api.call("POST", f"nodes/{fleet.node.name}:createSnapshot", {})
    api, seconds = Api(fleet.node), 3 * min(1, max(options.scale, 0.1))
    assert int(api.get("devices", where="has(state.note)", pageSize=1)["total"]) == len(ids), "states are missing"
    for query in SEARCHES:
        cpu, begun = fleet.node.cpu_s(), time.monotonic()
        api.get("devices", **query)
        took = f"{time.monotonic() - begun:.2f} s, {fleet.node.cpu_s() - cpu:.2f} s of CPU"
        yield f"{len(ids):,} states, {', '.join(map(' '.join, query.items()))}: {took}", "1 s"

    def searching() -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            api.get("devices", **SEARCHES[0])

    calm = percentile_ms(delays_during(fleet.node, lambda: time.sleep(seconds)), 99)
    busy = percentile_ms(delays_during(fleet.node, searching), 99)
    yield f"p99 of messages {busy:.1f} ms during searches, {calm:.1f} ms without", "5 ms more"


def idle(stage: Stage, options: Options) -> Figures:
    count = options.scaled(50_000)

    def memory(on: Stage) -> str:
        plant = Plant(on)
        empty = own_bytes_after_restart(plant.node)
        populate(plant, count)
        full = own_bytes_after_restart(plant.node)
        plant.node.stop()
        return f"{full / MIB:.1f} MiB with {count:,} devices, {empty / MIB:.1f} MiB without"

    yield memory(stage), "unchanged"
    if options.before:
        with Stage(options.before) as other:
            yield f"{options.before.name}: {memory(other)}", "none"
