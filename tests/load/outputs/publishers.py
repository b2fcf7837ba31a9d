"""Publishers that cost little: they send packets that are made once."""

import socket
from collections.abc import Iterable, Iterator

import raw_mqtt
from plant import DEVICES, PASSWORD
from stage import HOST

COUNT = 50
# Messages that each has in flight while it fills a queue.
WINDOW = 100

# A connection and its login.
Publisher = tuple[socket.socket, str]


def payload(number: int = 0) -> str:
    return f'{{"n":{number},"t":21.5,"h":40,"padding":"'.ljust(254, "x") + '"}'


def publish(topic: str, number: int) -> bytes:
    return raw_mqtt.publish(topic, payload(number).encode(), number % 65535 + 1)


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
        connection.sendall(raw_mqtt.connect(f"p{number}", login, PASSWORD))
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
