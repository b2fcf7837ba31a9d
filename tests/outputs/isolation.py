"""A network and mounts of the case's own, in which it may drop packets and fill disks."""

import contextlib
import ctypes
import os
import sys

from stage import installed, succeed

# From <sched.h>.
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


class Isolation:
    """From now on this process and its children reach only each other. It must not have other threads yet."""

    def __init__(self, stage):
        self.stage = stage
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
            print(f"not checked, because namespaces need root: {os.strerror(ctypes.get_errno())}")
            sys.exit(0)
        succeed("mount", "--make-rprivate", "/")
        succeed(installed("ip", "iproute2"), "link", "set", "lo", "up")

    @contextlib.contextmanager
    def dropping(self, *matches):
        """Meanwhile the packets are lost that any of these matches of iptables selects."""
        iptables = installed("iptables-legacy", "iptables")
        with contextlib.ExitStack() as rules:
            for match in matches:
                rule = ["INPUT", *match.split(), "--jump", "DROP", "--wait"]
                succeed(iptables, "--append", *rule)
                rules.callback(succeed, iptables, "--delete", *rule)
            yield

    def disk(self, path, mebibytes):
        path.mkdir()
        succeed("mount", "-t", "tmpfs", "-o", f"size={mebibytes}m,mode=700", "rookery-test", path)
        self.stage.callback(succeed, "umount", "--lazy", path)
