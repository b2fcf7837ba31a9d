"""Runs tests of one libtest executable in a shared process, with a result and a timeout for each test."""

import functools
import re
import subprocess
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from .jobs import Executor, Job, Result, succeeds
from .suites import Group

# Chromium aborts its requests whenever a network interface appears or disappears, which other tests cause when they run
# as root. Browser tests therefore get their own network namespace where that is permitted.
OWN_NETWORK = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]

SUMMARY = re.compile(r"(?:^failures:\n((?: {4}\S+\n)+)\n)?^test result: \w+\. (\d+) passed; (\d+) failed", re.MULTILINE)
PASSED = re.compile(r"^ok$", re.MULTILINE)


@dataclass(frozen=True)
class Executable:
    path: str
    package: Path

    def test_names(self) -> list[str]:
        listing = subprocess.check_output([self.path, "--list", "--format=terse"], cwd=self.package, text=True)
        return [line.removesuffix(": test") for line in listing.splitlines() if line.endswith(": test")]


class Progress:
    """Splits the output by test. With one thread, libtest runs tests in name order and prints each name first."""

    def __init__(self, names: Sequence[str]) -> None:
        self._markers = [re.compile(rf"test {re.escape(name)}(?: - should panic)? \.\.\. ") for name in names]
        self.start_times: list[float] = []
        # The text before the first test, followed by the output of each test that has started.
        self.outputs = [""]

    def feed(self, text: str) -> bool:
        """Returns whether another test has started."""
        started_before = len(self.start_times)
        self.outputs[-1] += text
        while text and self._markers and len(parts := self._markers[0].split(self.outputs[-1], maxsplit=1)) == 2:
            self.outputs[-1:] = parts
            self.start_times.append(time.monotonic())
            del self._markers[0]
        return len(self.start_times) > started_before


@dataclass(frozen=True)
class Batch:
    executable: Executable
    group: Group
    names: Sequence[str]

    def run(self, executor: Executor) -> Iterator[Result]:
        """After a crash or timeout, the remaining tests run in a new process."""
        remaining = sorted(self.names)
        while remaining:
            progress = Progress(remaining)
            process = executor.run(self._job(remaining), progress.feed)
            if executor.is_stopped:
                return
            outputs = progress.outputs[1:] or progress.outputs
            now = time.monotonic()
            times = [*(progress.start_times or [now]), now]
            for index, has_passed in enumerate(verdicts(remaining, outputs, has_exited_cleanly=process.has_passed)):
                name, seconds = self.group.test_id(remaining[index]), times[index + 1] - times[index]
                yield Result(name, process.log, outputs[index], has_passed, seconds, process.cpu_seconds / len(outputs))
            remaining = remaining[len(outputs) :]

    def _job(self, names: Sequence[str]) -> Job:
        group = self.group
        command = [self.executable.path, "--test-threads=1", "--nocapture", "--color=never", "--exact", *names]
        if "browser" in group.needs and can_isolate_network():
            command = [*OWN_NETWORK, *command]
        name, directory = group.test_id(names[0]), self.executable.package
        return Job(name, [command], directory, group.environment, group.niceness, timeout_s=group.timeout_s)


def verdicts(names: Sequence[str], outputs: Sequence[str], *, has_exited_cleanly: bool) -> list[bool]:
    """Whether each started test passed. Without a consistent summary, the process died in the last started test."""
    if summary := SUMMARY.search(outputs[-1]):
        failed = (summary[1] or "").split()
        is_complete = int(summary[2]) + len(failed) == len(outputs) == len(names)
        if is_complete and int(summary[3]) == len(failed) and (failed or has_exited_cleanly):
            return [name not in failed for name in names]
    return [*(bool(PASSED.search(output)) and "FAILED" not in output for output in outputs[:-1]), False]


@functools.cache
def can_isolate_network() -> bool:
    return succeeds(*OWN_NETWORK, "true")
