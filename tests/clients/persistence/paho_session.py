"""Paho with a persistent session. Reads the plan (JSON, made by persistence.rs) from standard input."""

import json
import queue
import sys

import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

PATIENCE_S = 60
PLAN = json.load(sys.stdin)


class Client:
    """One connection of a persistent session, which acknowledges only when it is told to."""

    def __init__(self, client_id):
        level = PLAN["protocol_level"]
        session = {} if level == 5 else {"clean_session": False}
        self.paho = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, protocol=level, manual_ack=True, **session)
        self.paho.tls_set(ca_certs=PLAN["ca"])
        self.paho.username_pw_set(PLAN["id"], PLAN["password"])
        self.answers, self.messages = queue.Queue(), queue.Queue()
        self.paho.on_connect = lambda _client, _data, flags, _reason, _properties: self.answers.put(flags)
        self.paho.on_subscribe = lambda _client, _data, _id, reasons, _properties: self.answers.put(reasons)
        self.paho.on_disconnect = lambda *_: self.answers.put("disconnected")
        self.paho.on_message = lambda _client, _data, message: self.messages.put(message)
        properties = Properties(PacketTypes.CONNECT)
        properties.SessionExpiryInterval = 3600
        session = {"clean_start": False, "properties": properties} if level == 5 else {}
        self.paho.connect("localhost", PLAN["port"], **session)
        self.paho.loop_start()
        self.session_present = self.answers.get(timeout=PATIENCE_S).session_present

    def subscribe(self, topic_filter, qos=1):
        self.paho.subscribe(topic_filter, qos=qos)
        assert self.answers.get(timeout=PATIENCE_S)[0].value == qos

    def publish(self, text, qos=1):
        sent = self.paho.publish("plant/1", text, qos=qos)
        sent.wait_for_publish(PATIENCE_S)
        assert sent.is_published()

    def expect(self, text, *, again=False, acknowledge=True):
        message = self.messages.get(timeout=PATIENCE_S)
        assert (message.payload.decode(), bool(message.dup)) == (text, again), (message.payload, message.dup)
        if acknowledge:
            self.paho.ack(message.mid, message.qos)

    def leave(self):
        self.paho.disconnect()
        assert self.answers.get(timeout=PATIENCE_S) == "disconnected"
        self.paho.loop_stop()
