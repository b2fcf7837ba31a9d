"""Starts nodes, and controls them through the CLI and REST."""

import http.client
import json
import re
import ssl
import subprocess

from stage import HOST, PATIENCE_S, Server, until

LISTENERS = ("mqtts", "mqtt", "api", "ops", "peer")
TOKEN = "an-administrators-token-of-the-tests"


class Node(Server):
    def __init__(self, stage, name="n1", *, ports=None, arguments=(), settings=None, peer_host=HOST):
        self.stage, self.data, self.peer_host = stage, stage.folder / name, peer_host
        self.ports = {listener: stage.port() for listener in LISTENERS} | (ports or {})
        self.token_file = stage.file("admin.token", TOKEN)
        listeners = [f"--{it}={peer_host if it == 'peer' else HOST}:{port}" for it, port in self.ports.items()]
        own = ["--data-dir", self.data, "--node-name", name, "--admin-token-file", self.token_file]
        super().__init__(stage, name, [stage.program, "serve", *own, *listeners, *arguments], environment=settings)

    def is_ready(self, query=""):
        connection = http.client.HTTPConnection(HOST, self.ports["ops"], timeout=2)
        try:
            connection.request("GET", f"/readyz{query}")
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def up(self):
        self.start()
        self.wait_until(self.is_ready)
        return self

    def metrics(self):
        connection = http.client.HTTPConnection(HOST, self.ports["ops"], timeout=PATIENCE_S)
        connection.request("GET", "/metrics")
        return connection.getresponse().read().decode()

    def metric(self, name):
        """The value of a metric without labels, which must exist."""
        return float(re.search(rf"^rookery_{name} (\S+)$", self.metrics(), re.MULTILINE)[1])

    def variables(self, token=None):
        """The environment variables that point the CLI at this node."""
        return self.stage.environment | {
            "ROOKERY_ENDPOINT": f"{HOST}:{self.ports['api']}",
            "ROOKERY_CA_FILE": str(self.data / "pki/ca.pem"),
            "ROOKERY_TOKEN_FILE": str(self.stage.secret(token)["file"] if token else self.token_file),
        }

    def attempt(self, *arguments, token=None):
        command, options = [self.stage.program, *arguments], {"env": self.variables(token), "cwd": self.stage.folder}
        return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False, **options)

    def run(self, *arguments, code=0, token=None):
        """Runs a CLI command, which must exit with `code`. Returns its standard output and error."""
        ended = self.attempt(*arguments, token=token)
        assert ended.returncode == code, f"{arguments} exits with {ended.returncode}:\n{ended.stdout}{ended.stderr}"
        return ended.stdout + ended.stderr

    def json(self, *arguments, token=None):
        ended = self.attempt(*arguments, "--format", "json", token=token)
        assert ended.returncode == 0, f"{arguments} exits with {ended.returncode}:\n{ended.stdout}{ended.stderr}"
        return json.loads(ended.stdout)

    def rest(self, method, path, body=None, token=TOKEN):
        """Returns the status code and the JSON body of the response."""
        trust = ssl.create_default_context(cafile=self.data / "pki/ca.pem")
        connection = http.client.HTTPSConnection(HOST, self.ports["api"], context=trust, timeout=PATIENCE_S)
        try:
            headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            answer = connection.getresponse()
            return answer.status, json.load(answer)
        finally:
            connection.close()

    def token(self, *rights):
        return self.json("token", "create", f"token-{next(self.stage.numbers)}", *rights)["secret"]


def cluster(stage, hosts=(HOST,) * 3, *, long_lease=False, settings=None, new_node=Node):
    """Starts three voters, whose peer listeners use `hosts`.

    Use `long_lease` unless the case tests failover: on a busy machine the default lease can expire, which disconnects
    the node's clients."""
    settings = (settings or {}) | ({"ROOKERY_CLUSTER__LEASE_MS": "10000"} if long_lease else {})
    peers = [(host, stage.port()) for host in hosts]
    joining = ["--join", ",".join(f"{host}:{port}" for host, port in peers), "--expect-voters", "3"]
    joining += ["--join-secret-file", stage.file("join.secret", "a-join-secret-of-the-tests")]
    nodes = [
        new_node(stage, f"n{at + 1}", ports={"peer": port}, arguments=joining, settings=settings, peer_host=host)
        for at, (host, port) in enumerate(peers)
    ]
    start_all(nodes)
    until_whole(nodes)
    return nodes


def start_all(nodes):
    """Starts every node before it waits, because a member becomes ready only with a quorum."""
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_until(node.is_ready)


def until_whole(nodes):
    """Waits until the cluster can lose a node: all vote, and each partition is replicated. Returns its status."""

    def status():
        return nodes[0].attempt("cluster", "status", "--format", "json")

    def whole():
        ended = status()
        if ended.returncode != 0:
            return None
        found = json.loads(ended.stdout)
        # There are no partitions before the first output.
        has_copies = "queues" not in found or found["queues"]["survives_node_losses"] > 0
        return has_copies and [it["role"] for it in found["nodes"]] == ["voter"] * len(nodes) and found

    return until(lambda: all(node.is_ready() for node in nodes) and whole(), status)


def until_serving(survivors):
    """Waits until one of the survivors leads. Until then, they may reject or disconnect clients."""

    def leader():
        printed = survivors[0].attempt("cluster", "status", "--format", "json", "--retry", "1").stdout
        return printed and json.loads(printed)["leader"]

    names = [node.name for node in survivors]
    until(lambda: leader() in names and all(node.is_ready() for node in survivors), f"one of {names} leads")
