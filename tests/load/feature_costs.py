"""Measures the nodes' CPU time for payload decoding, token logins, twin searches and API calls, in several builds.

    tests/.venv/bin/python tests/load/feature_costs.py OLD/rookery target/release/rookery [--parts decoding logins]

All builds run at once and take turns. Each figure is the median of the rounds, in µs per operation, and the ratio is
that of the last build to the first. The figures include what the idle nodes use.
"""

import argparse
import contextlib
import dataclasses
import functools
import http.client
import itertools
import json
import signal
import ssl
import statistics
import sys
import time
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from google.protobuf import descriptor_pb2, json_format, message_factory
from jwt.algorithms import ECAlgorithm, RSAAlgorithm

sys.path += [str(Path(__file__).resolve().parents[1] / it) for it in ("harness/python", "outputs")]

import raw_mqtt
from nodes import TOKEN, Node, cluster
from receiver import Receiver
from stage import HOST, PATIENCE_S, Stage, succeed, until

SECONDS_MAX = 900
SETTINGS = {"ROOKERY_CLUSTER__LEASE_MS": "10000"}
PASSWORD = "Passw0rdOfTheTests"
WINDOW = 100
SCHEMA = """syntax = "proto3";
message Metric { string name = 1; uint64 time = 2; oneof value { float real = 3; int64 whole = 4; bool flag = 5; } }
message Reading { float celsius = 1; uint32 serial = 2; repeated Metric metrics = 3; repeated float samples = 4; }
"""


@dataclasses.dataclass
class Workload:
    """`run` returns the number of operations that it has done."""

    name: str
    nodes: Sequence[Node]
    run: Callable[[], int]

    def cpu_us(self) -> float:
        before = sum(node.cpu_s() for node in self.nodes)
        count = self.run()
        return float(sum(node.cpu_s() for node in self.nodes) - before) * 1e6 / count


class Api:
    """REST over one connection."""

    def __init__(self, node: Node) -> None:
        trust = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
        self.connection = http.client.HTTPSConnection(HOST, node.ports["api"], context=trust, timeout=PATIENCE_S)
        self.used_at = time.monotonic()

    def call(self, method: str, path: str, body: object = None) -> Any:
        if time.monotonic() > self.used_at + 5:
            self.connection.close()
        path = path if path.startswith("/") else f"/rookery/v1/{path}"
        text = None if body is None else json.dumps(body)
        self.connection.request(method, path, text, {"authorization": f"Bearer {TOKEN}"})
        answer = self.connection.getresponse()
        content, self.used_at = json.load(answer), time.monotonic()
        if answer.status != 200:
            raise RuntimeError(f"{method} {path}: {content}")
        return content


def apply(node: Node, devices: int = 0, issuers: Sequence[object] = (), **registry: object) -> None:
    """The registry and its first device have a password."""
    login = {"passwords": {"main": node.stage.secret(PASSWORD)}}
    listed = [{"id": f"d{it}", "name": f"d{it}", "labels": {"site": f"s{it % 9}"}} for it in range(devices)]
    own = {"id": "plant", "name": "plant", "devices": [it | login for it in listed[:1]] + listed[1:]} | login
    fleet = {"registries": [own | registry], "issuers": list(issuers)}
    node.run("apply", "-f", node.stage.file("fleet.json", json.dumps(fleet)))


def connected(node: Node, username: str = "plant", password: str = PASSWORD) -> raw_mqtt.Connection:
    client = raw_mqtt.Connection(HOST, node.ports["mqtt"], PATIENCE_S)
    client.send(raw_mqtt.connect("", username, password, keep_alive_s=0))
    if code := client.read_packet()[1][1]:
        raise ConnectionError(f"{username} is rejected with CONNACK {code}")
    return client


def decoding(stage: Stage, count: int) -> Iterator[Workload]:
    """The same readings as JSON and as protobuf, of which an output sends one field to a webhook."""
    folder = stage.file("meter.proto", SCHEMA).parent
    succeed("protoc", "-I.", "-ometer.binpb", "meter.proto", cwd=folder)
    files = descriptor_pb2.FileDescriptorSet.FromString((folder / "meter.binpb").read_bytes()).file
    reading = message_factory.GetMessages(files)["Reading"]
    decoders = {"json": "json", "protobuf": {"protobuf": {"descriptor": {"file": "meter.binpb"}, "message": "Reading"}}}
    node, webhook = Node(stage, settings=SETTINGS).up(), {"url": Receiver(stage).url, "body": "lines"}
    common = {"fields": {"celsius": "json.celsius"}, "http": webhook}
    outputs = [
        {"name": it, "topics": [f"$devices/+/events/{it}"], "decode": how} | common for it, how in decoders.items()
    ]
    apply(node, 1, outputs=outputs)
    api, client = Api(node), connected(node, "d0")

    def forward(output: str, payload: bytes) -> int:
        def sent() -> int:
            return int(api.call("GET", f"spaces/plant/outputs/{output}")["status"]["sent"])

        windows, before = count // 20 + 1, sent()
        window = [raw_mqtt.publish(f"$devices/d0/events/{output}", payload, it + 1) for it in range(WINDOW)]
        for _ in range(windows):
            client.send(*window)
            client.read_exactly(4 * WINDOW)
        until(lambda: sent() >= before + windows * WINDOW, "the output has sent everything")
        return windows * WINDOW

    metrics = [{"name": f"line/{it}/pressure", "time": 1_800_000_000 + it, "real": it + 0.37} for it in range(100)]
    samples = [round(it * 0.37 - 90, 2) for it in range(500)]
    shapes: dict[str, dict[str, object]] = {
        "2 fields": {},
        "100 metrics": {"metrics": metrics},
        "500 floats": {"samples": samples},
    }
    for name, more in shapes.items():
        values = {"celsius": 21.3, "serial": 7} | more
        encoded = {
            "json": json.dumps(values).encode(),
            "protobuf": json_format.ParseDict(values, reading()).SerializeToString(),
        }
        for output, payload in encoded.items():
            yield Workload(f"{name} as {output}", [node], functools.partial(forward, output, payload))


