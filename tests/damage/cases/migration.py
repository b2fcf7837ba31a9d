"""A directory or backup of an old data format loses nothing if its migration is interrupted or has no room."""

import json
import os
import pathlib
import shutil

from clients import Client
from isolation import Isolation
from nodes import Node
from power import Ext4Disk, is_killed, kill_settings
from stage import same, succeed, until
from stored import files

RELEASES = pathlib.Path(__file__).parents[2] / "releases"
# Its log is a database, so the node has to switch the format and convert the log.
HELD = RELEASES / "held/format-4.tar.gz"


def is_converted(node):
    return not (node.data / "raft/log/version").exists()


def check_whole(node):
    """The registry `early` is in the snapshot, and `late` only in the log."""
    status = json.loads(node.attempt("cluster", "status", "--format", "json").stdout)
    same(status["format"], status["nodes"][0]["newest_format"])
    password = json.loads(HELD.with_name("format-4.json").read_text())["stored"][0]["password"]
    for age in ("early", "late"):
        client = Client(node.stage, node.ports["mqtt"], f"cottage-{age}", password=password)
        client.subscribe("free/kept").until_heard("free/kept", age.encode())
        client.paho.disconnect()
    until(lambda: is_converted(node), "the log is in segments")


def power_cut_at_every_step(stage):
    Isolation(stage)
    node = Node(stage)
    disk, outcomes = Ext4Disk(stage, node.data, 2048), []
    for settings in kill_settings(stage, node.data / "raft"):
        disk.reset(HELD)
        was_killed = is_killed(node, settings, lambda: node.is_ready() and is_converted(node))
        node.stop()
        disk.cut_power()
        outcomes.append(is_converted(node))
        check_whole(node.up())
        node.stop()
        if not was_killed:
            break
    assert outcomes.count(False) > 5 and outcomes[-1], outcomes


def power_cut_at_every_step_of_a_restore(stage):
    Isolation(stage)
    node = Node(stage)
    disk, healthy, cuts = Ext4Disk(stage, node.data, 2048), stage.environment, 0
    restore = ["backup", "restore", RELEASES / "0.2.0/plain.backup", "--to", node.data]
    found = set()
    for settings in kill_settings(stage, node.data):
        disk.reset()
        stage.environment = healthy | settings
        code = node.attempt(*restore).returncode
        stage.environment = healthy
        assert code in (0, -9), code
        disk.cut_power()
        cuts += 1
        if code and not (node.data / "raft").exists():
            node.run(*restore)
        found.add(tuple(sorted(it["id"] for it in node.up().json("registry", "list"))))
        node.stop()
        if code == 0:
            break
    assert cuts > 10 and len(found) == 1 and all(found), (cuts, found)


def full_disk(stage):
    node = Node(stage)
    Isolation(stage).disk(node.data, 200)
    succeed("tar", "-xzf", HELD, "-C", node.data, "--no-same-owner")
    # A new admin token could not be stored.
    node.token_file.write_text((node.data / "admin.token").read_text())
    filler = node.data / "other-files"

    def leave_free(size):
        filler.unlink(missing_ok=True)
        with filler.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(node.data).free - size)

    def contents():
        return {path: content for path in files(node, "raft/**/*") if (content := path.read_bytes())}

    before = contents()
    leave_free(0)
    node.start()
    until(lambda: node.process.poll() is not None, "the start fails")
    assert "No space left" in node.log.read_text()
    assert contents() == before, "a failed start changes no data"

    # Below the reserve, there is room for the switch, but the log is not copied.
    leave_free(2 << 20)
    node.start()
    node.wait_until(lambda: "switched to a newer data format" in node.log.read_text())
    node.wait_until(lambda: "disk is full" in node.attempt("registry", "create", "plant").stderr)
    assert not is_converted(node)
    filler.unlink()
    node.wait_until(node.is_ready)
    check_whole(node)
    node.stop()
    check_whole(node.up())
