"""Runs commands, each with a log file and a timeout."""

import contextlib
import os
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")

POLL_INTERVAL_S = 0.05
# The time between SIGTERM and SIGKILL.
TERMINATION_GRACE_S = 20

Command = Sequence[str | Path]


@dataclass(frozen=True)
class Job:
    """Commands that run in order until one fails."""

    name: str
    commands: Sequence[Command]
    directory: Path = ROOT
    environment: Mapping[str, str] = field(default_factory=dict)
    niceness: int = 0
    # Setup steps and builds are counted only if they fail.
    is_test: bool = True
    timeout_s: float = 3600


@dataclass(frozen=True)
class Result:
    """The outcome of a job or of a single test."""

    name: str
    log: Path
    output: str
    has_passed: bool
    seconds: float
    # Includes only child processes that were waited for.
    cpu_seconds: float = 0


class Executor:
    """Starts the processes of all threads, so that an interrupt can stop them."""

    def __init__(self, logs: Path) -> None:
        self._logs = logs
        # Reentrant, because signal handlers call `stop`.
        self._lock = threading.RLock()
        self._running: set[int] = set()
        self.is_stopped = False

    def run(self, job: Job, has_progressed: Callable[[str], bool] = lambda _: False) -> Result:
        """`has_progressed` receives the output as it appears. The timeout restarts whenever it returns true."""
        log = self._logs / (re.sub(r"\W+", "-", job.name)[:200] + ".log")
        log.write_text("")
        started, cpu_seconds, has_passed = time.monotonic(), 0.0, True
        for command in job.commands:
            has_passed, used = self._execute(job, command, log, has_progressed)
            cpu_seconds += used
            if not has_passed:
                break
        output = log.read_text(errors="replace")
        return Result(job.name, log, output, has_passed, time.monotonic() - started, cpu_seconds)

    def stop(self) -> None:
        """Terminates the running commands, and starts no new ones."""
        with self._lock:
            self.is_stopped = True
            for pid in self._running:
                terminate(pid)

    def _execute(
        self, job: Job, command: Command, log: Path, has_progressed: Callable[[str], bool]
    ) -> tuple[bool, float]:
        """Returns whether the command succeeded, and its CPU time."""
        with log.open("a", buffering=1) as output, log.open(errors="replace") as reader:
            with self._lock:
                if self.is_stopped:
                    return False, 0
                # A process group rather than a session: Linux divides the CPU among sessions regardless of niceness.
                process = subprocess.Popen(
                    ["nice", "-n", str(job.niceness), *command],
                    cwd=job.directory,
                    env={**os.environ, **job.environment},
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    process_group=0,
                )
                self._running.add(process.pid)
            deadline, has_timed_out = time.monotonic() + job.timeout_s, False
            while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
                if has_progressed(reader.read()) and not has_timed_out:
                    deadline = time.monotonic() + job.timeout_s
                if time.monotonic() > deadline + TERMINATION_GRACE_S:
                    os.kill(process.pid, signal.SIGKILL)
                elif time.monotonic() > deadline and not has_timed_out:
                    has_timed_out = True
                    output.write(f"\ntimed out after {job.timeout_s} s\n")
                    terminate(process.pid)
                time.sleep(POLL_INTERVAL_S)
            _, status, usage = ended
            code = process.returncode = os.waitstatus_to_exitcode(status)
            with self._lock:
                self._running.remove(process.pid)
            if code < 0:
                output.write(f"\nterminated by signal {-code}\n")
            has_progressed(reader.read())
            return code == 0 and not has_timed_out, usage.ru_utime + usage.ru_stime


def terminate(process_group: int) -> None:
    """Uses SIGTERM, which a suite's janitor survives in order to remove the nodes, mounts and namespaces."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process_group, signal.SIGTERM)


def succeeds(*command: str | Path) -> bool:
    try:
        return subprocess.run(command, capture_output=True, stdin=subprocess.DEVNULL, check=False).returncode == 0
    except OSError:
        return False
