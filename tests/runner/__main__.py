"""Sets the machine up and runs the tests: cheap checks first, then all suites side by side, each with a log."""

import argparse
import os
import signal
import sys
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor

from . import checks, machine, suites
from .jobs import TARGET, Executor, Job
from .report import Report

LOGS = TARGET / "test-logs"

EXAMPLES = """examples:
  tests/run --test topics case_103     the tests of one suite whose names contain case_103
  tests/run --lib domain               unit tests
  tests/run --test cli -- --nocapture  what follows -- is for the suites
"""


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "tests/run", description=__doc__, epilog=EXAMPLES, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--all", action="store_true", help="also what is long or needs large tools")
    parser.add_argument("--checks", action="store_true", help="only formatting, house rules and the cheap linters")
    parser.add_argument("--test", action="append", default=[], metavar="SUITE", help="only this suite; may be repeated")
    parser.add_argument("--lib", action="store_true", help="only unit tests")
    parser.add_argument("--jobs", type=int, default=suites.CORES + 1, help="suites at once (default: %(default)s)")
    parser.add_argument("filters", nargs="*", metavar="FILTER", help="only tests whose names contain this")
    words = sys.argv[1:]
    end = words.index("--") if "--" in words else len(words)
    options = parser.parse_intermixed_args(words[:end])
    options.filters += words[end + 1 :]
    options.is_selection = bool(options.test or options.lib or options.filters)
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if options.all + options.checks + options.is_selection > 1:
        parser.error("--all, --checks and a selection of tests exclude each other")
    return options


class Run:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.report = Report(shows_logs=options.is_selection)
        self.executor = Executor(LOGS, self.report.add)

    def to_the_end(self) -> str:
        """Returns what was left out."""
        options = self.options
        self.report.heading(f"set-up; logs are in {LOGS}")
        machine.prepare(self.executor, self.report, is_all=options.all or "sdks" in options.test)
        if self.report.has_failed:
            return "Left out: everything, because the set-up has failed."
        if options.is_selection:
            return self.selection()
        self.report.heading("cheap checks")
        self.side_by_side(checks.jobs(self.report))
        if options.checks or self.report.has_failed:
            return "Left out: all suites, and clippy."
        return self.everything()

    def selection(self) -> str:
        targets = [f"--test={name}" for name in self.options.test] + ["--lib"] * self.options.lib
        self.report.heading("build")
        found = self.build(targets)
        self.report.heading("suites")
        self.side_by_side(found)
        return "Left out: all that was not selected."

    def everything(self) -> str:
        is_all = self.options.all
        has_clippy = machine.has_component(self.report, "clippy", "clippy")
        self.report.heading("build")
        # The guard and one other compiler work beside the suites, which often wait.
        with ThreadPoolExecutor(1) as guard, ThreadPoolExecutor(1) as beside:
            pending = [guard.submit(self.executor.run, suites.GUARD_BUILD)]
            found = {suite.name: suite for suite in self.build([])}
            if not found:
                self.executor.stop()
                return "Left out: all suites, because the build has failed."
            # Tests that need other programs of the workspace would ask cargo, and wait for clippy.
            os.environ["ROOKERY_TEST_ALL_IS_BUILT"] = "1"
            del found["tidy"]
            pending.append(guard.submit(self.executor.run, found.pop(suites.GUARD)))
            compiling = [suites.CLIPPY] * has_clippy
            compiling += suites.other_packages(has_clippy=has_clippy) if is_all else []
            pending += [beside.submit(self.executor.run, job) for job in compiling]
            self.report.heading("suites")
            self.side_by_side(suite for name, suite in found.items() if name not in suites.ONLY_IN_ALL)
            if is_all:
                self.long(found)
            for job in pending:
                job.result()
        if is_all:
            return ""
        names = ", ".join(f"{what} ({name})" for name, what in suites.ONLY_IN_ALL.items())
        return f"Left to --all: {names}, long seeds, the load generator, doc tests, the build with libFuzzer."

    def long(self, found: dict[str, Job]) -> None:
        self.report.heading("long suites")
        cluster, random = found["cluster"], "random_faults_break_no_promise"
        jobs = [suite for name, suite in found.items() if name in suites.ONLY_IN_ALL]
        jobs += [suites.long_run(cluster, f"long seed, {it} nodes", random, SECONDS=300, NODES=it) for it in (3, 5)]
        jobs.append(suites.more_seeds(found["rookery_engine-lib"]))
        # Each of these runs several nodes or machines at once.
        self.side_by_side(jobs, max(1, self.options.jobs - 1))
        self.executor.run(suites.long_run(cluster, "long subscribe-then-publish", "p1_subscribe", ITERATIONS=20_000))

    def build(self, targets: list[str]) -> list[Job]:
        result = self.executor.run(suites.build(targets))
        return [] if result.failed else suites.built(result.log.read_text(errors="replace"), self.options.filters)

    def side_by_side(self, jobs: Iterable[Job], at_once: int | None = None) -> None:
        with ThreadPoolExecutor(at_once or self.options.jobs) as pool:
            list(pool.map(self.executor.run, jobs))


def main() -> int:
    run = Run(parse())
    LOGS.mkdir(parents=True, exist_ok=True)

    def interrupt(number: int, _frame: object) -> None:
        # Jobs have process groups of their own, which no signal of the terminal reaches.
        run.executor.stop()
        sys.exit(128 + number)

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, interrupt)
    return run.report.close(run.to_the_end())


sys.exit(main())
