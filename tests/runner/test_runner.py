"""Tests of the runner itself. Above all, a run must pass only if its tests did."""

import contextlib
import io
import json
import os
import re
import sys
import tempfile
import threading
import time
import tomllib
import unittest
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from unittest import mock

from . import budget, cargo, checks, machine, options, suites
from .history import History
from .jobs import ROOT, Executor, Job
from .report import Report
from .run import Run

# Imitates a libtest executable. Each test does what its name says.
LIBTEST = """
import os, sys, time
if "--list" in sys.argv:
    print(*(f"{name}: test" for name in NAMES), sep="\\n")
    sys.exit()
names, failed = sys.argv[sys.argv.index("--exact") + 1:], []
for name in names:
    print(f"test {name} ... ", end="", flush=True)
    if "crashes" in name:
        os.kill(os.getpid(), 9)
    if "exits" in name:
        sys.exit()
    time.sleep(600 if "hangs" in name else 0)
    if "skips" in name:
        print(f"\\nnot checked: {name}, because only root may mount")
    failed += [name] * ("fails" in name)
    print("thread panicked at a.rs:1:1:\\nthe cause\\nFAILED" if name in failed else "ok")
if failed:
    print("\\nfailures:\\n\\nfailures:", *failed, sep="\\n    ")
print(f"\\ntest result: ok. {len(names) - len(failed)} passed; {len(failed)} failed", flush=True)
sys.exit(bool(failed) or "dirty_end" in names)
"""


def run(names, *arguments, settings="", ci="", history=None, builds=True, linter=None):
    """Runs the suite `demo` on a machine without apt. Returns the exit code and the printed lines."""
    printed = io.StringIO()
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "demo").write_text(f"#!{sys.executable}\nNAMES = {names.split()}\n{LIBTEST}")
        (folder / "demo").chmod(0o755)
        (folder / "suites.toml").write_text(f'[demo]\ntier = "default"\nbatch = 10\n{settings}')
        build = ["echo", artifact("demo", "test", folder)] if builds else ["false"]
        linters = [checks.Check(Job("linter", [[linter]]))] if linter else []
        for context in (
            contextlib.redirect_stdout(printed),
            mock.patch.dict(os.environ, CI=ci),
            mock.patch.dict(machine.TOOLS, cc=machine.Tool()),
            mock.patch.object(machine.shutil, "which", return_value=None),
            mock.patch.object(suites, "SETTINGS", folder / "suites.toml"),
            mock.patch.multiple(
                cargo,
                suite_names=lambda: ["demo"],
                build=lambda *_: Job("test build", [build], is_test=False),
                build_plain=lambda _, programs: Job(" ".join([*programs, "plain build"]), [build], is_test=False),
            ),
            mock.patch.multiple(checks, linters=lambda: linters, compiling=list),
        ):
            stack.enter_context(context)
        report = Report()
        Run(options.parse(list(arguments)), history or History(), Executor(folder), report).execute()
        return report.close(), printed.getvalue().splitlines()


def artifact(name, kind, folder=Path("package"), is_test=True):
    paths = {"executable": str(folder / name), "manifest_path": str(folder / "Cargo.toml")}
    target = {"target": {"name": name, "kind": [kind]}, "profile": {"test": is_test}}
    return json.dumps({"reason": "compiler-artifact"} | paths | target)


def verdict(*arguments, **keywords):
    code, lines = run(*arguments, **keywords)
    return code, lines[-1]


