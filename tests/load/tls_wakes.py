"""Compares the cost of a wake with TLS and a client certificate on one node, on three nodes and on Mosquitto.

    tests/.venv/bin/python tests/load/tls_wakes.py target/release/rookery

A wake makes a full TLS 1.3 handshake with P-256 certificates, resumes a persistent session, publishes a retained state
with QoS 1, and disconnects. The brokers take turns. With the defaults, each device sleeps for more than 30 s, as in
a real fleet. The run fails if a wake is rejected or its session is lost.
"""

import argparse
import contextlib
import datetime
import getpass
import json
import socket
import ssl
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness/python"))

import nodes
import raw_mqtt
from stage import HOST, PATIENCE_S, Server, Stage, installed, listens

PEM = serialization.Encoding.PEM
AWAKE_MAX = 64
RETAIN = 1
SETTINGS = {"defaults": {}, "commit_interval_ms = 0": {"ROOKERY_QUEUES__COMMIT_INTERVAL_MS": "0"}}


class Identity(NamedTuple):
    name: str
    certificate: Path
    tls: ssl.SSLContext


class Certificates:
    """The devices' CA, and Mosquitto's server certificate. The devices also trust the CAs of these nodes."""

    def __init__(self, stage: Stage, trusted: list[nodes.Node]) -> None:
        self.stage, self.key = stage, ec.generate_private_key(ec.SECP256R1())
        server_ca, self.server, self.server_key = stage.certificate()
        self.trusted_pem = "".join({it.read_text() for it in (server_ca, *(it.data / "pki/ca.pem" for it in trusted))})
        self.client_ca = self.sign("factory", self.key)

    def sign(self, name: str, key: ec.EllipticCurvePrivateKey) -> Path:
        now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
        issuer, subject = (x509.Name.from_rfc4514_string(f"CN={it}") for it in ("factory", name))
        serial = x509.random_serial_number()
        builder = x509.CertificateBuilder(issuer, subject, key.public_key(), serial, now - day, now + day)
        builder = builder.add_extension(x509.BasicConstraints(ca=key is self.key, path_length=None), critical=True)
        return self.stage.file(f"{name}.pem", builder.sign(self.key, hashes.SHA256()).public_bytes(PEM).decode())

    def issue(self, name: str) -> Identity:
        key = ec.generate_private_key(ec.SECP256R1())
        key_pem = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        certificate, tls = self.sign(name, key), ssl.create_default_context(cadata=self.trusted_pem)
        tls.minimum_version = ssl.TLSVersion.TLSv1_3
        tls.load_cert_chain(certificate, self.stage.file(f"{name}.key", key_pem.decode()))
        return Identity(name, certificate, tls)


@dataclass
class Broker:
    name: str
    servers: list[Server]
    ports: list[int]
    # For each round: the CPU time per wake, and the median duration of a wake.
    cpu_ms: list[float] = field(default_factory=list)
    wake_ms: list[float] = field(default_factory=list)

    def cpu_s(self) -> float:
        return sum(server.cpu_s() for server in self.servers)


def enroll(name: str, cluster: list[nodes.Node], devices: list[Identity]) -> Broker:
    listed = [{"id": it.name, "name": it.name, "certificates": [{"file": str(it.certificate)}]} for it in devices]
    fleet = cluster[0].stage.file("fleet.json", json.dumps({"registries": [{"name": "meters", "devices": listed}]}))
    cluster[0].run("apply", "-f", fleet)
    return Broker(name, list(cluster), [node.ports["mqtts"] for node in cluster])


def start_mosquitto(stage: Stage, certificates: Certificates) -> Broker:
    port = stage.port()
    options = {
        "user": getpass.getuser(),
        "connection_messages": "false",
        "persistence": "true",
        "set_tcp_nodelay": "true",
        "listener": f"{port} {HOST}",
        "cafile": certificates.client_ca,
        "certfile": certificates.server,
        "keyfile": certificates.server_key,
        "require_certificate": "true",
        "use_identity_as_username": "true",
    }
    config = stage.file("mosquitto.conf", "".join(f"{key} {value}\n" for key, value in options.items()))
    server = Server(stage, "mosquitto", [installed("mosquitto", "mosquitto"), "-c", config])
    server.start()
    server.wait_until(lambda: listens(port))
    return Broker("Mosquitto", [server], [port])