def logins(stage: Stage, count: int) -> Iterator[Workload]:
    """Clients connect one at a time, without TLS. Each has connected before."""
    keys: dict[str, Any] = {
        "RS256": rsa.generate_private_key(65537, 2048),
        "ES256": ec.generate_private_key(ec.SECP256R1()),
    }
    jwks = [RSAAlgorithm.to_jwk(keys["RS256"].public_key()), ECAlgorithm.to_jwk(keys["ES256"].public_key())]
    key_set = stage.secret(json.dumps({"keys": [json.loads(it) for it in jwks]}))
    binding = {"audience": "mqtt", "registry": "plant", "admit": "any"}
    node = Node(stage, settings=SETTINGS).up()
    apply(node, issuers=[{"name": "app", "url": "https://issuer.invalid", "jwks": key_set, "mqtt": [binding]}])

    def connect(credentials: list[tuple[str, str]]) -> int:
        for username, password in credentials:
            with (client := connected(node, username, password)).socket:
                client.send(raw_mqtt.packet(raw_mqtt.DISCONNECT))
        return len(credentials)

    yield Workload("a password", [node], functools.partial(connect, [("plant", PASSWORD)] * count))
    claims = {"iss": "https://issuer.invalid", "aud": "mqtt", "exp": int(time.time()) + 86400}
    for name, key in keys.items():
        tokens = [("jwt", jwt.encode(claims | {"sub": f"user-{it}"}, key, name)) for it in range(count)]
        yield Workload(name, [node], functools.partial(connect, tokens))


def twins(stage: Stage, count: int) -> Iterator[Workload]:
    """Per device, with 1.8 kB in each document. A state has its own order and spacing, and one in ten differs."""
    node = Node(stage, settings=SETTINGS).up()
    apply(node, count)
    api = Api(node)
    config = {"firmware": "2.1"} | {f"channel{it}": {"on": True, "limit": it + 0.5, "unit": "bar"} for it in range(36)}
    node.run("twin", "set", "--registry-name", "plant", "--where", "true", json.dumps(config))
    for number in range(count):
        state = config | {"firmware": "2.1" if number % 10 else "2.0", "uptime_s": number}
        message = {
            "topic": f"$devices/d{number}/state",
            "qos": 1,
            "payload": b64encode(json.dumps(state).encode()).decode(),
        }
        api.call("POST", "messages:publish", {"entityId": f"d{number}", "message": message})

    def search(where: str) -> int:
        totals = {int(api.call("GET", f"devices?pageSize=1&where={where}")["total"]) for _ in range(10)}
        if totals != {len(range(0, count, 10))}:
            raise RuntimeError(f"{where} finds {totals} devices")
        return 10 * count

    for name, where in {"!in_sync": "!in_sync", "a key of the state": "state.firmware!='2.1'"}.items():
        yield Workload(name, [node], functools.partial(search, where))


def three_nodes(stage: Stage, count: int) -> Iterator[Workload]:
    """REST calls to a follower, one at a time, with the CPU time of all nodes."""
    nodes = cluster(stage, settings=SETTINGS)
    apply(nodes[0], 1000)
    leader = nodes[0].json("cluster", "status")["leader"]
    api, numbers = Api(next(it for it in nodes if it.name != leader)), itertools.count()
    reads = {
        "get a device": "/iot-devices/v1/devices/d7",
        "get a twin": "devices/d7/twin",
        "device why": "devices/d7/status",
        "search a label": "devices?pageSize=10&where=device.labels.site=='s7'",
        "50 audit records": "auditRecords?limit=50",
        "50 sessions": "sessions?pageSize=50",
        "cluster status": "cluster",
    }
    calls: dict[str, Callable[[], object]] = {
        "create a device": lambda: api.call(
            "POST", "/iot-devices/v1/devices", {"registryId": "plant", "name": f"n{next(numbers)}"}
        ),
        "patch a twin": lambda: api.call("PATCH", "devices/d7/twin", {"config": {"n": next(numbers)}}),
    }
    calls |= {name: functools.partial(api.call, "GET", path) for name, path in reads.items()}

    def repeat(call: Callable[[], object]) -> int:
        return len([call() for _ in range(count // 4 + 1)])

    for name, call in calls.items():
        yield Workload(name, nodes, functools.partial(repeat, call))


PARTS = {it.__name__: it for it in (decoding, logins, twins, three_nodes)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, nargs="+")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--count", type=int, default=400, help="logins or twins; messages and calls are in proportion")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"the run has taken more than {SECONDS_MAX} s"))
    signal.alarm(SECONDS_MAX)
    for part in arguments.parts:
        with contextlib.ExitStack() as stack:
            stages = [stack.enter_context(Stage(program.resolve())) for program in arguments.programs]
            for builds in zip(*(PARTS[part](stage, arguments.count) for stage in stages), strict=True):
                # The first round warms up the nodes.
                rounds = [[workload.cpu_us() for workload in builds] for _ in range(1 + arguments.rounds)][1:]
                medians = [statistics.median(samples) for samples in zip(*rounds, strict=True)]
                figures = "".join(f"{it:10.1f}" for it in medians)
                print(f"{part:12}{builds[0].name:26}{figures} µs  ratio {medians[-1] / medians[0]:.2f}", flush=True)


if __name__ == "__main__":
    main()