class Verdicts(unittest.TestCase):
    def test_each_test_counts_once(self):
        self.assertEqual(verdict("a b c"), (0, "3 passed, 0 failed"))
        self.assertEqual(verdict("a_fails b c_fails"), (1, "1 passed, 2 failed"))

    def test_a_crash_or_hang_fails_one_test_and_the_others_still_run(self):
        self.assertEqual(verdict("a b_fails c_crashes d e_exits f"), (1, "3 passed, 3 failed"))
        self.assertEqual(verdict("a b_hangs c", "--timeout=5"), (1, "2 passed, 1 failed"))
        self.assertEqual(verdict("a dirty_end"), (1, "1 passed, 1 failed"))

    def test_a_run_without_tests_fails(self):
        self.assertEqual(verdict("a", "no_such_test"), (1, "0 passed, 0 failed"))
        self.assertEqual(verdict("a", builds=False), (1, "0 passed, 1 failed"))

    def test_skips_are_listed_last_and_fail_in_ci(self):
        code, lines = run("a b_skips")
        self.assertEqual(code, 0)
        self.assertEqual(lines[-2:], ["  demo b_skips, because only root may mount", "1 passed, 0 failed, 1 skipped"])
        self.assertEqual(verdict("a b_skips", ci="true"), (1, "1 passed, 1 failed"))

    def test_a_missing_tool_is_named_first_and_skips_only_its_tests(self):
        settings = '[[demo.tests]]\nmatch = ["b*"]\nneeds = ["valgrind"]'
        code, lines = run("a b1 b2", settings=settings)
        self.assertEqual((code, lines[0]), (0, "Cannot run all of demo: install valgrind"))
        self.assertEqual(lines[-2], "  demo (2 tests), because this machine lacks valgrind")
        self.assertEqual(verdict("a b1 b2", settings=settings, ci="true"), (1, "1 passed, 2 failed"))

    def test_a_failed_linter_stops_the_run_and_failed_then_repeats_all_of_it(self):
        history = History(unplanned_run=["--full"])
        self.assertEqual(verdict("a b", "--full", linter="false", history=history), (1, "0 passed, 1 failed"))
        self.assertEqual(history.unplanned_run, ["--full"])
        self.assertEqual(verdict("a b", "--full", linter="true", history=history), (0, "3 passed, 0 failed"))
        self.assertIsNone(history.unplanned_run)

    def test_early_tests_run_after_a_failed_linter_and_stop_the_run_too(self):
        settings = 'tests = [{ match = ["rule*"], early = true }]'
        self.assertEqual(verdict("a rule", "--full", settings=settings), (0, "2 passed, 0 failed"))
        self.assertEqual(verdict("a rule_fails", "--full", settings=settings), (1, "0 passed, 1 failed"))
        self.assertEqual(verdict("a rule", "--full", settings=settings, linter="false"), (1, "1 passed, 1 failed"))
        self.assertEqual(verdict("a rule", "--checks", settings=settings, linter="true"), (0, "2 passed, 0 failed"))

    def test_the_output_of_a_failure_is_shown(self):
        self.assertIn("the cause", run("a_fails")[1])

    def test_the_last_lines_name_the_cause_of_a_failure(self):
        self.assertEqual(run("a_fails")[1][-3:], ["  demo a_fails", "    the cause", "0 passed, 1 failed"])


class Selection(unittest.TestCase):
    def test_tiers_include_each_other_and_only_variants_repeat_a_test(self):
        settings = """tests = [
            { match = ["b"], tier = "full" },
            { match = ["c"], tier = "all" },
            { match = ["a"], tier = "all", variant = "strict", alone = true },
        ]"""
        counts = {"": 1, "--full": 2, "--all": 4, "--test demo": 2, "c": 1, "--variant strict": 1, "--all a": 2}
        for arguments, count in counts.items():
            self.assertEqual(verdict("a b c", *arguments.split(), settings=settings), (0, f"{count} passed, 0 failed"))

    def test_parts_do_not_overlap(self):
        settings = """tests = [
            { match = ["b"], tier = "full", part = "faults" },
            { match = ["c"], tier = "all", part = "faults" },
            { match = ["d"], tier = "all" },
            { match = ["a"], tier = "all", part = "faults", variant = "long" },
        ]"""
        counts = {"--all": 5, "--part suites": 2, "--part faults": 2, "--part slow": 1, "--part slow --part faults": 3}
        for arguments, count in counts.items():
            found = verdict("a b c d", *arguments.split(), settings=settings)
            self.assertEqual(found, (0, f"{count} passed, 0 failed"))
        with self.assertRaisesRegex(suites.SettingsError, "the part must be one of"):
            run("a", settings='part = "unknown"')

    def test_the_github_workflow_runs_every_part_of_full(self):
        workflow = (ROOT / ".github/workflows/ci.yaml").read_text()
        self.assertLessEqual(set(suites.PARTS_OF_FULL), set(re.search(r"part: \[(.*)\]", workflow)[1].split(", ")))

    def test_failed_repeats_only_failures_and_forgets_deleted_tests(self):
        history = History()
        run("a b_fails c_fails", history=history)
        run("a b_fails c_fails", "--exact", "a", history=history)
        self.assertEqual(verdict("a b_fails", "--failed", history=history), (1, "0 passed, 1 failed"))
        self.assertEqual(history.pending, {"demo b_fails": "demo"})

    def test_only_a_plain_run_and_its_repetition_use_the_plain_build(self):
        history = History()
        runs = [("", "plain"), ("--failed", "plain"), ("--test demo", "test"), ("--failed", "test")]
        for arguments, build in [*runs, ("--full", "test"), ("--part suites", "test")]:
            _, lines = run("a b_fails", *arguments.split(), history=history)
            self.assertTrue(any(it.endswith(f"{build} build") for it in lines), (arguments, lines))
        self.assertGreater(history.cpu_seconds["demo a"], 0)

    def test_repeating_a_plain_run_builds_no_program_of_another_tier(self):
        history, settings = History(), 'tests = [{ match = ["c"], tier = "full", needs = ["other-release"] }]'
        run("a b_fails c", settings=settings, history=history)
        _, lines = run("a b_fails c", "--failed", settings=settings, history=history)
        self.assertEqual([it for it in lines if "other-release" in it], [])

    def test_the_default_tier_needs_only_the_plain_build(self):
        black_box = {it["name"] for it in tomllib.loads((ROOT / "tests/Cargo.toml").read_text())["test"]}
        parsed = suites.parse(suites.SETTINGS.read_text(), cargo.suite_names())
        default = [group for groups in parsed.values() for group in groups if group.tier == "default"]
        self.assertLessEqual({it.suite for it in default}, black_box)
        self.assertFalse({"other-release", "tracing-server"} & {tool for it in default for tool in it.needs})

    def test_a_stale_pattern_is_an_error(self):
        with self.assertRaisesRegex(suites.SettingsError, "no test matches renamed"):
            run("a", settings='tests = [{ match = ["renamed"] }]')

    def test_the_real_settings_name_only_known_suites_and_tools(self):
        parsed = suites.parse(suites.SETTINGS.read_text(), cargo.suite_names())
        needs = {tool for groups in parsed.values() for group in groups for tool in group.needs}
        self.assertEqual(needs - machine.TOOLS.keys(), set())


