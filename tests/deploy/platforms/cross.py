"""Checks the product for other targets: `cross.py arm64` runs the demo under emulation, `cross.py macos` type-checks.

Emulation on x86-64 says nothing about speed, and cannot reveal memory ordering bugs.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
CACHE = ROOT / "tests/.cache"
TARGET_DIR = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "cross"


def output(*command, **options):
    return subprocess.check_output(command, text=True, cwd=ROOT, **options).strip()


def toolchain_with_source(sysroot):
    """A copy of the toolchain with the standard library's source. conda-forge lacks most prebuilt libraries."""
    version = output("rustc", "--version").split()[1]
    home = CACHE / f"rust-with-source-{version}"
    if not home.exists():
        CACHE.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
            source, copy = Path(scratch, "source"), Path(scratch, "copy")
            package = ["--override-channels", "--channel=conda-forge", "--no-deps", f"rust-src={version}"]
            output("micromamba", "create", "--yes", f"--prefix={source}", *package)
            for directory in ("bin", "lib"):
                shutil.copytree(sysroot / directory, copy / directory)
            shutil.copytree(source / "lib/rustlib/src", copy / "lib/rustlib/src", dirs_exist_ok=True)
            copy.rename(home)
    return home


def cargo(action, target, settings):
    """Installs the target's standard library if it is missing: from conda-forge if possible, otherwise with rustup."""
    command = ["cargo", action, "--locked", "--package=rookery", f"--target={target}", f"--target-dir={TARGET_DIR}"]
    command += [f"--config=target.{target}.{setting}" for setting in settings]
    environment = os.environ | {"CARGO_INCREMENTAL": "0"}
    sysroot = Path(output("rustc", "--print=sysroot"))
    if not (sysroot / "lib/rustlib" / target).exists():
        if shutil.which("micromamba"):
            path = f"{toolchain_with_source(sysroot) / 'bin'}:{os.environ['PATH']}"
            environment |= {"PATH": path, "RUSTC_BOOTSTRAP": "1"}
            command.append("-Zbuild-std=std,panic_unwind")
        else:
            output("rustup", "target", "add", target)
    output(*command, env=environment)


def arm64():
    """Emulates a Raspberry Pi 4: a Cortex-A72 with 39-bit addresses."""
    target = "aarch64-unknown-linux-gnu"
    cargo("build", target, ['linker="aarch64-linux-gnu-gcc"'])
    emulator = ["qemu-aarch64", "-cpu", "cortex-a72", "-R", hex(1 << 39), "-L", "/usr/aarch64-linux-gnu"]
    environment = {"PATH": os.environ["PATH"]}
    printed = output(*emulator, TARGET_DIR / target / "debug/rookery", "demo", "--once", env=environment, timeout=1800)
    assert "Everything was delivered." in printed, printed
    print("the demo has delivered everything")


def macos():
    """Skips the build scripts that compile C, which would need Apple's SDK."""
    packages = json.loads(output("cargo", "metadata", "--locked", "--format-version=1"))["packages"]
    libraries = [it["links"] for it in packages if it["name"] in ("ring", "libmimalloc-sys")]
    cargo("check", "aarch64-apple-darwin", [f"{library}.rustc-link-lib=[]" for library in libraries])


if __name__ == "__main__":
    {"arm64": arm64, "macos": macos}[sys.argv[1]]()
