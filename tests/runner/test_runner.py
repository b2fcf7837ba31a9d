"""A run is green only if it should be."""

import contextlib
import io
import json
import os
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from . import checks, suites
from .jobs import Executor, Job
from .report import Report

GREEN = "echo 'test result: ok. 3 passed; 0 failed; 0 ignored'"
RED = "echo 'test result: FAILED. 1 passed; 2 failed; 0 ignored'; exit 101"
EMPTY = "echo 'test result: ok. 0 passed; 0 failed; 0 ignored'"
SKIPPING = f"echo 'not checked: a_full_disk, because only root may mount' >&2; {GREEN}"


def run(*scripts, ci="", timeout_s=600):
    """The exit code and the printed lines of a run whose jobs are these scripts of the shell."""
    printed = io.StringIO()
    with tempfile.TemporaryDirectory() as logs, contextlib.redirect_stdout(printed), mock.patch.dict(os.environ, CI=ci):
        report = Report()
        executor = Executor(Path(logs), report.add, timeout_s)
        for number, script in enumerate(scripts):
            executor.run(Job(f"job {number}", [["sh", "-c", script]]))
        code = report.close("")
    return code, printed.getvalue().splitlines()


def verdict(*scripts, **options):
    code, lines = run(*scripts, **options)
    return code, lines[-1]


class Verdicts(unittest.TestCase):
    def test_suites_count_as_their_tests_and_checks_as_one(self):
        self.assertEqual(verdict(GREEN, "true"), (0, "4 passed, 0 failed"))
        self.assertEqual(verdict(GREEN, RED, "false"), (1, "4 passed, 3 failed"))

    def test_a_suite_that_crashes_or_hangs_has_failed(self):
        self.assertEqual(verdict(f"{GREEN}; kill -KILL $$"), (1, "3 passed, 1 failed"))
        self.assertEqual(verdict("no-such-program"), (1, "0 passed, 1 failed"))
        self.assertEqual(verdict("tail -f /dev/null", timeout_s=0.1), (1, "0 passed, 1 failed"))

    def test_a_run_without_tests_has_failed(self):
        self.assertEqual(verdict(EMPTY), (1, "0 passed, 0 failed"))

    def test_what_could_not_run_comes_last_and_fails_in_ci(self):
        code, lines = run(SKIPPING, GREEN)
        self.assertEqual(code, 0)
        self.assertEqual(lines[-2:], ["  job 0: a_full_disk, because only root may mount", "6 passed, 0 failed"])
        self.assertEqual(verdict(SKIPPING, ci="true"), (1, "3 passed, 1 failed"))

    def test_the_log_of_a_failure_is_shown(self):
        self.assertIn("the cause", run("echo the cause; false")[1])


class Discovery(unittest.TestCase):
    def test_every_test_program_is_a_suite_and_long_ones_come_first(self):
        def artifact(name, kind, is_test=True):
            message = {"reason": "compiler-artifact", "executable": name, "manifest_path": "package/Cargo.toml"}
            return json.dumps(message | {"target": {"name": name, "kind": [kind]}, "profile": {"test": is_test}})

        lines = [artifact("brand_new", "test"), "   Compiling rookery", artifact("rookery", "bin", False)]
        lines += [artifact("rookery", "lib"), artifact("cluster", "test"), '{"reason":"build-finished"}']
        found = suites.built("\n".join(lines), ["case_103"])
        self.assertEqual([suite.name for suite in found], ["cluster", "brand_new", "rookery-lib"])
        self.assertEqual((found[1].commands, found[1].directory), ([["brand_new", "case_103"]], Path("package")))

    def test_files_are_linted_unless_they_are_exempt(self):
        files = {"tests/lint/exempt.txt": "old.py\n", "old.py": "", "new.py": "", "tests/.venv/foreign.py": ""}
        files |= {"script": "#!/usr/bin/env python3\n", "other": "#!/bin/sh\n"}
        with tempfile.TemporaryDirectory() as folder:
            root = Path(folder)
            for name, text in files.items():
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                (root / name).write_text(text)
                (root / name).chmod(0o755)
            self.assertEqual([it for it in checks.linted(root) if checks.is_python(root / it)], ["new.py", "script"])

    def test_only_tests_may_lack_types(self):
        names = ["deploy/new.py", "tests/load/new.py", "tests/api/new.py", "tests/runner/test_runner.py"]
        self.assertEqual(list(filter(checks.has_types, names)), names[:2])
