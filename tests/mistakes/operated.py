"""A cluster with queued messages and a raised quota, and the steps that an operator takes on its machines."""

import contextlib
import http.client
import json
import re
import signal
import subprocess

from bridged import Namespace
from clients import ACCEPTED
from nodes import Node, start_all
from raw_client import RawClient
from raw_mqtt import PUBACK
from stage import HOST, same, until

QUOTA_VARIABLE, QUOTA = "ROOKERY_QUOTAS__PERMANENT_BYTES_MAX", "123456789"
USERNAME, TOPIC = "site", "orders"
SESSIONS = [f"worker-{number}" for number in range(8)]
PUBACK_WAIT_S = 20


class Machine(Node):
    """`name` names the directory and the log, and stays when the node is renamed."""

    def is_running(self):
        return self.process.poll() is None

    def shut_down(self):
        self.process.send_signal(signal.SIGTERM)
        until(lambda: not self.is_running(), f"{self.name} stops")

    def restart(self):
        self.shut_down()
        self.start()

    def configure_name(self, name):
        self.command[self.command.index("--node-name") + 1] = name

    def node_id(self):
        """The Raft ID in the data directory, or None while the node belongs to no cluster."""
        with contextlib.suppress(FileNotFoundError):
            return json.loads((self.data / "raft/identity.json").read_text())["node_id"]
        return None

    def get(self, path):
        """The response of a REST call, or an empty one if the node cannot answer."""
        with contextlib.suppress(OSError):
            status, body = self.rest("GET", f"/rookery/v1/{path}")
            return body if status == 200 else {}
        return {}

    def has_quota(self):
        return QUOTA in json.dumps(until(lambda: self.get("usage"), f"{self.name} reports its usage"))

    def until_logged(self, text):
        until(lambda: text in self.log.read_text(), f"{self.name} logs {text!r}")

    def mark_to_rejoin(self):
        return self.run("node", "rejoin", "--data-dir", self.data, "--retry", "1")

    def has_old_data(self):
        with contextlib.suppress(FileNotFoundError):
            return (self.data / (self.data / "rejoining").read_text().strip() / "identity.json").exists()
        return False

    def return_to_old_data(self):
        """Runs the command in the log, which does nothing if the node has been admitted meanwhile."""
        self.shut_down()
        command = re.findall(r"To return to it, stop this node, run `([^`\n]+)`", self.log.read_text())[-1]
        subprocess.run(["sh", "-c", command], check=False)
        self.start()

    def is_reported_removed(self):
        """Reads /readyz, which also answers if the node has no catalog to check a token against."""
        connection = http.client.HTTPConnection(HOST, self.ports["ops"], timeout=2)
        with contextlib.suppress(OSError), contextlib.closing(connection):
            connection.request("GET", "/readyz")
            return b"this node was removed from the cluster" in connection.getresponse().read()
        return False

    def join_anew(self):
        """Follows the runbook "A removed node is still running"."""
        self.shut_down()
        (self.data / "raft").rename(self.data / f"raft.old-{next(self.stage.numbers)}")
        self.start()

    def swap_disk(self):
        """Starts a replacement whose configuration lacks the quota. The failed disk is never used again."""
        self.stop()
        self.data.rename(self.stage.folder / f"failed-disk-{next(self.stage.numbers)}")
        self.environment.pop(QUOTA_VARIABLE, None)
        self.start()


def create_sessions(node):
    Namespace(node, USERNAME)
    for client_id in SESSIONS:
        RawClient.connected(node, USERNAME, client_id, is_kept=True).subscribe(TOPIC).leave()


class OperatedCluster:
    def __init__(self, stage, size=3):
        ports = [stage.port() for _ in range(size)]
        arguments = ["--join", ",".join(f"{HOST}:{port}" for port in ports), "--expect-voters", "3"]
        arguments += ["--join-secret-file", stage.file("join.secret", "a-join-secret-of-the-tests")]
        settings = {QUOTA_VARIABLE: QUOTA, "ROOKERY_QUEUES__PARTITIONS": "4", "ROOKERY_CLUSTER__LEASE_MS": "5000"}
        self.stage, self.acknowledged = stage, set()
        self.nodes = [
            Machine(stage, f"n{number}", ports={"peer": port}, arguments=arguments, settings=settings)
            for number, port in enumerate(ports, 1)
        ]
        start_all(self.nodes[:3])
        start_all(self.nodes[3:])
        create_sessions(self.nodes[0])
        self.until_settled()
        until(self.publish, "a message is acknowledged")

    def is_settled(self):
        """Whether every machine serves, there is no other member, and all replicas are in place."""
        status = self.nodes[0].get("cluster")
        members, queues = status.get("nodes", []), status.get("queues", {})
        return (
            {int(it["id"]) for it in members} == {it.node_id() for it in self.nodes}
            and all(it.is_ready() for it in self.nodes)
            and sum(it["role"] == "voter" for it in members) >= 3
            and not any(queues.get(it) for it in ("starting", "moving", "leaderless", "underReplicated"))
        )

    def until_settled(self):
        until(self.is_settled, lambda: self.nodes[0].get("cluster"))

    def publish(self):
        """Tries the ready nodes, as a load balancer does. Returns the node that acknowledged a message, if any."""
        for node in filter(Machine.is_ready, self.nodes):
            with contextlib.suppress(OSError):
                client, text = RawClient(node.ports["mqtt"], USERNAME), f"order-{next(self.stage.numbers)}"
                with client.socket:
                    if client.connack == ACCEPTED:
                        client.socket.settimeout(PUBACK_WAIT_S)
                        client.start_publish(TOPIC, text, 1)
                        client.expect(PUBACK)
                        self.acknowledged.add(text)
                        return node
        return None

    def check_nothing_lost(self):
        node = until(self.publish, "a message is acknowledged")
        assert node.has_quota()
        for client_id in SESSIONS:
            missing = set(self.acknowledged)
            # A node that has just recovered a partition disconnects its clients once.
            for _ in range(3):
                with contextlib.suppress(ConnectionError, TimeoutError):
                    client = RawClient.connected(node, USERNAME, client_id, is_kept=True)
                    while missing:
                        missing -= set(client.take(1))
                    break
            same((client_id, missing), (client_id, set()))
