"""A registry with issuers or authenticators, and Paho clients that connect to it."""

import json

from node_files import read_if_present
from nodes import Node
from paho.mqtt import client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from stage import HOST, PATIENCE_S, same, until

REGISTRY, AUDIENCE, PASSWORD = "plant", "plant-devices", "L0calPasswordOfTheTests"
# Paho reports the return codes of MQTT 3.1.1 as these MQTT 5 reason codes too.
ACCEPTED, BAD_LOGIN, NOT_AUTHORIZED, UNAVAILABLE, BANNED, MAXIMUM_CONNECT_TIME = 0, 0x86, 0x87, 0x88, 0x8A, 0xA0


def issuer(provider, *bindings, **settings):
    """Each binding has only the keys that differ from one that creates devices."""
    usual = {"audience": AUDIENCE, "registry": REGISTRY, "admit": "any"}
    return {"name": "company", "url": provider.url, "mqtt": [usual | it for it in bindings or [{}]]} | settings


class MqttClient:
    """Connects once, over TLS. A client with a `session` has a persistent one under that client ID."""

    def __init__(self, node, password, username="ignored", *, version=5, transport="tcp", session=None, will=None):
        self.connack, self.disconnect, self.received, self.answers = None, None, [], {}
        protocol = paho.MQTTv5 if version == 5 else paho.MQTTv311
        options = {"protocol": protocol, "transport": transport, "reconnect_on_failure": False}
        self.paho = paho.Client(paho.CallbackAPIVersion.VERSION2, session or "", **options)
        self.paho.tls_set(node.data / "pki/ca.pem")
        self.paho.username_pw_set(username, password)
        if will:
            self.paho.will_set(will, b"offline", 1)
        self.paho.on_connect = lambda _client, _data, _flags, reason, _: setattr(self, "connack", reason.value)
        self.paho.on_disconnect = self.on_disconnect
        self.paho.on_message = lambda _client, _data, message: self.received.append(message.payload)
        self.paho.on_publish = lambda _client, _data, mid, reason, _: self.answers.update({mid: reason})
        self.paho.on_subscribe = lambda _client, _data, mid, reasons, _: self.answers.update({mid: reasons[0]})
        properties = Properties(PacketTypes.CONNECT)
        properties.SessionExpiryInterval = 3600
        persistence = {"clean_start": False, "properties": properties} if session else {}
        self.paho.connect(HOST, node.ports["mqtts"], keepalive=PATIENCE_S, **persistence)
        while self.connack is None and self.paho.loop(1) == paho.MQTT_ERR_SUCCESS:
            pass
        if self.connack == ACCEPTED:
            self.paho.loop_start()
            node.stage.callback(self.paho.disconnect)

    def on_disconnect(self, _client, _data, _flags, reason, _properties):
        if self.disconnect is None:
            self.disconnect = reason.value

    def succeeded(self, packet):
        until(lambda: packet in self.answers or self.disconnect is not None, "the packet is acknowledged")
        return packet in self.answers and not self.answers[packet].is_failure

    def publish(self, topic="$me/device/events", payload=b"reading", retain=False):
        return self.succeeded(self.paho.publish(topic, payload, 1, retain).mid)

    def subscribe(self, topic):
        return self.succeeded(self.paho.subscribe(topic, 1)[1])

    def until_received(self, payload):
        until(lambda: payload in self.received, lambda: f"{payload} in {self.received}")

    def until_disconnected(self):
        until(lambda: self.disconnect is not None, "the server closes the connection")
        return self.disconnect


class MqttFleet:
    """The device `local` has a password, and `listed` has no credentials."""

    def __init__(self, stage, node=None, **sources):
        self.stage, self.node, self.secrets = stage, node or Node(stage).up(), set()
        passwords = {"main": stage.secret(PASSWORD)}
        topics = ["users/{name}/#", "sites/{label.site}/#"]
        devices = [{"id": "local-id", "name": "local", "passwords": passwords}, {"name": "listed"}]
        self.registry = {"id": REGISTRY, "name": REGISTRY, "passwords": passwords, "devices": devices}
        self.registry["rules"] = [{"publish": topics, "subscribe": topics}]
        self.apply(registries=[self.registry], **sources)

    def apply(self, *options, **content):
        self.node.run("apply", "-f", self.stage.file("fleet.yaml", json.dumps(content)), *options)

    def get(self, path):
        def attempt():
            status, body = self.node.rest("GET", f"/rookery/v1/{path}")
            assert status in (200, 503), body
            return status == 200 and [body]

        return until(attempt, f"a response to {path}")[0]

    def devices(self):
        return {it["name"]: {"labels": {}} | it for it in self.get("devices")["devices"]}

    def warnings(self):
        return [it["kind"] for it in self.get("warnings").get("warnings", [])]

    def attempt(self, expected, password, username="ignored", node=None, **options):
        """Retries while a starved node is unavailable."""
        self.secrets.add(password)

        def answered():
            client = MqttClient(node or self.node, password, username, **options)
            return (client.connack == expected or client.connack not in (None, UNAVAILABLE)) and client

        client = until(answered, self.rejections)
        assert client.connack == expected, f"CONNACK {client.connack:#x}, not {expected:#x}: {self.rejections()[:1]}"
        return client

    def connect(self, *login, **options):
        return self.attempt(ACCEPTED, *login, **options)

    def rejections(self):
        return self.get("refusedClients").get("clients", [])

    def check_rejected(self, code, connack, *login, **options):
        self.attempt(connack, *login, **options)
        newest = self.rejections()[0]
        same(newest["code"], f"refused-{code}")
        assert newest["problem"] and newest["remedy"], newest
        return newest

    def until_diagnosed(self, name, text):
        def diagnosis():
            return " ".join(self.node.attempt("device", "why", name).stdout.split())

        until(lambda: text in diagnosis(), diagnosis)

    def check_no_secret_leaked(self):
        """In the node's log, its data directory with the connection and audit logs, or the API."""
        files = [self.node.log, *(it for it in self.node.data.rglob("*") if it.is_file())]
        texts = [self.node.run("export"), self.node.metrics(), json.dumps(self.rejections())]
        for content in [*map(read_if_present, files), *(it.encode() for it in texts)]:
            for secret in self.secrets:
                assert secret[-40:].encode() not in content and secret[:100].encode() not in content, secret
