"""The stages of a run: setup, the fast checks, the build, the checks that compile, tests, and tests that run alone."""

import argparse
import os
import sys
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial

from . import budget, cargo, checks, release, suites
from .batches import Batch, Executable
from .budget import Task
from .checks import Check
from .history import History
from .jobs import TARGET, Executor, Job, Result
from .machine import Installer
from .report import Report
from .selection import Selection
from .suites import Group

DEBUG_SERVER = TARGET / "debug/rookery"


class Run:
    def __init__(self, options: argparse.Namespace, history: History, executor: Executor, report: Report) -> None:
        self.options, self.history, self.executor, self.report = options, history, executor, report
        self.selection = Selection(options, dict(history.pending))
        self.is_plain = history.is_plain if options.failed else options.is_plain
        # Only the test build can repeat the pending tests of both builds.
        history.is_plain = self.is_plain and (history.is_plain or not history.pending)
        self.installer = Installer(executor.run)
        self.suites = suites.parse(suites.SETTINGS.read_text(), cargo.suite_names())
        if unknown := set(options.test) - self.suites.keys():
            sys.exit(f"tests/run: unknown suite {min(unknown)}; choose from {', '.join(sorted(self.suites))}")

    def execute(self) -> None:
        groups = [group for suite in self.suites.values() for group in self.selection.groups(suite)]
        selected = [it for it in (*checks.linters(), *checks.compiling()) if self.selection.has_check(it)]
        self.history.pending |= {it.job.name: "" for it in selected}
        known_groups = [] if self.selection.depends_on_test_names else groups
        self.install(known_groups, selected)
        budget.run_all([Task(partial(self.check, [it])) for it in selected if not it.compiles], budget.CORES)
        early, groups = [it for it in groups if it.early], [it for it in groups if not it.early]
        if early:
            executables = self.build(early, with_guard=False)
            if executables is None:
                return
            for batch in self.plan(early, executables):
                self.test(batch)
        if not groups and not any(it.compiles for it in selected):
            self.history.unplanned_run = None
            return
        if self.report.has_failures:
            print("A check failed, so the product was not built and the remaining tests did not run.", flush=True)
            return
        self.report.heading("build")
        executables = self.build(groups, with_guard="instruction-guard" in needs_of(known_groups))
        if executables is None:
            return
        batches = self.plan(groups, executables)
        self.history.unplanned_run = None
        # Beside the suites, a compiler would slow down every test, whose nodes use CPU time for as long as they run.
        self.check([it for it in selected if it.compiles])
        self.report.heading("tests")
        tasks = [Task(partial(self.test, it), it.group.weight) for it in batches if not it.group.alone]
        budget.run_all(tasks, self.options.jobs)
        if exclusive := [it for it in batches if it.group.alone]:
            self.report.heading("tests that run alone")
            for batch in exclusive:
                self.test(batch)

    def install(self, groups: Sequence[Group], selected: Sequence[Check] = ()) -> None:
        """Installs tools, and announces the tests that will be skipped."""
        self.installer.install({"cc", *needs_of(groups), *needs_of(selected)})
        users = [(it.label, it.needs) for it in groups] + [(it.job.name, it.needs) for it in selected]
        for name in dict.fromkeys(name for name, _ in users):
            missing = [self.installer.missing(needs) for user, needs in users if user == name]
            if packages := sorted({package for it in missing for package in it}):
                print(f"Cannot run {'' if all(missing) else 'all of '}{name}: install {', '.join(packages)}", flush=True)

    def build(self, groups: Sequence[Group], *, with_guard: bool) -> dict[str, Executable] | None:
        """Builds the suites and the programs that they start. Returns None if the build fails."""
        # `--failed` selects whole suites, but the plain build has only what the default tier needs.
        needs = needs_of(it for it in groups if it.is_in("default") or not self.is_plain)
        os.environ["ROOKERY_TEST_BINARY"] = str(self.options.binary or DEBUG_SERVER)
        if self.options.binary or self.is_plain:
            os.environ["ROOKERY_TEST_NO_TINY_THRESHOLDS"] = "1"
        os.environ["ROOKERY_TEST_OTHER_RELEASE"] = str(TARGET / "debug/other-release")
        programs = needs & {"other-release"}
        if "tracing-server" in needs or ("server" in needs and not self.options.binary):
            programs.add("rookery")
        with ThreadPoolExecutor(1) as background:
            if with_guard:
                background.submit(self.job, cargo.GUARD_BUILD)
            build = cargo.build_plain if self.is_plain else cargo.build
            result = self.job(build({group.suite for group in groups}, programs))
            if not result.has_passed:
                self.executor.stop()
                return None
        return cargo.executables(result.output)

    def plan(self, groups: Sequence[Group], executables: dict[str, Executable]) -> list[Batch]:
        """Splits the selected tests into batches, in the order in which they should start."""
        tests: dict[Group, list[str]] = {}
        for suite in dict.fromkeys(group.suite for group in groups):
            assigned = dict(suites.assign(self.suites[suite], executables[suite].test_names()))
            self.history.forget_others(suite, {it.test_id(name) for it, names in assigned.items() for name in names})
            for group in (it for it in groups if it.suite == suite):
                if names := [name for name in assigned[group] if self.selection.has_test(group, name)]:
                    tests[group] = names
                    self.history.pending |= {group.test_id(name): suite for name in names}
        if self.selection.depends_on_test_names:
            self.install(list(tests))
        batches = []
        for group, names in tests.items():
            if self.can_run(group.label, group.needs, len(names)):
                self.report.expect(group.label, len(names))
                starts, executable = range(0, len(names), group.batch), executables[group.suite]
                batches += [Batch(executable, self.adjusted(group), names[it : it + group.batch]) for it in starts]
        if "previous-release" in needs_of(it.group for it in batches):
            os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"] = str(release.build_once(self.job))
        return interleave(batches)

    def adjusted(self, group: Group) -> Group:
        # A binary from --binary may lack the `otlp` feature.
        binary = {"ROOKERY_TEST_BINARY": str(DEBUG_SERVER)} if "tracing-server" in group.needs else {}
        # Variables such as ROOKERY_CLUSTER_SECONDS lengthen a fault run, and the check of its history.
        environment = {**group.environment, **binary}
        variables = {**os.environ, **environment}
        extra_s = 3 * sum(int(variables.get(f"ROOKERY_{it}_SECONDS", 0)) for it in ("CLUSTER", "DEVICES"))
        return replace(group, environment=environment, timeout_s=self.options.timeout or group.timeout_s + extra_s)

    def can_run(self, name: str, needs: Sequence[str], tests: int = 1) -> bool:
        """Reports a skip if a tool is missing."""
        if missing := self.installer.missing(needs):
            self.report.skip(name, f"this machine lacks {', '.join(missing)}", tests)
        return not missing

    def job(self, job: Job) -> Result:
        result = self.executor.run(job)
        if not self.executor.is_stopped:
            self.report.add_job(result, is_counted=job.is_test)
        return result

    def check(self, selected: Sequence[Check]) -> None:
        for check in selected:
            if self.can_run(check.job.name, check.needs):
                self.history.record(self.job(check.job))

    def test(self, batch: Batch) -> None:
        for result in batch.run(self.executor):
            self.report.add_test(batch.group.label, result)
            self.history.record(result)


def needs_of(users: Iterable[Group | Check]) -> set[str]:
    return {tool for user in users for tool in user.needs}


def interleave(batches: Sequence[Batch]) -> list[Batch]:
    """Spreads each suite over the run, so that tests that mostly wait overlap with tests that mostly compute."""
    by_label: dict[str, list[Batch]] = {}
    for batch in batches:
        by_label.setdefault(batch.group.label, []).append(batch)
    positions = [(index / len(own), batch) for own in by_label.values() for index, batch in enumerate(own)]
    return [batch for _, batch in sorted(positions, key=lambda it: it[0])]
