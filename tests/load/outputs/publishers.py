"""Publishers that cost little: they send packets that are made once."""

import socket
import struct
from collections.abc import Iterable, Iterator

from plant import DEVICES, PASSWORD
from stage import HOST

COUNT = 50
# Messages that each has in flight while it fills a queue.
WINDOW = 100

# A connection and its login.
Publisher = tuple[socket.socket, str]


def text(value: str) -> bytes:
    return struct.pack("!H", len(value)) + value.encode()


def packet(kind: int, body: bytes) -> bytes:
    length = bytes([len(body)]) if len(body) < 128 else bytes([len(body) % 128 + 128, len(body) // 128])
    return bytes([kind]) + length + body


def payload(number: int = 0) -> str:
    return f'{{"n":{number},"t":21.5,"h":40,"padding":"'.ljust(254, "x") + '"}'


def publish(topic: str, number: int) -> bytes:
    return packet(0x32, text(topic) + struct.pack("!H", number % 65535 + 1) + payload(number).encode())


def receive(connection: socket.socket, count: int) -> bytes:
    received = connection.recv(count, socket.MSG_WAITALL)
    assert len(received) == count, "the broker has closed the connection"
    return received


def connected(port: int) -> Iterator[Publisher]:
    """Connections of the devices."""
    logins = list(DEVICES)
    for number in range(COUNT):
        login, connection = logins[number % len(logins)], socket.create_connection((HOST, port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(
            packet(0x10, text("MQTT") + b"\4\xc2\0\0" + text(f"p{number}") + text(login) + text(PASSWORD))
        )
        assert receive(connection, 4)[3] == 0, "the login is refused"
        yield connection, login


def fill(connections: Iterable[Publisher], count: int, topic: str = "$devices/{}/events") -> None:
    """Returns when all are acknowledged."""
    windows = [(it, b"".join(publish(topic.format(login), n) for n in range(WINDOW))) for it, login in connections]
    for _ in range(count // (COUNT * WINDOW)):
        for connection, window in windows:
            connection.sendall(window)
        for connection, _ in windows:
            receive(connection, 4 * WINDOW)
