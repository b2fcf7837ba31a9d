"""An operator's shell, with a home directory of its own and no connection settings."""

import contextlib
import json
import os
import pty
import select
import subprocess

from stage import HOST, PATIENCE_S


class Shell:
    def __init__(self, stage, name="home"):
        self.stage, self.home = stage, stage.folder / name
        self.home.mkdir()
        self.environment = {"HOME": str(self.home), "XDG_CONFIG_HOME": "", "COLUMNS": "200"}
        self.configuration = self.home / ".config/rookery"

    def attempt(self, *arguments, variables=None, cwd=None, program=None):
        options = {"env": (variables or {}) | self.environment, "cwd": cwd or self.home, "stdin": subprocess.DEVNULL}
        command = [program or self.stage.program, *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False, **options)

    def run(self, *arguments, code=0, **options):
        """Returns the standard output and error of a command, which must exit with `code`."""
        ended = self.attempt(*arguments, **options)
        assert ended.returncode == code, ended
        return ended.stdout + ended.stderr

    def json(self, *arguments, **options):
        return json.loads(self.run(*arguments, "--format", "json", **options))

    def add_context(self, name, node, *flags):
        endpoint, ca = f"{HOST}:{node.ports['api']}", node.data / "pki/ca.pem"
        self.run("context", "add", name, "--endpoint", endpoint, "--ca-file", ca, "--token-file", node.token_file, *flags)

    def at_terminal(self, *arguments, typed="", variables=None):
        """Returns the exit code and the screen. After `typed`, the input ends, which declines any further question."""
        user, terminal = pty.openpty()
        streams = {"stdin": terminal, "stdout": terminal, "stderr": terminal}
        command, environment = [self.stage.program, *arguments], (variables or {}) | self.environment
        with open(user, "r+b", buffering=0) as screen:
            with subprocess.Popen(command, env=environment, cwd=self.home, **streams) as process:
                os.close(terminal)
                screen.write(f"{typed}\x04".encode())
                shown = b""
                # Reading fails once the command has exited.
                with contextlib.suppress(OSError):
                    while select.select([screen], [], [], PATIENCE_S)[0]:
                        shown += screen.read(4096)
                    process.kill()
            return process.returncode, shown.decode().replace("\r", "")
