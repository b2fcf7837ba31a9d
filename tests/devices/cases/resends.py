"""What client libraries resend, or expect to be resent, after a broken link."""

import raw_mqtt
from fleet_calls import Fleet
from plant import REGISTRY
from raw_client import RawClient
from raw_mqtt import DISCONNECT, PUBACK, PUBREC
from stage import same

EVENTS, DUP = "$me/device/events", 0x08
TOPIC_NAME_INVALID, IMPLEMENTATION_SPECIFIC_ERROR, PROTOCOL_ERROR = 0x90, 0x83, 0x82


def nobody_gets_stuck(stage):
    fleet = Fleet(stage)
    commands_keep_their_packet_ids(fleet)
    invalid_messages_are_rejected_when_resent(fleet)


def commands_keep_their_packet_ids(fleet):
    """coreMQTT keeps a record for each unacknowledged packet ID, and went deaf after ten broken links."""
    for number in range(20):
        fleet.send(b"%d" % number)
    attempts = []
    for _ in range(2):
        device = RawClient.connected(fleet.node, "d1", "firmware", is_kept=True)
        if not attempts:
            device.subscribe("$me/device/commands/#")
        # Two commands with the same packet ID would not be in flight together, so look at one at a time.
        first_byte, body = device.read_packet()
        attempts.append((first_byte & DUP, device.decode(first_byte, body)))
        device.drop()
    same(attempts, [(0, attempts[0][1]), (DUP, attempts[0][1])])
    device = RawClient.connected(fleet.node, "d1", "firmware", is_kept=True)
    same(device.take(20), [str(number) for number in range(20)])


def invalid_messages_are_rejected_when_resent(fleet):
    """Paho for Java resends a message with the topic alias of its previous connection, and was locked out."""
    backend, alias = fleet.connect(REGISTRY).subscribe("$devices/+/events/#"), b"\x23\x00\x01"
    meter = RawClient.connected(fleet.node, "d2", version=5)
    invalid = [("", alias, TOPIC_NAME_INVALID), ("a\nb", b"", IMPLEMENTATION_SPECIFIC_ERROR)]
    for topic, properties, code in invalid:
        for qos, answer in ((1, PUBACK), (2, PUBREC)):
            meter.send(raw_mqtt.publish(topic, b"lost", 7, qos=qos, dup=True, properties=properties))
            same(meter.expect(answer).body[2], code)
    meter.send(raw_mqtt.publish("", b"lost", 8, properties=alias))
    same(meter.expect(DISCONNECT).body[0], PROTOCOL_ERROR)

    old = RawClient.connected(fleet.node, "d3", "old", is_kept=True)
    old.send(raw_mqtt.publish(f"{EVENTS}/#", b"lost", 1, dup=True), raw_mqtt.publish(EVENTS, b"next", 2))
    same([old.expect(PUBACK).id for _ in range(2)], [1, 2])
    backend.until_got(b"next")
