"""Machines to try documentation on: namespaces of this one, each with a file system, a network address and a name of its own.

Commands run on them as they are written, by root in the home directory. Changes stay in the machine. `enter` first puts this
program itself into namespaces, whose end ends everything on the machines, however this program ends; to them it is one machine
more.
"""

import ctypes
import os
import pathlib
import shutil
import signal
import subprocess
import sys

# The addresses that README.md uses; n1 has the first one.
NETWORK = "10.0.0"
STAND_INS = pathlib.Path(__file__).parent / "stand_ins"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
INSIDE = "ROOKERY_TEST_MACHINES"

# From <sys/prctl.h>.
PR_SET_PDEATHSIG = 1


def enter():
    """Starts this program again where it may make machines. Returns the reason if that is impossible here."""
    if os.environ.get(INSIDE):
        return None
    if os.getuid() != 0:
        return "only root can"
    spaces = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    missing = [program for program in ("unshare", "nsenter", "chroot", "ip", "apt") if not shutil.which(program)]
    if missing:
        sys.exit(f"there is no {missing[0]}: the machines need Debian or Ubuntu, with util-linux and iproute2")
    tried = subprocess.run([*spaces, "true"], capture_output=True, text=True, check=False)
    if tried.returncode != 0:
        return tried.stderr.strip()
    # Whoever kills the tests ends the machines, too.
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    os.execvpe(spaces[0], [*spaces, sys.executable, "-B", *sys.argv], {**os.environ, INSIDE: "1"})


class Machines:
    """Made when they are first asked for. All have `package` in root's home directory."""

    def __init__(self, directory, package=None):
        self.directory, self.package = pathlib.Path(directory), package and pathlib.Path(package)
        self.holders = {}
        ip("link set lo up")
        ip("link add switch type bridge")
        ip(f"addr add {NETWORK}.254/24 dev switch")
        ip("link set switch up")

    def root(self, name):
        """The file system of a machine."""
        if name not in self.holders:
            self._make(name)
        return self.directory / name / "root"

    def home(self, name):
        """Where whoever logs in on a machine finds themselves."""
        return self.root(name) / "root"

    def _make(self, name):
        parts = {part: self.directory / name / part for part in ("changes", "work", "root")}
        for part in parts.values():
            part.mkdir(parents=True)
            part.chmod(0o755)
        layers = f"lowerdir=/,upperdir={parts['changes']},workdir={parts['work']}"
        run("mount", "-t", "overlay", "overlay", "-o", layers, parts["root"])
        run("mount", "-t", "proc", "proc", parts["root"] / "proc")
        run("mount", "--rbind", "/dev", parts["root"] / "dev")
        run("mount", "-t", "tmpfs", "tmpfs", parts["root"] / "run")
        holder = subprocess.Popen(["unshare", "--net", "--uts", "sh", "-c", f"hostname {name}; echo; exec sleep infinity"], stdout=subprocess.PIPE)
        holder.stdout.readline()
        self.holders[name] = holder.pid
        self._connect(name, holder.pid)
        self._furnish(parts["root"])

    def _connect(self, name, pid):
        ip(f"link add {name} type veth peer name eth0 netns {pid}")
        ip(f"link set {name} master switch up")
        for words in (f"addr add {NETWORK}.{name[1:]}/24 dev eth0", "link set eth0 up", "link set lo up"):
            run("nsenter", f"--net=/proc/{pid}/ns/net", "ip", *words.split())

    def _furnish(self, root):
        names = [f"{NETWORK}.{number} n{number}\n" for number in range(1, 10)]
        (root / "etc/hosts").write_text("127.0.0.1 localhost\n" + "".join(names))
        # By this folder Debian's packages see that systemd runs.
        (root / "run/systemd/system").mkdir(parents=True)
        for program in STAND_INS.iterdir():
            shutil.copy(program, root / "usr/bin" / program.name)
        # Whose machine this is does not matter to whoever logs in there.
        for file in (".bash_profile", ".bash_login", ".profile"):
            (root / "root" / file).unlink(missing_ok=True)
        if self.package and not (root / "root" / self.package.name).exists():
            shutil.copy(self.package, root / "root")

    def execute(self, name, script, seconds=120):
        """Runs commands as root does who has just logged in. Returns what ended, with all output in `stdout`."""
        root, holder = self.root(name), f"/proc/{self.holders[name]}/ns"
        within = ["nsenter", f"--net={holder}/net", f"--uts={holder}/uts", "chroot", root, "env", "-i"]
        within += [f"PATH={PATH}", "HOME=/root", "USER=root", "DEBIAN_FRONTEND=noninteractive"]
        login = ["timeout", "-k", "5", str(seconds), "bash", "-l", "-c", f"cd; set -euo pipefail\n{script}"]
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run([*within, *login], text=True, check=False, **streams)
        self._deliver(root / "var/spool/scp")
        return done

    def _deliver(self, sent):
        """What `scp` has put aside, in a folder for each machine."""
        for file in [it for it in sent.rglob("*") if it.is_file()]:
            target, place = str(file.relative_to(sent)).split("/", 1)
            arrived = self.root(target) / place
            shutil.copyfile(file, arrived)
            shutil.copymode(file, arrived)
            file.unlink()

    def replace_package(self, package):
        """From now on a later release lies in the home directories."""
        for name in self.holders:
            (self.home(name) / self.package.name).unlink()
            shutil.copy(package, self.home(name))
        self.package = pathlib.Path(package)

    def lose(self, name):
        """The machine is gone: its network and whatever ran on it."""
        ip(f"link set {name} down")

    def close(self):
        """Shows the ends of the logs. The rest ends with this program."""
        for name in self.holders:
            log = self.root(name) / "var/log/rookery.log"
            if log.exists():
                print(f"== {name}\n" + "\n".join(log.read_text(errors="replace").splitlines()[-40:]))


def ip(words):
    run("ip", *words.split())


def run(*words):
    done = subprocess.run([str(word) for word in words], capture_output=True, text=True)
    if done.returncode != 0:
        raise OSError(f"{' '.join(map(str, words))}: {done.stderr.strip()}")
    return done.stdout
