"""Interrupts a CLI command at a known point."""

import contextlib
import os
import pty
import select
import signal
import subprocess

from stage import PATIENCE_S


@contextlib.contextmanager
def running(node, arguments, **streams):
    """Runs a command, and kills it at the end of the block, so that the command cannot clean up."""
    command = [node.stage.program, *arguments]
    with subprocess.Popen(command, env=node.variables(), cwd=node.stage.folder, **streams) as process:
        try:
            yield process
        finally:
            process.send_signal(signal.SIGKILL)


def at_prompt(node, *arguments):
    """Kills a command while it waits for confirmation. Returns the prompt."""
    user, terminal = pty.openpty()
    with open(user, "rb", buffering=0) as screen, running(node, arguments, stdin=terminal, stderr=terminal):
        os.close(terminal)
        shown = b""
        # Reading fails once the command has exited.
        with contextlib.suppress(OSError):
            while b"[y/N]" not in shown and select.select([screen], [], [], PATIENCE_S)[0]:
                shown += screen.read(4096)
    assert b"[y/N]" in shown, f"{arguments} does not prompt: {shown}"
    return shown.decode().splitlines()[-1]


def while_writing(node, *arguments):
    """Lets the kernel kill a command when a file that the command writes exceeds 64 bytes."""
    command = ["prlimit", "--fsize=64", "--core=0", node.stage.program, *arguments]
    ended = subprocess.run(command, env=node.variables(), capture_output=True, timeout=PATIENCE_S, check=False)
    assert ended.returncode == -signal.SIGXFSZ, ended
