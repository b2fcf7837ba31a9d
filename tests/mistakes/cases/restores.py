"""Restores beside a running cluster, and after an unintended start."""

import shutil

from folder_fixture import create_output
from nodes import Node
from stage import same, until


def paused_outputs(stage):
    """The outputs of a restore drill started at once, and took over production's bridge session."""
    node = Node(stage).up()
    node.run("registry", "create", "plant", "--id", "plant")
    for name in "archive", "retired":
        create_output(node, name, "plant")
    node.run("output", "pause", "retired")
    node.run("message", "publish", "plant", "-t", "$registries/plant/commands", "-m", "1", "-q", "1")
    for name, queues, pause in ("real", [], False), ("drill", [], True), ("queues", ["--queues"], True):
        node.run("backup", "create", f"{name}.backup", *queues)
        copy = Node(stage, name)
        printed = node.run("backup", "restore", f"{name}.backup", "--to", copy.data, *["--pause-outputs"] * pause)
        assert "default/plant/archive" in printed, printed
        assert "retired" not in printed, printed
        same("will start" in printed, not pause)
        same([it["status"]["state"] == "paused" for it in copy.up().json("output", "list")], [pause, True])
        assert copy.json("output", "resume", "archive")["status"]["state"] != "paused"
        copy.stop()


def replaced_admin_tokens(stage):
    """A start without `raft/` overwrote the only token that the backup accepts."""
    node = Node(stage)
    node.command = [it for it in node.command if it not in ("--admin-token-file", node.token_file)]
    node.token_file, tokens = node.data / "admin.token", []
    for number in range(3):
        node.up()
        until(lambda: node.attempt("token", "list").returncode == 0, "the generated token is valid")
        node.run("backup", "create", f"{number}.backup")
        tokens.append(node.token_file.read_text())
        node.token_file.chmod(0o644)
        node.stop()
        shutil.rmtree(node.data / "raft")
    node.run("backup", "restore", "0.backup", "--to", node.data)
    node.up()
    kept = sorted(node.data.glob("admin.token.old-*"))
    same([(it.read_text(), it.stat().st_mode & 0o777) for it in kept], [(it, 0o600) for it in tokens[:2]])
    node.run("token", "list", "--token-file", kept[0])
