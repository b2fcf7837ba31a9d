"""Connected devices with last wills drop at once, and a backend counts their wills and lifecycle events."""

import contextlib
import multiprocessing
import socket
import struct
import time
from collections.abc import Iterator
from multiprocessing.synchronize import Event

import raw_mqtt
from fleet_clients import PASSWORD, WAKE_TIMEOUT_S, Client, device_id
from fleet_meter import measured
from fleet_nodes import Cluster, Node, wait_for
from fleet_steps import Fleet
from raw_mqtt import PUBLISH, SUBACK, puback, subscribe
from stage import HOST

# Below the usual limits of open files and ephemeral ports.
DEVICES_PER_EDGE = 15_000
CONNECTING_AT_ONCE = 250
HOLD_MAX_S = 900


def hold(port: int, numbers: range, connected: Event) -> None:
    """Connects devices, and keeps their sockets. Killing this process resets the connections."""
    connections = []
    for first in range(0, len(numbers), CONNECTING_AT_ONCE):
        for name in map(device_id, numbers[first : first + CONNECTING_AT_ONCE]):
            connection = raw_mqtt.Connection(HOST, port, WAKE_TIMEOUT_S)
            connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            will = (f"status/{name}", "offline")
            login = raw_mqtt.connect(name, name, PASSWORD, is_clean=False, will=will, will_qos=1, retains_will=True)
            connection.send(login, subscribe("$me/device/commands"))
            connections.append(connection)
        for connection in connections[first:]:
            connection.skip_to(SUBACK)
    connected.set()
    time.sleep(HOLD_MAX_S)


@contextlib.contextmanager
def connected_devices(fleet: Fleet, edges: list[Node]) -> Iterator[list[multiprocessing.Process]]:
    """Yields the processes that hold the connections, one for each edge node."""
    holders, signals = [], []
    with contextlib.ExitStack() as cleanup:
        with measured(fleet.cluster, "devices connect and subscribe"):
            for first, edge in enumerate(edges):
                signals.append(multiprocessing.Event())
                work = (edge.ports["mqtt"], range(first, fleet.devices, len(edges)), signals[-1])
                holders.append(multiprocessing.Process(target=hold, args=work, daemon=True))
                holders[-1].start()
                cleanup.callback(holders[-1].kill)
            wait_for(lambda: all(it.is_set() for it in signals), 400, "all devices are connected")
        time.sleep(10)
        yield holders


def receive_distinct(backend: Client, count: int) -> None:
    """Fails if a topic is repeated, or if a message is missing."""
    topics = set()
    for _ in range(count):
        body = backend.receive(PUBLISH)
        backend.socket.sendall(puback(body))
        topics.add(body[2 : 2 + int.from_bytes(body[:2])])
    if len(topics) != count:
        raise AssertionError(f"{count - len(topics)} wills or events were repeated")


def outage(cluster: Cluster, devices: int) -> None:
    fleet = Fleet(cluster, devices)
    fleet.found({"rules": [{"publish": ["status/{id}"]}]})
    fleet.import_devices()
    cluster.grow(3, edges=len(range(0, devices, DEVICES_PER_EDGE)))
    voter, edges = cluster.nodes[0], cluster.nodes[3:]
    backend = Client(voter.ports["mqtt"], "meters", "presence", is_clean=False)
    backend.socket.sendall(subscribe("status/+", "$lifecycle/+/disconnected"))
    backend.receive(SUBACK)
    for title, kills_nodes in (("all connections are reset", False), ("the edge nodes are killed", True)):
        with connected_devices(fleet, edges) as holders, measured(cluster, title) as row:
            term = voter.metric("raft_term")
            for victim in edges if kills_nodes else holders:
                victim.kill()
            receive_distinct(backend, 2 * devices)
            row.count = devices
            row.notes.append("no election" if voter.metric("raft_term") == term else "ELECTION")
