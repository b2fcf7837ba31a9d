"""The clients of pressure.py: on chosen nodes, behind different links, steadily slow, or coming and going."""

import contextlib
import enum
import socket
import time

from distant_link import FAR_HOST
from raw_mqtt import SUBACK
from shape_brokers import Broker, Variant
from shape_clients import READ_BYTES, STEP_MAX_S, Client, Run, ShapeError
from stage import HOST

# Linux grows a buffer to megabytes on loopback. That would hide the backlog, and each read, from the node.
RECEIVE_BUFFER_BYTES = 64 * 1024
# The segments and the receive window of lwIP.
NARROW_SEGMENT_BYTES, NARROW_WINDOW_BYTES = 1400, 5600
SLOW_BYTES_PER_S, STEP_S = 40_000, 0.1
VISITORS_MAX = 20


class Link(enum.Enum):
    NEAR = enum.auto()
    NARROW = enum.auto()
    DISTANT = enum.auto()


class Visitor(Client):
    """Connects, subscribes and leaves. A node that is low on memory may reject a large tenant's new clients."""

    def read(self) -> None:
        with contextlib.suppress(ShapeError):
            super().read()
            if not self.seen[SUBACK & 0xF0]:
                return
        self.disconnect()


class PressureRun(Run):
    """Set `nodes` and `link` before connecting clients. They use the nodes in turn."""

    def __init__(self, broker: Broker, variant: Variant) -> None:
        super().__init__(broker, variant)
        self.nodes, self.link = [0], Link.NEAR
        self.slow: list[Client] = []
        # Their packets must not count as the progress of the workloads, and a TLS handshake would block all clients.
        self.visitors = Run(broker, Variant())
        self.has_visitors, self.slow_until, self.stepped_at = False, 0.0, 0.0

    def open_socket(self, _port: int) -> socket.socket:
        port = self.broker.client_ports[self.nodes[self.opened % len(self.nodes)]]
        opened = socket.socket()
        opened.settimeout(STEP_MAX_S)
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.link is Link.NARROW:
            opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, NARROW_SEGMENT_BYTES)
            opened.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, NARROW_WINDOW_BYTES)
        opened.connect((FAR_HOST if self.link is Link.DISTANT else HOST, port))
        if self.link is Link.NEAR:
            opened.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        return opened

    def begin(self, slow_s: float) -> None:
        """The slow clients read steadily for this long, and then catch up, which keeps the run short."""
        self.has_visitors, self.stepped_at = True, time.monotonic()
        self.slow_until = self.stepped_at + slow_s
        for client in self.slow:
            client.stop_polling()

    def pump(self, timeout_s: float = STEP_S / 5) -> None:
        super().pump(timeout_s)
        if (passed_s := time.monotonic() - self.stepped_at) >= STEP_S and self.has_visitors:
            self.longest_pass_s, self.stepped_at = max(self.longest_pass_s, passed_s), time.monotonic()
            self.read_slowly(int(SLOW_BYTES_PER_S * min(passed_s, 5 * STEP_S)))
            self.visit()

    def read_slowly(self, bytes_max: int) -> None:
        for client in self.slow:
            client.send()
            client.read_bytes = bytes_max
            client.read()
        if time.monotonic() > self.slow_until:
            for client in self.slow:
                client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
                client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_WINDOW_CLAMP, RECEIVE_BUFFER_BYTES)
                client.read_bytes = READ_BYTES
                client.resume_polling()
            self.slow.clear()

    def visit(self) -> None:
        visitors, ports = self.visitors, self.broker.ports
        visitors.pump(0)
        if len(visitors.clients) < VISITORS_MAX:
            visitors.opened += 1
            name = f"visitor-{visitors.opened}"
            Visitor(visitors, name, ports[visitors.opened % len(ports)], 4).start_subscribe([name])

    def close(self) -> None:
        self.visitors.close()
        super().close()
