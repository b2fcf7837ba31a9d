"""A node with a memory limit."""

import os
import pathlib
import re

from nodes import Node

CGROUPS = pathlib.Path("/sys/fs/cgroup")


def limited_cgroup(stage, limit, name="n1"):
    """A new child of this process's cgroup, or `None` if the system does not allow one. No other cgroup is changed."""
    memberships = dict(line.split(":", 2)[1:] for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
    controller, file = ("memory", "memory.limit_in_bytes") if "memory" in memberships else ("", "memory.max")
    cgroup = CGROUPS / controller / memberships[controller].lstrip("/") / f"rookery-test-{os.getpid()}-{name}"
    try:
        cgroup.mkdir()
        stage.callback(cgroup.rmdir)
        with (cgroup / file).open("r+") as setting:
            setting.write(str(limit))
    except OSError:
        return None
    return cgroup


class CappedNode(Node):
    """In a cgroup, the node has to detect its limit, and the kernel enforces it. Otherwise the limit is a setting."""

    def __init__(self, stage, limit, settings):
        self.limit, self.cgroup = limit, limited_cgroup(stage, limit)
        explicit = {} if self.cgroup else {"ROOKERY_NODE__MEMORY_BYTES_MAX": str(limit)}
        super().__init__(stage, settings=settings | explicit)
        if self.cgroup:
            self.command = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', self.cgroup / "cgroup.procs", *self.command]

    def metric(self, name):
        return int(re.search(rf"^rookery_{name} (\d+)$", self.metrics(), re.MULTILINE)[1])

    def check_memory(self):
        """Asserts that the node has stayed within its limit, and describes its memory."""
        assert self.process.poll() is None, "the node was killed"
        assert self.metric("memory_limit_bytes") == self.limit
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
        kib = {key: int(value) for key, value in re.findall(r"(\w+):\s+(\d+) kB", status)}
        peak = (kib["VmHWM"] - kib["RssFile"]) * 1024
        assert self.cgroup or peak < self.limit, f"the node has used {peak >> 20} MiB"
        used, kind = self.metric("memory_used_bytes"), "cgroup" if self.cgroup else "setting"
        return f"{used >> 20} of {self.limit >> 20} MiB ({kind}), peak heap {peak >> 20} MiB"
