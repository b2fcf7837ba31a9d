"""A node under a supervisor: failed starts, readiness, and the local CLI. Each docstring says what used to go wrong."""

import contextlib
import socket
import ssl
import subprocess
import time

from certificates import authority
from isolation import Isolation
from nodes import Node
from plant import REGISTRY
from queue_calls import EVENTS, QueueFleet
from stage import HOST, PATIENCE_S, same, until

UNDER_SYSTEMD = {"INVOCATION_ID": 32 * "a", "STATE_DIRECTORY": "/var/lib/rookery"}


def attempt(command, environment):
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=PATIENCE_S, check=False)


def expect_failed_start(node, message, *arguments, code=1):
    ended = attempt([*node.command, *arguments], node.environment)
    assert ended.returncode == code and message in ended.stderr, ended
    return ended.stderr


def files(node):
    return {path: path.stat().st_mtime_ns for path in node.data.rglob("*") if path.is_file()}


@contextlib.contextmanager
def without_ca_key(node):
    """Makes starts fail after the storage has been opened."""
    aside = (node.data / "pki/ca.key").rename(node.stage.folder / "ca.key")
    yield
    aside.rename(node.data / "pki/ca.key")


def a_failed_start_changes_nothing(stage):
    """Each failed start replayed the log, and was recorded as time in which the node had served."""
    node = Node(stage).up()
    second = Node(stage, ports=node.ports | {"peer": stage.port()})
    expect_failed_start(second, "in use by another process")
    until((node.data / "clock").exists, "the clock file exists")
    node.stop()
    before, clock = files(node), (node.data / "clock").read_text()
    for listener, port in node.ports.items():
        with socket.create_server((HOST, port)):
            expect_failed_start(node, f"--{listener} gives it another address")
    mismatched = [f"--tls-cert={authority(stage).file}", f"--tls-key={authority(stage).key_file}"]
    with socket.create_server((HOST, node.ports["mqtts"])):
        expect_failed_start(node, "belong to the first certificate", *mismatched)
    same(files(node), before)
    with without_ca_key(node):
        expect_failed_start(node, "ca.key")
    same((node.data / "clock").read_text(), clock)


def offline_session(stage, expiry_s):
    fleet = QueueFleet(stage)
    fleet.node.run("registry", "update", "--id", REGISTRY, "--session-expiry", f"{expiry_s}s")
    return fleet, f"/rookery/v1/{fleet.go_offline(fleet.backend('backend').subscribe(EVENTS))}"


def a_restart_loop_expires_nothing(stage):
    """The gaps between failed starts were too short to count as downtime, so acknowledged messages were deleted."""
    fleet, session = offline_session(stage, 25)
    fleet.meter().publish(EVENTS, ["queued"])
    fleet.node.stop()
    end = time.monotonic() + 40
    with without_ca_key(fleet.node):
        while time.monotonic() < end:
            expect_failed_start(fleet.node, "ca.key")
            time.sleep(1)
    fleet.node.up()
    # Give the leader time to expire the session.
    time.sleep(3)
    same(fleet.node.rest("GET", session)[0], 200)
    same(fleet.backend("backend").take(1), ["queued"])


def sessions_expire_between_frequent_restarts(stage):
    """A run of less than a minute counted as downtime."""
    fleet, session = offline_session(stage, 20)
    same(fleet.node.rest("GET", session)[0], 200)

    def is_expired_after_a_short_run():
        fleet.restart()
        time.sleep(8)
        return fleet.node.rest("GET", session)[0] == 404

    assert any(is_expired_after_a_short_run() for _ in range(10))


def readiness_needs_listeners_but_no_quorum(stage):
    """`systemctl start` succeeded before the node had started."""
    manager = stage.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
    manager.bind(str(stage.folder / "notify"))
    manager.settimeout(PATIENCE_S)
    joining = [f"--join={HOST}:{stage.port()}", f"--join-secret-file={stage.file('join.secret', 32 * 's')}"]
    for name, arguments in (("single", []), ("joining", [*joining, "--log-only"])):
        node = Node(stage, name, arguments=arguments, settings={"NOTIFY_SOCKET": manager.getsockname()})
        with socket.create_server((HOST, node.ports["api"])):
            expect_failed_start(node, "listener api")
        node.start()
        states = [manager.recv(100).split(b"=")[0] for _ in range(3)]
        same(states, [b"EXTEND_TIMEOUT_USEC", b"EXTEND_TIMEOUT_USEC", b"READY"])
        assert "rookery_" in node.metrics()
        node.stop()


