"""A Paho client that runs in its own thread. To control single packets, use `raw_client`."""

import contextlib
import json
import socket

from paho.mqtt import client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from stage import HOST, PATIENCE_S, same, until

PASSWORD = "Passw0rdOfTheTests"
# Paho reports the return codes of MQTT 3.1.1 as these MQTT 5 reason codes too.
ACCEPTED, BAD_LOGIN, NOT_AUTHORIZED, UNAVAILABLE, BANNED, MAXIMUM_CONNECT_TIME = 0, 0x86, 0x87, 0x88, 0x8A, 0xA0


def properties(packet_type=PacketTypes.PUBLISH, **values):
    result = Properties(packet_type)
    for name, value in values.items():
        setattr(result, name, value)
    return result


def new_paho(client_id, version, is_kept, *, reconnects=False, **options):
    options |= {"protocol": paho.MQTTv5} if version == 5 else {"clean_session": not is_kept}
    return paho.Client(paho.CallbackAPIVersion.VERSION2, client_id, reconnect_on_failure=reconnects, **options)


def session_options(version, is_kept, **limits):
    """The keyword arguments of Paho's `connect`."""
    values = {"SessionExpiryInterval": 3600 if is_kept else 0} | limits
    return {"clean_start": not is_kept, "properties": properties(PacketTypes.CONNECT, **values)} if version == 5 else {}


class Client:
    """By default, the server must accept the client, which reconnects only if its session `is_kept`.

    With `once`, the client never reconnects, and the test checks `connack`, which is `None` if none arrived. A client
    that `withholds` acknowledges only when told to. `tls` is an SSL context, and `limits` are properties of CONNECT.
    """

    def __init__(
        self,
        stage,
        port,
        login,
        *,
        password=PASSWORD,
        client_id=None,
        version=5,
        is_kept=False,
        once=False,
        withholds=False,
        retain_as_published=True,
        will=None,
        tls=None,
        transport="tcp",
        **limits,
    ):
        self.login, self.received, self.answers, self.subscriptions = login, [], {}, []
        self.connack, self.disconnect_reason, self.is_resumed, self.is_early = None, None, False, False
        self.retain_as_published = retain_as_published and version == 5
        client_id = f"{login}-{next(stage.numbers)}" if client_id is None else client_id
        self.reconnects = is_kept and not once
        options = {"reconnects": self.reconnects, "manual_ack": withholds, "transport": transport}
        self.paho = new_paho(client_id, version, is_kept, **options)
        self.paho.reconnect_delay_set(1, 1)
        if login is not None:
            self.paho.username_pw_set(login, password)
        if tls:
            self.paho.tls_set_context(tls)
        if will:
            self.paho.will_set(will, b"offline", 1)
        self.paho.on_connect, self.paho.on_disconnect = self.on_connect, self.on_disconnect
        self.paho.on_message = self.on_message
        self.paho.on_publish = lambda _client, _data, mid, reason, _properties: self.answers.update({mid: reason})
        self.paho.on_subscribe = lambda _client, _data, _mid, reasons, _properties: self.subscriptions.extend(reasons)
        self.paho.connect(HOST, port, keepalive=PATIENCE_S, **session_options(version, is_kept, **limits))
        while once and self.connack is None and not self.has_ended and self.paho.loop(1) == paho.MQTT_ERR_SUCCESS:
            pass
        if once and self.connack != ACCEPTED:
            return
        self.paho.loop_start()
        stage.callback(self.paho.disconnect)
        until(lambda: self.connack is not None, f"{login} gets a CONNACK")
        assert self.connack == ACCEPTED, f"{login} gets CONNACK {self.connack:#x}"

    def on_connect(self, _client, _data, flags, reason, _properties):
        self.is_resumed, self.connack = flags.session_present, reason.value

    def on_disconnect(self, _client, _data, _flags, reason, _properties):
        if self.disconnect_reason is None:
            self.disconnect_reason = reason.value

    def on_message(self, _client, _data, message):
        self.is_early |= not self.subscriptions
        self.received.append(message)

    @property
    def has_ended(self):
        return self.disconnect_reason is not None and not self.reconnects

    def send(self, payload, topic=None, **options):
        """Returns the packet ID at once. A payload that is not bytes is sent as JSON."""
        payload = payload if isinstance(payload, bytes) else json.dumps(payload)
        return self.paho.publish(topic or f"$devices/{self.login}/events", payload, 1, **options).mid

    def is_acknowledged(self, packet):
        return packet in self.answers and not self.answers[packet].is_failure

    def confirm(self, packets):
        until(lambda: all(it in self.answers for it in packets), f"the messages of {self.login} are answered")
        assert all(map(self.is_acknowledged, packets)), {str(self.answers[it]) for it in packets}

    def publish(self, *payloads, topic=None, **options):
        """Returns when all are acknowledged."""
        self.confirm([self.send(payload, topic, **options) for payload in payloads])

    def verdict_on(self, *message, **options):
        """The reason code of the PUBACK for a message, or `None` if the connection ends instead."""
        packet = self.send(*message, **options)
        until(lambda: packet in self.answers or self.has_ended, "the message is answered")
        return self.answers[packet].value if packet in self.answers else None

    def try_publish(self, topic="$me/device/events", payload=b"reading", **options):
        code = self.verdict_on(payload, topic, **options)
        return code is not None and code < 0x80

    def suback_codes(self, topics, qos):
        """Subscribes in one packet."""
        before = len(self.subscriptions)
        options = paho.SubscribeOptions(qos, retainAsPublished=True) if self.retain_as_published else qos
        self.paho.subscribe([(topic, options) for topic in topics])
        until(lambda: len(self.subscriptions) >= before + len(topics), f"the subscription to {topics} is answered")
        return [it.value for it in self.subscriptions[before:]]

    def try_subscribe(self, topic):
        return self.suback_codes([topic], 1)[0] < 0x80

    def subscribe(self, *topics, qos=1):
        same(self.suback_codes(topics, qos), [qos] * len(topics))
        return self

    def heard(self):
        return [(message.topic, message.payload) for message in list(self.received)]

    def payloads(self):
        return [payload for _, payload in self.heard()]

    def until_heard(self, topic, payload):
        until(lambda: (topic, payload) in self.heard(), lambda: f"{topic} {payload} among {self.heard()[-10:]}")

    def message(self, payload):
        """Waits for the first message with this payload, and returns it."""
        until(lambda: payload in self.payloads(), lambda: f"{payload!r:.100} among {self.heard()[-10:]!r:.1000}")
        return self.received[self.payloads().index(payload)]

    def until_got(self, *payloads):
        """Waits for the last payload, and checks that exactly these have arrived."""
        self.message(payloads[-1])
        same(self.payloads(), list(payloads))

    def acknowledge(self, payload):
        self.paho.ack(self.message(payload).mid, 1)

    def until_ended(self):
        """Returns the reason code with which the first connection ended."""
        until(lambda: self.disconnect_reason is not None, f"the connection of {self.login} ends")
        return self.disconnect_reason

    def leave(self):
        self.paho.disconnect()
        self.paho.loop_stop()

    def drop(self):
        """Closes the connection without a DISCONNECT."""
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self.paho.socket(), socket.SHUT_RDWR)
        self.until_ended()
