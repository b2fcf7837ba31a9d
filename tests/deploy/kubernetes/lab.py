"""Starts and ends the Kubernetes of ../lab, and runs commands in it."""

import contextlib
import ctypes
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time

REPOSITORY = pathlib.Path(__file__).resolve().parents[3]
SCRIPTS = REPOSITORY / "tests/deploy/lab"

# How long anything may take before the test gives up. Far more than it needs: the nodes are debug builds on busy cores.
PATIENCE_S = 420

# From <sched.h>.
CLONE_NEWNET = 0x40000000


def obstacle():
    """Why this machine cannot have the lab, if it cannot."""
    if os.geteuid() != 0:
        return "a real Kubernetes needs root"
    groups = pathlib.Path("/proc/self/cgroup").read_text()
    controllers = ("cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids")
    if not all(f":{it}:" in groups for it in controllers):
        return "the Kubernetes of the tests needs cgroup v1, with each controller in a hierarchy of its own"
    if subprocess.run(["unshare", "--net", "--mount", "--pid", "--fork", "true"], capture_output=True, check=False).returncode:
        return "a real Kubernetes needs namespaces, which cannot be made here"
    if not shutil.which("micromamba"):
        return "micromamba is missing, which installs Kubernetes from conda-forge"
    return None


class Lab:
    """Three nodes, each a zone."""

    def __init__(self, directory):
        self.directory = directory
        self.environment = os.environ | {"LAB_STATE": str(directory / "state"), "LAB_NODES": "3", "LAB_CACHE_S": "3"}

    def script(self, name, *words, **options):
        command = [SCRIPTS / name, *words]
        given = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": PATIENCE_S} | options
        return subprocess.run(command, env=self.environment, check=False, **given)

    def up(self, *images):
        """Starts the machines that are off. The first time on a machine it also installs Kubernetes."""
        done = self.script("up", *images, timeout=3 * PATIENCE_S)
        assert done.returncode == 0, done.stdout + done.stderr

    def cut_power(self, node):
        done = self.script("down", node)
        assert done.returncode == 0, done.stderr

    def enter_network(self):
        """From now on this thread, and those that it starts, reach the lab's pods and Services, and nothing else."""
        pid = (self.directory / "state/control/pid").read_text().split()[0]
        with open(f"/proc/{pid}/ns/net", "rb") as network:
            if ctypes.CDLL(None, use_errno=True).setns(network.fileno(), CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), "setns")


@contextlib.contextmanager
def started(binary):
    """A lab that has the image of `binary`. A shell ends it when its input ends, so also if this process is killed."""
    lab = Lab(pathlib.Path(tempfile.mkdtemp(prefix="rookery-lab-", dir="/var/tmp")))
    ending = ["sh", "-c", 'read -r _; "$0" && rm -rf --one-file-system "$1"', SCRIPTS / "down", lab.directory]
    with subprocess.Popen(ending, stdin=subprocess.PIPE, env=lab.environment, start_new_session=True):
        packages = lab.directory / "packages"
        build = [sys.executable, "-B", REPOSITORY / "deploy/packages/build", "--quick", "--binary", binary, "--output", packages]
        subprocess.run(build, stdout=subprocess.DEVNULL, check=True)
        lab.up(*packages.glob("*-image.tar.gz"))
        lab.enter_network()
        yield lab


def wait(condition, what):
    """The first result of `condition` that is true."""
    deadline = time.monotonic() + PATIENCE_S
    while not (result := condition()):
        assert time.monotonic() < deadline, f"gave up waiting until {what}"
        time.sleep(1)
    return result
