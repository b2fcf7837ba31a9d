"""Measures what a large certificate revocation list (CRL) costs the other clients.

    tests/.venv/bin/python tests/load/revocation.py target/release/rookery

One node has a certificate for each device. A list revokes a quarter of them, some of which are connected. Then valid
devices connect with full TLS 1.3 handshakes, alternately with and without the list. The exit code is 1 if another
client's live message waits longer than 100 ms, or if the list adds more than 5% to the CPU time of a connection.
"""

import argparse
import datetime
import resource
import socket
import ssl
import statistics
import sys
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

sys.path += [str(Path(__file__).resolve().parents[1] / it) for it in ("harness/python", "load/fleet")]

import raw_mqtt
from connect_cost import CONNACK_ACCEPTED, Client, connect_packet, measure_us
from fleet_certificates import FleetCertificates
from fleet_meter import HEADER, measured
from fleet_nodes import Cluster
from fleet_steps import LIVE_DELAY_MAX_S, Fleet
from stage import HOST, PATIENCE_S, Stage, same

RATIO_MAX = 1.05
# One in this many certificates is revoked.
REVOKED_SHARE = 4
CONNECTING_DEVICES = 16
CONNACK_NOT_AUTHORIZED = b"\x20\x02\x00\x05"
SEQUENCE, BIT_STRING = 0x30, 0x03
ECDSA_WITH_SHA_256 = bytes.fromhex("300a06082a8648ce3d040302")
CA = ("factory", "--registry-name", "meters")


