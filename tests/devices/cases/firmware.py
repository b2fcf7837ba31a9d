"""Embedded TLS libraries, cellular modems, and the recipes in docs/mqtt/microcontrollers.md."""

import contextlib
import ctypes
import re
import ssl
import time
import types

from clients import PASSWORD
from fleet_calls import Fleet
from modems import CONNACK, DOCS, EmbeddedClient, Modem, dial
from nodes import Node, cluster
from plant import REGISTRY
from stage import same, succeed, until

RSA_ONLY = "AES128-SHA:ECDHE-RSA-AES128-SHA256:ECDHE-RSA-AES128-GCM-SHA256"
CBC_ONLY = "ECDHE-ECDSA-AES128-SHA256:ECDHE-RSA-AES128-SHA256"
PARTIAL_HELLO = b"\x16\3\1\2\0\1"
CLONE_NEWNET = 0x40000000


def run_recipe(node, heading, page="mqtt/microcontrollers.md"):
    section = (DOCS / page).read_text().split(f"# {heading}\n")[1]
    script = re.search(r"```sh\n(.*?)```", section, re.DOTALL)[1]
    script = re.sub("(data|/var/lib/rookery)/pki", f"{node.data}/pki", script).replace("192.0.2.10", "127.0.0.1")
    succeed("sh", "-ec", script, cwd=node.stage.folder)


def metric(node, name):
    return sum(map(float, re.findall(rf"^rookery_{name}\S* (\S+)$", node.metrics(), re.MULTILINE)))


def until_listed(node, text):
    until(lambda: text in node.run("refused", "--format", "json"), lambda: f"{text} in {node.run('refused')}")


def embedded_tls_libraries(stage):
    """Mbed TLS 2 and BearSSL could not connect by address, and wolfSSL could not parse TLS 1.3 tickets."""
    node = Fleet(stage, Node(stage, settings={"ROOKERY_SECURITY__TLS13_SESSION_TICKETS": "false"}).up()).node
    mbedtls = EmbeddedClient(node, "mbedtls", "mbedx509", "mbedcrypto")
    bearssl = EmbeddedClient(node, "bearssl")
    for client in (mbedtls, bearssl, EmbeddedClient(node, "wolfssl")):
        for name in ("localhost", "127.0.0.1"):
            same(client.connect(name), CONNACK.hex())
        assert client.connect("other.example").startswith("error"), f"{client.program} does not verify the name"
    same(bearssl.connect("localhost", "small-records"), CONNACK.hex())
    if len(Modem(node).socket.getpeercert(binary_form=True)) < 700:
        same(mbedtls.connect("localhost", "small-records"), CONNACK.hex())
    else:
        print("not checked, because this machine's addresses do not fit into a record of 1 KiB")


def record_sizes(stage):
    """Queued commands were merged into records that an nRF9160 cannot receive. Backends keep large records."""
    fleet = Fleet(stage)
    for number in range(12):
        fleet.send(f"<{number}>".rjust(300).encode())
    device = Modem(fleet.node).connect("d1").subscribe("$me/device/commands/#")
    assert max(map(len, device.records_until(b"<11>"))) <= 2048

    fleet.node.run("broker", "create", "home", "--id", "home", "--password", PASSWORD)
    for username, sender, topic, sizes in (
        ("d2", REGISTRY, f"$registries/{REGISTRY}/commands", (2048, 2048)),
        (REGISTRY, "d2", "$devices/d2/events", (4096, 4096)),
        ("home", "home", "bulk", (2048, 4096)),
    ):
        for version, size in zip((ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3), sizes, strict=True):
            client = Modem(fleet.node, version=version).connect(username).subscribe(topic)
            fleet.publish(topic, b"<end>".rjust(20_000), sender)
            same((username, max(map(len, client.records_until(b"<end>")))), (username, size))


def failed_handshakes_are_listed(stage):
    """Only handshakes that ended with a certificate alert were listed."""
    node = Node(stage, settings={"ROOKERY_LIMITS__HANDSHAKE_TIMEOUT_S": "5"}).up()
    # TCP health checks and other protocols are not listed.
    for data in (b"", b"GET / HTTP/1.0\r\n\r\n"):
        with dial(node) as connection:
            connection.sendall(data)
    until(lambda: metric(node, "tls_handshakes_failed_total") == 2, "both connections have ended")
    assert not node.json("refused")

    dial(node).sendall(PARTIAL_HELLO)
    for suites, version, text in (
        (RSA_ONLY, ssl.TLSVersion.TLSv1_2, "security.tls_rsa_cert"),
        (CBC_ONLY, ssl.TLSVersion.TLSv1_2, "no supported cipher suite"),
        ("ALL:@SECLEVEL=0", ssl.TLSVersion.TLSv1, "neither TLS 1.3 nor TLS 1.2"),
    ):
        with contextlib.suppress(OSError):
            Modem(node, suites, version)
        until_listed(node, text)
    for data, text in ((PARTIAL_HELLO, "aborted"), (b"\x16\3\1\0\5\1\0\0\1\0", "invalid TLS handshake message")):
        with dial(node) as connection:
            connection.sendall(data)
        until_listed(node, text)
    until_listed(node, "limits.handshake_timeout_s")


def slow_handshakes_give_way(stage):
    """A ClientHello had to arrive within 5 s, and slow handshakes could use up the connection limit."""
    node = Fleet(stage, Node(stage, settings={"ROOKERY_LIMITS__CONNECTIONS_MAX": "20"}).up()).node
    for _ in range(19):
        dial(node).sendall(PARTIAL_HELLO)
    late = dial(node)
    time.sleep(6)
    Modem(node).connect("d1")
    Modem(node, connection=late).connect("d2")
    until_listed(node, "to make room for newer connections")