def wake(port: int, device: Identity, round_number: int) -> float:
    """Returns the seconds until PUBACK. Round 0 creates the session."""
    began = time.monotonic()
    connection = raw_mqtt.Connection(HOST, port, PATIENCE_S)
    connection.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with device.tls.wrap_socket(connection.socket, server_hostname=HOST) as connection.socket:
        connection.send(raw_mqtt.connect(device.name, is_clean=False))
        if (connack := connection.skip_to(raw_mqtt.CONNACK)) != bytes([round_number > 0, 0]):
            raise ConnectionError(f"{device.name} was rejected or has lost its session: CONNACK {connack.hex()}")
        if round_number == 0:
            connection.send(raw_mqtt.subscribe(f"$devices/{device.name}/commands"))
            connection.skip_to(raw_mqtt.SUBACK)
        state = raw_mqtt.publish(f"$devices/{device.name}/state", b'{"battery":87,"reading":%d}' % round_number)
        connection.send(bytes([state[0] | RETAIN]), state[1:])
        connection.skip_to(raw_mqtt.PUBACK)
        seconds = time.monotonic() - began
        connection.send(raw_mqtt.packet(raw_mqtt.DISCONNECT))
        connection.receive()
    return seconds


def run_round(broker: Broker, devices: list[Identity], rate: int, round_number: int) -> None:
    began, cpu_before, wakes = time.monotonic(), broker.cpu_s(), []
    with ThreadPoolExecutor(AWAKE_MAX) as pool:
        for number, device in enumerate(devices):
            time.sleep(max(0, began + number / rate - time.monotonic()))
            wakes.append(pool.submit(wake, broker.ports[number % len(broker.ports)], device, round_number))
    durations = [it.result() for it in wakes]
    if (reached := len(devices) / (time.monotonic() - began)) < 0.9 * rate:
        print(f"{broker.name} reached only {reached:.0f} wakes a second in round {round_number}")
    if round_number > 0:
        broker.cpu_ms.append((broker.cpu_s() - cpu_before) * 1000 / len(devices))
        broker.wake_ms.append(statistics.median(durations) * 1000)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--devices", type=int, default=600)
    parser.add_argument("--rate", type=int, default=50, help="wakes per second")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    if min(arguments.devices, arguments.rate, arguments.rounds) < 1:
        parser.error("--devices, --rate and --rounds must be at least 1")
    with contextlib.ExitStack() as stages:
        clusters = {}
        for name, settings in SETTINGS.items():
            stage = stages.enter_context(Stage(arguments.binary.resolve()))
            clusters[f"One node, {name}"] = [nodes.Node(stage, "single", settings=settings).up()]
            clusters[f"Three nodes, {name}"] = nodes.cluster(stage, settings=settings)
        certificates = Certificates(stage, [node for cluster in clusters.values() for node in cluster])
        devices = [certificates.issue(f"meter-{number}") for number in range(arguments.devices)]
        brokers = [enroll(name, cluster, devices) for name, cluster in clusters.items()]
        brokers.append(start_mosquitto(stage, certificates))
        for round_number in range(arguments.rounds + 1):
            for broker in brokers:
                run_round(broker, devices, arguments.rate, round_number)
    for broker in brokers:
        cpu = f"{statistics.median(broker.cpu_ms):.2f} ms of CPU ({min(broker.cpu_ms):.2f} to {max(broker.cpu_ms):.2f})"
        print(f"{broker.name:38}{cpu}; PUBACK after {statistics.median(broker.wake_ms):.0f} ms")


if __name__ == "__main__":
    main()
