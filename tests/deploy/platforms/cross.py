"""Checks the product for other targets: `cross.py arm64` runs the demo under emulation, `cross.py macos` type-checks.

Emulation on x86-64 says nothing about speed, and cannot reveal memory ordering bugs.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TARGET_DIR = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "cross"


def output(*command, **options):
    return subprocess.check_output(command, text=True, cwd=ROOT, **options).strip()


def cargo(action, target, settings):
    output("rustup", "target", "add", target)
    command = ["cargo", action, "--locked", "--package=rookery", f"--target={target}", f"--target-dir={TARGET_DIR}"]
    command += [f"--config=target.{target}.{setting}" for setting in settings]
    output(*command, env=os.environ | {"CARGO_INCREMENTAL": "0"})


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
    links = {it["name"]: it["links"] for it in packages}
    settings = [f"{links[name]}.rustc-link-lib=[]" for name in ("aws-lc-sys", "ring", "libmimalloc-sys")]
    # This build script also selects the bindings, and tells aws-lc-rs where the headers are.
    settings += [f"{links['aws-lc-sys']}.{it}" for it in ('rustc-cfg=["universal"]', 'include="none"')]
    cargo("check", "aarch64-apple-darwin", settings)


if __name__ == "__main__":
    {"arm64": arm64, "macos": macos}[sys.argv[1]]()
