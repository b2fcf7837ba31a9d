"""Clients that behave like microcontrollers and cellular modems."""

import contextlib
import ctypes
import pathlib
import socket
import ssl
import struct
import subprocess

from clients import PASSWORD
from raw_mqtt import connect, subscribe
from stage import HOST, PATIENCE_S, same, succeed

SOURCES = pathlib.Path(__file__).resolve().with_name("firmware")
DOCS = SOURCES.parents[2] / "docs"
CONNACK = b"\x20\2\0\0"
SO_ATTACH_FILTER, SO_DETACH_FILTER, BPF_RETURN = 26, 27, 6


def connect_packet(username, keep_alive_s=0):
    """The payload of the last will is the username."""
    will = ("$me/device/events/offline", username)
    return connect("", username, PASSWORD, keep_alive_s=keep_alive_s, will=will)


def dial(node):
    return node.stage.enter_context(socket.create_connection((HOST, node.ports["mqtts"]), PATIENCE_S))


class Modem:
    """A TLS client that offers only one version and the given cipher suites."""

    def __init__(self, node, suites="ECDHE+AESGCM", version=ssl.TLSVersion.TLSv1_2, connection=None):
        context = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
        context.minimum_version = context.maximum_version = version
        context.set_ciphers(suites)
        self.socket = node.stage.enter_context(context.wrap_socket(connection or dial(node), server_hostname=HOST))

    def public_key(self):
        certificate = ssl.DER_cert_to_PEM_cert(self.socket.getpeercert(binary_form=True))
        return succeed("openssl", "x509", "-noout", "-pubkey", input=certificate)

    def connect(self, username, keep_alive_s=0):
        self.socket.sendall(connect_packet(username, keep_alive_s))
        same(self.socket.recv(4), CONNACK)
        return self

    def subscribe(self, topic):
        self.socket.sendall(subscribe(topic))
        same(self.socket.recv(5), b"\x90\3\0\1\1")
        return self

    def records_until(self, expected):
        """OpenSSL returns at most one record per read."""
        records = []
        while expected not in b"".join(records):
            records.append(self.socket.recv(20_000))
            assert records[-1], "the node closed the connection"
        return records

    @contextlib.contextmanager
    def radio_off(self):
        """Drops every incoming packet before TCP can acknowledge it."""
        program = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RETURN, 0, 0, 0))
        self.socket.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program)))
        yield
        self.socket.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)


class EmbeddedClient:
    """firmware/tls_client.c, built for the first of `libraries`."""

    def __init__(self, node, *libraries):
        self.node, self.program, self.ca = node, node.stage.folder / libraries[0], node.stage.folder / "ca.der"
        flags = [f"-DUSE_{libraries[0].upper()}", *(f"-l{library}" for library in libraries)]
        succeed("cc", "-std=gnu23", SOURCES / "tls_client.c", "-o", self.program, *flags)
        self.ca.write_bytes(ssl.PEM_cert_to_DER_cert((node.data / "pki/ca.pem").read_text()))

    def connect(self, server_name, *options):
        """Connects to loopback, whatever name it verifies. Returns the CONNACK in hexadecimal, or the error."""
        with dial(self.node) as connection:
            connection.setblocking(True)
            descriptor = connection.fileno()
            command = [self.program, str(descriptor), server_name, self.ca, *options]
            request = connect_packet("d1")
            return subprocess.check_output(command, input=request, pass_fds=[descriptor], timeout=PATIENCE_S).decode()
