"""The checks outside the suites: formatters, linters, and builds of other packages."""

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from .cargo import WORKSPACE
from .jobs import ROOT, TARGET, Command, Job
from .machine import PYTHON, PYTHON_VERSION
from .suites import PARTS_OF_FULL

LINT = ROOT / "tests/lint"
LOAD = ["--manifest-path", "tests/load/Cargo.toml"]

# The tutorials save their files in the root of the clone, so only these directories are linted.
PROJECT_DIRECTORIES = (".ci", ".github", "cluster", "deploy", "docs", "proto", "src", "tests")
GENERATED_DIRECTORIES = {".cache", ".venv", "node_modules", "target"}

# Python code under tests/ that is a tool rather than a test, and so needs type annotations.
TOOLS = ("tests/load/", "tests/runner/")


@dataclass(frozen=True)
class Check:
    job: Job
    needs: Sequence[str] = ()
    part: str = "checks"
    # Checks that compile run one at a time after the build. The others run before it.
    compiles: bool = False

    @property
    def tier(self) -> str:
        return "full" if self.part in PARTS_OF_FULL else "all"


def linters() -> Iterator[Check]:
    yield Check(Job("rustfmt", [["cargo", "fmt", "--all", "--check"], ["cargo", "fmt", *LOAD, "--check"]]), ["rustfmt"])
    files = linted(ROOT)
    python = [name for name in files if is_python(ROOT / name)]
    ruff = ["-m", "ruff", "check", "--isolated", "--no-cache", f"--target-version=py{PYTHON_VERSION.replace('.', '')}"]
    yield Check(Job("ruff", [[PYTHON, *ruff, *python]]), ["python-linters"])
    mypy = ["-m", "mypy", f"--config-file={LINT / 'mypy.ini'}", f"--cache-dir={TARGET / 'mypy'}"]
    yield Check(Job("mypy", [[PYTHON, *mypy, *filter(has_types, python)]]), ["python-linters", "python"])
    yield Check(Job("runner", [["python3", "-B", "-m", "unittest", "runner.test_runner"]], ROOT / "tests"))
    scripts = [name for name in files if name.endswith((".js", ".mjs"))]
    eslint: Command = [LINT / "node_modules/.bin/eslint", "--max-warnings=0", "--config", LINT / "eslint.config.mjs"]
    yield Check(Job("eslint", [[*eslint, *scripts]]), ["javascript-linters"])
    console = [name for name in scripts if name.startswith("src/console/")]
    yield Check(Job("tsc", [["node", LINT / "check-types.mjs", *console]]), ["javascript-linters"])


def compiling() -> Iterator[Check]:
    def check(name: str, *commands: Command, needs: Sequence[str] = (), part: str = "tools") -> Check:
        return Check(Job(name, commands), needs, part, compiles=True)

    target, strictly = f"--target-dir={TARGET}", ["--all-targets", "--", "-D", "warnings"]
    yield check("clippy", ["cargo", "clippy", *WORKSPACE, *strictly], needs=["clippy"], part="clippy")
    # Advisories are omitted, because their database needs network access.
    deny = ["cargo", "deny", "--offline", "check", "bans", "licenses", "sources"]
    yield check("cargo deny", ["cargo", "fetch", "--locked"], deny, needs=["cargo-deny"])
    yield check("manual as a site", ["python3", "-B", "deploy/site/build"], needs=["mdbook"])
    yield check("doc tests", ["cargo", "test", *WORKSPACE, "--doc"])
    yield check("load generator", ["cargo", "test", *LOAD, target], needs=["mosquitto"])
    yield check("clippy of the load generator", ["cargo", "clippy", *LOAD, target, *strictly], needs=["clippy"])
    yield check("libFuzzer targets", ["cargo", "check", "--manifest-path=tests/fuzz/Cargo.toml", target], needs=["c++"])
    yield check("macOS type check", ["python3", "-B", "tests/deploy/platforms/cross.py", "macos"], part="platforms")


def linted(root: Path) -> list[str]:
    """The project's files that are not exempt. Does not use git, so that a source archive works too."""
    exempt = (root / "tests/lint/exempt.txt").read_text().splitlines()
    found = []
    for directory in PROJECT_DIRECTORIES:
        for folder, folders, names in os.walk(root / directory):
            folders[:] = [name for name in folders if name not in GENERATED_DIRECTORIES]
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