def errors_name_the_confinement_only_under_systemd(stage):
    """A file that the unit hides was reported as missing, although the operator could see it."""
    for directory, setting in (("/home", "ProtectHome"), ("/var/tmp", "PrivateTmp")):
        for flag in ("--config", "--join-secret-file"):
            argument = f"{flag}={directory}/no-such-directory/file"
            expect_failed_start(Node(stage, settings=UNDER_SYSTEMD), setting, argument, code=78)
            assert setting not in expect_failed_start(Node(stage), "can be read", argument, code=78)
    node = Node(stage, settings=UNDER_SYSTEMD)
    assert "systemd" not in expect_failed_start(node, "can be read", "--config=/no-such-file", code=78)


class OwnCertificateNode(Node):
    """Its certificate does not name the address that the CLI uses."""

    def __init__(self, stage):
        super().__init__(stage, arguments=["--tls-cert=tls.crt", "--tls-key=tls.key"])
        self.authority, self.copy = authority(stage), self.data / "pki/presented.pem"
        self.issue()

    def issue(self):
        self.leaf = self.authority.issue("mqtt.example.com")
        self.stage.file("tls.key", self.leaf.key_file.read_text())
        self.stage.file("tls.crt", self.leaf.pem + self.authority.pem)

    def renew(self):
        self.issue()
        until(lambda: ssl.get_server_certificate((HOST, self.ports["api"])) == self.leaf.pem, "the renewal")

    def variables(self, token=None):
        variables = super().variables(token) | {"ROOKERY_DATA_DIR": str(self.data)}
        del variables["ROOKERY_CA_FILE"]
        return variables


def the_local_cli_trusts_its_node(stage):
    """With the operator's certificate, the CLI needed ROOKERY_CA_FILE, which sudo and cron do not set."""
    node = OwnCertificateNode(stage).up()
    registry = node.json("registry", "create", "plant", "--generate-password")
    node.renew()
    same(node.copy.read_text(), node.leaf.pem)
    node.run("registry", "get", "plant")
    login = [f"--server={HOST}:{node.ports['mqtts']}", "-u", registry["id"], f"-P{registry['password']}"]
    node.run("mqtt", "publish", *login, "-t", f"$registries/{registry['id']}/commands", "-m", "hello")
    other_ca = authority(stage, "Other CA").file
    assert "not signed by the CA" in node.run("registry", "list", f"--ca-file={other_ca}", code=1)
    node.stop()

    Node(stage, ports=node.ports).up()
    assert not node.copy.exists()
    node.copy.write_text(ssl.DER_cert_to_PEM_cert(b"damaged"))
    node.run("registry", "get", "plant")


def the_cli_suggests_pinning_a_legacy_certificate(stage):
    """A CA cannot verify a certificate without a SAN, and no hint said how to connect."""
    ca = authority(stage)
    for version in 1, 3:
        leaf = ca.issue("localhost", version=version)
        node = Node(stage, f"v{version}", arguments=["--tls-cert", leaf.file, "--tls-key", leaf.key_file]).up()
        command = "registry", "list", "--tls-name=localhost", "--ca-file"
        node.run(*command, leaf.file)
        refusal = node.run(*command, ca.file, code=1)
        assert "the certificate itself" in refusal, refusal


def a_full_disk_blocks_neither_start_nor_renewal(stage):
    node = OwnCertificateNode(stage)
    node.data.mkdir()
    Isolation(stage).disk(node.copy.parent, 1)
    ballast = node.copy.with_name("ballast")

    def fill():
        assert attempt(["dd", "if=/dev/zero", f"of={ballast}", "bs=4k", "count=512"], None).returncode != 0

    fill()
    node.up().renew()
    assert not node.copy.exists()
    ballast.unlink()
    until(node.copy.exists, "the copy is written")
    fill()
    node.renew()
    node.run("registry", "list")
