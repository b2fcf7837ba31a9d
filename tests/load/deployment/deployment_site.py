"""One cluster with the registry `plant`, its connected devices, and the driver that makes them report."""

import contextlib
import dataclasses
import datetime
import http.client
import json
import random
import ssl
import threading
import time
import uuid
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import nodes
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from deployment_clients import PASSWORD, Client, Clients, Login
from stage import HOST, PATIENCE_S, Stage, cheap_hash

OWNERS, USERS = 300, 50
READINGS = ("$devices/+/events/#", "$devices/+/state")
READING = b'{"celsius":%.1f,"humidity":48.25,"bar":1.02,"battery":3.61,"rssi":-71,"door":false,"firmware":"2.1.7"}'
# Stands for a device's retained custom topic in `Load.topics`.
RETAINED = "retained"
# An API connection is opened again after this pause, before the node would close it.
IDLE_MAX_S = 4
PEM = serialization.Encoding.PEM


@dataclasses.dataclass(frozen=True)
class SiteOptions:
    nodes: int
    devices: int
    qos: int
    # MQTT 3.1.1 with passwords, instead of MQTT 5 with TLS and client certificates.
    is_plain: bool
    settings: dict[str, str]


@dataclasses.dataclass
class Task:
    rate: float
    act: Callable[[], object]
    # A Poisson process, instead of even distances.
    is_random: bool = True


@dataclasses.dataclass
class Load:
    """What the ingredients of a mix have asked for."""

    # Messages per second.
    rate: float
    # The topics of one report, below `$me/device/`.
    topics: list[str] = dataclasses.field(default_factory=lambda: ["events/env"])
    state_share: float = 0
    hot_share: float = 0
    tasks: list[Task] = dataclasses.field(default_factory=list)
    outputs: list[dict[str, Any]] = dataclasses.field(default_factory=list)
    # Undoes the ingredients after the measurement.
    cleanup: contextlib.ExitStack = dataclasses.field(default_factory=contextlib.ExitStack)


