"""Nodes with acknowledged data in every kind of file, and the ways to damage a file."""

import os
import random
import re

from clients import PASSWORD, Client
from nodes import until_whole
from stage import same, until

SESSIONS = [f"sleeper-{number}" for number in range(12)]
BATCH = 5
LARGE = bytes(250_000)


def middle_of(path):
    """Logs are padded with zeros, which hold no data."""
    return len(path.read_bytes().rstrip(b"\0")) // 2


def empty(path):
    os.truncate(path, 0)


def truncate(path):
    os.truncate(path, middle_of(path))


def flip_bit(path, at=None):
    at = middle_of(path) if at is None else at
    with path.open("r+b") as file:
        byte = os.pread(file.fileno(), 1, at) or b"\0"
        os.pwrite(file.fileno(), bytes([byte[0] ^ 1]), at)


def delete(path):
    path.unlink()


def metric(node, name):
    found = re.search(rf"^rookery_{name} (\S+)$", node.metrics(), re.MULTILINE)
    return float(found[1]) if found else 0


def files(node, pattern):
    """Oldest first."""
    return sorted((it for it in node.data.glob(pattern) if it.is_file()), key=lambda it: (len(it.name), it))


def is_healthy(node):
    return node.attempt("cluster", "status").returncode == 0


def until_status_names(asked, damaged, path):
    def complaint():
        ended = asked.attempt("cluster", "status")
        return ended.stdout + ended.stderr if ended.returncode else ""

    def is_named():
        lines = complaint().replace(str(path), "FILE").splitlines()
        return any("FILE" in line and damaged.name in line for line in lines)

    until(is_named, lambda: f"status names {path}: {complaint()}")


def payload(session, number):
    return f"{number} ".encode() + random.Random(f"{session} {number}").randbytes(4000)


class StoredData:
    """One batch of messages is in the tables and one is in the log. The catalog has tables and a snapshot."""

    def __init__(self, stage, nodes):
        self.stage = stage
        self.nodes = nodes
        self.batches = 0
        self.login = nodes[0].json("broker", "create", "home", "--password", PASSWORD)["id"]
        for session in SESSIONS:
            self.connect(nodes[0], session).subscribe(f"to/{session}").paho.disconnect()
        self.until_healthy()
        self.publish_batch()
        self.fill_tables()
        for node in nodes:
            node.run("node", "snapshot")
        self.publish_batch()

    def connect(self, node, session=None):
        return Client(self.stage, node.ports["mqtt"], self.login, client_id=session, is_kept=bool(session))

    def until_healthy(self):
        if len(self.nodes) > 1:
            until_whole(self.nodes)
        until(lambda: is_healthy(self.nodes[0]), lambda: self.nodes[0].attempt("cluster", "status"))

    def publish_batch(self):
        client = self.connect(self.nodes[0])
        for number in range(self.batches * BATCH, (self.batches + 1) * BATCH):
            client.confirm([client.send(payload(it, number), f"to/{it}") for it in SESSIONS])
        self.batches += 1
        client.publish(self.batches, topic="batches", retain=True)
        client.paho.disconnect()

    def fill_tables(self, session="passing"):
        """Passes enough data through both logs that their oldest entries exist only in tables."""
        oldest = [files(node, "raft/queues/log/*")[0] for node in self.nodes]
        client = self.connect(self.nodes[0], session).subscribe(session)
        client.publish(*[LARGE] * 36, b"", topic="large", retain=True)
        for count in range(1, 10):
            client.publish(*[LARGE] * 4, topic=session)
            until(lambda count=count: len(client.received) >= 4 * count, "the messages are consumed")
        client.paho.disconnect()
        until(lambda: not any(it.exists() for it in oldest), "a checkpoint replaces the first segment")

    def count_missing(self, node):
        """Consumes all queues. The catalog must be complete, and each queue in order and able to take new messages."""
        publisher = self.connect(node).subscribe("batches")
        publisher.until_heard("batches", str(self.batches).encode())
        publisher.confirm([publisher.send(b"end", f"to/{session}") for session in SESSIONS])
        publisher.paho.disconnect()
        missing = 0
        for session in SESSIONS:
            client = self.connect(node, session)
            client.until_heard(f"to/{session}", b"end")
            client.paho.disconnect()
            received = [content for _, content in client.heard()[:-1]]
            sent = [payload(session, number) for number in range(self.batches * BATCH)]
            same(received, [it for it in sent if it in received])
            missing += len(sent) - len(received)
        return missing