def rsa_beside_ecdsa(stage):
    fleet = Fleet(stage)
    node, key = fleet.node, stage.folder / "rsa.key"
    pinned = Modem(node).public_key()
    run_recipe(node, "Add an RSA certificate")
    node.environment |= {"ROOKERY_SECURITY__TLS_RSA_CERT": "rsa.pem", "ROOKERY_SECURITY__TLS_RSA_KEY": "rsa.key"}
    fleet.restart()
    rsa = Modem(node, RSA_ONLY).connect("d1").public_key()
    same(rsa, succeed("openssl", "pkey", "-in", key, "-pubout"))
    same(Modem(node, f"{RSA_ONLY}:ECDHE-ECDSA-AES128-GCM-SHA256").public_key(), pinned)
    same(Modem(node, version=ssl.TLSVersion.TLSv1_3).public_key(), pinned)

    # While the RSA files are unusable, the old ones stay in use and the main certificate can still change.
    key.unlink()
    run_recipe(node, "Rotate the server key", "operations/certificates.md")
    until(lambda: Modem(node).public_key() != pinned, "the main key is rotated")
    same(Modem(node, RSA_ONLY).public_key(), rsa)
    run_recipe(node, "Add an RSA certificate")
    until(lambda: Modem(node, RSA_ONLY).public_key() != rsa, "the RSA certificate is reloaded")

    _, certificate, key = stage.certificate()
    settings = {"ROOKERY_SECURITY__TLS_RSA_CERT": str(certificate), "ROOKERY_SECURITY__TLS_RSA_KEY": str(key)}
    misconfigured = Node(stage, "n2", settings=settings)
    misconfigured.start()
    until(misconfigured.process.poll, "the node refuses to start")
    assert "must be an RSA key" in misconfigured.log.read_text()


def one_server_key_per_cluster(stage):
    """Each node had its own key, so devices that pinned one could not fail over."""
    nodes = cluster(stage, long_lease=True)
    [pinned] = {Modem(node).public_key() for node in nodes}
    node, key = nodes[0], nodes[0].data / "pki/server.key"
    key.write_text("half a key")
    until(lambda: metric(node, "tls_certificate_stale") == 1, "the unusable key is reported")
    same((Modem(node).public_key(), key.read_text()), (pinned, "half a key"))
    # This command writes SEC1, whereas the manual's recipe writes PKCS#8.
    succeed("openssl", "ecparam", "-genkey", "-name", "prime256v1", "-out", key)
    rotated = succeed("openssl", "pkey", "-in", key, "-pubout")
    until(lambda: Modem(node).public_key() == rotated, "the node uses the operator's key")


def generated_client_certificates(stage):
    fleet = Fleet(stage)
    node, keys = fleet.node, stage.folder / "keys"
    create = ["device", "create", "--registry", "plant", "--generate-certificate", "keys"]
    add = ["device", "certificate", "add", "d1", "--generate-certificate", "keys"]
    for name, command in (("meter", [*create, "meter"]), ("pump-1", add)):
        assert "PRIVATE" not in str(node.json(*command))
        files = types.SimpleNamespace(file=keys / f"{name}.pem", key_file=keys / f"{name}.key")
        same(files.key_file.stat().st_mode & 0o777, 0o600)
        fleet.connect(files)
    fleet.until_online("meter", "pump-1")

    # A failed command overwrites nothing, and leaves no files behind.
    (keys / "taken.pem").write_text("another certificate")
    before = {file: file.read_text() for file in keys.iterdir()}
    assert "pump-1.key" in node.run(*add, code=1)
    assert "taken.pem" in node.run(*create, "taken", code=1)
    assert "ALREADY_EXISTS" in node.run(*create, "pump-2", code=1)
    assert "file name" in node.attempt(*create, "../outside").stderr
    same({file: file.read_text() for file in keys.iterdir()}, before)
    node.run("device", "certificate", "add", "d1", code=2)


def sleeping_and_dead_modems(stage):
    """The kernel closed a connection 60 s after sending to it, whatever the keep-alive."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
        print("not checked, because creating a network namespace needs root")
        return
    succeed("ip", "link", "set", "lo", "up")
    keep_alive_s, broadcast = 90, f"$registries/{REGISTRY}/commands"
    fleet = Fleet(stage, Node(stage, settings={"ROOKERY_LIMITS__REDELIVERY_INTERVAL_S": "1"}).up())
    backend = fleet.connect(REGISTRY).subscribe("$devices/+/events/offline")
    started = time.monotonic()
    sleeper = Modem(fleet.node).connect("d1", keep_alive_s).subscribe("$me/device/commands/#").subscribe(broadcast)
    dead = Modem(fleet.node).connect("d2", keep_alive_s).subscribe("$me/device/commands/#")
    with dead.radio_off():
        with sleeper.radio_off():
            fleet.publish(broadcast, b"<broadcast>")
            for device in ("d1", "d2"):
                fleet.send(b"<command>", device)
            time.sleep(keep_alive_s - 10)
            same(backend.payloads(), [])
            same(metric(fleet.node, "messages_redelivered_total"), 1)
        sleeper.socket.sendall(b"\xc0\0")
        assert b"<broadcast>" in b"".join(sleeper.records_until(b"<command>"))
        backend.until_got(b"d2")
    print(f"last will after {time.monotonic() - started:.1f} s, with a keep-alive of {keep_alive_s} s")
    same(metric(fleet.node, "keep_alive_timeouts_total"), 1)
    fleet.until_online("pump-1")
