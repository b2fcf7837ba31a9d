"""The resources of one test case: a temporary directory, ports and processes. All are released when the case ends."""

import base64
import contextlib
import hashlib
import itertools
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

HOST = "127.0.0.1"
# Longer than the longest pause between two attempts of an output.
PATIENCE_S = 120
CASE_S = 900
# Set while a case has the machine to itself, and must make no allowance for starvation.
IS_STRICT = bool(os.environ.get("ROOKERY_TEST_STRICT"))
# Below the ephemeral range. Ports are reserved in the same way as in tests/harness/src/cluster/proxy.rs.
PORTS = range(10_000, 30_000)


def until(condition, what, patience_s=PATIENCE_S):
    """Returns the first true value of `condition`. `what` is the failure message, or a function that returns it."""
    began = time.monotonic()
    while not (value := condition()):
        waited_s = time.monotonic() - began
        assert waited_s < patience_s, f"timed out waiting: {what() if callable(what) else what}"
        # Most checks cost a process or a TLS handshake, so long waits check less often.
        time.sleep(min(max(0.1, waited_s / 10), 0.4))
    return value


def same(found, expected):
    assert found == expected, f"found    {found!r:.2000}\nexpected {expected!r:.2000}"


def installed(program, package):
    path = shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin")
    assert path, f"{program} is missing: install {package}"
    return path


def succeed(*command, **options):
    """Runs a command that must succeed, and returns what it has printed."""
    ended = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False, **options)
    assert ended.returncode == 0, f"{command} fails:\n{ended.stdout}{ended.stderr}"
    return ended.stdout


def cheap_hash(password):
    """A hash in Mosquitto's format, which costs almost nothing to verify."""
    salt = b"twelve bytes"
    parts = (salt, hashlib.pbkdf2_hmac("sha512", password.encode(), salt, 101))
    return "$7$101$" + "$".join(base64.b64encode(part).decode() for part in parts)


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


class Server:
    """A process that can be stopped and restarted."""

    def __init__(self, stage, name, command, *, ending=signal.SIGKILL, through=(), environment=None):
        # The kernel stops the process even if this script is killed.
        self.command = ["setpriv", *through, "--pdeathsig", ending.name, *command]
        self.name, self.log, self.ending = name, stage.folder / f"{name}.log", ending
        self.environment, self.process = stage.environment | (environment or {}), None
        stage.callback(self.stop)

    def start(self):
        with self.log.open("a") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process = subprocess.Popen(self.command, env=self.environment, cwd=self.log.parent, **streams)

    def wait_until(self, is_ready):
        def check():
            assert self.process.poll() is None, f"{self.name} has ended"
            return is_ready()

        until(check, f"{self.name} is ready")

    def cpu_s(self):
        """The CPU time of the running process, from the clock that clock_getcpuclockid(3) returns."""
        return time.clock_gettime(~self.process.pid << 3 | 2)

    @contextlib.contextmanager
    def paused(self):
        """Also pauses child processes, because PostgreSQL has one for each connection."""
        pid = self.process.pid
        os.kill(pid, signal.SIGSTOP)
        children = [int(it) for it in pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
        try:
            for child in children:
                os.kill(child, signal.SIGSTOP)
            yield
        finally:
            for stopped in (*children, pid):
                os.kill(stopped, signal.SIGCONT)

    def stop(self):
        if self.process:
            self.process.send_signal(self.ending)
            try:
                self.process.wait(PATIENCE_S)
            finally:
                self.process.kill()


class Stage(contextlib.ExitStack):
    def __init__(self, program, *, has_cheap_hashes=False):
        super().__init__()
        self.has_cheap_hashes = has_cheap_hashes
        self.program, self.numbers = program, itertools.count(1)
        self.folder = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="rookery-outputs-")))
        # PostgreSQL may run as another user.
        self.folder.chmod(0o711)
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith(("ROOKERY_", "PG"))}
        self.untried = (PORTS[(os.getpid() * 101 + step) % len(PORTS)] for step in range(len(PORTS)))

    def port(self):
        """A free TCP port. Binding the same UDP port reserves it against other suites while nothing listens."""
        for port in self.untried:
            reservation = socket.socket(type=socket.SOCK_DGRAM)
            try:
                reservation.bind((HOST, port))
                with socket.socket() as probe:
                    probe.bind((HOST, port))
            except OSError:
                reservation.close()
            else:
                self.enter_context(reservation)
                return port
        raise AssertionError("no port is free")

    def file(self, name, text):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o600)
        path.write_text(text)
        return path

    def secret(self, text):
        """Writes a secret to a file, and returns the reference that a fleet file uses."""
        return {"file": str(self.file(f"secret-{next(self.numbers)}", text))}

    def passwords(self, text):
        """The `passwords` of a fleet file. Argon2 would be a third of a short test, but benchmarks must include it."""
        return {"main": {"hash": cheap_hash(text)} if self.has_cheap_hashes else self.secret(text)}

    def certificate(self):
        """Creates a CA and a certificate for localhost. Returns the paths of the CA, the certificate and its key."""
        number = next(self.numbers)
        ca, ca_key, certificate, key = (self.folder / f"{it}-{number}.pem" for it in ("ca", "ca-key", "cert", "key"))
        new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        # Python's default context rejects a CA without a key usage.
        usage = ["-addext", "keyUsage=critical,keyCertSign,cRLSign"]
        succeed(*new, "-subj", f"/CN=authority {number}", "-keyout", ca_key, "-out", ca, *usage)
        extensions = ["-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=DNS:localhost,IP:{HOST}"]
        succeed(
            *new, "-subj", "/CN=target", "-CA", ca, "-CAkey", ca_key, "-keyout", key, "-out", certificate, *extensions
        )
        return ca, certificate, key

    def last_words(self):
        tails = {log.name: log.read_text(errors="replace").splitlines()[-15:] for log in self.folder.glob("*.log")}
        return "\n".join(f"{name}: {line:.400}" for name, lines in sorted(tails.items()) for line in lines)


@contextlib.contextmanager
def case_stage():
    """The stage of one case, for the `program` in the JSON on standard input. A failure prints the end of each log."""
    # Raise an exception, so that the servers are stopped and the directory is removed.
    for ending in (signal.SIGALRM, signal.SIGTERM):
        signal.signal(ending, lambda number, _: sys.exit(f"ended by {signal.Signals(number).name}"))
    signal.alarm(CASE_S)
    with Stage(pathlib.Path(json.load(sys.stdin)["program"]).resolve(), has_cheap_hashes=True) as stage:
        try:
            yield stage
        except BaseException:
            print(stage.last_words())
            raise
