"""Clients of both versions of MQTT, with a password or a certificate, that can be told when to acknowledge."""

import contextlib
import socket
import ssl

from clients import PASSWORD, Client
from paho.mqtt import client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from stage import HOST, PATIENCE_S, same, until

ACCEPTED, SERVER_UNAVAILABLE, BAD_LOGIN, NOT_AUTHORIZED = 0, 3, 4, 5
# Paho reports the codes of MQTT 3.1.1 as the reasons of MQTT 5, which has one of its own for a client that is banned.
CONNACKS = {0: ACCEPTED, 0x88: SERVER_UNAVAILABLE, 0x86: BAD_LOGIN, 0x87: NOT_AUTHORIZED, 0x8A: NOT_AUTHORIZED}
VERSIONS = (3, 5)


def made(client_id, version, is_kept, **options):
    """A client of paho that never connects again."""
    speech = {"protocol": paho.MQTTv5} if version == 5 else {"clean_session": not is_kept}
    return paho.Client(paho.CallbackAPIVersion.VERSION2, client_id, reconnect_on_failure=False, **speech, **options)


def session(version, is_kept, **limits):
    """The further arguments of `connect`."""
    if version != 5:
        return {}
    properties = Properties(PacketTypes.CONNECT)
    for name, value in {"SessionExpiryInterval": 3600 if is_kept else 0, **limits}.items():
        setattr(properties, name, value)
    return {"clean_start": not is_kept, "properties": properties}


class Peer(Client):
    """`login` is an id or a certificate. `connack` is `None` if the connection ends without one.

    One that `withholds` acknowledges only when it is told to. `limits` are properties of CONNECT.
    """

    def __init__(self, node, login, *, version=3, is_kept=False, client_id=None, withholds=False, **limits):
        self.login, self.received, self.answers, self.subscriptions = login, [], {}, []
        self.connack, self.has_ended, self.is_resumed, self.is_early = None, False, False, False
        self.paho = made(client_id or f"peer-{next(node.stage.numbers)}", version, is_kept, manual_ack=withholds)
        if isinstance(login, str):
            self.paho.username_pw_set(login, PASSWORD)
        else:
            trust = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
            trust.load_cert_chain(login.file, login.key_file)
            self.paho.tls_set_context(trust)
        self.paho.on_connect, self.paho.on_message = self.on_connect, self.on_message
        self.paho.on_disconnect = lambda *_: setattr(self, "has_ended", True)
        self.paho.on_publish = lambda _client, _data, mid, reason, _properties: self.answers.update({mid: reason})
        self.paho.on_subscribe = lambda _client, _data, _mid, reasons, _properties: self.subscriptions.extend(reasons)
        port = node.ports["mqtt" if isinstance(login, str) else "mqtts"]
        self.paho.connect(HOST, port, keepalive=PATIENCE_S, **session(version, is_kept, **limits))
        while self.connack is None and not self.has_ended and self.paho.loop(1) == paho.MQTT_ERR_SUCCESS:
            pass
        if self.connack == ACCEPTED:
            self.paho.loop_start()
            node.stage.callback(self.paho.disconnect)

    def on_connect(self, _client, _data, flags, reason, _properties):
        self.is_resumed, self.connack = flags.session_present, CONNACKS.get(reason.value, reason.value)

    def on_message(self, _client, _data, message):
        self.is_early |= not self.subscriptions
        self.received.append(message)

    def subscribe(self, *topics, qos=1):
        """In one packet."""
        before = len(self.subscriptions)
        self.paho.subscribe([(topic, qos) for topic in topics])
        until(lambda: len(self.subscriptions) >= before + len(topics), f"the subscription to {topics} is answered")
        same([it.value for it in self.subscriptions[before:]], [qos] * len(topics))
        return self

    def payloads(self):
        return [payload for _, payload in self.heard()]

    def message(self, payload):
        """The first with this payload, when it is there."""
        until(lambda: payload in self.payloads(), lambda: f"{payload!r:.100} among {self.heard()[-10:]!r:.1000}")
        return self.received[self.payloads().index(payload)]

    def until_got(self, *payloads):
        """It gets just these, so whatever would have come before the last is absent."""
        self.message(payloads[-1])
        same(self.payloads(), list(payloads))

    def acknowledge(self, payload):
        self.paho.ack(self.message(payload).mid, 1)

    def verdict_on(self, *message, **options):
        """The reason of the PUBACK for a message, or `None` if the connection ends instead."""
        packet = self.send(*message, **options)
        until(lambda: packet in self.answers or self.has_ended, "the message is answered")
        return self.answers[packet].value if packet in self.answers else None

    def until_ended(self):
        until(lambda: self.has_ended, f"the connection of {self.login} ends")

    def leave(self):
        self.paho.disconnect()
        self.paho.loop_stop()

    def drop(self):
        """Without DISCONNECT."""
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self.paho.socket(), socket.SHUT_RDWR)
        self.until_ended()


def answered(node, login, **options):
    """A client whose CONNECT has got a verdict. A starved node may give none at first."""

    def attempt():
        peer = Peer(node, login, **options)
        return peer.connack not in (None, SERVER_UNAVAILABLE) and peer

    return until(attempt, f"{login} is answered")


def connected(node, login, **options):
    peer = answered(node, login, **options)
    assert peer.connack == ACCEPTED, f"{login} gets CONNACK {peer.connack}"
    return peer
