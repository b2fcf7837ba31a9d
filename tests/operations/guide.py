"""Executes pages of docs/operations as they are written.

    python guide.py PACKAGE UPGRADE DIRECTORY PAGE...

PACKAGE is the .deb that the machines start with, UPGRADE a later one. install.md makes a cluster of the machines; then
the pages follow on that cluster, so each must leave it healthy. page.py says what a page may contain.
"""

import pathlib
import shlex
import sys

import machines
from page import missing_line, steps


class Guide:
    """Somebody who types what a page says."""

    def __init__(self, directory, package):
        self.machines = machines.Machines(directory, package)

    def follow(self, page):
        for step in steps(page):
            for node in step.machines:
                output = self.type(page, node, step.commands, step.fails)
                missing = missing_line(step.output, output)
                assert missing is None, f"{page}: the output has no {missing!r}:\n{output}"

    def type(self, page, node, script, fails=False):
        done = self.machines.execute(node, script)
        told = f"{page}, on {node}:\n{script}\n-- ended with {done.returncode}:\n{done.stdout}"
        print(told)
        assert (done.returncode != 0) == fails and done.returncode not in (124, 137), told
        return done.stdout

    def cron(self, page):
        """What /etc/cron.d has on n1 by now, each line once, as cron runs it."""
        for file in (self.machines.root("n1") / "etc/cron.d").glob("rookery*"):
            for line in file.read_text().splitlines():
                command = line.split(maxsplit=6)[6]
                self.type(page, "n1", f"env -i HOME=/root PATH=/usr/bin:/bin /bin/sh -c {shlex.quote(command)}")

    def nobody_else_runs_it(self):
        """The node is not the user who types."""
        for name in self.machines.holders:
            done = self.machines.execute(name, "stat -c %U /proc/$(cat /run/rookery.pid)")
            assert done.stdout.strip() == "rookery", f"{name}: {done.stdout}"


def main(package, upgrade, directory, *names):
    reason = machines.enter()
    if reason:
        print(f"not checked, because this user cannot make machines here: {reason}")
        return
    pages = pathlib.Path(__file__).parents[2] / "docs/operations"
    guide = Guide(directory, package)
    try:
        guide.follow(pages / "install.md")
        guide.nobody_else_runs_it()
        for name in names:
            if name == "upgrade":
                guide.machines.replace_package(upgrade)
            guide.follow(pages / f"{name}.md")
            if name == "backup":
                guide.cron(pages / f"{name}.md")
            guide.type(pages / f"{name}.md", "n1", "until rookery cluster status; do sleep 0.2; done")
    finally:
        guide.machines.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