def der_element(tag: int, content: bytes) -> bytes:
    size = len(content).to_bytes((len(content).bit_length() + 7) // 8)
    return bytes([tag]) + (size if len(content) < 128 else bytes([128 + len(size)]) + size) + content


class SignedCertificates(FleetCertificates):
    """To save time, only the `listed` certificates have the CA's signature, and only the `connecting` ones a key."""

    def __init__(self, listed: range, connecting: set[int]) -> None:
        super().__init__("p256")
        with_keys = FleetCertificates("p256", True, self.template)
        self.listed = listed
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.issuer = x509.load_der_x509_certificate(self.template).issuer
        self.end = self.start + datetime.timedelta(days=30)
        self.serial_numbers: dict[int, int] = {}
        # Each signature is different, so a device must keep the certificate that was registered.
        self.connecting = {it: self.signed_if_listed(it, with_keys.pem(it)) for it in connecting}

    def pem(self, number: int) -> str:
        return self.connecting.get(number) or self.signed_if_listed(number, super().pem(number))

    def signed_if_listed(self, number: int, unsigned: str) -> str:
        if number not in self.listed:
            return unsigned
        certificate = x509.load_pem_x509_certificate(unsigned.encode())
        self.serial_numbers[number], signed = certificate.serial_number, certificate.tbs_certificate_bytes
        signature = der_element(BIT_STRING, b"\0" + self.key.sign(signed, ec.ECDSA(hashes.SHA256())))
        return ssl.DER_cert_to_PEM_cert(der_element(SEQUENCE, signed + ECDSA_WITH_SHA_256 + signature))

    def authority(self) -> bytes:
        draft = x509.CertificateBuilder(self.issuer, self.issuer, self.key.public_key(), 1, self.start, self.end)
        draft = draft.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        extensions = x509.load_der_x509_certificate(self.template).extensions
        identifier = extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
        draft = draft.add_extension(x509.SubjectKeyIdentifier(identifier or b""), critical=False)
        return draft.sign(self.key, hashes.SHA256()).public_bytes(Encoding.PEM)

    def crl(self) -> bytes:
        """Lists the certificates that have been signed."""
        entries = [x509.RevokedCertificateBuilder(it, self.start, []).build() for it in self.serial_numbers.values()]
        draft = x509.CertificateRevocationListBuilder(self.issuer, self.start, self.end, [], entries)
        return draft.sign(self.key, hashes.SHA256()).public_bytes(Encoding.DER)


def connected(cluster: Cluster, tls: ssl.SSLContext, connack: bytes = CONNACK_ACCEPTED) -> ssl.SSLSocket:
    plain = socket.create_connection((HOST, cluster.nodes[0].ports["mqtts"]), PATIENCE_S)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    stream = cluster.stage.enter_context(tls.wrap_socket(plain, server_hostname=HOST))
    stream.sendall(raw_mqtt.connect())
    same(stream.recv(4), connack)
    return stream


def revoke(cluster: Cluster, listed: list[ssl.SSLContext], valid: ssl.SSLContext) -> float:
    """Stores the list while the `listed` devices are connected. Returns the longest wait of a live message."""
    revoked, kept = [connected(cluster, it) for it in listed], connected(cluster, valid)
    cluster.settle()
    with measured(cluster, "store the list, and disconnect") as row:
        printed = cluster.cli("registry", "authority", "revoke", *CA, "--crl-file", "factory.crl")
        row.notes += [line for line in printed.splitlines() if line.endswith("affected") or line.startswith("warning")]
        for stream in revoked:
            same(stream.recv(1), b"")
        cluster.settle()
    kept.sendall(raw_mqtt.packet(raw_mqtt.PINGREQ))
    same(kept.recv(2), raw_mqtt.packet(raw_mqtt.PINGRESP))
    return row.waits_s["live"]


def add_authority(cluster: Cluster, *options: str) -> None:
    cluster.cli("registry", "authority", "add", *CA, "--certificate-file", "factory.pem", *options)


def connect_ratio(cluster: Cluster, clients: list[Client], listed: ssl.SSLContext, connects: int, rounds: int) -> float:
    """The median over the rounds, each of which measures with and without the list. Expects a stored list."""
    node, has_list = cluster.nodes[0].server, True
    samples: dict[bool, list[float]] = {True: [], False: []}
    measure_us(node, clients, 2)
    # The order alternates, so that a drift of the machine's speed favours neither side.
    for wants_list in (bool((step + 1) // 2 % 2) for step in range(2 * rounds)):
        if wants_list and not has_list:
            # Unlike `revoke`, this does not read all certificates to count the affected ones.
            cluster.cli("registry", "authority", "remove", *CA)
            add_authority(cluster, "--crl-file", "factory.crl")
        elif has_list and not wants_list:
            cluster.cli("registry", "authority", "clear-revocations", *CA)
        has_list = wants_list
        connected(cluster, listed, CONNACK_NOT_AUTHORIZED if has_list else CONNACK_ACCEPTED).close()
        cluster.settle()
        samples[has_list].append(measure_us(node, clients, connects))
    for title, values in (("without the list", samples[False]), ("with the list", samples[True])):
        print(f"{title:18}{statistics.median(values):5.0f} µs per connection ({min(values):.0f} to {max(values):.0f})")
    return statistics.median(with_list / without for with_list, without in zip(samples[True], samples[False]))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--devices", type=int, default=200_000)
    parser.add_argument("--connected", type=int, default=2000, help="revoked devices that are connected")
    parser.add_argument("--connects", type=int, default=50, help="connections per device and measurement")
    parser.add_argument("--rounds", type=int, default=10)
    arguments = parser.parse_args()
    if min(arguments.connected, arguments.connects, arguments.rounds) < 1:
        parser.error("--connected, --connects and --rounds must be at least 1")
    if arguments.devices < REVOKED_SHARE * CONNECTING_DEVICES:
        parser.error(f"--devices must be at least {REVOKED_SHARE * CONNECTING_DEVICES}")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    listed = range(0, arguments.devices, REVOKED_SHARE)
    online, valid = listed[: arguments.connected], [it + 1 for it in listed[:CONNECTING_DEVICES]]
    certificates = SignedCertificates(listed, {*online, *valid})
    with Stage(arguments.binary.resolve()) as stage:
        cluster = Cluster(stage, "2GiB")
        fleet = Fleet(cluster, arguments.devices)
        fleet.certificates = certificates
        print(HEADER)
        fleet.found({})
        fleet.import_devices()
        (cluster.folder / "factory.pem").write_bytes(certificates.authority())
        (cluster.folder / "factory.crl").write_bytes(certificates.crl())
        add_authority(cluster)

        ca_file = cluster.nodes[0].server.data / "pki/ca.pem"
        revoked = [certificates.tls(it, ca_file) for it in online]
        clients = [Client(certificates.tls(it, ca_file), connect_packet(None)) for it in valid]
        wait_s = revoke(cluster, revoked, clients[0].tls)
        ratio = connect_ratio(cluster, clients, revoked[0], arguments.connects, arguments.rounds)
    print(f"{'ratio':18}{ratio:5.3f} (at most {RATIO_MAX})")
    print(f"{'longest live wait':18}{wait_s * 1000:5.0f} ms (at most {LIVE_DELAY_MAX_S * 1000:.0f})")
    return int(ratio > RATIO_MAX or wait_s > LIVE_DELAY_MAX_S)


if __name__ == "__main__":
    sys.exit(main())
