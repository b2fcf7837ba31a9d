"""Follows the README, the tutorials in the order of the index, and then the guides, on one node and in one shell.

| In a page | The test |
| --- | --- |
| an `sh` block | runs it; every command must succeed |
| a `text` block after an `sh` block | expects these lines in the output; `…` matches any text |
| `<!-- poll -->` before an `sh` block | repeats the block until the output matches |
| Save this as `NAME`: | writes the next block to that file |
| `<password of NAME>` | substitutes the password that an earlier command printed |

Only ports, passwords and the way to become PostgreSQL's superuser differ from the pages. Python and npm packages are
already installed, except for the page on API clients, which installs its own.
"""

import contextlib
import os
import pathlib
import re
import signal
import subprocess
import sys

from nodes import Node
from stage import CASE_S, PATIENCE_S, same, until
from targets import PASSWORD, postgres

ROOT = pathlib.Path(__file__).resolve().parents[3]
# These pages need other machines, files or a browser, and have their own tests.
TESTED_ELSEWHERE = (
    "operations",
    "migration",
    "tutorials/user-app.md",
    "tutorials/cluster.md",
    "integrations/api-clients.md",
)
SERVE = "target/debug/rookery serve --data-dir ./data\n"
STEP = re.compile(
    r"Save this as `(?P<file>[^`]+)`:\n\n```\w+\n(?P<content>.*?)^```$"
    r"|(?P<poll><!-- poll -->\n\n)?^```sh\n(?P<commands>.*?)^```$(?:\n\n```text\n(?P<shown>.*?)^```$)?",
    re.MULTILINE | re.DOTALL,
)


def reading_order():
    chapters = (ROOT / "docs/README.md").read_text().split("## Get started")[1]
    links = re.findall(r"\]\(([\w-]+/[\w-]+\.md)\)", chapters)
    pages = [ROOT / "docs" / link for link in dict.fromkeys(links) if not link.startswith(TESTED_ELSEWHERE)]
    pages = [page for page in pages if "```sh\n" in page.read_text()]
    tutorials = set((ROOT / "docs/tutorials").iterdir()) - {ROOT / "docs" / it for it in TESTED_ELSEWHERE}
    same(set(pages[: len(tutorials)]), tutorials)
    return [ROOT / "README.md", *pages]


def missing_lines(shown, printed):
    """Compares whole lines, ignoring the width of whitespace."""
    lines = [" ".join(line.split()) for line in printed.splitlines()]

    def is_printed(line):
        pattern = ".*".join(re.escape(" ".join(piece.split())) for piece in line.split("…"))
        return any(re.fullmatch(pattern, candidate) for candidate in lines)

    return [line for line in shown.splitlines() if not is_printed(line)]


class Terminal:
    """A shell that keeps its variables and background jobs from one block to the next."""

    def __init__(self, stage, environment, patience_s=PATIENCE_S):
        self.stage, self.patience_s = stage, patience_s
        # The only prompt is that of `createuser`, which reads standard input when there is no terminal.
        stage.file("answers", f"{PASSWORD}\n" * 2)
        self.shell = subprocess.Popen(
            ["bash", "-euo", "pipefail"],
            stdin=subprocess.PIPE,
            text=True,
            cwd=stage.folder,
            env=environment,
            start_new_session=True,
        )
        stage.callback(self.close)
        # End background jobs even if the test is killed, which closes the shell's input.
        print("trap 'kill -- -$$' EXIT", file=self.shell.stdin, flush=True)

    def close(self):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.communicate()

    def run(self, commands):
        """Returns the output file, to which background jobs may still write."""
        name = f"block-{next(self.stage.numbers)}"
        self.stage.file(f"{name}.sh", commands)
        output = self.stage.file(f"{name}.out", "")
        done = output.with_suffix(".done")
        print(f". ./{name}.sh <answers >{output.name} 2>&1; touch {done.name}", file=self.shell.stdin, flush=True)
        until(
            lambda: done.exists() or self.shell.poll() is not None,
            lambda: commands + output.read_text(),
            self.patience_s,
        )
        assert done.exists(), f"this block failed:\n{commands}\n{output.read_text()}"
        return output

    def expect(self, commands, shown, *, repeat):
        output = self.run(commands)

        def matches():
            nonlocal output
            if repeat:
                output = self.run(commands)
            return not missing_lines(shown, output.read_text())

        def difference():
            return f"{commands}did not print {missing_lines(shown, output.read_text())}:\n{output.read_text()}"

        if repeat or re.search(r"&\n(\w+=\$!\n)?\Z", commands):
            until(matches, difference)
        else:
            assert matches(), difference()
        return output.read_text()


