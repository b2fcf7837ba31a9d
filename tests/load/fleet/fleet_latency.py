"""Clients of a follower, in a cluster whose disks and links are slow."""

import contextlib
import queue
import socket
import struct
import threading
import time
from pathlib import Path

from fleet_clients import Client, Wakes
from fleet_meter import Row, measured
from fleet_nodes import Cluster
from fleet_steps import CONFIG, Fleet
from raw_mqtt import SUBACK, subscribe
from stage import HOST, Stage, succeed

MACHINE_SOURCE = Path(__file__).resolve().parents[2] / "harness/src/machine.c"
# `struct control` of that file, with only its last field, `fsync_us`.
CONTROL = struct.Struct("88xq")
# Long enough that a duration in this unit counts the sequential steps.
STEP_MS = 100
DEVICES, SUBSCRIPTIONS = 5, 1000


class Delays:
    """Delays the fsyncs of the nodes that start from now on, and the connections through `relay`."""

    def __init__(self, stage: Stage) -> None:
        self.stage, self.one_way_s = stage, 0.0
        self.control, library = stage.folder / "machine.control", stage.folder / "machine.so"
        self.control.write_bytes(CONTROL.pack(0))
        succeed("cc", "-std=gnu23", "-shared", "-fPIC", MACHINE_SOURCE, "-ldl", "-o", library)
        stage.environment |= {"LD_PRELOAD": str(library), "MACHINE_CONTROL_FILE": str(self.control)}

    def set(self, fsync_ms: int, round_trip_ms: int) -> None:
        self.one_way_s = round_trip_ms / 2000
        with self.control.open("r+b") as file:
            file.write(CONTROL.pack(fsync_ms * 1000))

    def relay(self, target_port: int) -> int:
        """Returns a port that leads to `target_port`."""
        listener = self.stage.enter_context(socket.create_server((HOST, self.stage.port())))
        threading.Thread(target=self.accept, args=(listener, target_port), daemon=True).start()
        return listener.getsockname()[1]

    def accept(self, listener: socket.socket, target_port: int) -> None:
        while listener.fileno() >= 0:
            with contextlib.suppress(OSError):
                near, far = listener.accept()[0], socket.create_connection((HOST, target_port))
                for ends in ((near, far), (far, near)):
                    threading.Thread(target=self.forward, args=ends, daemon=True).start()

    def forward(self, source: socket.socket, sink: socket.socket) -> None:
        in_flight: queue.Queue[tuple[float, bytes]] = queue.Queue(1000)

        def deliver() -> None:
            with contextlib.suppress(OSError):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                for due, data in iter(in_flight.get, (0, b"")):
                    time.sleep(max(0, due - time.monotonic()))
                    sink.sendall(data)
                sink.shutdown(socket.SHUT_RDWR)

        threading.Thread(target=deliver, daemon=True).start()
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                in_flight.put((time.monotonic() + self.one_way_s, data))
        in_flight.put((0, b""))


def fastest_wake_ms(port: int, subscribes: bool) -> float:
    durations = []
    for device in range(DEVICES):
        # Lets the commits of the previous wake finish.
        time.sleep(0.7)
        wake = Wakes([port], DEVICES, device, 1, subscribes=subscribes, expected=subscribes)
        wake.run()
        durations += wake.durations
    return min(durations) * 1000


def latency(cluster: Cluster) -> None:
    delays, fleet = Delays(cluster.stage), Fleet(cluster, DEVICES)
    cluster.relay = delays.relay
    fleet.found({})
    fleet.import_devices()
    fleet.publish_to_each(Row(), "config", CONFIG)
    fleet.wake(Row(), DEVICES, subscribes=True, expected=1)
    cluster.grow(3)
    port = cluster.nodes[1].ports["mqtt"]
    for unit, milliseconds in (("fsyncs", (STEP_MS, 0)), ("round trips", (0, STEP_MS))):
        delays.set(*milliseconds)
        for title, subscribes in (("a plain wake", False), ("a subscribing wake", True)):
            with measured(cluster, title, has_bystanders=False) as row:
                row.notes.append(f"{fastest_wake_ms(port, subscribes) / STEP_MS:.1f} {unit}")
    delays.set(2, 2)
    backend = Client(port, "meters", "backend", is_clean=False)
    packets = [subscribe(f"$devices/+/state/{number}", packet_id=number + 1) for number in range(SUBSCRIPTIONS)]
    with measured(cluster, f"{SUBSCRIPTIONS} SUBSCRIBEs, with 2 ms and 2 ms", has_bystanders=False):
        backend.connection.send(*packets)
        if any(backend.receive(SUBACK)[2] != 1 for _ in packets):
            raise AssertionError("a subscription was refused")