class Guarantees(unittest.TestCase):
    def setUp(self):
        self.tests = tomllib.loads((ROOT / "tests/guarantees.toml").read_text())

    def test_each_guarantee_is_listed(self):
        page = (ROOT / "docs/reference/guarantees.md").read_text()
        self.assertEqual([*self.tests, "What is not guaranteed"], re.findall(r"^### (.*)", page, re.MULTILINE))

    def test_ci_runs_a_test_of_each_guarantee(self):
        parsed = suites.parse(suites.SETTINGS.read_text(), cargo.suite_names())

        def is_in_ci(suite, name):
            groups = (it for it in parsed[suite] if not it.variant)
            return next(it for it in groups if not it.match or any(fnmatchcase(name, p) for p in it.match)).is_in("full")

        unguarded = [it for it, tests in self.tests.items() if not any(is_in_ci(*test.split()) for test in tests)]
        self.assertEqual(unguarded, [])

    def test_each_listed_test_exists(self):
        for test in {it for tests in self.tests.values() for it in tests}:
            suite, path = test.split()
            *modules, name = re.sub(r"::tests(?=::\w+$)", "", path).split("::")
            folder = ROOT / ("src/engine" if suite == "engine-lib" else f"tests/{suite}")
            module = folder.joinpath(*modules)
            files = [module.with_suffix(".rs"), module / "mod.rs", folder / f"cases/{modules[-1]}.py"]
            source = "".join(it.read_text() for it in files if it.exists())
            self.assertTrue(re.search(rf"\b(fn|def) {name}\(", source), test)


class Budget(unittest.TestCase):
    def test_tasks_run_in_parallel_within_the_budget(self):
        running, snapshots, pair = [], [], threading.Barrier(2, timeout=60)

        def occupy(weight):
            running.append(weight)
            snapshots.append(list(running))
            time.sleep(0.01)
            running.remove(weight)

        tasks = [budget.Task(partial(occupy, weight), weight) for weight in [1, 2, 1, 1, 3, 9] * 5]
        budget.run_all([budget.Task(pair.wait)] * 2 + tasks, 3)
        self.assertEqual(len(snapshots), 30)
        self.assertEqual([it for it in snapshots if sum(it) > 3 and it != [9]], [])


class Discovery(unittest.TestCase):
    def test_every_test_executable_is_a_suite(self):
        lines = [artifact("brand_new", "test"), "   Compiling rookery", artifact("rookery", "bin", is_test=False)]
        lines += [artifact("rookery", "lib"), artifact("rookery_engine", "lib"), '{"reason":"build-finished"}']
        found = cargo.executables("\n".join(lines))
        self.assertEqual(list(found), ["brand_new", "server-lib", "engine-lib"])
        self.assertEqual(found["brand_new"].package, Path("package"))
        self.assertEqual(suites.parse("", ["brand_new"])["brand_new"][0].tier, "full")

    def test_only_project_files_that_are_not_exempt_are_linted(self):
        files = {"tests/lint/exempt.txt": "src/old.py\n", "src/old.py": "", "src/new.py": "", "tests/.venv/other.py": ""}
        files |= {"src/script": "#!/usr/bin/env python3\n", "src/other": "#!/bin/sh\n", "device.py": "", "env/a.py": ""}
        with tempfile.TemporaryDirectory() as folder:
            root = Path(folder)
            for name, text in files.items():
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                (root / name).write_text(text)
                (root / name).chmod(0o755)
            python = [it for it in checks.linted(root) if checks.is_python(root / it)]
            self.assertEqual(python, ["src/new.py", "src/script"])

    def test_only_tests_may_lack_types(self):
        names = ["deploy/new.py", "tests/load/new.py", "tests/api/new.py", "tests/runner/test_runner.py"]
        self.assertEqual(list(filter(checks.has_types, names)), names[:2])
