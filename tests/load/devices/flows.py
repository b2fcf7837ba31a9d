"""Clients that cost little: one thread serves all of them, and each looks only at the bytes that it needs."""

import itertools
import json
import selectors
import socket
import ssl
import time
from collections.abc import Callable, Iterable, Iterator, Sequence

import raw_mqtt
from nodes import TOKEN, Node
from plant import PASSWORD
from publishers import receive
from stage import HOST, PATIENCE_S

# Messages that a publisher has in flight.
WINDOW = 20
PUBACK_BYTES = 4


def opened(node: Node, listener: str) -> socket.socket:
    connection = node.stage.enter_context(socket.create_connection((HOST, node.ports[listener])))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def logged_in(node: Node, login: str) -> socket.socket:
    connection, name = opened(node, "mqtt"), f"c{next(node.stage.numbers)}"
    connection.sendall(raw_mqtt.connect(name, login, PASSWORD))
    assert receive(connection, 4)[3] == 0, "the login is refused"
    return connection


def subscribe(connection: socket.socket, topic: str) -> socket.socket:
    connection.sendall(raw_mqtt.subscribe(topic))
    assert receive(connection, 5) == b"\x90\3\0\1\1", "the subscription is refused"
    return connection


def message(topic: str, payload: bytes, number: int) -> bytes:
    return raw_mqtt.publish(topic, payload, number % 65535 + 1)


def request(method: str, path: str, body: object) -> bytes:
    content = json.dumps(body)
    head = f"{method} /rookery/v1/{path} HTTP/1.1\r\nhost: {HOST}\r\nauthorization: Bearer {TOKEN}\r\n"
    return f"{head}content-type: application/json\r\ncontent-length: {len(content)}\r\n\r\n{content}".encode()


def for_seconds(seconds: float, items: Iterable[bytes]) -> Iterator[bytes]:
    """The time runs from the first."""
    end = time.monotonic() + seconds
    yield from itertools.takewhile(lambda _: time.monotonic() < end, items)


class Flow:
    """Of a connection: what is `done`, what is `open` still, and bytes that are no whole answer yet."""

    def __init__(self, connection: socket.socket) -> None:
        self.connection, self.done, self.open, self.rest = connection, 0, 0, b""
        self.source: Iterator[bytes] = iter(())

    def send(self, count: int) -> None:
        if items := list(itertools.islice(self.source, count)):
            self.connection.sendall(b"".join(items))
            self.open += len(items)

    def begin(self, source: Iterator[bytes]) -> None:
        self.source, self.done = source, 0

    def read(self) -> None:
        data = self.connection.recv(1 << 16)
        assert data, "the node has closed a connection"
        self.rest += data
        self.take()

    def answered(self, count: int, size: int) -> None:
        self.done, self.open, self.rest = self.done + count, self.open - count, self.rest[size:]
        self.send(count)

    def take(self) -> None:
        raise NotImplementedError


class Publisher(Flow):
    def begin(self, source: Iterator[bytes]) -> None:
        super().begin(source)
        self.send(WINDOW)

    def take(self) -> None:
        count = len(self.rest) // PUBACK_BYTES
        self.answered(count, count * PUBACK_BYTES)


class Caller(Flow):
    """One call of REST at a time."""

    def __init__(self, node: Node) -> None:
        trust = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
        super().__init__(node.stage.enter_context(trust.wrap_socket(opened(node, "api"), server_hostname=HOST)))

    def begin(self, source: Iterator[bytes]) -> None:
        super().begin(source)
        self.send(1)

    def take(self) -> None:
        head, gap, body = self.rest.partition(b"\r\n\r\n")
        if gap and len(body) >= int(head.lower().partition(b"content-length:")[2].split()[0]):
            assert head.startswith(b"HTTP/1.1 200"), body
            self.answered(1, len(self.rest))


class Taker(Flow):
    """A subscriber that acknowledges at once. Its messages have QoS 1."""

    def take(self) -> None:
        data, at, pubacks = self.rest, 0, []
        while (bounds := raw_mqtt.body_bounds(data, at)) and bounds[1] <= len(data):
            start, at = bounds
            pubacks.append(raw_mqtt.puback(data[start:at]))
        self.connection.sendall(b"".join(pubacks))
        self.done, self.rest = self.done + len(pubacks), data[at:]


def pump(senders: Sequence[Flow], source_of: Callable[[int], Iterator[bytes]], takers: Sequence[Flow] = ()) -> int:
    """Returns how much was sent, when all of it is answered and, if there are takers, has come to them."""
    with selectors.DefaultSelector() as selector:
        for at, flow in enumerate([*senders, *takers]):
            flow.begin(source_of(at) if at < len(senders) else iter(()))
            selector.register(flow.connection, selectors.EVENT_READ, flow)

        def has_ended() -> bool:
            if any(it.open for it in senders):
                return False
            return not takers or sum(it.done for it in takers) >= sum(it.done for it in senders)

        while not has_ended():
            ready = selector.select(PATIENCE_S)
            assert ready, "the node has fallen silent"
            for key, _ in ready:
                key.data.read()
    return sum(it.done for it in senders)
