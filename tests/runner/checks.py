"""The cheap checks: formatting, house rules, and the linters of Python and JavaScript."""

import os
from collections.abc import Iterator
from pathlib import Path

from . import machine
from .jobs import ROOT, TARGET, Job
from .report import Report
from .suites import LOAD, WORKSPACE

LINT = ROOT / "tests/lint"

# Folders that hold nothing of the repository.
FOREIGN = {".cache", ".git", ".venv", "node_modules", "target"}

# Python below tests/ that is no test, and so has types.
TOOLS = ("tests/load/", "tests/runner/")


def jobs(report: Report) -> Iterator[Job]:
    yield Job("tidy", [["cargo", "test", *WORKSPACE, "--test", "tidy"]])
    if machine.has_component(report, "fmt", "rustfmt"):
        yield Job("rustfmt", [["cargo", "fmt", "--all", "--check"], ["cargo", "fmt", *LOAD, "--check"]])
    files = linted(ROOT)
    python = [name for name in files if is_python(ROOT / name)]
    yield Job("ruff", [[machine.PYTHON, "-m", "ruff", "check", "--isolated", "--no-cache", *python]])
    mypy = ["-m", "mypy", f"--config-file={LINT / 'mypy.ini'}", f"--cache-dir={TARGET / 'mypy'}"]
    yield Job("mypy", [[machine.PYTHON, *mypy, *filter(has_types, python)]])
    yield Job("runner", [[machine.PYTHON, "-B", "-m", "unittest", "runner.test_runner"]], ROOT / "tests")
    eslint = LINT / "node_modules/.bin/eslint"
    if not eslint.exists():
        report.skip("eslint and tsc", "npm is not installed")
        return
    scripts = [name for name in files if name.endswith((".js", ".mjs"))]
    yield Job("eslint", [[eslint, "--max-warnings=0", "--config", LINT / "eslint.config.mjs", *scripts]])
    if console := [name for name in scripts if name.startswith("src/console/")]:
        yield Job("tsc", [["node", LINT / "check-types.mjs", *console]])


def linted(root: Path) -> list[str]:
    """The files of the repository that are not exempt. Git is not asked: an export has none."""
    exempt = (root / "tests/lint/exempt.txt").read_text().splitlines()
    found = []
    for folder, folders, names in os.walk(root):
        folders[:] = [name for name in folders if name not in FOREIGN]
        found += [str(Path(folder, name).relative_to(root)) for name in names]
    return sorted(set(found) - set(exempt))


def is_python(path: Path) -> bool:
    if path.suffix or not path.is_file() or not os.access(path, os.X_OK):
        return path.suffix == ".py"
    with path.open("rb") as file:
        first = file.readline(100)
    return first.startswith(b"#!") and b"python" in first


def has_types(name: str) -> bool:
    is_test = name.startswith("tests/") and not name.startswith(TOOLS)
    return not is_test and not Path(name).name.startswith("test_")
