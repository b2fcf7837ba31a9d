"""Which clients are offered MQTT 5 topic aliases."""

import itertools

import raw_mqtt
from clients import PASSWORD
from fleet_calls import Fleet
from nodes import Node
from raw_client import SESSION_EXPIRY, RawClient
from stage import HOST, PATIENCE_S, same

TOPIC_ALIAS_MAXIMUM, FIRST_ALIAS = 0x22, b"\x23\x00\x01"


def only_clients_that_never_resend_get_aliases(stage):
    """Paho for Java resent its messages with the aliases of a broken connection, and lost them."""
    for stated in (None, 10, 3, 0):
        settings = {} if stated is None else {"ROOKERY_LIMITS__TOPIC_ALIASES_MAX": str(stated)}
        node = Fleet(stage, Node(stage, f"n{stated}", settings=settings).up()).node
        RawClient.connected(node, "d1").leave()
        for is_clean, properties in itertools.product((True, False), (b"", SESSION_EXPIRY)):
            client = raw_mqtt.Connection(HOST, node.ports["mqtt"], PATIENCE_S)
            client.send(raw_mqtt.connect("meter", "d1", PASSWORD, version=5, is_clean=is_clean, properties=properties))
            # The maximum is the last property, and absent if it is 0.
            connack = client.skip_to(raw_mqtt.CONNACK)
            offered = int.from_bytes(connack[-2:]) if connack[-3] == TOPIC_ALIAS_MAXIMUM else 0
            same(offered, 10 * (is_clean and not properties) if stated is None else stated)
            for topic in ("$me/device/events", ""):
                client.send(raw_mqtt.publish(topic, b"1", properties=FIRST_ALIAS))
                assert int.from_bytes(client.skip_to(raw_mqtt.PUBACK)[2:3]) < 0x80
            client.socket.close()
        node.stop()
