"""Sets the machine up and runs the tests: cheap checks first, then all suites side by side, each with a log."""

import argparse
import os
import signal
import sys
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from . import checks, machine, release, suites
from .jobs import TARGET, Executor, Job
from .report import Report

LOGS = TARGET / "test-logs"

EXAMPLES = """examples:
  tests/run --test topics case_103     the tests of one suite whose names contain case_103
  tests/run --lib domain               unit tests
  tests/run --package engine domain    the unit tests of one package
  tests/run --test cli -- --nocapture  what follows -- is for the suites
"""


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "tests/run", description=__doc__, epilog=EXAMPLES, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quick", action="store_true", help="only the checks, unit tests, and MQTT and API suites")
    parser.add_argument("--guards", action="store_true", help="also clippy and the instruction guard")
    parser.add_argument("--all", action="store_true", help="also --guards, and suites that are long or need large tools")
    parser.add_argument("--binary", type=Path, help="test this server, such as a release build, instead of a debug build")
    parser.add_argument("--checks", action="store_true", help="only formatting, house rules and the cheap linters")
    parser.add_argument("--test", action="append", default=[], metavar="SUITE", help="only this suite; may be repeated")
    parser.add_argument("--lib", action="store_true", help="only unit tests")
    parser.add_argument(
        "--package", action="append", default=[], help="only the unit tests of server, engine, cluster, cli or outputs"
    )
    parser.add_argument("--jobs", type=int, default=suites.CORES + 1, help="suites at once (default: %(default)s)")
    parser.add_argument("filters", nargs="*", metavar="FILTER", help="only tests whose names contain this")
    words = sys.argv[1:]
    end = words.index("--") if "--" in words else len(words)
    options = parser.parse_intermixed_args(words[:end])
    options.filters += words[end + 1 :]
    options.lib |= bool(options.package)
    options.is_selection = bool(options.test or options.lib or options.filters)
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if (options.all or options.guards) + options.quick + options.checks + options.is_selection > 1:
        parser.error("choose one of: --all or --guards, --quick, --checks, a selection of tests")
    if options.binary:
        # tests/run has changed the directory.
        options.binary = Path(os.environ.get("OLDPWD", "."), options.binary).resolve()
        if not (options.binary.is_file() and os.access(options.binary, os.X_OK)):
            parser.error(f"--binary: {options.binary} is not an executable file")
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
        machine.prepare(self.executor, self.report, is_all=options.all or bool({"deploy", "sdks", "outputs_more"} & {*options.test}))
        if options.all:
            machine.install_cargo_deny(self.executor)
        if self.report.has_failed:
            return "Left out: everything, because the set-up has failed."
        os.environ.setdefault("PROPTEST_RNG_SEED", str(suites.property_seed(is_fresh=options.all)))
        print(f"Property tests use PROPTEST_RNG_SEED={os.environ['PROPTEST_RNG_SEED']}", flush=True)
        if options.is_selection:
            return self.selection()
        self.report.heading("cheap checks")
        self.side_by_side(checks.jobs(self.report))
        if options.checks or self.report.has_failed:
            return "Left out: all suites, and clippy."
        return self.quick() if options.quick else self.everything()

    def selection(self) -> str:
        options = self.options
        has_only_filters = not options.test and not options.lib
        names = self.default_suites() if has_only_filters else options.test
        found = self.build(names, has_units=options.lib or has_only_filters)
        self.report.heading("suites")
        self.side_by_side(found.values())
        return "Left out: all that was not selected."

    def quick(self) -> str:
        found = self.build(list(suites.QUICK), has_units=True)
        self.report.heading("suites")
        self.side_by_side(found.values())
        names = ", ".join(name for name in suites.names() if name not in suites.QUICK)
        return f"Left out: clippy, the instruction guard, and the suites {names}."

    def default_suites(self) -> list[str]:
        return [name for name in suites.names() if self.options.all or name not in suites.ONLY_IN_ALL]

    def everything(self) -> str:
        is_all = self.options.all
        has_guards = is_all or self.options.guards
        has_clippy = has_guards and machine.has_component(self.report, "clippy", "clippy")
        # The guard and one other compiler work beside the suites, which often wait.
        with ThreadPoolExecutor(1) as guard, ThreadPoolExecutor(1) as beside:
            pending = [guard.submit(self.executor.run, suites.GUARD_BUILD)] if has_guards else []
            found = self.build(self.default_suites() + [suites.GUARD] * has_guards, has_units=True)
            if not found:
                self.executor.stop()
                return "Left out: all suites, because the build has failed."
            if has_guards:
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
        left = f"Left to --all: {names}, the upgrade from {release.VERSION}, long fault runs, fresh simulation seeds, "
        left += "the load generator, doc tests, cargo deny, the build with libFuzzer."
        return left if has_guards else f"Left to --guards: clippy, the instruction guard. {left}"

    def long(self, found: dict[str, Job]) -> None:
        self.report.heading("long suites")
        cluster, random = found["cluster"], "random_faults_break_no_promise"
        jobs = [suite for name, suite in found.items() if name in suites.ONLY_IN_ALL]
        jobs += [suites.long_run(cluster, f"long seed, {it} nodes", random, SECONDS=300, NODES=it) for it in (3, 5)]
        jobs += [suites.long_run(cluster, f"sick nodes, {it} nodes", "one_sick_node", SECONDS=600, NODES=it) for it in (3, 5)]
        jobs.append(suites.long_run(cluster, f"upgrade from {release.VERSION}", suites.REAL_UPGRADE))
        jobs.append(suites.more_seeds(found["rookery_engine-lib"]))
        # Each of these runs several nodes or machines at once.
        self.side_by_side(jobs, max(1, self.options.jobs - 1))
        self.executor.run(suites.long_run(cluster, "long subscribe-then-publish", "p1_subscribe", ITERATIONS=20_000))

    def build(self, names: list[str], *, has_units: bool) -> dict[str, Job]:
        """Builds the suites and the programs that they start. Returns nothing if the build fails."""
        self.report.heading("build")
        options = self.options
        debug_binary = TARGET / "debug/rookery"
        os.environ["ROOKERY_TEST_BINARY"] = str(options.binary or debug_binary)
        os.environ["ROOKERY_TEST_OTHER_RELEASE"] = str(TARGET / "debug/other-release")
        selects_upgrade = any(suites.REAL_UPGRADE in it for it in options.filters)
        if options.all or selects_upgrade or {"damage", "deploy", "outputs_more"} & set(names):
            os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"] = str(release.build_once(self.executor))
        # Traces need the feature `otlp`, which a given binary may lack.
        programs = ["rookery"] if not options.binary or "traces" in names else []
        programs += ["other-release"] if "cluster" in names else []
        result = self.executor.run(suites.build(names, has_units=has_units, packages=options.package, programs=programs))
        if result.failed:
            return {}
        found = {suite.name: suite for suite in suites.built(result.log.read_text(errors="replace"), options.filters)}
        if "cluster" in found and not selects_upgrade:
            found["cluster"] = suites.without_real_upgrade(found["cluster"])
        if traces := found.get("traces"):
            found["traces"] = replace(traces, environment={**traces.environment, "ROOKERY_TEST_BINARY": str(debug_binary)})
        return found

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
