"""An MQTT 5 client without a thread, for cases that must know exactly what has arrived."""

import select

import raw_mqtt
from clients import PASSWORD
from raw_mqtt import DISCONNECT, PUBACK, PUBLISH, SUBACK, packet
from stage import HOST, PATIENCE_S

NOT_AUTHORIZED = 0x87
SESSION_EXPIRY = b"\x11" + (3600).to_bytes(4)


def after_properties(data):
    """`data` starts with a property list."""
    return data[raw_mqtt.body_bounds(b"\0" + data)[1] - 1 :]


class SteppedClient(raw_mqtt.Connection):
    """`received` has the topic and text of each message. `connack` is the reason code."""

    def __init__(self, port, login, client_id="", *, password=PASSWORD, is_kept=False, resumes=False, will=None):
        super().__init__(HOST, port, PATIENCE_S)
        self.received, self.last_answers = [], []
        options = {"is_clean": not resumes, "properties": SESSION_EXPIRY if is_kept else b"", "will": will}
        self.send(raw_mqtt.connect(client_id, login, password, version=5, **options))
        self.connack = self.read_packet()[1][1]

    def step(self):
        """Reads one packet, and acknowledges a message. Returns any other packet."""
        first, body = self.read_packet()
        if first >> 4 != PUBLISH >> 4:
            return first, body
        end = 2 + int.from_bytes(body[:2])
        has_id = bool(first & 6)
        self.received.append((body[2:end].decode(), after_properties(body[end + 2 * has_id :]).decode()))
        if has_id:
            self.send(raw_mqtt.puback(body))
        return None

    def answer(self, expected):
        while not (found := self.step()):
            pass
        assert found[0] == expected, found
        return found[1]

    def subscribe(self, *filters, qos=1):
        """Returns whether each filter is granted."""
        self.send(raw_mqtt.subscribe(*filters, qos=qos, properties=b""))
        self.last_answers = [self.answer(SUBACK)]
        return [code < 0x80 for code in self.last_answers[0][-len(filters) :]]

    def publish_all(self, messages, *, retain=False):
        """Returns whether each message is accepted. Any rejection must be for lack of permission."""
        self.last_answers = []
        for start in range(0, len(messages), 10):
            batch = messages[start : start + 10]
            packets = [raw_mqtt.publish(it[0], it[1].encode(), at + 1, properties=b"") for at, it in enumerate(batch)]
            self.send(*(bytes([it[0] | retain]) + it[1:] for it in packets))
            self.last_answers += sorted(self.answer(PUBACK) for _ in batch)
        codes = [it[2] if it[2:] else 0 for it in self.last_answers]
        assert set(codes) <= {0, 0x10, NOT_AUTHORIZED}, self.last_answers
        return [code < 0x80 for code in codes]

    def publish(self, topic, text="x", **options):
        return self.publish_all([(topic, text)], **options)[0]

    def poll(self, wait_s=0.0):
        """Reads what has arrived, after waiting up to `wait_s` for the first packet."""
        while select.select([self.socket], [], [], wait_s)[0]:
            found, wait_s = self.step(), 0
            assert not found, found

    def take_through(self, *texts):
        """Waits for messages with these texts. Returns all that was received, and forgets it."""
        while missing := set(texts) - {text for _, text in self.received}:
            assert select.select([self.socket], [], [], PATIENCE_S)[0], f"{missing} not in {self.received}"
            self.poll()
        taken, self.received = self.received, []
        return taken

    def close(self):
        """Returns when the server has closed the connection, and so has read all acknowledgements."""
        self.send(packet(DISCONNECT))
        while self.receive():
            pass
        self.socket.close()
