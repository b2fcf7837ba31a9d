"""Finds and builds the suites. The unit tests of a package are a suite too, such as `engine-lib`."""

import json
import subprocess
from collections.abc import Collection
from pathlib import Path
from typing import Any

from .batches import Executable
from .jobs import ROOT, Job
from .suites import is_unit_suite

# All commands resolve the features of the whole workspace, so that nothing is built twice.
WORKSPACE = ["--workspace"]
REPORT = "--message-format=json-render-diagnostics"
# These packages have no library, and together enable every feature that the workspace does.
FEATURE_PACKAGES = ("other-release", "suites", "tidy", "instructions", "proto-generate")

# The command of tests/instructions/tests/instructions.rs, started early because it is mostly single-threaded.
GUARD_BUILD = Job(
    "build of the instruction guard",
    [["cargo", "build", "--profile", "counted", "--package", "rookery-instructions"]],
    environment={"RUSTFLAGS": "--cfg=rustix_use_libc"},
    is_test=False,
)


def suite_names() -> list[str]:
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=ROOT))
    targets = [target for package in metadata["packages"] for target in package["targets"]]
    return [suite_name(it) for it in targets if it["test"] or it["kind"] == ["test"]]


def suite_name(target: dict[str, Any]) -> str:
    kind, name = target["kind"][0], target["name"]
    if kind == "test":
        return name
    package = "server" if name == "rookery" else name.replace("_", "-").removeprefix("rookery-")
    return f"{package}-{kind}"


def build(suites: Collection[str], programs: Collection[str]) -> Job:
    """The test build: the server has tiny thresholds and the `otlp` feature."""
    commands = []
    if targets := [f"--test={it}" for it in suites if not is_unit_suite(it)] + [f"--bin={it}" for it in programs]:
        commands.append(["cargo", "build", "--profile=test", *WORKSPACE, *targets, REPORT])
    libraries = [it.removesuffix("-lib") for it in suites if it.endswith("-lib")]
    targets = [f"--bin=rookery-{it.removesuffix('-bin')}" for it in suites if it.endswith("-bin")]
    if targets := targets + (["--lib"] if libraries else []):
        packages = [f"--package=rookery-{it}".removesuffix("-server") for it in (*libraries, *FEATURE_PACKAGES)]
        commands.append(["cargo", "test", *packages, *targets, "--no-run", REPORT])
    return Job("build", commands, is_test=False)


def build_plain(suites: Collection[str], programs: Collection[str]) -> Job:
    """The server of `cargo run`, which is compiled again only if its source has changed, and black-box suites."""
    server = [["cargo", "build", f"--bin={it}"] for it in programs]
    targets = [f"--test={it}" for it in suites]
    return Job("build", [*server, ["cargo", "build", "--package=rookery-suites", *targets, REPORT]], is_test=False)


def executables(build_output: str) -> dict[str, Executable]:
    messages = (json.loads(line) for line in build_output.splitlines() if line.startswith('{"reason"'))
    return {
        suite_name(it["target"]): Executable(it["executable"], Path(it["manifest_path"]).parent)
        for it in messages
        if it.get("executable") and it["profile"]["test"]
    }
