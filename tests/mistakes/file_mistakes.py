"""Mistakes with commands that write files. Each function gets a node, an empty cluster and an empty directory."""

import shutil

from interruptions import while_writing
from stage import same


def contents(directory):
    return {it.relative_to(directory): it.read_bytes() for it in directory.rglob("*") if it.is_file()}


def key_flag(node):
    return "--key-file", node.stage.file("backup.key", "0123456789abcdef" * 2)


def interrupt_and_repeat(node, directory, *arguments):
    """An interrupted run leaves no file, and a second complete run overwrites none."""
    before = contents(directory)
    while_writing(node, *arguments)
    same(contents(directory), before)
    node.run(*arguments)
    written = contents(directory)
    assert written != before
    assert "exist" in node.run(*arguments, code=1)
    same(contents(directory), written)


def export(node, _empty, directory):
    """An interrupted export left a valid fleet file with only some of the devices."""
    interrupt_and_repeat(node, directory, "export", "--out", directory / "fleet.yaml")


def generate_certificate(node, _empty, directory):
    interrupt_and_repeat(node, directory, "device", "certificate", "add", "pump", "--generate-certificate", directory)
    (added,) = node.json("device", "certificate", "list", "pump")
    node.run("device", "certificate", "delete", "pump", "--fingerprint", added["fingerprint"])


def import_fleet(node, _empty, directory):
    table = node.stage.file("devices.csv", "name\nmeter\n")
    arguments = "import", "csv", table, "--registry-name", "meters", "--out", directory
    while_writing(node, *arguments)
    assert not (directory / "fleet.yaml").exists()
    node.run(*arguments)
    (directory / "fleet.yaml").write_text("# edited")
    edited = contents(directory)
    assert "--overwrite" in node.run(*arguments, code=1)
    same(contents(directory), edited)


def create_backup(node, empty, directory):
    """An interrupted backup left plaintext, and the backups of an empty cluster displaced all others."""
    for name, key in ("plain", ()), ("encrypted", key_flag(node)):
        (series := directory / name).mkdir()
        useful, own, damaged, future = (series / f"rookery-{it}0101T000000Z.backup" for it in (2001, 2002, 2003, 2999))
        interrupt_and_repeat(node, series, "backup", "create", useful, *key)
        empty.run("backup", "create", own, *key)
        damaged.write_bytes(own.read_bytes()[:-1])
        nightly = "backup", "create", "--directory", series, "--keep", "1", *key
        empty.run(*nightly)
        *old, new = sorted(series.iterdir())
        # Only its header is read, so a truncated backup counts as the cluster's own unless it is encrypted.
        same(old, [useful, damaged] if key else [useful])
        error = node.run("backup", "restore", series, "--to", directory / f"{name}-data", *key, code=1)
        assert all(it in error for it in ("several clusters", useful.name, new.name)), error

        # If the clock was wrong, the new backup is still kept.
        damaged.unlink(missing_ok=True)
        new.rename(own)
        shutil.copy(useful, future)
        assert "check the clock" in node.run(*nightly)
        first, new, last = sorted(series.iterdir())
        assert own == first < new < last == future


def verify_backup(node, _empty, directory):
    node.run("backup", "create", directory / "backup", *key_flag(node))
    (directory / "backup.decrypted").write_text("the user's file")
    before = contents(directory)
    while_writing(node, "backup", "verify", directory / "backup", *key_flag(node))
    node.run("backup", "verify", directory / "backup", *key_flag(node))
    same(contents(directory), before)


def restore_backup(node, empty, directory):
    backup, data = directory / "backup", directory / "data"
    empty.run("backup", "create", backup, *key_flag(node))
    restore = "backup", "restore", backup, *key_flag(node), "--to"
    interrupt_and_repeat(node, directory, *restore, data)
    previous = contents(data / "raft/snapshots")
    node.run(*restore, data, "--replace")
    (aside,) = data.glob("raft.replaced-*")
    same(contents(aside / "snapshots"), previous)

    # The target belongs to another cluster, which is first running and then stopped.
    node.run(*restore, node.data, "--replace", code=1)
    node.stop()
    node.run(*restore, node.data, code=1)
    empty.run("backup", "create", directory / "plain")
    while_writing(node, "backup", "restore", directory / "plain", "--to", node.data, "--replace")
    node.up()
