"""A disk that can lose power, and a power cut at each step of a process."""

import fcntl
import itertools
import os
import pathlib
import shutil
import struct

from stage import installed, same, succeed, until

# From <linux/ext4.h>: stops a file system without writing its cache or its journal.
EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2


class Ext4Disk:
    def __init__(self, stage, path, mebibytes):
        self.image, self.path = stage.file("disk.img", ""), path
        os.truncate(self.image, mebibytes << 20)
        path.mkdir()
        succeed(installed("mkfs.ext4", "e2fsprogs"), "-q", "-m0", "-J", "size=16", self.image)
        self.mount()
        stage.callback(succeed, "umount", "--lazy", path)

    def mount(self):
        succeed("mount", "-o", "loop,noinit_itable", self.image, self.path)

    def cut_power(self):
        """Loses everything that was not synced."""
        assert os.path.ismount(self.path)
        directory = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(directory)
        succeed("umount", self.path)
        self.mount()

    def reset(self, content=None):
        """Durably empties the disk, and unpacks the archive `content`."""
        for path in self.path.iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        if content:
            succeed("tar", "-xzf", content, "-C", self.path, "--no-same-owner")
        succeed("sync", "--file-system", self.path)


def kill_settings(stage, directory):
    """The environments that kill a process before its first, second, ... fsync below `directory`."""
    library = stage.folder / "kill_at_step.so"
    succeed("cc", "-std=gnu23", "-shared", "-fPIC", pathlib.Path(__file__).with_name("kill_at_step.c"), "-o", library)
    settings = {"LD_PRELOAD": str(library), "KILL_DIRECTORY": str(directory), "KILL_ONLY_AT_SYNC": "1"}
    return (settings | {"KILL_STEP": str(step)} for step in itertools.count(1))


def is_killed(node, settings, is_done):
    """Runs the node until `settings` kill it or `is_done` holds."""
    healthy, node.environment = node.environment, node.environment | settings
    node.start()
    node.environment = healthy
    until(lambda: node.process.poll() is not None or is_done(), "the node is done or killed")
    if node.process.poll() is None:
        return False
    same(node.process.returncode, -9)
    print(f"killed at step {settings['KILL_STEP']}", flush=True)
    return True
