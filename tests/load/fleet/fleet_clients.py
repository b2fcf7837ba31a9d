"""MQTT 3.1.1 clients: a blocking one for backends and bystanders, and many waking devices on one thread."""

import select
import socket
import ssl
import struct
import time
from collections.abc import Callable
from dataclasses import dataclass, field

import raw_mqtt
from raw_mqtt import (
    CONNACK,
    PUBACK,
    PUBLISH,
    SUBACK,
    puback,
    publish,
    split_packet,
    subscribe,
)
from stage import HOST

PASSWORD = "Correct-Horse-9"
DISCONNECT = raw_mqtt.packet(raw_mqtt.DISCONNECT)
# Real devices do not wake in the order of their IDs. This prime visits each device once per round.
STRIDE = 15_485_863
WAKE_TIMEOUT_S = 120


def device_id(number: int) -> str:
    return f"meter-{number:07}"


def connect(username: str, client_id: str, is_clean: bool) -> bytes:
    return raw_mqtt.connect(client_id, username, PASSWORD, is_clean=is_clean, keep_alive_s=240)


class Client:
    def __init__(self, port: int, username: str, client_id: str, is_clean: bool = True) -> None:
        self.connection = raw_mqtt.Connection(HOST, port, WAKE_TIMEOUT_S)
        self.socket: socket.socket = self.connection.socket
        self.socket.sendall(connect(username, client_id, is_clean))
        if code := self.receive(CONNACK)[1]:
            raise ConnectionError(f"CONNACK {code}")

    def receive(self, wanted: int) -> bytes:
        """The body of the next packet of this type."""
        return self.connection.skip_to(wanted)

    def close(self) -> None:
        with self.socket:
            self.socket.sendall(DISCONNECT)


@dataclass
class Wake:
    socket: socket.socket
    began: float
    received: bytes = b""
    messages: int = 0
    is_published: bool = False
    is_leaving: bool = False


@dataclass
class Wakes:
    """A series of wakes. Each fails the measurement if it is refused, closed or too slow."""

    ports: list[int]
    devices: int
    first: int
    count: int
    # Wakes per second; 0 for as many as `window` allows.
    rate: float = 0
    window: int = 500
    subscribes: bool = False
    publishes: bool = True
    # The messages that a device waits for before it disconnects.
    expected: int = 0
    # Part of each state, so that a search can count the states of one series.
    series: int = 0
    # Once this is true, no further wake starts, and `count` becomes the number that have started.
    is_over: Callable[[], bool] | None = None
    # The TLS settings of each device, which then connects with its certificate.
    tls: Callable[[int], ssl.SSLContext] | None = None
    durations: list[float] = field(default_factory=list)

    def run(self) -> None:
        awake: dict[int, Wake] = {}
        began = checked = time.monotonic()
        started = 0
        with select.epoll() as poller:
            while awake or started < self.count:
                now = time.monotonic()
                if self.is_over and self.is_over():
                    self.count = started
                due = min(self.count, int((now - began) * self.rate) + 1) if self.rate else self.count
                while started < due and len(awake) < self.window:
                    wake = self.begin((self.first + started) * STRIDE % self.devices)
                    awake[wake.socket.fileno()] = wake
                    poller.register(wake.socket, select.EPOLLIN)
                    started += 1
                for descriptor, _ in poller.poll(1 / self.rate if self.rate else 1):
                    if not self.advance(awake[descriptor]):
                        self.finish(awake.pop(descriptor))
                if now - checked > 1:
                    checked = now
                    if any(now - wake.began > WAKE_TIMEOUT_S for wake in awake.values()):
                        raise TimeoutError(f"a wake took longer than {WAKE_TIMEOUT_S} s")

    def begin(self, number: int) -> Wake:
        wake = Wake(socket.socket(), time.monotonic())
        wake.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        wake.socket.connect((HOST, self.ports[number % len(self.ports)]))
        if self.tls:
            wake.socket.settimeout(WAKE_TIMEOUT_S)
            wake.socket = self.tls(number).wrap_socket(wake.socket, server_hostname=HOST)
            wake.socket.setblocking(False)
            wake.socket.send(raw_mqtt.connect(device_id(number), is_clean=False, keep_alive_s=240))
        else:
            wake.socket.send(connect(device_id(number), device_id(number), is_clean=False))
        return wake

    def state(self) -> bytes:
        payload = b'{"firmware":"2.1","interval":900,"battery":87,"rssi":-71,"reading":%d,"series":%d}'
        return publish("$me/device/state", payload % (time.time_ns(), self.series), packet_id=2)

    def advance(self, wake: Wake) -> bool:
        """Handles the server's packets. Returns false when the wake is over."""
        try:
            # A whole TLS record, because epoll does not see the rest of one.
            more = wake.socket.recv(16_384)
        except ssl.SSLWantReadError:
            return True
        if not more:
            if not wake.is_leaving:
                raise ConnectionError("the server closed the connection of a device")
            return False
        wake.received += more
        answer = b""
        while found := split_packet(wake.received):
            first_byte, body, wake.received = found
            kind = first_byte & 0xF0
            if kind == CONNACK and body[1] or kind == SUBACK and max(body[2:]) > 2:
                raise ConnectionError(f"a device was refused: packet {kind:#x}, {body.hex()}")
            if kind == CONNACK and self.subscribes:
                answer += subscribe("$me/device/#", "$me/registry/#")
            elif kind in (CONNACK, SUBACK):
                answer += self.state() * self.publishes
                wake.is_published = not self.publishes
            elif kind == PUBLISH:
                wake.messages += 1
                answer += puback(body)
            wake.is_published |= kind == PUBACK
        if not wake.is_leaving:
            wake.is_leaving = wake.is_published and wake.messages >= self.expected
            wake.socket.send(answer + DISCONNECT * wake.is_leaving)
        return True

    def finish(self, wake: Wake) -> None:
        self.durations.append(time.monotonic() - wake.began)
        # Closes with a reset, so that a million wakes leave no ports in TIME_WAIT.
        wake.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        wake.socket.close()
