"""The rows of the table. A trouble lasts while its context is open, and then checks what is particular to it."""

import contextlib
import json
import os
import shutil
import socket
import time

from deployment import is_accepted
from raw_client import RawClient
from rest import Api
from stage import same, until

MIB = 1 << 20
LARGE_BYTES = 200_000
PICTURES = "$me/device/events/picture"


def noise():
    """Text that compression only halves."""
    return os.urandom(LARGE_BYTES // 2).hex()


def fill(team, topic):
    """Publishes until small messages are rejected too."""
    with team.device("camera") as client:
        for _ in range(5000):
            if not is_accepted(client, topic, noise()):
                time.sleep(2)
                if not is_accepted(client, topic, "x"):
                    return
    raise AssertionError("no message is rejected")


def abandon_session(team, username, client_id, topic_filter):
    with team.client(username, client_id, is_kept=True) as client:
        client.subscribe(topic_filter)


@contextlib.contextmanager
def nothing(_deployment):
    yield


@contextlib.contextmanager
def crowded_disk(deployment):
    """Another program fills one node's disk, while an offline device has a backlog above its queue's floor."""
    team, count = deployment.troubled, 250
    topic = f"$devices/{team.id('camera')}/commands/file"
    abandon_session(team, team.id("camera"), "camera", topic)
    with team.client(team.name) as backend:
        for number in range(count):
            # QoS 2 bypasses the mailbox.
            backend.publish(topic, [f"{number} {noise()}"], qos=2)
    until(lambda: deployment.entry.attempt("cluster", "wait").returncode == 0, "all replicas have the backlog")
    filler = deployment.sick.data / "filler"
    with filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(filler).free - 60 * MIB)
    # The nodes measure their disks once a second, and act on four measurements.
    time.sleep(6)
    yield
    filler.unlink()
    with team.device("camera", "camera", is_kept=True) as camera:
        same([int(text.split()[0]) for text in camera.take(count)], list(range(count)))


@contextlib.contextmanager
def forgotten_backlog(deployment, *limits):
    """A backend has left a persistent session behind, whose queue fills what the registry may use."""
    team = deployment.troubled
    topic = f"$registries/{team.name}/events/picture"
    abandon_session(team, team.name, "ingest-7d4f9", topic)
    if limits:
        deployment.entry.run("quota", "set", team.name, *limits)
    fill(team, topic)

    def keep_full(_):
        with contextlib.suppress(AssertionError), team.device("camera") as camera:
            is_accepted(camera, topic, noise())
        time.sleep(0.5)

    with deployment.repeating(keep_full):
        yield
    with team.client(team.name, "ingest-7d4f9"):
        pass


def forgotten_session(deployment):
    return forgotten_backlog(deployment, "--queue-bytes=16MiB")


@contextlib.contextmanager
def dead_webhook(deployment):
    team = deployment.troubled
    deployment.entry.run("quota", "set", team.name, "--queue-bytes=16MiB")
    team.archive.stop()
    fill(team, PICTURES)
    yield
    team.archive.start()


@contextlib.contextmanager
def unanswered_calls(deployment):
    """A backend keeps more calls waiting than the API has connections, each on an HTTP/1.1 connection of its own."""
    team, calls, meters = deployment.troubled, 1100, 20
    names = [f"guest-{team.name}-silent-{it}" for it in range(meters)]
    with contextlib.ExitStack() as silent:
        for name in names:
            silent.enter_context(team.client(name)).subscribe("$me/device/commands/#")
        apis, started = [Api(team.node, team.token) for _ in range(calls)], set()

        def call(number):
            # The node would otherwise drop handshakes that wait for each other.
            time.sleep(0 if number in started else number / 100)
            started.add(number)
            path = f"registries/{team.name}/devices/{names[number % meters]}/commands:call"
            began = time.monotonic()
            apis[number].once("POST", path, {"timeoutS": 25})
            is_over.wait(began + 25 - time.monotonic())

        with deployment.repeating(call, calls) as is_over:
            until(lambda: len(started) == calls, "all calls have started")
            yield
    for api in apis:
        api.connection.close()


