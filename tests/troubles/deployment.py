"""Three nodes with default settings, and two teams that use every feature. Each team has a folder and a registry."""

import contextlib
import itertools
import json
import threading

import raw_mqtt
from clients import ACCEPTED, PASSWORD
from isolation import Isolation
from nodes import cluster, until_whole
from raw_client import SESSION_EXPIRY, RawClient
from receiver import Receiver
from rest import OK, Api

# How long one step of a job may take.
STEP_S = 15
DEVICES = ("meter", "lock", "boiler", "camera", "victim", "sleeper")


class Deployment:
    """Jobs use `entry`, `restarting` restarts during each trouble, and troubles of a node hit `sick`."""

    def __init__(self, stage, disk_mib=None):
        if disk_mib:
            isolation = Isolation(stage)
            for name in ("n1", "n2", "n3"):
                isolation.disk(stage.folder / name, disk_mib)
        self.stage, self.nodes = stage, cluster(stage)
        self.entry, self.restarting, self.sick = self.nodes
        self.troubled, self.other = self.teams = [Team(self.entry, name) for name in ("red", "blue")]
        until_whole(self.nodes)

    @contextlib.contextmanager
    def repeating(self, step, threads=1):
        """Meanwhile each thread repeats `step(number)`, which may lose its connection."""
        is_over, errors = threading.Event(), []

        def repeat(number):
            try:
                while not is_over.is_set():
                    try:
                        step(number)
                    except OSError:
                        is_over.wait(0.5)
            except Exception as error:
                errors.append(error)
                raise

        running = [threading.Thread(target=repeat, args=[it], daemon=True) for it in range(threads)]
        for thread in running:
            thread.start()
        try:
            yield is_over
        finally:
            is_over.set()
        for thread in running:
            thread.join()
        assert not errors, errors[0]


class Team:
    """A registry with an archive, an alarm rule, an authenticator, a rollout and a backend that is mostly offline."""

    def __init__(self, node, name):
        self.node, self.name, self.stage, self.numbers = node, name, node.stage, itertools.count()
        self.events = f"$devices/{name}-meter/events/reading"
        self.acknowledged, self.consumed = set(), set()
        self.archive = Receiver(self.stage)
        self.logins = Receiver(self.stage, lambda _: (200, {}, b'{"result": "allow"}'))
        login = {"passwords": self.stage.passwords(PASSWORD)}
        devices = [{"id": self.id(it), "name": it} | login for it in DEVICES]
        outputs = [
            self.archive.output(name="archive", format="raw", topics=["$devices/+/events/#", "$devices/+/state/#"]),
            {"name": "too-hot", "topics": ["$devices/+/events/boiler"], "alarm": {"raise": "json.?celsius > 80"}},
        ]
        registry = {"id": name, "name": name, "folder": name, "silent_after": "1h", "mailbox": "1h"}
        registry |= login | {"devices": devices, "outputs": outputs}
        authenticator = {"name": name, "url": self.logins.url, "registry": name, "admit": "any"}
        fleet = {"registries": [registry], "authenticators": [authenticator | {"username_prefix": f"guest-{name}-"}]}
        node.run("apply", "-f", self.stage.file(f"{name}.json", json.dumps(fleet)))
        self.token = node.token("--grant", f"{name}=editor")
        rollout = {"name": "update", "spec": {"where": 'device.name == "sleeper"', "config": {"version": 2}}}
        self.request("POST", f"registries/{name}/rollouts", rollout)
        with self.backend() as backend:
            backend.subscribe(f"$share/ingest/{self.events}")

    def id(self, device):
        return f"{self.name}-{device}"

    def unique(self):
        return f"{self.name}-{next(self.numbers)}"

    def request(self, *request, **query):
        """One request on a new connection, which must succeed."""
        api = Api(self.node, self.token, STEP_S)
        with contextlib.closing(api.connection):
            answer = api.once(*request, **query)
        assert answer and answer[0] == OK, f"{request[:2]}: {api.trouble}"
        return json.loads(answer[1])

    @contextlib.contextmanager
    def client(self, username, client_id="", *, node=None, is_kept=False, **options):
        """An MQTT 5 client, which must be accepted."""
        session = {"is_clean": not is_kept, "properties": SESSION_EXPIRY if is_kept else b""}
        client = RawClient((node or self.node).ports["mqtt"], username, client_id, version=5, **session, **options)
        with client.socket:
            client.socket.settimeout(STEP_S)
            assert client.connack == ACCEPTED, f"{username} gets CONNACK {client.connack:#x}"
            yield client
            with contextlib.suppress(OSError):
                client.send(raw_mqtt.packet(raw_mqtt.DISCONNECT))

    def device(self, name, *arguments, **options):
        return self.client(self.id(name), *arguments, **options)

    def backend(self):
        return self.client(self.name, "backend", is_kept=True)

    def archived(self):
        return {request.body.decode() for request in self.archive.accepted()}


def is_accepted(client, topic, text):
    """Publishes with QoS 1."""
    client.start_publish(topic, text, 1)
    return int.from_bytes(client.expect(raw_mqtt.PUBACK).body[2:3]) < 0x80
