"""Commands that write to a mounted object store, here `rclone mount` with a local directory as its backend."""

import os
import signal

from nodes import Node
from stage import Server, installed, same, until

SECRET_TEXT = "a description that only the key may reveal"


def mounted(stage, *options):
    """Returns the mount point, and the directory that stands for the bucket."""
    point, bucket = stage.folder / "mount", stage.folder / "bucket"
    for directory in point, bucket:
        directory.mkdir()
    own_files = "--config", stage.folder / "rclone.conf", "--cache-dir", stage.folder / "cache"
    command = [installed("rclone", "rclone"), "mount", bucket, point, *own_files, *options]
    rclone = Server(stage, "rclone", command, ending=signal.SIGTERM)
    rclone.start()
    rclone.wait_until(lambda: os.path.ismount(point))
    return point, bucket


def write_files(stage, *options):
    if not os.access("/dev/fuse", os.R_OK | os.W_OK):
        print("not checked, because this user cannot open /dev/fuse")
        return
    node, (point, bucket) = Node(stage).up(), mounted(stage, *options)
    key = "--key-file", stage.file("backup.key", "0123456789abcdef" * 2)
    node.run("registry", "create", "plant", "--description", SECRET_TEXT)
    node.run("device", "create", "pump", "--registry-name", "plant", "--generate-certificate", point)
    node.run("export", "--out", point / "fleet.yaml")
    for name, flags in ("plain", ()), ("encrypted", key):
        backup = point / f"{name}.backup"
        created = node.json("backup", "create", backup, "--queues", *flags)
        same(node.json("backup", "verify", backup, *flags), created)
        assert "devices: 1" in node.run("backup", "restore", backup, "--to", stage.folder / name, *flags)

    expected = ["encrypted.backup", "fleet.yaml", "plain.backup", "pump.key", "pump.pem"]
    until(lambda: sorted(os.listdir(bucket)) == expected, lambda: os.listdir(bucket))
    readable = [name for name in expected if SECRET_TEXT.encode() in (bucket / name).read_bytes()]
    same(readable, ["fleet.yaml", "plain.backup"])


def without_a_cache(stage):
    """Backups failed on a mount that cannot read an open file, and an encrypted one left its plaintext there."""
    write_files(stage)


def with_a_cache(stage):
    write_files(stage, "--vfs-cache-mode", "writes", "--vfs-write-back", "100ms")