class Site:
    def __init__(self, stage: Stage, options: SiteOptions) -> None:
        self.stage, self.options, self.random, self.load = stage, options, random.Random(1), Load(0)
        if options.nodes > 1:
            self.nodes: list[nodes.Node] = nodes.cluster(stage, long_lease=True, settings=options.settings)
        else:
            self.nodes = [nodes.Node(stage, settings=options.settings).up()]
        self.clients = stage.enter_context(contextlib.closing(Clients(4 if options.is_plain else 5)))
        self.callers, self.caller = stage.enter_context(ThreadPoolExecutor(4)), threading.local()
        self.requests: list[Future[object]] = []
        self.tls: dict[str, ssl.SSLContext] = {}
        self.names = [f"d{number}" for number in range(options.devices)]
        self.enroll()
        own = ("$me/device/commands/#", "$me/device/config")
        self.devices = self.clients.connect(self.login(name, number, own) for number, name in enumerate(self.names))
        self.backend = self.connect_backend()
        # The first output creates the partitions, whose idle load then belongs to every mix.
        self.add_outputs([{"name": "first", "topics": ["$devices/+/events/none"], "alarm": {"raise": "false"}}])
        if options.nodes > 1:
            nodes.until_whole(self.nodes)
        self.load.cleanup.close()

    def enroll(self) -> None:
        password = {"passwords": {"main": {"hash": cheap_hash(PASSWORD)}}}
        devices = [
            {"id": name, "name": name, "labels": {"owner": f"u{number % OWNERS}", "site": f"s{number % 50}"}}
            | (password if self.options.is_plain else {"certificates": [{"pem": self.certify(name)}]})
            for number, name in enumerate(self.names)
        ]
        users = [{"id": f"u{number}", "name": f"u{number}", "type": "user", **password} for number in range(USERS)]
        self.apply(devices=devices + users, **password)

    def certify(self, name: str) -> str:
        key, subject = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(f"CN={name}")
        now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
        builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, now - day, now + 999 * day)
        pem: str = builder.sign(key, hashes.SHA256()).public_bytes(PEM).decode()
        key_pem = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()
        # The nodes run on loopback, and only their cost is of interest.
        tls = self.tls[name] = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        tls.load_cert_chain(self.stage.file("client.pem", pem + key_pem))
        return pem

    def login(self, username: str, number: int, filters: Sequence[str] = (), **options: Any) -> Login:
        """`number` selects the node."""
        ports, tls = self.nodes[number % len(self.nodes)].ports, self.tls.get(username)
        return Login(username, ports["mqtts" if tls else "mqtt"], filters, tls=tls, **options)

    def connect_backend(self) -> Client:
        return self.clients.connect([self.login("plant", 0, READINGS)])[0]

    def apply(self, **keys: object) -> None:
        fleet = {"registries": [{"id": "plant", "name": "plant", **keys}]}
        self.nodes[0].run("apply", "-f", self.stage.file("fleet.json", json.dumps(fleet)))

    def add_outputs(self, outputs: list[dict[str, Any]]) -> None:
        # `apply` does not bring back a name that was deleted through the API.
        named = [output | {"name": f"{output['name']}-{next(self.stage.numbers)}"} for output in outputs]
        self.apply(outputs=named)
        for output in named:
            self.load.cleanup.callback(self.rest, "DELETE", f"spaces/plant/outputs/{output['name']}?discard=true")

    def rest(self, method: str, path: str, body: object = None) -> None:
        """Each thread keeps its connection, as an SDK does."""
        if time.monotonic() > getattr(self.caller, "used_at", -IDLE_MAX_S) + IDLE_MAX_S:
            first = self.nodes[0]
            trust = ssl.create_default_context(cafile=first.data / "pki/ca.pem")
            self.caller.web = http.client.HTTPSConnection(HOST, first.ports["api"], context=trust, timeout=PATIENCE_S)
        headers = {"authorization": f"Bearer {nodes.TOKEN}"}
        headers |= {"idempotency-key": str(uuid.uuid4())} if path.endswith(":call") else {}
        path = path if path.startswith("/") else f"/rookery/v1/{path}"
        self.caller.web.request(method, path, None if body is None else json.dumps(body), headers)
        response = self.caller.web.getresponse()
        content, self.caller.used_at = response.read(), time.monotonic()
        if response.status != 200:
            raise ConnectionError(f"{method} {path}: {response.status} {content[:200]!r}")

    def add_requests(self, rate: float, request: Callable[[], object], is_random: bool = True) -> None:
        """The requests run on other threads, so that the devices need not wait for them."""
        self.load.tasks.append(Task(rate, lambda: self.requests.append(self.callers.submit(request)), is_random))

    def steady_device(self) -> str:
        """One that never reconnects."""
        return self.random.choice(self.names[::2])

    def reading(self) -> bytes:
        return READING % (95 if self.random.random() < self.load.hot_share else self.random.uniform(18, 25))

    def report(self, device: Client | None = None) -> None:
        if (device := device or self.random.choice(self.devices)).is_ready:
            for topic in ["state"] if self.random.random() < self.load.state_share else self.load.topics:
                name = f"dt/{device.login.username}/status" if topic == RETAINED else f"$me/device/{topic}"
                device.publish(name, self.reading(), self.options.qos, retain=topic == RETAINED)

    def drive(self, seconds: float) -> float:
        """Runs the load until everything is answered. Returns the reports per turn, which rise on a busy machine."""
        reporting = Task(self.load.rate / len(self.load.topics), self.report)
        tasks = [task for task in (reporting, *self.load.tasks) if task.rate > 0]
        began, reports, turns = time.monotonic(), 0, 0
        due = [began + (self.random.expovariate(task.rate) if task.is_random else 0) for task in tasks]
        while (now := time.monotonic()) < began + seconds:
            before = reports
            for position, task in enumerate(tasks):
                while due[position] <= now:
                    task.act()
                    due[position] += self.random.expovariate(task.rate) if task.is_random else 1 / task.rate
                    reports += task is reporting
            turns += reports > before
            self.clients.pump(max(0, min([began + seconds, *due]) - time.monotonic()))
        self.clients.until(lambda: not self.clients.unacknowledged and all(it.done() for it in self.requests), "all answers")
        while self.requests:
            self.requests.pop().result()
        return reports / max(turns, 1)

    def warm_up(self) -> None:
        """The setup of a mix has invalidated the routes, so each device reports once."""
        for device in self.devices:
            self.report(device)
            self.clients.until(lambda: self.clients.unacknowledged < 200, "a PUBACK")
        self.drive(1)
