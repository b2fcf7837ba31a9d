"""Runs deploy/Dockerfile. The engine cannot pull, so its base images are local stand-ins with the same names."""

import json
import os
import pathlib
import re
import shutil
import sys

from first_try import block

from engine import REPOSITORY, shell

sys.path.append(str(REPOSITORY / "deploy/packages"))

import image

# What the build stage runs, besides cargo.
PROGRAMS = ("sh", "install", "strip", "rm")
CARGO = """#!/bin/sh
set -eu
test "$*" = "build --release --locked --package rookery --features "
test -f Cargo.lock
install -D /built/rookery target/release/rookery
"""
# The account and the working directory of distroless's tag `nonroot`.
NONROOT = 65532


def add_libraries(tree, programs):
    for library in {library for program in programs for library in image.libraries(program)}:
        tree.add(str(library).lstrip("/"), library.resolve().read_bytes(), mode=0o755)


def import_stand_ins(binary, directory):
    builder, base = re.findall(r"^FROM (\S+)", (REPOSITORY / "deploy/Dockerfile").read_text(), re.MULTILINE)
    programs = [pathlib.Path(shutil.which(name)) for name in PROGRAMS]
    with image.Tree(directory / "builder.tar.gz") as tree:
        for program in programs:
            tree.add(f"bin/{program.name}", program.read_bytes(), mode=0o755)
        add_libraries(tree, programs)
        tree.add("bin/cargo", CARGO.encode(), mode=0o755)
        tree.add("built/rookery", binary.read_bytes(), mode=0o755)
    with image.Tree(directory / "base.tar.gz") as tree:
        add_libraries(tree, [binary])
        tree.add("etc/passwd", f"nonroot:x:{NONROOT}:{NONROOT}:nonroot:/nonroot:/sbin/nologin\n".encode())
        tree.folder("nonroot", mode=0o700, owner=NONROOT)
        tree.folder("tmp", mode=0o1777)
    shell(f"docker import builder.tar.gz {builder}", cwd=directory)
    shell(f"docker import -c 'USER {NONROOT}' -c 'WORKDIR /nonroot' base.tar.gz {base}", cwd=directory)


def expect_complete_source(binary, directory):
    """The stand-in for cargo compiles nothing, so this checks that .dockerignore keeps what a real build reads."""
    shell("docker build --target build -f deploy/Dockerfile -t build-stage .", cwd=REPOSITORY)
    source = directory / "source"
    shell(f"docker cp $(docker create build-stage sh):/source {source}")
    shell("cargo metadata --offline --no-deps --format-version=1", cwd=source)
    assert not (source / "target").exists() and not (source / ".git").exists()
    # Cargo lists the inputs of a binary beside it. A binary from elsewhere has no such list.
    listed = binary.with_suffix(".d")
    inputs = listed.read_text().split()[1:] if listed.exists() else []
    inputs = [os.path.relpath(it, REPOSITORY) for it in inputs if it.startswith(f"{REPOSITORY}/")]
    assert not [it for it in inputs if not it.startswith("target/") and not (source / it).exists()]


def build(binary, directory):
    """Replaces the image from deploy/packages/build, which must have the same settings."""
    command = block("docs/start/install.md", "docker build ")
    name = re.search(r"-t (\S+)", command)[1]
    shell(f"docker rmi --force {name}")
    image.Tree.level = 1
    import_stand_ins(binary, directory)
    shell(command, cwd=REPOSITORY)
    settings = json.loads(shell(f"docker image inspect {name}"))[0]["Config"]
    for key, expected in image.SETTINGS.items():
        if key == "Env":
            assert {it for it in expected if not it.startswith("PATH=")} <= set(settings[key]), settings[key]
        else:
            assert settings[key] == expected, (key, settings[key])
    assert "Everything was delivered." in shell(f"docker run --rm {name} demo --once")
    expect_complete_source(binary, directory)
