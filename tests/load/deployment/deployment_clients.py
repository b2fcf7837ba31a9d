"""Non-blocking MQTT clients on one thread, which acknowledge everything and reply to calls."""

import contextlib
import dataclasses
import select
import ssl
import time
from collections.abc import Callable, Iterable, Sequence

import raw_mqtt
from raw_mqtt import CONNACK, DISCONNECT, PUBACK, PUBLISH, SUBACK
from stage import HOST, PATIENCE_S

PASSWORD = "Passw0rdOfTheTests"
SESSION_EXPIRY = b"\x11" + (3600).to_bytes(4)
CONCURRENT_LOGINS = 100
# One for each binary. `select` takes only descriptors below 1024, so they are opened before any client.
POLLS = [select.epoll(), select.epoll()]


@dataclasses.dataclass(frozen=True)
class Login:
    username: str
    port: int
    filters: Sequence[str] = ()
    client_id: str = ""
    is_persistent: bool = False
    # Has the client's certificate. Without it, the client sends a password.
    tls: ssl.SSLContext | None = None


class Client:
    def __init__(self, clients: Clients, login: Login) -> None:
        self.clients, self.login = clients, login
        self.input, self.last_id, self.is_ready = b"", 0, False
        self.sent_at: dict[int, float] = {}
        self.properties = b"" if clients.version == 5 else None
        self.socket = raw_mqtt.Connection(HOST, login.port, PATIENCE_S).socket
        self.socket.setblocking(False)
        username, password = (None, None) if login.tls else (login.username, PASSWORD)
        self.unsent_connect = raw_mqtt.connect(
            login.client_id or login.username,
            username,
            password,
            version=clients.version,
            is_clean=not login.is_persistent,
            properties=SESSION_EXPIRY if login.is_persistent else b"",
        )
        if login.tls:
            self.socket = login.tls.wrap_socket(self.socket, do_handshake_on_connect=False)
        clients.by_descriptor[self.socket.fileno()] = self
        clients.poll.register(self.socket, select.EPOLLIN)
        self.continue_connect()

    def continue_connect(self) -> None:
        with contextlib.suppress(ssl.SSLWantReadError):
            if isinstance(self.socket, ssl.SSLSocket):
                self.socket.do_handshake()
            self.send(self.unsent_connect)
            self.unsent_connect = b""

    def send(self, data: bytes) -> None:
        while data:
            try:
                data = data[self.socket.send(data) :]
            except (BlockingIOError, ssl.SSLWantWriteError):
                writable = select.poll()
                writable.register(self.socket, select.POLLOUT)
                if not writable.poll(PATIENCE_S * 1000):
                    raise TimeoutError(f"the node does not read from {self.login.username}") from None

    def publish(self, topic: str, payload: bytes, qos: int, retain: bool = False) -> None:
        self.last_id = self.last_id % 65535 + 1
        if qos:
            self.sent_at[self.last_id] = time.monotonic()
            self.clients.unacknowledged += 1
        self.send(raw_mqtt.publish(topic, payload, self.last_id, qos=qos, retain=retain, properties=self.properties))

    def read(self) -> None:
        if self.unsent_connect:
            return self.continue_connect()
        try:
            more = self.socket.recv(1 << 16)
        except (BlockingIOError, ssl.SSLWantReadError):
            return
        if not more:
            raise ConnectionError(f"{self.login.username} was disconnected")
        self.input, answers = self.input + more, []
        while found := raw_mqtt.split_packet(self.input):
            first_byte, body, self.input = found
            answers.append(self.answer(first_byte, body))
        self.send(b"".join(answers))

    def answer(self, first_byte: int, body: bytes) -> bytes:
        kind = first_byte & 0xF0
        if kind == PUBLISH:
            topic = body[2 : 2 + int.from_bytes(body[:2])].decode()
            if "/commands/" in topic:
                self.publish(f"$me/device/events/replies/{topic.rpartition('/')[2]}", b"{}", qos=0)
            return raw_mqtt.puback(body) if first_byte & 0b110 else b""
        if kind == PUBACK and body[2:3] < b"\x80":
            self.clients.waits_s.append(time.monotonic() - self.sent_at.pop(int.from_bytes(body[:2])))
            self.clients.unacknowledged -= 1
        elif kind == CONNACK and not body[1] and self.login.filters:
            return raw_mqtt.subscribe(*self.login.filters, properties=self.properties)
        elif kind == CONNACK and not body[1] or kind == SUBACK and max(body[-len(self.login.filters) :]) < 0x80:
            self.is_ready = True
        else:
            raise ConnectionError(f"{self.login.username} got the packet {first_byte:#x}: {body[:40].hex()}")
        return b""

    def disconnect(self) -> None:
        del self.clients.by_descriptor[self.socket.fileno()]
        with self.socket:
            self.send(raw_mqtt.packet(DISCONNECT))


class Clients:
    """All clients of one cluster."""

    def __init__(self, version: int) -> None:
        self.version, self.poll = version, POLLS.pop()
        self.by_descriptor: dict[int, Client] = {}
        self.unacknowledged = 0
        # The time to each PUBACK.
        self.waits_s: list[float] = []

    def pump(self, seconds: float) -> None:
        # The timeout of epoll has only milliseconds.
        if select.select([self.poll], [], [], seconds)[0]:
            for descriptor, _ in self.poll.poll(0):
                self.by_descriptor[descriptor].read()

    def until(self, condition: Callable[[], object], what: str) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not condition():
            self.pump(0.02)
            if time.monotonic() > deadline:
                raise TimeoutError(f"not within {PATIENCE_S} s: {what}")

    def connect(self, logins: Iterable[Login]) -> list[Client]:
        clients: list[Client] = []
        for login in logins:
            clients.append(Client(self, login))
            self.until(lambda: len(clients) < CONCURRENT_LOGINS or clients[-CONCURRENT_LOGINS].is_ready, "a login")
        self.until(lambda: all(it.is_ready for it in clients[-CONCURRENT_LOGINS:]), "a login")
        return clients

    def close(self) -> None:
        for client in self.by_descriptor.values():
            client.socket.close()
        self.poll.close()
