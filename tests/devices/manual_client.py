"""A persistent MQTT session that sends only what a test tells it to, so that it can break the protocol's rules."""

import collections
import select
import struct

import raw_mqtt
from clients import PASSWORD
from stage import HOST, PATIENCE_S, same, until

CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK, PINGRESP, DISCONNECT = 2, 3, 4, 5, 6, 7, 9, 13, 14
Packet = collections.namedtuple("Packet", "kind id qos text", defaults=(0, 0, ""))


class ManualClient:
    """`window` and `packet_max` are the Receive Maximum and Maximum Packet Size of MQTT 5."""

    def __init__(self, node, login, client_id, version=3, *, window=65535, packet_max=1 << 20):
        self.client_id, self.version = client_id, version
        limits = struct.pack(">BIBHBI", 0x11, 3600, 0x21, window, 0x27, packet_max)
        options = {"version": max(version, 4), "is_clean": False, "properties": limits}
        connect = raw_mqtt.connect(client_id, login, PASSWORD, **options)
        until(lambda: self.connect(node, connect), f"{client_id} is accepted")

    def connect(self, node, packet):
        self.connection = raw_mqtt.Connection(HOST, node.ports["mqtt"], PATIENCE_S)
        self.socket = node.stage.enter_context(self.connection.socket)
        self.unread = collections.deque()
        self.socket.sendall(packet)
        try:
            # The second byte of a CONNACK is its return code.
            return self.expect(CONNACK).id & 0xFF == 0
        except ConnectionError:
            return False

    def properties(self, encoded=b""):
        return encoded if self.version == 5 else None

    def read_packet(self):
        first_byte, body = self.connection.read_packet()
        kind, qos, number = first_byte >> 4, first_byte >> 1 & 3, int.from_bytes(body[:2])
        if kind != PUBLISH:
            return Packet(kind, number)
        body = body[2 + number :]
        identifier, body = (int.from_bytes(body[:2]), body[2:]) if qos else (0, body)
        payload = body[1 + body[0] :] if self.version == 5 else body
        return Packet(kind, identifier, qos, payload.decode().rstrip())

    def next(self):
        return self.unread.popleft() if self.unread else self.read_packet()

    def available(self):
        """The packets that have already arrived."""
        while self.unread or select.select([self.socket], [], [], 0)[0]:
            yield self.next()

    def expect(self, kind):
        """The next packet of this kind. Other packets stay unread."""
        found = next((it for it in self.unread if it.kind == kind), None)
        if found:
            self.unread.remove(found)
            return found
        while (found := self.read_packet()).kind != kind:
            self.unread.append(found)
        return found

    def send(self, kind, identifier, reason=b""):
        self.socket.sendall(raw_mqtt.packet(kind << 4 | 2 * (kind == PUBREL), struct.pack(">H", identifier) + reason))

    def answer(self, packet, reason=b""):
        if packet.kind == PUBREL:
            self.send(PUBCOMP, packet.id)
        elif packet.qos:
            self.send(PUBACK if packet.qos == 1 else PUBREC, packet.id, reason)

    def take(self, count):
        """Acknowledges the next messages, and returns their payloads."""
        texts = []
        while len(texts) < count:
            self.answer(packet := self.next())
            if packet.kind == PUBLISH:
                texts.append(packet.text)
        return texts

    def subscribe(self, topic_filter, qos=1):
        self.socket.sendall(raw_mqtt.subscribe(topic_filter, qos=qos, packet_id=0xFFFF, properties=self.properties()))
        self.expect(SUBACK)
        return self

    def start_publish(self, topic, text, identifier, qos=1, *, dup=False, expiry_s=None, size=0):
        properties = self.properties(struct.pack(">BI", 2, expiry_s) if expiry_s else b"")
        payload = text.ljust(size).encode()
        self.socket.sendall(raw_mqtt.publish(topic, payload, identifier, qos=qos, dup=dup, properties=properties))

    def release(self, identifier):
        self.send(PUBREL, identifier)
        same(self.expect(PUBCOMP).id, identifier)

    def publish(self, topic, texts, qos=1, **options):
        """Completes the exchanges of all messages, using the identifiers from 1 on."""
        for start in range(0, len(texts), 50):
            batch = list(enumerate(texts[start : start + 50], 1))
            for identifier, text in batch:
                self.start_publish(topic, text, identifier, qos, **options)
            for identifier, _ in batch:
                same(self.expect(PUBACK if qos == 1 else PUBREC).id, identifier)
                if qos == 2:
                    self.release(identifier)

    def ping(self):
        """Returns once the server has handled everything that was sent before."""
        self.socket.sendall(raw_mqtt.packet(raw_mqtt.PINGREQ))
        self.expect(PINGRESP)

    def close(self):
        """Without DISCONNECT."""
        self.ping()
        self.socket.close()
