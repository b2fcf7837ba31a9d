"""The MQTT codec and blocking client of the Python tests and load tools.

Use this module where a test must control the bytes, or a load tool must be cheap. It encodes whatever it is given, so
that tests can also send invalid packets.
"""

import asyncio
import socket

# The first byte of each packet. PUBLISH adds its flags.
CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = 0x10, 0x20, 0x30, 0x40, 0x50, 0x62, 0x70
SUBSCRIBE, SUBACK, PINGREQ, PINGRESP, DISCONNECT = 0x82, 0x90, 0xC0, 0xD0, 0xE0

# The first byte and the body of a packet.
Packet = tuple[int, bytes]


def variable_integer(value: int) -> bytes:
    encoded = bytearray()
    while value > 127:
        encoded.append(value & 127 | 128)
        value >>= 7
    return bytes([*encoded, value])


def string(text: str) -> bytes:
    encoded = text.encode()
    return len(encoded).to_bytes(2) + encoded


def property_list(encoded: bytes | None) -> bytes:
    """`None` stands for MQTT 3.1.1, which has no properties."""
    return b"" if encoded is None else variable_integer(len(encoded)) + encoded


def packet(first_byte: int, body: bytes = b"") -> bytes:
    return bytes([first_byte]) + variable_integer(len(body)) + body


def connect(
    client_id: str = "",
    username: str | None = None,
    password: str | None = None,
    *,
    version: int = 4,
    is_clean: bool = True,
    keep_alive_s: int = 0,
    properties: bytes = b"",
    will: tuple[str, str] | None = None,
    will_qos: int = 0,
    retains_will: bool = False,
) -> bytes:
    """`version` is the protocol level. `will` is the topic and payload of a last will."""
    flags = (username is not None) << 7 | (password is not None) << 6 | bool(will) << 2 | is_clean << 1
    flags |= retains_will << 5 | will_qos << 3
    header = string("MQTT") + bytes([version, flags]) + keep_alive_s.to_bytes(2)
    body = header + property_list(properties if version == 5 else None) + string(client_id)
    if will:
        body += property_list(b"" if version == 5 else None) + b"".join(map(string, will))
    return packet(CONNECT, body + b"".join(string(it) for it in (username, password) if it is not None))


def subscribe(*filters: str, qos: int = 1, packet_id: int = 1, properties: bytes | None = None) -> bytes:
    requests = b"".join(string(it) + bytes([qos]) for it in filters)
    return packet(SUBSCRIBE, packet_id.to_bytes(2) + property_list(properties) + requests)


def publish(
    topic: str,
    payload: bytes,
    packet_id: int = 1,
    *,
    qos: int = 1,
    dup: bool = False,
    retain: bool = False,
    properties: bytes | None = None,
) -> bytes:
    header = string(topic) + (packet_id.to_bytes(2) if qos else b"") + property_list(properties)
    return packet(PUBLISH | dup << 3 | qos << 1 | retain, header + payload)


def packet_id_of(publish_body: bytes) -> bytes:
    """The encoded packet ID of a PUBLISH with QoS 1 or 2."""
    end_of_topic = 2 + int.from_bytes(publish_body[:2])
    return publish_body[end_of_topic : end_of_topic + 2]


def puback(publish_body: bytes) -> bytes:
    return packet(PUBACK, packet_id_of(publish_body))


def body_bounds(data: bytes, start: int = 0) -> tuple[int, int] | None:
    """Where the body of the packet at `start` begins and ends, or `None` if `data` ends within the fixed header."""
    length = 0
    for index, byte in enumerate(data[start + 1 : start + 5]):
        length |= (byte & 127) << 7 * index
        if byte < 128:
            return start + index + 2, start + index + 2 + length
    return None


def split_packet(data: bytes) -> tuple[int, bytes, bytes] | None:
    """The first byte and body of the first packet, and the remaining bytes. `None` if that packet is incomplete."""
    bounds = body_bounds(data)
    if not bounds or len(data) < bounds[1]:
        return None
    return data[0], data[bounds[0] : bounds[1]], data[bounds[1] :]


async def read_packet_async(reader: asyncio.StreamReader) -> Packet:
    header = await reader.readexactly(2)
    while not (bounds := body_bounds(header)):
        header += await reader.readexactly(1)
    return header[0], await reader.readexactly(bounds[1] - bounds[0])


class ClosedError(ConnectionError):
    """The server has closed the connection without a reset."""


class Connection:
    """A plain TCP connection. It never reads ahead, so `select` on its socket tells whether a packet has arrived."""

    def __init__(self, host: str, port: int, timeout_s: float) -> None:
        self.socket = socket.create_connection((host, port), timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, *packets: bytes) -> None:
        """Sends the packets in one write."""
        self.socket.sendall(b"".join(packets))

    def read_exactly(self, count: int) -> bytes:
        data = bytearray()
        while len(data) < count:
            if not (more := self.socket.recv(count - len(data))):
                raise ClosedError("the server has closed the connection")
            data += more
        return bytes(data)

    def read_packet(self) -> Packet:
        header = self.read_exactly(2)
        while not (bounds := body_bounds(header)):
            header += self.read_exactly(1)
        return header[0], self.read_exactly(bounds[1] - bounds[0])

    def receive(self) -> Packet | None:
        """The next packet, or `None` at the end of the connection."""
        try:
            return self.read_packet()
        except ClosedError:
            return None

    def skip_to(self, first_byte: int) -> bytes:
        """Discards packets of other types, and returns the body of the next one of this type."""
        while (found := self.read_packet())[0] >> 4 != first_byte >> 4:
            pass
        return found[1]
