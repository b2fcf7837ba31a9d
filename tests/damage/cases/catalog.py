"""A single node with a damaged catalog refuses to start, and its error names a command that brings it back."""

import itertools
import pathlib
import re
import shlex
import shutil

import stored
from clients import PASSWORD, Client
from nodes import Node
from stage import same, succeed, until
from stored import files

from cases.copies import check_refusal


def registries(node):
    return sorted(it["name"] for it in node.json("registry", "list"))


def contents(node):
    return {path: path.read_bytes() for path in files(node, "raft/**/*")}


def damage_creation(node):
    """Creates three registries, and damages the record of the second."""
    for name in ("before", "to-be-damaged", "after"):
        node.run("registry", "create", name)
    node.stop()
    segment = files(node, "raft/log/*.log")[-1]
    stored.flip_bit(segment, segment.read_bytes().index(b"to-be-damaged"))
    return segment


def advised_command(node):
    check_refusal(node, 1, "`rookery node rejoin")
    return shlex.split(re.findall(r"`rookery (cluster recover [^`]+)`", node.log.read_text())[-1])


def damaged_record(stage):
    """One bad record cost a single node everything, because `cluster recover` failed like the start."""
    node = Node(stage).up()
    login = node.json("broker", "create", "home", "--password", PASSWORD)["id"]

    def connect(session=None):
        return Client(stage, node.ports["mqtt"], login, client_id=session, is_kept=bool(session))

    connect("sleeper").subscribe("news").paho.disconnect()
    until(lambda: "sleeper" in node.run("session", "list", "--offline"), "the session is offline")
    connect().publish(b"queued", topic="news")
    assert "catalog" not in node.attempt("doctor", "--data-dir", node.data).stdout
    segment = damage_creation(node)
    command, before = advised_command(node), contents(node)
    assert f"{segment} is damaged" in node.run("doctor", "--data-dir", node.data, code=1)
    assert "--accept-data-loss" in node.run(*command[:-1], code=1)
    assert contents(node) == before, "neither doctor nor a refused recovery changes a file"

    # The operator tries the advice for a cluster member first.
    node.run("node", "rejoin", "--data-dir", node.data)
    assert re.search(r"dropped [1-9]\d* bytes.* at least [1-9]", node.run(*command))
    same((node.data / "raft/catalog.damaged-1/log" / segment.name).read_bytes(), before[segment])
    same(registries(node.up()), ["before"])
    sleeper = connect("sleeper")
    same(until(lambda: sleeper.received, "the queued message arrives")[0].payload, b"queued")


def damaged_header_and_snapshot(stage):
    node = Node(stage).up()
    for name in ("one", "two"):
        node.run("node", "snapshot")
        node.run("registry", "create", name)
    for pattern, offset in (("raft/snapshots/*.snap", 40), ("raft/log/*.log", 10)):
        node.stop()
        stored.flip_bit(files(node, pattern)[-1], offset)
        node.run(*advised_command(node))
        same(registries(node.up()), ["one", "two"])


def recovery_killed_at_every_step(stage):
    library = stage.folder / "kill_at_step.so"
    succeed("cc", "-std=gnu23", "-shared", "-fPIC", pathlib.Path(__file__).parents[1] / "kill_at_step.c", "-o", library)
    node = Node(stage).up()
    node.run("node", "snapshot")
    segment = damage_creation(node)
    command, damaged = advised_command(node), segment.read_bytes()
    copy, healthy = shutil.copytree(node.data, stage.folder / "copy"), stage.environment
    for step in itertools.count(1):
        killing = {"LD_PRELOAD": str(library), "KILL_DIRECTORY": f"{node.data}/", "KILL_STEP": str(step)}
        stage.environment = healthy | killing
        code = node.attempt(*command).returncode
        stage.environment = healthy
        if code == 0:
            break
        same(code, -9)
        node.run(*command)
        same(registries(node.up()), ["before"])
        same((node.data / "raft/catalog.damaged-1/log" / segment.name).read_bytes(), damaged)
        node.stop()
        shutil.rmtree(node.data)
        shutil.copytree(copy, node.data)
    assert step > 20, f"a recovery has only {step} steps"
