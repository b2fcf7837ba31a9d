"""An MQTT client that does one thing at a time."""

import struct

from nodes import PORTS
from rolling import connect, packet, receive, text

PUBLISH, PUBACK, SUBACK, PINGRESP = 0x30, 0x40, 0x90, 0xD0


class Client:
    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer

    @classmethod
    async def connected(cls, login, node=0):
        return cls(*await connect(PORTS["mqtt"] + node, "", login, keep_alive=0))

    async def subscribe(self, *filters):
        self.writer.write(packet(0x82, b"\0\1" + b"".join(text(one) + b"\1" for one in filters)))
        assert await receive(self.reader) == (SUBACK, b"\0\1" + b"\1" * len(filters))

    async def publish(self, topics, payload, retain=False):
        """With QoS 1 to all topics at once; returns when all are acknowledged."""
        bodies = [text(topic) + struct.pack("!H", number) + payload.encode() for number, topic in enumerate(topics, 1)]
        self.writer.write(b"".join(packet(PUBLISH | 2 | retain, body) for body in bodies))
        for _ in bodies:
            assert (await receive(self.reader))[0] == PUBACK

    async def message(self):
        """Topic, payload and RETAIN of the next message."""
        kind, body = await receive(self.reader)
        assert kind & ~1 == PUBLISH | 2, kind
        end = 2 + int.from_bytes(body[:2], "big")
        self.writer.write(packet(PUBACK, body[end : end + 2]))
        return body[2:end].decode(), body[end + 2 :].decode(), bool(kind & 1)

    async def ping(self):
        self.writer.write(packet(0xC0, b""))
        assert (await receive(self.reader))[0] == PINGRESP
