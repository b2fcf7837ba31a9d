"""The previous release, built once from its commit, for tests of real upgrades."""

import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

from .jobs import ROOT, Job, Result

VERSION = "0.11.0"
COMMIT = "2722540"
# The newest data format that it writes.
FORMAT = 11
BINARY = ROOT / "tests/.cache" / f"rookery-{VERSION}"


def build_once(run: Callable[[Job], Result]) -> Path:
    """Returns the cached binary. A failed build is reported as a failed job, and the tests that need the binary fail."""
    if BINARY.exists():
        return BINARY
    lookup = subprocess.run(["git", "cat-file", "-e", COMMIT], cwd=ROOT, capture_output=True, check=False)
    if lookup.returncode != 0:
        print(f"commit {COMMIT} is missing: run `git fetch --unshallow`, or copy release {VERSION} to {BINARY}")
    BINARY.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=BINARY.parent) as folder:
        commands: list[list[str | Path]] = [
            ["git", "-C", ROOT, "archive", f"--output={folder}/source.tar", COMMIT],
            ["tar", "--extract", "--file=source.tar"],
            ["cargo", "build", "--locked", "--target-dir=target"],
            ["mv", "target/debug/rookery", BINARY],
        ]
        run(Job(f"build of release {VERSION}", commands, Path(folder), is_test=False))
    return BINARY