@contextlib.contextmanager
def firmware_download(deployment):
    """A device on a slow link downloads a file. A call that has timed out behind the file must never arrive."""
    team, camera_id, chunks = deployment.troubled, deployment.troubled.id("camera"), 60
    with team.device("camera") as camera, team.client(team.name) as backend:
        camera.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16_384)
        camera.subscribe("$me/device/commands/#", qos=0)
        for _ in range(chunks):
            backend.start_publish(f"$devices/{camera_id}/commands/firmware", "chunk", 0, qos=0, size=16_384)
        backend.subscribe("$devices/+/state")
        outcome = Api(team.node).attempt("POST", f"devices/{camera_id}/commands:call", {"timeoutS": 2})[1]
        assert "NOT_SENT" in outcome, outcome
        yield
        same(camera.take(chunks), ["chunk"] * chunks)
        assert not camera.is_readable(2), camera.next()


@contextlib.contextmanager
def frozen_node(deployment):
    """One of the node's devices reconnects elsewhere before the node is evicted."""
    team, node = deployment.troubled, deployment.sick
    until(lambda: deployment.entry.attempt("cluster", "transfer-leader", deployment.entry.name).returncode == 0, "n1")
    with team.device("camera", "camera", node=node), node.paused():
        with contextlib.suppress(AssertionError, OSError), team.device("camera", "camera"):
            pass
        yield
    began = time.monotonic()
    until(node.is_ready, "the node serves again")
    assert time.monotonic() - began < 20, "the node has waited for `cluster.fenced_drop_s`"


@contextlib.contextmanager
def stalled_subscriber(deployment):
    """A clean and a persistent session read nothing, while their registry publishes."""
    team = deployment.troubled
    with team.client(team.name) as clean, team.client(team.name, "stalled", is_kept=True) as kept:
        for client in (clean, kept):
            client.subscribe("$devices/+/events/#")
        with team.device("camera") as camera:
            assert all(is_accepted(camera, PICTURES, noise()) for _ in range(30))
        yield
    with team.client(team.name, "stalled"):
        pass


@contextlib.contextmanager
def paused_rule(deployment):
    path = f"spaces/{deployment.troubled.name}/outputs/too-hot"
    deployment.troubled.request("POST", f"{path}:pause")
    yield
    deployment.troubled.request("POST", f"{path}:resume")


def hanging_authenticator(deployment):
    return deployment.troubled.logins.paused()


def reconnect_storm(deployment):
    """Pairs of clients on different nodes take over each other's persistent sessions."""
    team = deployment.troubled

    def reconnect(number):
        port = deployment.nodes[number % 3].ports["mqtt"]
        RawClient(port, team.id("camera"), f"camera-{number // 2}", is_clean=False).socket.close()

    return deployment.repeating(reconnect, 12)


def long_apply(deployment):
    """Relabels 3,000 devices, again and again."""
    team, node = deployment.troubled, deployment.entry

    def apply(_):
        labels = {"revision": team.unique()}
        devices = [{"name": f"bulk-{it}", "labels": labels} for it in range(3000)]
        fleet = {"registries": [{"id": team.name, "name": team.name, "folder": team.name, "devices": devices}]}
        node.attempt("apply", "-f", team.stage.file("bulk.json", json.dumps(fleet)))

    return deployment.repeating(apply)


def running_backup(deployment):
    directory = deployment.stage.folder / "backups"
    directory.mkdir()

    def back_up(_):
        deployment.sick.attempt("backup", "create", "--directory", directory, "--keep", "2")
        time.sleep(0.5)

    return deployment.repeating(back_up)


@contextlib.contextmanager
def full_quota(deployment):
    """The folder may store no more than it does."""
    team = deployment.troubled
    deployment.entry.run("quota", "set", team.name, "--stored-bytes=1")
    yield
    deployment.entry.run("quota", "clear", team.name)
