"""Reads a page of docs/operations as the steps that guide.py takes.

What readers see:

    **On n2 and n3:**          names the machines; `**On n1, n2 and n3, one at a time:**` is also understood

    ```sh                      runs on each of them, in that order, and must succeed
    ```text                    must be in the output of the commands before it, see `missing_line`

What only the test may do stands in comments, which the rendered page does not show:

    <!-- stage on n3           commands that bring a failure about, up to a line `-->`
    <!-- check on n1           commands that assert something, or wait for it, likewise
    <!-- fails -->             the next commands must fail, and the page must show how

tests/tidy guards that nothing of this is visible, and that a warning comes before each destructive command.
"""

import dataclasses
import doctest
import pathlib
import re
import sys

PARTS = re.compile(
    r"^\*\*On (?P<machines>n\d(?:(?:, | and )n\d)*)(?:, one at a time)?:\*\*\n\n```sh\n(?P<commands>.*?)^```$"
    r"|^<!-- (?:stage|check) on (?P<hidden_machines>n\d(?: n\d)*)\n(?P<hidden_commands>.*?)^-->$"
    r"|^```text\n(?P<output>.*?)^```$"
    r"|^(?P<fails><!-- fails -->)$"
    r"|^(?P<unknown>[ >]*(?:```|<!--)[^\n]*)",
    re.MULTILINE | re.DOTALL,
)

# What differs from run to run. It is not compared, so that a page can show real output.
VARYING = re.compile(
    r"""
    \bare[0-9a-v]{17}\b                 # ids
    | "?\b[0-9a-f]{12,}\b"?             # hashes, ids of clusters and sessions; YAML quotes some
    | \d{4}-\d\d-\d\d[T\ ][\d:.]+Z?     # times
    | (?<=\d):[3-6]\d{4}\b              # ports of clients
    | \bleader\ n\d | (?<=\|\ )(?:leader|follower)\b  # who leads
    | \d+\ +(?=\|\ n\d:8550)            # the number of a node
    """,
    re.VERBOSE,
)


@dataclasses.dataclass
class Step:
    """Commands, where they run, and what must come of it."""

    machines: list[str]
    commands: str
    fails: bool = False
    output: str = ""


def steps(path: pathlib.Path) -> list[Step]:
    """All steps of a page in its order. A block or comment that would not be executed is an error."""
    found: list[Step] = []
    fails = False
    for part in PARTS.finditer(path.read_text()):
        if part["unknown"]:
            raise ValueError(f"{path}: {part['unknown']!r} is not understood; does the text before name a machine?")
        if part["fails"]:
            fails = True
        elif part["output"]:
            found[-1].output += part["output"]
        else:
            machines = re.findall(r"n\d", part["machines"] or part["hidden_machines"])
            found.append(Step(machines, part["commands"] or part["hidden_commands"], fails))
            fails = False
    if not found:
        raise ValueError(f"{path} has no commands")
    for step in found:
        # Commands may fail for another reason than the one that they are there for.
        if step.fails and not step.output:
            raise ValueError(f"{path} does not show how this fails: {step.commands}")
    return found


def missing_line(shown: str, printed: str) -> str | None:
    """The first line that a page shows and the commands did not print.

    Each line must equal a printed line of its own; printed lines may be left out. `…` stands for any text. Not compared
    are the order of lines (nodes are listed as they happened to join), the width of spaces, and `VARYING`.

    >>> missing_line("…\\n| n1 | leader | …", "cluster 7\\n| n1   | follower | 15 |") is None
    True
    >>> missing_line("| n1 | leader | …", "| n1 | fenced | 15 |")
    '| n1 | leader | …'
    >>> missing_line("certificate", "invalid peer certificate")
    'certificate'
    >>> missing_line("connected\\nconnected", "connected")
    'connected'
    """
    rest = [plain(line) for line in printed.splitlines()]
    for line in shown.splitlines():
        if not line.strip(" …"):
            continue
        pattern = ".*".join(re.escape(piece.strip()) for piece in plain(line).split("…"))
        found = next((candidate for candidate in rest if re.fullmatch(pattern, candidate)), None)
        if found is None:
            return line
        rest.remove(found)
    return None


def plain(line: str) -> str:
    return " ".join(VARYING.sub(" * ", line).split())


if __name__ == "__main__":
    sys.exit(doctest.testmod().failed)
