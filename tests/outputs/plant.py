"""The registry of most cases, with its devices and outputs."""

import base64
import contextlib
import json
import shutil

from clients import PASSWORD, Client
from nodes import Node
from stage import same, until

REGISTRY = "plant-id"
# By their ids, which differ from their names so that neither can pass for the other.
DEVICES = {f"d{number}": f"pump-{number}" for number in range(1, 5)}
OUTPUTS = f"/rookery/v1/spaces/{REGISTRY}/outputs"
COUNTS = ("waiting", "sent", "skipped", "dead", "dropped", "ignored", "ignoredRows", "discarded")


def numbered(numbers):
    return [{"n": number} for number in numbers]


def grouped(pairs):
    """Pairs, such as of device and number, as a list of the second for each of the first."""
    found = {}
    for key, value in pairs:
        found.setdefault(key, []).append(value)
    return found


def without_repeats(arrivals):
    return list(dict.fromkeys(arrivals))


def payload_of(letter):
    """The command line shows it as a text if it is one."""
    message = letter["message"]
    is_text = "payload_base64" not in message
    return message.get("payload", "").encode() if is_text else base64.b64decode(message["payload_base64"])


class Plant:
    def __init__(self, stage, node=None):
        self.stage, self.node, self.clients = stage, node or Node(stage).up(), {}
        passwords = stage.passwords(PASSWORD)
        devices = [
            {"id": it, "name": name, "labels": {"hall": "north"}, "passwords": passwords}
            for it, name in DEVICES.items()
        ]
        self.registry = {"id": REGISTRY, "name": "plant", "passwords": passwords, "devices": devices}
        self.node.run("apply", "-f", self.fleet())

    def fleet(self, **outputs):
        """A fleet file with these outputs."""
        listed = {"outputs": [{"name": name, **keys} for name, keys in outputs.items()]} if outputs else {}
        text = json.dumps({"registries": [self.registry | listed]}, indent=1)
        return self.stage.file(f"fleet-{next(self.stage.numbers)}.yaml", text)

    def apply(self, **outputs):
        return self.node.json("apply", "-f", self.fleet(**outputs))

    def connect(self, login, node=None, **options):
        return Client(self.stage, (node or self.node).ports["mqtt"], login, **options)

    def client(self, login="d1"):
        """The same one each time."""
        if login not in self.clients:
            self.clients[login] = self.connect(login)
        return self.clients[login]

    def publish_from_all(self, numbers):
        """The devices take turns, so that batches have messages of several."""
        packets = [(it, it.send(payload)) for payload in numbered(numbers) for it in map(self.client, DEVICES)]
        for device, sent in grouped(packets).items():
            device.confirm(sent)

    @contextlib.contextmanager
    def paused(self):
        """What is published meanwhile is sent as a backlog."""
        self.node.run("output", "pause", "out")
        yield
        self.node.run("output", "resume", "out")

    def snapshot_disk(self):
        self.restart_after_copying(self.node.data, self.stage.folder / "snapshot")

    def restore_disk(self):
        self.restart_after_copying(self.stage.folder / "snapshot", self.node.data)

    def restart_after_copying(self, source, destination):
        self.node.stop()
        shutil.rmtree(destination, ignore_errors=True)
        shutil.copytree(source, destination)
        self.clients = {}
        self.node.up()

    def status(self, name="out"):
        """Empty while the node cannot tell all of it."""
        code, output = self.node.rest("GET", f"{OUTPUTS}/{name}")
        assert code in (200, 503), output
        status = output.get("status", {})
        if code != 200 or status.get("silentPartitions") or status.get("silentNodes"):
            return {}
        return {"problem": ""} | status | {key: int(status.get(key, 0)) for key in COUNTS}

    def until_status(self, name="out", **expected):
        def fitting():
            status = self.status(name)
            return expected.items() <= status.items() and status

        return until(fitting, lambda: f"{name} has {expected}, but it has {self.status(name)}")

    def until_problem(self, words, name="out"):
        until(lambda: words in self.status(name).get("problem", ""), lambda: f"{words!r} in {self.status(name)}")

    def dead_letters(self, name="out"):
        return self.node.json("output", "dead", "list", name)


def check_arrivals(target, expected):
    """The target gets just these numbers of each device, in order. Only PostgreSQL promises to have none twice."""
    count = sum(map(len, expected.values()))
    arrivals = []

    def are_complete():
        arrivals[:] = target.arrivals()
        return len(set(arrivals)) >= count

    until(are_complete, lambda: f"{count} messages, not {len(set(arrivals))}")
    same(grouped(arrivals if target.is_exactly_once else without_repeats(arrivals)), expected)
    return arrivals
