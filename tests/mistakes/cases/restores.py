"""Restores beside a running cluster, and after an unintended start."""

import json
import shutil
import time

from clients import PASSWORD, Client
from folder_fixture import create_output, queue_message
from nodes import Node, cluster, until_whole
from stage import same, until


def nightly(node, directory, *flags):
    """Makes a scheduled backup in a second of its own. Returns the file, and what the command has printed."""
    second = int(time.time())
    until(lambda: int(time.time()) > second, "the next second begins")
    printed = node.run("backup", "create", "--directory", directory, *flags)
    return max(directory.iterdir()), printed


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


def first_clients_stay_connected(stage):
    """A restored node was ready before it had taken over the partitions, which disconnected their sessions."""
    node, copy = Node(stage).up(), Node(stage, "copy")
    node.run("broker", "create", "bus", "--id", "bus", "--password", PASSWORD)
    queue_message(node, "bus")
    node.run("backup", "create", "nightly.backup")
    node.run("backup", "restore", "nightly.backup", "--to", copy.data)
    sleeper = Client(stage, copy.up().ports["mqtt"], "bus", client_id="sleeper", is_kept=True, once=True)
    sleeper.until_got(b"21")
    log = copy.log.read_text()
    assert log.index("recovered from one replica or a backup") < log.index("\nready\n"), log


def lineage(stage):
    """With a shared directory, one cluster's `--keep` deleted the backups of another."""
    original, copy = Node(stage).up(), Node(stage, "copy")
    key = "--key-file", stage.file("backup.key", "0123456789abcdef" * 2)
    (series := stage.folder / "series").mkdir()
    older, restored = (series / f"rookery-{it}0101T000000Z.backup" for it in (2001, 2002))
    for file in older, restored:
        original.run("backup", "create", file, *key)
    original.run("backup", "restore", series, "--to", copy.data, *key)
    # The original goes on, as during a drill.
    original.run("registry", "create", "plant")
    later, _ = nightly(original, series, *key)
    new, printed = nightly(copy.up(), series, "--keep", "2", *key)
    assert f"{later.name} was kept despite --keep 2" in printed, printed
    *old, _ = sorted(series.iterdir())
    same(old, [restored, later])
    error = copy.run("backup", "restore", series, "--to", "nowhere", *key, code=1)
    assert all(it in error for it in ("several clusters", later.name, new.name)), error


def directory_after_an_earlier_restore(stage):
    """After a restore of the backup before the newest, every restore from the directory failed."""
    node = Node(stage).up()
    (series := stage.folder / "series").mkdir()
    good, _ = nightly(node, series)
    node.run("registry", "create", "mistake")
    abandoned, _ = nightly(node, series)
    node.stop()
    node.run("backup", "restore", good, "--to", node.data, "--replace")
    node.up().run("registry", "create", "plant")
    nightly(node, series, "--keep", "1")
    node.stop()
    assert f"{abandoned.name} is ignored" in node.run("backup", "restore", series, "--to", node.data, "--replace")
    same([it["name"] for it in node.up().json("registry", "list")], ["plant"])


def age_of_the_last_backup(stage):
    """Nothing showed that the nightly job had stopped."""
    node = Node(stage).up()
    (series := stage.folder / "series").mkdir()
    node.run("backup", "create", "manual.backup")
    node.run("backup", "create", "--directory", series / "missing", code=1)
    assert "backup" not in node.run("status", "--strict") and "last_backup" not in node.metrics()

    nightly(node, series)
    until(lambda: node.metric("last_backup_age_seconds") >= 1, "the backup ages")
    assert " s ago, at " in node.run("status", "--strict")
    first = node.json("status")["last_backup"]
    node.run("backup", "create", "snapshot.backup")
    node.stop()
    same(node.up().json("status")["last_backup"]["finished_at"], first["finished_at"])
    nightly(node, series)
    assert node.json("status")["last_backup"]["finished_at"] > first["finished_at"]


def queues_that_take_too_long(stage):
    """A job that reached its deadline during the queues left no backup at all."""
    nodes = cluster(stage, long_lease=True, settings={"ROOKERY_QUEUES__PARTITIONS": "1"})
    nodes[0].run("broker", "create", "bus", "--id", "bus", "--password", PASSWORD)
    queue_message(nodes[0], "bus")
    until_whole(nodes)
    with nodes[1].paused(), nodes[2].paused():
        printed = nodes[0].run("backup", "create", "slow.backup", "--queues-timeout=4s", code=4)
    assert "longer than --queues-timeout 4s" in printed, printed
    same(nodes[0].json("backup", "verify", "slow.backup")["brokers"], 1)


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
