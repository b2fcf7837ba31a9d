"""An MQTT client without a thread, for tests that must control or know exactly which packets are exchanged."""

import collections
import dataclasses
import select
import struct

import raw_mqtt
from clients import ACCEPTED, NOT_AUTHORIZED, PASSWORD
from raw_mqtt import (
    CONNACK,
    DISCONNECT,
    PINGREQ,
    PINGRESP,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    SUBACK,
)
from stage import HOST, PATIENCE_S, same, until

SESSION_EXPIRY = b"\x11" + (3600).to_bytes(4)
NO_MATCHING_SUBSCRIBERS = 0x10


@dataclasses.dataclass
class Packet:
    """`kind` is a constant of `raw_mqtt`. `text` is the payload without padding."""

    kind: int
    id: int
    qos: int = 0
    text: str = ""
    topic: str = ""
    body: bytes = dataclasses.field(default=b"", compare=False)


class RawClient(raw_mqtt.Connection):
    """Connects once, with a keep-alive of 0. `tls` is an `SSLContext`, and `options` are those of `raw_mqtt.connect`.

    With `auto_ack`, the messages that arrive before an awaited response are acknowledged and added to `received`.
    Otherwise they stay unread, and the client sends only what the test tells it to.
    """

    def __init__(self, port, login, client_id="", *, password=PASSWORD, version=4, auto_ack=False, tls=None, **options):
        super().__init__(HOST, port, PATIENCE_S)
        if tls:
            self.socket = tls.wrap_socket(self.socket)
        self.client_id, self.version, self.auto_ack = client_id, version, auto_ack
        self.unread, self.received, self.last_answers = collections.deque(), [], []
        self.send(raw_mqtt.connect(client_id, login, password, version=version, **options))
        self.connack = self.expect(CONNACK).body[1]

    @classmethod
    def connected(cls, node, login, client_id="", *, is_kept=False, **options):
        """Retries until the node accepts the client."""

        def attempt():
            try:
                client = cls(node.ports["mqtts" if options.get("tls") else "mqtt"], login, client_id, is_clean=not is_kept, **options)
            except (raw_mqtt.ClosedError, ConnectionResetError):
                return None
            node.stage.enter_context(client.socket)
            return client.connack == ACCEPTED and client

        return until(attempt, f"{login} is accepted")

    @classmethod
    def recording(cls, port, login, client_id="", *, is_kept=False, resumes=False, **options):
        """An MQTT 5 client with `auto_ack`."""
        session = {"is_clean": not resumes, "properties": SESSION_EXPIRY if is_kept else b""}
        return cls(port, login, client_id, version=5, auto_ack=True, **session, **options)

    def properties(self, encoded=b""):
        return encoded if self.version == 5 else None

    def read_packet(self):
        return self.unread.popleft() if self.unread else super().read_packet()

    def is_readable(self, wait_s=0):
        return bool(self.unread or select.select([self.socket], [], [], wait_s)[0])

    def next(self):
        return self.decode(*self.read_packet())

    def decode(self, first_byte, body):
        if first_byte & 0xF0 != PUBLISH:
            return Packet(first_byte, int.from_bytes(body[:2]), body=body)
        qos, topic_end = first_byte >> 1 & 3, 2 + int.from_bytes(body[:2])
        id_end = topic_end + (2 if qos else 0)
        # The length of the properties is encoded like the length that follows a packet's first byte.
        start = raw_mqtt.body_bounds(body, id_end - 1)[1] if self.version == 5 else id_end
        topic, text = body[2:topic_end].decode(), body[start:].decode().rstrip()
        return Packet(PUBLISH, int.from_bytes(body[topic_end:id_end]), qos, text, topic)

    def available(self):
        """The packets that have already arrived."""
        while self.is_readable():
            yield self.next()

    def expect(self, kind):
        """The next packet of this kind."""
        skipped = []
        while (raw := self.read_packet())[0] >> 4 != kind >> 4:
            if self.auto_ack:
                self.record(self.decode(*raw))
            else:
                skipped.append(raw)
        self.unread.extendleft(reversed(skipped))
        return self.decode(*raw)

    def message_id(self):
        """Receives a PUBLISH, and returns the bytes of its packet ID."""
        return raw_mqtt.packet_id_of(self.read_packet()[1])

    def acknowledged_until_closed(self):
        return [int.from_bytes(body[:2]) for _, body in iter(self.receive, None)]

    def send_ack(self, kind, packet_id, reason=b""):
        self.send(raw_mqtt.packet(kind, packet_id.to_bytes(2) + reason))

    def answer(self, packet, reason=b""):
        if packet.kind == PUBREL:
            self.send_ack(PUBCOMP, packet.id)
        elif packet.qos:
            self.send_ack(PUBACK if packet.qos == 1 else PUBREC, packet.id, reason)

    def record(self, packet):
        assert packet.kind == PUBLISH, packet
        self.received.append((packet.topic, packet.text))
        self.answer(packet)

    def step(self):
        """Records the next message."""
        self.record(self.next())

    def poll(self, wait_s=0):
        """Records the messages that have arrived, after waiting up to `wait_s` for the first."""
        if self.is_readable(wait_s):
            for packet in self.available():
                self.record(packet)

    def take(self, count):
        """Acknowledges the next messages, and returns their texts."""
        texts = []
        while len(texts) < count:
            self.answer(packet := self.next())
            if packet.kind == PUBLISH:
                texts.append(packet.text)
        return texts

    def take_through(self, *texts):
        """Waits for messages with these texts. Returns and clears `received`."""
        while missing := set(texts) - {text for _, text in self.received}:
            assert self.is_readable(PATIENCE_S), f"{missing} not in {self.received}"
            self.poll()
        taken, self.received = self.received, []
        return taken

    def try_subscribe(self, *filters, qos=1):
        """Returns whether each filter is granted."""
        self.send(raw_mqtt.subscribe(*filters, qos=qos, packet_id=0xFFFF, properties=self.properties()))
        self.last_answers = [self.expect(SUBACK).body]
        return [code < 0x80 for code in self.last_answers[0][-len(filters) :]]

    def subscribe(self, topic_filter, qos=1):
        self.try_subscribe(topic_filter, qos=qos)
        same(self.last_answers[0][-1], qos)
        return self

    def message(self, packet_id, topic, payload=b"x", *, expiry_s=None, **flags):
        """Encodes a PUBLISH."""
        properties = self.properties(struct.pack(">BI", 2, expiry_s) if expiry_s else b"")
        return raw_mqtt.publish(topic, payload, packet_id, properties=properties, **flags)

    def start_publish(self, topic, text, packet_id, qos=1, *, size=0, **options):
        """Pads the text to `size` bytes."""
        self.send(self.message(packet_id, topic, text.ljust(size).encode(), qos=qos, **options))

    def release(self, packet_id):
        self.send_ack(PUBREL, packet_id)
        same(self.expect(PUBCOMP).id, packet_id)

    def publish_all(self, messages, qos=1, *, window=10, **options):
        """Completes an exchange for each topic and text, with packet IDs from 1. Returns whether each is accepted.

        Any rejection must be for lack of permission.
        """
        self.last_answers = []
        for start in range(0, len(messages), window):
            batch = list(enumerate(messages[start : start + window], 1))
            for packet_id, (topic, text, *_) in batch:
                self.start_publish(topic, text, packet_id, qos, **options)
            for packet_id, _ in batch:
                response = self.expect(PUBACK if qos == 1 else PUBREC)
                same(response.id, packet_id)
                self.last_answers.append(response.body)
                if qos == 2:
                    self.release(packet_id)
        codes = [int.from_bytes(it[2:3]) for it in self.last_answers]
        assert set(codes) <= {ACCEPTED, NO_MATCHING_SUBSCRIBERS, NOT_AUTHORIZED}, self.last_answers
        return [code < 0x80 for code in codes]

    def publish(self, topic, texts, qos=1, **options):
        assert all(self.publish_all([(topic, it) for it in texts], qos, window=50, **options)), self.last_answers

    def try_publish(self, topic, text="x", **options):
        return self.publish_all([(topic, text)], **options)[0]

    def drop(self):
        """Closes the connection without a DISCONNECT, once the server has handled everything that was sent."""
        self.send(raw_mqtt.packet(PINGREQ))
        self.expect(PINGRESP)
        self.socket.close()

    def leave(self):
        """Sends a DISCONNECT. Returns when the server has closed the connection, and so has read everything."""
        self.send(raw_mqtt.packet(DISCONNECT))
        while self.receive():
            pass
        self.socket.close()
