"""Prints a line for each finished job and suite, and then the failed, slowest and skipped tests."""

import os
import re
import threading
import time
from collections import Counter, defaultdict

from .jobs import Result

FAILURE_LINES_SHOWN = 60
SLOWEST_SHOWN = 10
CAUSE_CHARACTERS_SHOWN = 300
# Printed by tests/harness/src/skip.rs.
SKIP = re.compile(r"^not checked: .*?, because (.*)$", re.MULTILINE)
# The first line of a Rust panic's message, or a Python exception.
CAUSE = re.compile(r"(?:panicked at .*:\n|^(?=[\w.]+(?:Error|Exception)\b))(.+)", re.MULTILINE)


class Report:
    def __init__(self, *, shows_output: bool = False) -> None:
        self._shows_output = shows_output
        self._started = time.monotonic()
        self._lock = threading.Lock()
        self._expected: Counter[str] = Counter()
        self._suites: defaultdict[str, list[Result]] = defaultdict(list)
        self._passed = 0
        self._failed: list[Result] = []
        self._skipped: Counter[tuple[str, str]] = Counter()

    @property
    def has_failures(self) -> bool:
        return bool(self._failed)

    def heading(self, text: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self._started), 60)
        print(f"\n== {text} (at {minutes}:{seconds:02})", flush=True)

    def expect(self, suite: str, tests: int) -> None:
        """Announces tests, so that the suite's line can be printed after its last test."""
        self._expected[suite] += tests

    def add_job(self, result: Result, *, is_counted: bool) -> None:
        with self._lock:
            if result.has_passed:
                self._passed += is_counted
                print_total(result.name, [result])
            else:
                self._fail(result)

    def add_test(self, suite: str, result: Result) -> None:
        with self._lock:
            if self._shows_output:
                print(f"-- {result.name}\n{result.output}")
            if not result.has_passed:
                self._fail(result)
            elif reasons := SKIP.findall(result.output):
                self.skip(result.name, "; ".join(dict.fromkeys(reasons)))
            else:
                self._passed += 1
            results = self._suites[suite]
            results.append(result)
            if len(results) == self._expected[suite]:
                print_total(f"{suite:28} {sum(it.has_passed for it in results)} of {len(results)}", results)

    def skip(self, subject: str, reason: str, count: int = 1) -> None:
        """Records selected tests that cannot run on this machine."""
        self._skipped[subject, reason] += count

    def close(self, hint: str = "") -> int:
        """Prints the summary and returns the exit code."""
        for result in self._failed:
            lines = [line for line in result.output.splitlines() if not line.startswith('{"reason"')]
            print(f"\n== {result.name} failed; from {result.log}:", *lines[-FAILURE_LINES_SHOWN:], sep="\n")
        self.heading("summary")
        if tests := sorted((it for results in self._suites.values() for it in results), key=lambda it: -it.seconds):
            print("Slowest tests:", *(f"{it.seconds:8.1f} s  {it.name}" for it in tests[:SLOWEST_SHOWN]), sep="\n")
            tests.sort(key=lambda it: -it.cpu_seconds)
            title = f"Most CPU time, of {sum(it.cpu_seconds for it in tests):.0f} s in all tests:"
            print(title, *(f"{it.cpu_seconds:8.1f} s  {it.name}" for it in tests[:SLOWEST_SHOWN]), sep="\n")
        if hint:
            print(hint)
        failed, skipped = len(self._failed), self._skipped.total()
        if failed:
            print("Failed (rerun with ./tests/run --failed):")
            for result in self._failed:
                # CI may show only the end of the output, which then lacks the logs above.
                causes = [it[:CAUSE_CHARACTERS_SHOWN] for it in CAUSE.findall(result.output)]
                print(f"  {result.name}", *causes[-2:], sep="\n    ")
        if skipped:
            print("Skipped:")
            for (subject, reason), count in self._skipped.items():
                print(f"  {subject}{f' ({count} tests)' if count > 1 else ''}, because {reason}")
            if os.environ.get("CI"):
                print("CI is set, so skipped tests count as failed.")
                failed, skipped = failed + skipped, 0
        if not self._passed and not failed:
            print("No test ran.")
        print(f"{self._passed} passed, {failed} failed{f', {skipped} skipped' if skipped else ''}", flush=True)
        return 0 if self._passed and not failed else 1

    def _fail(self, result: Result) -> None:
        self._failed.append(result)
        print(f"FAILED {result.seconds:6.1f} s  {result.name}  {result.log}", flush=True)


def print_total(title: str, results: list[Result]) -> None:
    verdict = "ok" if all(it.has_passed for it in results) else "FAILED"
    seconds, cpu_seconds = sum(it.seconds for it in results), sum(it.cpu_seconds for it in results)
    print(f"{verdict:6} {seconds:6.1f} s {cpu_seconds:6.1f} s CPU  {title}", flush=True)
