"""Restores beside a running cluster, and after an unintended start."""

import json
import shutil

from clients import PASSWORD
from folder_fixture import create_output, queue_message
from nodes import Node
from stage import same, until


def paused_outputs(stage):
    """The outputs of a restore drill started at once, and took over production's bridge session."""
    node = Node(stage).up()
    node.run("registry", "create", "plant", "--id", "plant")
    alerts = {"name": "alerts", "topics": ["readings"], "republish": {"topic": "'alerts'"}}
    node.run("apply", "-f", stage.file("fleet.json", json.dumps({"registries": [{"id": "plant", "outputs": [alerts]}]})))
    for name in "archive", "retired":
        create_output(node, name, "plant")
    node.run("output", "pause", "retired")
    made = node.json("backup", "create", "nightly.backup")

    def paused(copy):
        return [it["name"] for it in copy.json("output", "list") if it["status"]["state"] == "paused"]

    copy = Node(stage, "copy")
    printed = node.run("backup", "restore", "nightly.backup", "--to", copy.data)
    assert printed.count("default/plant/") == 1 and "resume --all`:\n  default/plant/archive" in printed, printed
    same(paused(copy.up()), ["archive", "retired"])
    same(copy.json("backup", "create", "copy.backup")["content_hash"], made["content_hash"])
    assert "plant/archive is paused after a restore" in copy.run("status", code=1)
    same(copy.json("output", "resume", "--all", "--folder-id", "other"), {"resumed": []})
    same(copy.json("output", "resume", "--all"), {"resumed": ["plant/archive"]})
    same(paused(copy), ["retired"])
    copy.run("status")

    copy.stop()
    node.run("backup", "restore", "nightly.backup", "--to", copy.data, "--replace", "--pause-outputs=false")
    same(paused(copy.up()), ["retired"])


def queues(stage):
    """A default backup had no sessions, so a backend missed its backlog and all later messages."""
    node = Node(stage).up()
    node.run("broker", "create", "bus", "--id", "bus", "--password", PASSWORD)
    session = queue_message(node, "bus")
    node.run("backup", "create", "nightly.backup")
    for name, flags, expected in ("whole", [], 2), ("emptied", ["--queues=false"], 1):
        copy = Node(stage, name)
        node.run("backup", "restore", "nightly.backup", "--to", copy.data, *flags)
        copy.up().run("cluster", "wait", "--allow-no-redundancy")
        copy.run("message", "publish", "bus", "-t", "setpoint", "-m", "22", "-q", "1")
        same(len(copy.json("queue", "peek", session)), expected)
        copy.stop()


def lineage(stage):
    """With a shared directory, one cluster's `--keep` deleted the backups of another."""
    original, copy = Node(stage).up(), Node(stage, "copy")
    key = "--key-file", stage.file("backup.key", "0123456789abcdef" * 2)
    (series := stage.folder / "series").mkdir()
    older, restored, later = (series / f"rookery-{it}0101T000000Z.backup" for it in (2001, 2002, 2003))
    for file in older, restored:
        original.run("backup", "create", file, *key)
    original.run("backup", "restore", series, "--to", copy.data, *key)
    # The original goes on, as during a drill.
    original.run("registry", "create", "plant")
    original.run("backup", "create", later, *key)
    copy.up().run("backup", "create", "--directory", series, "--keep", "2", *key)
    *old, new = sorted(series.iterdir())
    same(old, [restored, later])
    error = copy.run("backup", "restore", series, "--to", "nowhere", *key, code=1)
    assert all(it in error for it in ("several clusters", later.name, new.name)), error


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
