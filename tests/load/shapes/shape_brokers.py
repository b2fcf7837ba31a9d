"""The brokers that a shape runs on. Both keep their defaults, except where a comment says why not."""

import dataclasses
import json
import pathlib
import re
from collections.abc import Callable
from typing import Any

from nodes import Node, cluster
from stage import HOST, Server, Stage, installed, listens, succeed

USERNAME, PASSWORD = "lab", "Passw0rdOfTheTests"
MEMORY_LIMIT_MIB = 256
ALL_TOPICS = {"devices": {"type": "service"}, "publish": ["#"], "subscribe": ["#"]}


@dataclasses.dataclass(frozen=True)
class Variant:
    # MQTT 5, with a subscription identifier, No Local and Retain As Published.
    options: bool = False
    # Subscribers have persistent sessions, and QoS 1 is the default.
    persistent: bool = False
    # Clients are a service that a registry's topic rules admit, instead of clients of a broker namespace.
    registry: bool = False
    # Three nodes, which the clients use in turn.
    cluster: bool = False
    # Clients connect with TLS.
    tls: bool = False
    # Another tenant reports states meanwhile. Its CPU time is included.
    neighbor: bool = False
    # Each fsync takes 20 ms.
    slow: bool = False

    @classmethod
    def parse(cls, text: str) -> Variant:
        return cls(**{word: True for word in text.split("+") if word != "plain"})

    def __str__(self) -> str:
        return "+".join(name for name, is_set in dataclasses.asdict(self).items() if is_set) or "plain"


class Broker:
    servers: list[Any]
    ports: list[int]
    # The listeners of a run's clients.
    client_ports: list[int]

    def cpu_s(self) -> float:
        return sum(server.cpu_s() for server in self.servers)

    def memory_mib(self) -> float:
        """The anonymous memory of the largest process, which is what a container's limit cannot reclaim."""
        texts = (pathlib.Path(f"/proc/{server.process.pid}/status").read_text() for server in self.servers)
        return max((int(size) for text in texts for size in re.findall(r"RssAnon:\s*(\d+)", text)), default=0) / 1024


class Mosquitto(Broker):
    def __init__(self, stage: Stage, variant: Variant) -> None:
        port, passwords = stage.port(), stage.file("passwords", f"{USERNAME}:{PASSWORD}\n")
        succeed(installed("mosquitto_passwd", "mosquitto"), "-U", passwords)
        # Rookery also disables Nagle's algorithm, and queues more than Mosquitto's 1,000 messages.
        lines = ["user root", "set_tcp_nodelay true", "max_queued_messages 0", "connection_messages false"]
        lines += [f"password_file {passwords}", f"listener {port} {HOST}"]
        if variant.tls:
            _, certificate, key = stage.certificate()
            lines += [f"certfile {certificate}", f"keyfile {key}"]
        command = [installed("mosquitto", "mosquitto"), "-c", stage.file("mosquitto.conf", "\n".join([*lines, ""]))]
        self.servers, self.ports = [Server(stage, "mosquitto", command)], [port]
        self.client_ports = self.ports
        self.servers[0].start()
        self.servers[0].wait_until(lambda: listens(port))


class Rookery(Broker):
    def __init__(
        self,
        stage: Stage,
        variant: Variant,
        *,
        long_lease: bool = True,
        limit_mib: int = MEMORY_LIMIT_MIB,
        settings: dict[str, str] | None = None,
        new_node: Callable[..., Node] = Node,
    ) -> None:
        settings = (settings or {}) | {"ROOKERY_NODE__MEMORY_BYTES_MAX": f"{limit_mib} MiB"}
        # All clients share one username.
        settings["ROOKERY_QUOTAS__RETAINED_TOPICS_PER_DEVICE_MAX"] = "100000"
        self.stage = stage
        if variant.cluster:
            self.servers = cluster(stage, long_lease=long_lease, settings=settings, new_node=new_node)
        else:
            self.servers = [new_node(stage, settings=settings).up()]
        self.ports = [node.ports["mqtt"] for node in self.servers]
        self.client_ports = [node.ports["mqtts"] for node in self.servers] if variant.tls else self.ports
        self.login = {"id": USERNAME, "name": USERNAME, "passwords": {"main": stage.secret(PASSWORD)}}
        if variant.registry:
            self.apply_registry()
        else:
            self.apply({"brokers": [self.login]})

    def apply(self, fleet: dict[str, Any]) -> None:
        self.servers[0].run("apply", "-f", self.stage.file("fleet.json", json.dumps(fleet)))

    def apply_registry(self, labels: dict[str, str] | None = None, **keys: Any) -> None:
        """`keys` are those of the registry in a fleet file."""
        service = self.login | {"type": "service", "labels": labels or {}}
        self.apply({"registries": [{"id": "site", "name": "site", "rules": [ALL_TOPICS], "devices": [service]} | keys]})
