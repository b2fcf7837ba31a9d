"""Compares the server's CPU time per MQTT connection with an ES256 token and with a P-256 client certificate.

    tests/.venv/bin/python tests/load/connect_cost.py target/release/rookery

Each connection makes a full TLS 1.3 handshake, sends CONNECT and disconnects. The two kinds alternate on one node, and
all devices exist before the measurement. The exit code is 1 if a token costs more than 1.3 times a certificate.
"""

import argparse
import json
import socket
import ssl
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness/python"))

import raw_mqtt
from nodes import Node
from stage import HOST, PATIENCE_S, Stage

RATIO_MAX = 1.3
ISSUER, AUDIENCE = "https://issuer.invalid", "devices"
CONNACK_ACCEPTED, DISCONNECT = b"\x20\x02\x00\x00", b"\xe0\x00"


class Client(NamedTuple):
    tls: ssl.SSLContext
    connect_packet: bytes


def connect_packet(token: str | None) -> bytes:
    return raw_mqtt.connect("", "jwt" if token else None, token, keep_alive_s=60)


def create_clients(stage: Stage, node: Node, count: int) -> dict[str, list[Client]]:
    key = ec.generate_private_key(ec.SECP256R1())
    clients: dict[str, list[Client]] = {"certificate": [], "token": []}
    devices = []
    for number in range(count):
        anonymous, mutual = (ssl.create_default_context(cafile=node.data / "pki/ca.pem") for _ in range(2))
        _, certificate, certificate_key = stage.certificate()
        mutual.load_cert_chain(certificate, certificate_key)
        devices.append({"name": f"certificate-{number}", "certificates": [{"file": str(certificate)}]})
        clients["certificate"].append(Client(mutual, connect_packet(None)))
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": f"token-{number}", "exp": int(time.time()) + 86400}
        token = jwt.encode(claims | {"scope": "openid mqtt", "site": "riga"}, key, "ES256", {"kid": "1"})
        clients["token"].append(Client(anonymous, connect_packet(token)))

    jwks = {"keys": [json.loads(ECAlgorithm.to_jwk(key.public_key())) | {"kid": "1"}]}
    binding = {
        "audience": AUDIENCE,
        "registry": "load",
        "admit": "any",
        "require": {"scope": "mqtt"},
        "labels_from": {"site": "site"},
    }
    issuer = {"name": "load", "url": ISSUER, "jwks": stage.secret(json.dumps(jwks)), "mqtt": [binding]}
    fleet = {"registries": [{"name": "load", "devices": devices}], "issuers": [issuer]}
    node.run("apply", "-f", stage.file("fleet.yaml", json.dumps(fleet)))
    return clients


def connect(port: int, client: Client, times: int) -> None:
    for _ in range(times):
        with client.tls.wrap_socket(socket.create_connection((HOST, port), PATIENCE_S), server_hostname=HOST) as stream:
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            stream.sendall(client.connect_packet)
            if (connack := stream.recv(4)) != CONNACK_ACCEPTED:
                raise ConnectionError(f"the connection was rejected: CONNACK {connack.hex()}")
            stream.sendall(DISCONNECT)
            stream.recv(1)


def measure_us(node: Node, clients: list[Client], times: int) -> float:
    before = node.cpu_s()
    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(lambda client: connect(node.ports["mqtts"], client, times), clients))
    return (node.cpu_s() - before) * 1e6 / (len(clients) * times)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--clients", type=int, default=32, help="concurrent clients")
    parser.add_argument("--connects", type=int, default=60, help="connections per client and round")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    with Stage(arguments.binary.resolve()) as stage:
        node = Node(stage).up()
        kinds = create_clients(stage, node, arguments.clients)
        for clients in kinds.values():
            measure_us(node, clients, 2)
        samples: dict[str, list[float]] = {kind: [] for kind in kinds}
        for _ in range(arguments.rounds):
            for kind, clients in kinds.items():
                samples[kind].append(measure_us(node, clients, arguments.connects))
    for kind, values in samples.items():
        print(f"{kind:12} {statistics.median(values):6.0f} µs per connection ({min(values):.0f} to {max(values):.0f})")
    ratio = statistics.median(samples["token"]) / statistics.median(samples["certificate"])
    print(f"{'ratio':12} {ratio:6.2f} (at most {RATIO_MAX})")
    return int(ratio > RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
