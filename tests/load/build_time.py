"""Measures how long `cargo build --release` takes for two commits, each from a fresh clone.

    python3 tests/load/build_time.py OLD_COMMIT NEW_COMMIT

The speed of a virtual machine drifts by more than most differences. So the builds take turns of a few seconds: one
has all cores while the other is stopped, and the time of a build is the sum of its turns. Downloads are not counted.
"""

import argparse
import contextlib
import os
import signal
import subprocess
import tempfile
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
TURN_SECONDS = 5
BUILD_SECONDS_MAX = 3600


class Build:
    def __init__(self, commit, folder):
        self.commit, self.folder, self.process, self.seconds = commit, folder, None, 0
        subprocess.run(["git", "clone", "--quiet", "--no-checkout", REPOSITORY, folder], check=True)
        subprocess.run(["git", "checkout", "--quiet", "--detach", commit], cwd=folder, check=True)
        subprocess.run(["cargo", "fetch", "--quiet"], cwd=folder, check=True)

    def is_done(self):
        return self.process is not None and self.process.returncode is not None

    def turn(self, seconds):
        begin = time.monotonic()
        if self.process is None:
            words = ["cargo", "build", "--release", "--quiet", "--timings", "--target-dir=target"]
            self.process = subprocess.Popen(words, cwd=self.folder, start_new_session=True)
        os.killpg(self.process.pid, signal.SIGCONT)
        try:
            if self.process.wait(seconds) != 0:
                raise ChildProcessError(f"{self.commit} does not build")
        except subprocess.TimeoutExpired:
            os.killpg(self.process.pid, signal.SIGSTOP)
        self.seconds += time.monotonic() - begin
        if self.seconds > BUILD_SECONDS_MAX:
            raise TimeoutError(f"{self.commit} takes more than {BUILD_SECONDS_MAX} s")

    def end(self):
        if self.process is not None and not self.is_done():
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old")
    parser.add_argument("new")
    parser.add_argument("--expected", type=float, default=2 / 3, help="ratio of the times; both then end together")
    parser.add_argument("--keep", type=Path, help="a new folder in which the builds stay, as `old` and `new`")
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = arguments.keep or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rookery-build-")))
        old, new = Build(arguments.old, folder / "old"), Build(arguments.new, folder / "new")
        stack.callback(old.end)
        stack.callback(new.end)
        while not (old.is_done() and new.is_done()):
            for build, share in ((old, 1), (new, arguments.expected)):
                if not build.is_done():
                    build.turn(TURN_SECONDS * share)
    print(f"old {old.seconds:.0f} s, new {new.seconds:.0f} s, ratio {new.seconds / old.seconds:.3f}")


if __name__ == "__main__":
    main()
