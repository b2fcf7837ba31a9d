"""The state that one run leaves for the next: the tests that have not passed, and each test's times."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

from .jobs import Result


@dataclass
class History:
    # Tests and checks that failed or were interrupted, each with its suite. A check has an empty suite.
    pending: dict[str, str] = field(default_factory=dict)
    # The arguments of a run that ended before its tests were known, because a check or the build failed.
    unplanned_run: list[str] | None = None
    seed: int = 1
    # Whether the pending tests ran against the plain build rather than the test build.
    is_plain: bool = False
    seconds: dict[str, float] = field(default_factory=dict)
    # Tests that share a process get equal shares of its CPU time.
    cpu_seconds: dict[str, float] = field(default_factory=dict)

    def record(self, result: Result) -> None:
        if result.has_passed:
            self.pending.pop(result.name, None)
            self.seconds[result.name] = round(result.seconds, 1)
            self.cpu_seconds[result.name] = round(result.cpu_seconds, 2)

    def forget_others(self, suite: str, existing: set[str]) -> None:
        """Drops the suite's pending tests that have been renamed or deleted."""
        self.pending = {test: it for test, it in self.pending.items() if it != suite or test in existing}

    def save(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self), indent=1))


def load(path: Path) -> History | None:
    """Returns None if the file is missing or unreadable."""
    try:
        return History(**json.loads(path.read_text()))
    except (OSError, TypeError, ValueError):
        return None
