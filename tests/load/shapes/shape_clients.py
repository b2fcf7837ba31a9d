"""The clients of one run: non-blocking connections on one thread, which acknowledge and count all packets."""

import collections
import contextlib
import select
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import raw_mqtt
from raw_mqtt import CONNACK, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK
from shape_brokers import PASSWORD, USERNAME, Broker, Variant
from stage import HOST

UNSUBSCRIBE, UNSUBACK = 0xA2, 0xB0
NO_LOCAL, RETAIN_AS_PUBLISHED = 4, 8
QOS_BITS = 0b110
ANSWER_HEADERS, PUBCOMP_HEADER = {0b010: bytes([PUBACK, 2]), 0b100: bytes([PUBREC, 2])}, bytes([PUBCOMP, 2])
SESSION_EXPIRY = b"\x11" + (3600).to_bytes(4)
FILTERS_PER_PACKET, CONCURRENT_LOGINS = 500, 100
# A run fails if no packet arrives for this long.
STEP_MAX_S = 60
SAMPLE_INTERVAL_S = 0.02
READ_BYTES = 1 << 16
RETRY_ERRORS = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)

# The brokers run on loopback, with certificates that were made for the run.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


class ShapeError(Exception):
    """The broker has not done what the shape needs."""


class Client:
    def __init__(self, run: Run, client_id: str, port: int, version: int, **options: Any) -> None:
        self.run, self.client_id, self.version, self.last_id = run, client_id, version, 0
        self.input, self.output, self.is_blocked = b"", bytearray(), False
        self.on_message: Callable[[bytes], None] | None = None
        self.seen, self.is_polled, self.read_bytes = collections.Counter[int](), True, READ_BYTES
        self.socket = run.open_socket(port)
        if run.variant.tls:
            self.socket = TLS.wrap_socket(self.socket)
        self.socket.setblocking(False)
        run.clients[self.socket.fileno()] = self
        run.poll.register(self.socket, select.EPOLLIN)
        username = options.pop("username", USERNAME)
        self.send(raw_mqtt.connect(client_id, username, PASSWORD, version=version, keep_alive_s=600, **options))

    def new_id(self) -> int:
        self.last_id = self.last_id % 65535 + 1
        return self.last_id

    def properties(self, encoded: bytes = b"") -> bytes | None:
        return encoded if self.version == 5 else None

    def message(self, topic: str, payload: bytes = bytes(16), properties: bytes = b"", **flags: Any) -> bytes:
        flags.setdefault("qos", self.run.qos)
        return raw_mqtt.publish(topic, payload, self.new_id(), properties=self.properties(properties), **flags)

    def start_subscribe(self, filters: Sequence[str], qos: int | None = None) -> None:
        options, identifier, packet_id = self.run.qos if qos is None else qos, b"", self.new_id()
        if self.run.variant.options:
            options |= RETAIN_AS_PUBLISHED | (0 if filters[0].startswith("$share/") else NO_LOCAL)
            identifier = b"\x0b" + raw_mqtt.variable_integer(packet_id)
        self.send(raw_mqtt.subscribe(*filters, qos=options, packet_id=packet_id, properties=self.properties(identifier)))

    def subscribe(self, filters: Sequence[str], qos: int | None = None) -> Client:
        for start in range(0, len(filters), FILTERS_PER_PACKET):
            self.start_subscribe(filters[start : start + FILTERS_PER_PACKET], qos)
            self.run.expect(SUBACK)
        return self

    def unsubscribe(self, topic_filter: str) -> None:
        head = self.new_id().to_bytes(2) + raw_mqtt.property_list(self.properties())
        self.send(raw_mqtt.packet(UNSUBSCRIBE, head + raw_mqtt.string(topic_filter)))
        self.run.expect(UNSUBACK)

    def publish(self, topics: Sequence[str], receivers: int = 1, batch: int = 100, **options: Any) -> None:
        """Waits until each batch is acknowledged and delivered, so that both brokers see the same pattern."""
        qos = options.get("qos", self.run.qos)
        # Mosquitto's Receive Maximum.
        batch = min(batch, 20) if qos == 2 else batch
        for start in range(0, len(topics), batch):
            some = topics[start : start + batch]
            self.send(b"".join(self.message(topic, **options) for topic in some))
            self.run.expect_acknowledged(qos, len(some))
            self.run.expect(PUBLISH, len(some) * receivers)

    def send(self, data: bytes = b"") -> None:
        self.output += data
        # The next read reports a lost connection.
        with contextlib.suppress(*RETRY_ERRORS, ConnectionError, ssl.SSLEOFError):
            del self.output[: self.socket.send(self.output)]
        if self.is_blocked != bool(self.output) and self.is_polled:
            self.is_blocked = bool(self.output)
            self.run.poll.modify(self.socket, select.EPOLLIN | (select.EPOLLOUT if self.output else 0))

    def receive(self) -> bytes:
        """TLS returns one record at a time."""
        received = b""
        with contextlib.suppress(*RETRY_ERRORS):
            while len(received) < self.read_bytes:
                try:
                    more = self.socket.recv(self.read_bytes)
                except (ConnectionError, ssl.SSLEOFError):
                    more = b""
                if not more and not received:
                    raise ShapeError(f"client {self.client_id} was disconnected")
                received += more
                if not more or not self.run.variant.tls:
                    break
        return received

    def read(self) -> None:
        """Deliveries and their PUBRELs are handled inline, because a broadcast has millions."""
        data, start, answers, messages, releases = self.input + self.receive(), 0, list[bytes](), 0, 0
        size, is_counting = len(data), not self.on_message
        while start + 2 <= size:
            first_byte, body = data[start], start + 2
            end = body + data[start + 1]
            if end - body >= 0x80:
                body, end = raw_mqtt.body_bounds(data, start) or (0, size + 1)
            if end > size:
                break
            if is_counting and first_byte & 0xF0 == PUBLISH:
                messages += 1
                if first_byte & QOS_BITS:
                    packet_id = body + 2 + (data[body] << 8 | data[body + 1])
                    answers += ANSWER_HEADERS[first_byte & QOS_BITS], data[packet_id : packet_id + 2]
            elif first_byte == PUBREL and end - body == 2:
                releases += 1
                answers += PUBCOMP_HEADER, data[body:end]
            else:
                answers.append(self.answer(first_byte, data[body:end]))
            start = end
        for seen in (self.run.seen, self.seen):
            seen[PUBLISH] += messages
            seen[PUBREL & 0xF0] += releases
        self.input = data[start:]
        if joined := b"".join(answers):
            self.send(joined)

    def answer(self, first_byte: int, body: bytes) -> bytes:
        self.run.seen[first_byte & 0xF0] += 1
        self.seen[first_byte & 0xF0] += 1
        if first_byte & 0xF0 == PUBLISH:
            if self.on_message:
                self.on_message(body)
            qos = first_byte >> 1 & 3
            return bytes([PUBACK if qos == 1 else PUBREC, 2]) + raw_mqtt.packet_id_of(body) if qos else b""
        reason = body[-1:] if first_byte == SUBACK else body[2:3]
        if body[1] if first_byte == CONNACK else reason >= b"\x80":
            raise ShapeError(f"rejected with packet {first_byte:#x}: {body[:120]!r}")
        if first_byte in (PUBREC, PUBREL):
            return raw_mqtt.packet(PUBREL if first_byte == PUBREC else PUBCOMP, body[:2])
        return b""

    def close(self) -> None:
        del self.run.clients[self.socket.fileno()]
        self.socket.close()

    def disconnect(self) -> None:
        self.send(raw_mqtt.packet(raw_mqtt.DISCONNECT))
        self.close()

    def stall(self) -> None:
        """Stops reading."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        self.stop_polling()

    def stop_polling(self) -> None:
        self.run.poll.unregister(self.socket)
        self.is_polled = False

    def resume_polling(self) -> None:
        self.run.poll.register(self.socket, select.EPOLLIN)
        self.is_polled, self.is_blocked = True, False
        self.send()
        # TLS may have buffered a part of a record.
        self.read()


class Run:
    """One shape at one size on one broker."""

    def __init__(self, broker: Broker, variant: Variant) -> None:
        self.broker, self.variant, self.qos = broker, variant, int(variant.persistent)
        # The start of generated client IDs.
        self.prefix = "c"
        self.poll, self.opened = select.epoll(), 0
        self.clients: dict[int, Client] = {}
        self.seen, self.awaited = collections.Counter[int](), collections.Counter[int]()
        self.cpu_us, self.peak_mib, self.sampled_at = 0.0, 0.0, 0.0
        # A client may not have read for this long, because one thread serves them all.
        self.longest_pass_s = 0.0

    def open_socket(self, port: int) -> socket.socket:
        return raw_mqtt.Connection(HOST, port, STEP_MAX_S).socket

    def pump(self, timeout_s: float = SAMPLE_INTERVAL_S) -> None:
        started = time.monotonic()
        for descriptor, event in self.poll.poll(timeout_s):
            if event & select.EPOLLOUT:
                self.clients[descriptor].send()
            if event & ~select.EPOLLOUT:
                self.clients[descriptor].read()
        self.longest_pass_s = max(self.longest_pass_s, time.monotonic() - started)
        if time.monotonic() > self.sampled_at + SAMPLE_INTERVAL_S:
            self.peak_mib, self.sampled_at = max(self.peak_mib, self.broker.memory_mib()), time.monotonic()

    def until(self, is_done: Callable[[], bool], progress: Callable[[], str]) -> None:
        deadline, seen = 0.0, -1
        while not is_done():
            if seen != (seen := self.seen.total()):
                deadline = time.monotonic() + STEP_MAX_S
            elif time.monotonic() > deadline:
                raise ShapeError(f"timed out after {progress()}")
            self.pump()

    def expect(self, kind: int, count: int = 1) -> None:
        """Waits until all clients together have received `count` more packets of this kind."""
        total = self.awaited[kind] = self.awaited[kind] + count
        self.until(lambda: self.seen[kind] >= total, lambda: f"{self.seen[kind]} of {total} packets {kind:#x}")

    def expect_acknowledged(self, qos: int, count: int) -> None:
        self.expect(PUBACK if qos == 1 else PUBCOMP, count if qos else 0)

    def connect(self, count: int, *, is_kept: bool = False, client_id: str = "", **options: Any) -> list[Client]:
        options = {"version": 5 if self.variant.options else 4} | options
        options |= {"is_clean": False, "properties": SESSION_EXPIRY} if is_kept else {}
        clients = []
        for start in range(0, count, CONCURRENT_LOGINS):
            for _ in range(min(CONCURRENT_LOGINS, count - start)):
                self.opened += 1
                port = self.broker.client_ports[self.opened % len(self.broker.client_ports)]
                clients.append(Client(self, client_id or f"{self.prefix}{self.opened}", port, **options))
            self.expect(CONNACK, len(clients) - start)
        return clients

    def client(self, **options: Any) -> Client:
        return self.connect(1, **options)[0]

    def subscriber(self, *filters: str, qos: int | None = None, **options: Any) -> Client:
        return self.client(is_kept=self.variant.persistent, **options).subscribe(filters, qos)

    def subscribers(
        self, count: int, filters: Callable[[int], list[str]], qos: int | None = None, *, is_kept: bool = False
    ) -> list[Client]:
        clients = self.connect(count, is_kept=is_kept or self.variant.persistent)
        self.subscribe_each(clients, filters, qos)
        return clients

    def subscribe_each(self, clients: list[Client], filters: Callable[[int], list[str]], qos: int | None) -> None:
        """`filters` gives the subscriptions for a client's number."""
        for start in range(0, len(clients), CONCURRENT_LOGINS):
            some = clients[start : start + CONCURRENT_LOGINS]
            for number, client in enumerate(some, start):
                client.start_subscribe(filters(number), qos)
            self.expect(SUBACK, len(some))

    @contextlib.contextmanager
    def measure(self, results: int) -> Iterator[None]:
        """Measures the CPU time of all the broker's threads, including its idle load."""
        time.sleep(0.2)
        before = self.broker.cpu_s()
        yield
        self.cpu_us = (self.broker.cpu_s() - before) / results * 1e6

    def close(self) -> None:
        for client in list(self.clients.values()):
            client.close()
        self.poll.close()
