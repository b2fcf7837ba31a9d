"""The plant of tests/outputs, with the calls for commands, twins and onboarding."""

import base64
import json
import os
import re
import time

from nodes import Node
from peers import connected
from plant import REGISTRY, Plant
from rest import YANDEX, Api, encoded
from stage import succeed, until

COMMANDS = "$devices/d1/commands"
AUTHORITIES = f"registries/{REGISTRY}/authorities"
DEFAULTS = {"done": False, "attempts": 0, "replacedBy": "", "deliveredTime": None}


def with_quotas(stage, **quotas):
    return Node(stage, settings={f"ROOKERY_QUOTAS__{key.upper()}": str(value) for key, value in quotas.items()}).up()


def decoded(command):
    return DEFAULTS | command | {key: base64.b64decode(command.get(key, "")) for key in ("payload", "reply")}


def without_seen(export):
    """An export without the marks that tie it to its cluster."""
    return re.sub(r"(?m)^    seen: .*\n", "", export)


def path_of(command):
    return f"devices/{command['deviceId']}/commands/{command['id']}"


class Fleet(Plant):
    def __init__(self, stage, node=None):
        super().__init__(stage, node)
        self.api = Api(self.node)

    def change(self, *options, **keys):
        """Applies the fleet file with further keys of the registry."""
        self.registry |= keys
        return self.node.json("apply", "-f", self.fleet(), *options)

    def restart(self):
        self.node.stop()
        self.node.up()

    def previous_cli(self, *arguments):
        """Runs a command with the CLI of the previous release, and returns its output."""
        return succeed(os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"], *arguments, env=self.node.variables())

    def restore(self, age_s=0, settings=None):
        """Replaces the node with a new one, from a backup of this age."""
        backup, old = self.stage.folder / "cluster.backup", self.node
        old.run("backup", "create", backup)
        old.stop()
        time.sleep(age_s)
        self.node = Node(self.stage, "restored", settings=settings)
        old.run("backup", "restore", backup, "--to", self.node.data, "--pause-outputs=false")
        self.api = Api(self.node.up())

    def caller(self, **rights):
        """The API with a new token."""
        return Api(self.node, self.api.call("POST", "tokens", rights)["secret"])

    def connect(self, login="d1", node=None, **options):
        return connected(node or self.node, login, **options)

    def listener(self, device="d1", qos=1, **options):
        """A device that takes all its commands."""
        return self.connect(device, **options).subscribe(f"$devices/{device}/commands/#", qos=qos)

    def publish(self, topic, payload, entity=REGISTRY, **message):
        """Through the API. A payload that is not bytes is sent as JSON."""
        payload = payload if isinstance(payload, bytes) else json.dumps(payload).encode()
        message = {"topic": topic, "payload": encoded(payload), "qos": 1} | message
        return self.api.call("POST", "messages:publish", {"entityId": entity, "message": message})

    def report(self, state, device="d1", part=""):
        self.publish(f"$devices/{device}/state/{part}".rstrip("/"), state, device)

    def twin(self, device="d1", **query):
        return {"inSync": False, "configVersion": 0} | self.api.get(f"devices/{device}/twin", **query)

    def patch(self, config, device="d1", **fields):
        return {"inSync": False} | self.api.call("PATCH", f"devices/{device}/twin", {"config": config, **fields})

    def send(self, payload, device="d1", *, idempotency_key=None, **fields):
        headers = {"idempotency-key": idempotency_key or f"call-{next(self.stage.numbers)}"}
        body = {"payload": encoded(payload), **fields}
        return decoded(self.api.call("POST", f"devices/{device}/commands", body, headers))

    def command(self, command, **query):
        return decoded(self.api.get(path_of(command), **query))

    def commands(self, device="d1"):
        return [decoded(it) for it in self.api.get(f"devices/{device}/commands").get("commands", [])]

    def cancel(self, command):
        return decoded(self.api.call("POST", f"{path_of(command)}:cancel"))

    def until_command(self, command, **expected):
        def fitting():
            found = self.command(command)
            return expected.items() <= found.items() and found

        return until(fitting, lambda: f"{expected} in {self.command(command)!r:.1000}")

    def search(self, **query):
        return self.api.get("devices", **query)

    def found(self, **query):
        return [it for page in self.api.pages("devices", "devices", **query) for it in page]

    def names(self, **query):
        return sorted(it["name"] for it in self.found(**query))

    def summary(self, device):
        (found,) = self.found(where=f'device.id == "{device}"')
        return found

    def gauge(self, name):
        """The registry's value of the metric `rookery_registry_NAME`."""
        series = re.escape(f'rookery_registry_{name}{{registry="{REGISTRY}"}}')
        return float(re.search(rf"^{series} (\S+)$", self.node.metrics(), re.MULTILINE)[1])

    def until_online(self, *names):
        until(lambda: self.names(where="online") == list(names), f"just {names} are online")

    def id_of(self, name):
        return self.api.get(f"{YANDEX}/devices:getByName", registryId=REGISTRY, deviceName=name)["id"]

    def create(self, name, **fields):
        body = {"registryId": REGISTRY, "name": name, **fields}
        return self.api.call("POST", f"{YANDEX}/devices", body)["response"]["id"]

    def delete(self, device):
        self.api.call("DELETE", f"{YANDEX}/devices/{device}")

    def trust(self, ca, name="factory", **fields):
        return self.api.call("POST", AUTHORITIES, {"name": name, "certificate": ca.pem, **fields})

    def certificates(self, **query):
        return self.api.get("certificates", **query).get("certificates", [])

    def fingerprints(self, device):
        return sorted(it["fingerprint"] for it in self.certificates(entityId=device))
