"""The safeguards against mistakes must not break correct scripts."""

import ctypes
import os
import struct
import subprocess

from nodes import Node
from stage import HOST, same, succeed

IN_CLOSE_WRITE, IN_MOVED_TO = 0x08, 0x80


def secrets_from_pipes(stage):
    """`cluster wait` and `backup create --keep` read their secrets twice, and found a pipe empty the second time."""
    node = Node(stage).up()

    def run(arguments):
        succeed("bash", "-c", f'"$0" {arguments}', stage.program, env=node.variables(), cwd=stage.folder)

    run("cluster wait --allow-no-redundancy --token-file <(cat admin.token) --ca-file <(cat n1/pki/ca.pem)")
    old = stage.folder / "rookery-20200101T000000Z.backup"
    for target in old.name, "--directory . --keep 1":
        run(f"backup create {target} --key-file <(echo {'0123456789abcdef' * 2})")
    same((old.exists(), len(list(stage.folder.glob("*.backup")))), (False, 1))


def rejoin_with_the_clusters_endpoint(stage):
    """A script that passes --endpoint to every command could not mark its stopped node."""
    member, stopped = Node(stage).up(), Node(stage, "n2").up()
    stopped.stop()
    stage.environment["ROOKERY_DATA_DIR"] = str(stopped.data)
    assert "To undo" in member.run("node", "rejoin", "--endpoint", f"{HOST}:{member.ports['api']}")
    same(list(stage.folder.glob("*/rejoin")), [stopped.data / "rejoin"])


def file_watchers(stage):
    """A finished file raised only IN_CREATE, so scripts that copy backups off the machine missed it."""
    node, directory, libc = Node(stage).up(), stage.folder / "watched", ctypes.CDLL(None)
    directory.mkdir()
    with open(libc.inotify_init1(os.O_NONBLOCK), "rb", buffering=0) as watcher:
        assert libc.inotify_add_watch(watcher.fileno(), bytes(directory), IN_CLOSE_WRITE | IN_MOVED_TO) >= 0
        node.run("backup", "create", directory / "backup")
        node.run("export", "--out", directory / "fleet.yaml")
        data, events = watcher.read(65536), set()
    while data:
        _, mask, _, length = struct.unpack_from("iIII", data)
        events.add((data[16 : 16 + length].rstrip(b"\0").decode(), mask))
        data = data[16 + length :]
    names = {"backup", "fleet.yaml"}
    same({(name, mask) for name in names for mask in (IN_CLOSE_WRITE, IN_MOVED_TO)} - events, set())
    same({it.name for it in directory.iterdir()}, names)


def append_only_directory(stage):
    """Each backup left a second copy under its temporary name, which nobody could delete."""
    node, directory = Node(stage).up(), stage.folder / "protected"
    directory.mkdir()
    if subprocess.run(["chattr", "+a", directory], check=False).returncode:
        print("not checked, because chattr +a needs root and a file system with attributes")
        return
    try:
        node.run("backup", "create", directory / "backup")
        same([it.name for it in directory.iterdir()], ["backup"])
    finally:
        subprocess.run(["chattr", "-a", directory], check=True)


def read_only_share(stage):
    """An encrypted backup could not be verified in a directory that the user cannot write."""
    node, share, key = Node(stage).up(), stage.folder / "share", stage.file("key", "0123456789abcdef" * 2)
    share.mkdir()
    node.run("backup", "create", share / "backup", "--key-file", key)
    share.chmod(0o500)
    confined = ["setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override"] if os.geteuid() == 0 else []
    succeed(*confined, stage.program, "backup", "verify", share / "backup", "--key-file", key, env=stage.environment)
