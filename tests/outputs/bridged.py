"""Broker namespaces that are connected by bridges."""

import json

from clients import PASSWORD, Client
from stage import HOST


class Namespace:
    """A broker namespace with at most one bridge, which has the namespace's name."""

    def __init__(self, node, name):
        self.stage, self.node, self.name = node.stage, node, name
        self.apply()

    def apply(self, **keys):
        broker = {"id": self.name, "name": self.name, "passwords": self.stage.passwords(PASSWORD)} | keys
        self.node.run("apply", "-f", self.stage.file("namespace.yaml", json.dumps({"brokers": [broker]})))

    def bridge(self, output, **keys):
        self.apply(outputs=[{"name": self.name, "topics": []} | output | keys])

    def output(self, **keys):
        """The settings of a bridge to this namespace."""
        login = {"username": self.name, "password": self.stage.secret(PASSWORD)}
        return {"mqtt": {"url": f"mqtt://{HOST}:{self.node.ports['mqtt']}", **login, **keys}}

    def connect(self):
        return Client(self.stage, self.node.ports["mqtt"], self.name)

    def counts(self, *keys):
        status = self.node.json("output", "get", self.name)["status"]
        return [int(status.get(key, 0)) for key in keys]
