"""An MQTT client for cases that control flags, packet IDs and which packets share a TCP segment."""

import raw_mqtt
from clients import PASSWORD
from raw_mqtt import CONNECT, PUBACK, PUBLISH, PUBREC, SUBSCRIBE, packet, string
from stage import HOST, PATIENCE_S, same, until

__all__ = ["CONNECT", "PUBACK", "PUBLISH", "PUBREC", "SUBSCRIBE", "RawClient", "packet", "string"]


class RawClient(raw_mqtt.Connection):
    """Its keep-alive is 0. `version` is the protocol level, and `properties` are those of CONNECT."""

    def __init__(self, node, login, *, version=4, client_id="", is_kept=False, properties=b""):
        self.properties = b"" if version == 5 else None
        # For packets that a case builds by hand.
        self.no_properties = raw_mqtt.property_list(self.properties)
        options = {"version": version, "is_clean": not is_kept, "properties": properties}

        def connects():
            raw_mqtt.Connection.__init__(self, HOST, node.ports["mqtt"], PATIENCE_S)
            node.stage.enter_context(self.socket)
            self.send(raw_mqtt.connect(client_id, login, PASSWORD, **options))
            answer = self.receive()
            return answer and answer[1][1] == 0

        until(connects, f"{login} is accepted")

    def subscribe(self, topic):
        self.send(raw_mqtt.subscribe(topic, properties=self.properties))
        same(self.read_packet()[1][-1], 1)

    def message(self, packet_id, topic, payload=b"x", *, qos=1, dup=False):
        """Encodes a PUBLISH."""
        return raw_mqtt.publish(topic, payload, packet_id, qos=qos, dup=dup, properties=self.properties)

    def message_id(self):
        """Receives a PUBLISH, and returns the bytes of its packet ID."""
        return raw_mqtt.packet_id_of(self.read_packet()[1])

    def acknowledged_until_closed(self):
        return [int.from_bytes(body[:2]) for _, body in iter(self.receive, None)]
