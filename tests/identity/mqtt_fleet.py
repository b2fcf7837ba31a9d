"""A registry with issuers or authenticators, and Paho clients that connect to it."""

import json
import ssl

from clients import ACCEPTED, UNAVAILABLE, Client
from node_files import read_if_present
from nodes import Node
from stage import same, until

REGISTRY, AUDIENCE, PASSWORD = "plant", "plant-devices", "L0calPasswordOfTheTests"


def issuer(provider, *bindings, **settings):
    """Each binding has only the keys that differ from one that creates devices."""
    usual = {"audience": AUDIENCE, "registry": REGISTRY, "admit": "any"}
    return {"name": "company", "url": provider.url, "mqtt": [usual | it for it in bindings or [{}]]} | settings


def connect_once(node, password, username="ignored", *, session=None, **options):
    """Connects over TLS. A client with a `session` has a persistent one under that client ID."""
    tls = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
    options |= {"client_id": session or "", "is_kept": bool(session)}
    return Client(node.stage, node.ports["mqtts"], username, password=password, tls=tls, once=True, **options)


class MqttFleet:
    """The device `local` has a password, and `listed` has no credentials."""

    def __init__(self, stage, node=None, **sources):
        self.stage, self.node, self.secrets = stage, node or Node(stage).up(), set()
        passwords = stage.passwords(PASSWORD)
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
            client = connect_once(node or self.node, password, username, **options)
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