def follow(page, terminal, replacements):
    print(f"following {page.relative_to(ROOT)}")
    follow_text(page.read_text(), terminal, replacements)


def follow_text(markdown, terminal, replacements):
    def localized(text):
        pattern = "|".join(map(re.escape, replacements))
        return re.sub(pattern, lambda found: replacements[found[0]], text) if pattern else text

    for step in STEP.finditer(markdown):
        if step["file"]:
            terminal.stage.file(step["file"], localized(step["content"]))
        elif step["commands"] != SERVE:
            printed = terminal.expect(localized(step["commands"]), step["shown"] or "", repeat=bool(step["poll"]))
            created = re.findall(r'^id: (\S+)$.*?^password: "?([^\s"]+)', printed, re.MULTILINE | re.DOTALL)
            for name, password in created:
                replacements[f"<password of {name}>"] = password


def in_reading_order(stage):
    assert SERVE in (ROOT / "README.md").read_text(), "the README starts its node differently from this test"
    node = Node(stage, "data").up()
    database = postgres.Database(stage)
    binary = stage.folder / "target/debug/rookery"
    binary.parent.mkdir(parents=True)
    binary.symlink_to(stage.program)
    (stage.folder / "node_modules").symlink_to(ROOT / "tests/clients/node_modules")
    # This interpreter has Paho installed.
    path = f"{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}"
    terminal = Terminal(stage, node.variables() | {"PATH": path, "PGPORT": str(database.port)})
    replacements = {
        "8883": str(node.ports["mqtts"]),
        "8443": str(node.ports["api"]),
        "8000": str(stage.port()),
        "5432": str(database.port),
        "sudo -u postgres": f"PGHOST={database.home} PGUSER=postgres",
        "<password of the database user>": PASSWORD,
    }
    for page in reading_order():
        follow(page, terminal, replacements)

    # The output of the first tutorial also receives the readings of the later ones.
    chart = re.findall(r"```sql\n(SELECT .*?);", (ROOT / "docs/tutorials/postgresql.md").read_text(), re.DOTALL)[0]
    until(lambda: {row["metric"] for row in database.rows(chart)} == {"pump-1", "meter-1"}, "both devices' readings")
    until(lambda: database.rows("SELECT at FROM readings WHERE celsius >= 22"), "a reading of the device program")
    # Payloads that are not JSON must not have become dead letters.
    until(lambda: node.attempt("status").returncode == 0, lambda: node.attempt("status").stdout)


def cluster_on_one_machine(stage):
    """The page derives its ports from the node's number, so the test changes the loopback address instead."""
    binary = stage.folder / "bin/rookery"
    binary.parent.mkdir()
    binary.symlink_to(stage.program)
    terminal = Terminal(stage, {"PATH": f"{binary.parent}:{os.environ['PATH']}", "HOME": str(stage.folder)})
    high, low = divmod(stage.port(), 256)
    follow(ROOT / "docs/tutorials/cluster.md", terminal, {"127.0.0.1": f"127.{high}.{low}.1"})


def api_clients(stage):
    """Go's generators rejected the API's files, and no page showed a gRPC client."""
    binary = stage.folder / "bin/rookery"
    binary.parent.mkdir()
    binary.symlink_to(stage.program)
    path = f"{binary.parent}:{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}"
    temporary = stage.folder / "tmp"
    temporary.mkdir()
    own = {"PATH": path, "ROOKERY_SOURCE": str(ROOT), "TMPDIR": str(temporary)}
    terminal = Terminal(stage, os.environ | own, CASE_S)
    follow(ROOT / "docs/integrations/api-clients.md", terminal, {})
    terminal.run("go vet ./proto/gen/...")
    generated = {it.name for it in (stage.folder / "proto/gen/rookery").iterdir()}
    public = {it.parts[-3] for it in ROOT.glob("proto/rookery/*/*/*.proto") if "google.api.http" in it.read_text()}
    same(generated, public)
