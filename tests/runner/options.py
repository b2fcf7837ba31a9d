"""The command line of tests/run."""

import argparse
import os
from pathlib import Path

from . import budget
from .suites import PARTS_OF_ALL, PARTS_OF_FULL

DESCRIPTION = """Installs the tools that the selected tests need, then builds and runs the tests.
By default, tests each main feature against the server that `cargo build` makes. --full adds the unit tests."""

EXAMPLES = f"""parts, which do not overlap:
  --full is                            {", ".join(PARTS_OF_FULL)}
  --all adds                           {", ".join(PARTS_OF_ALL)}

examples:
  tests/run --part faults              the long fault runs of --all, without repeating --full
  tests/run --test cli                 one suite, without its slow variants
  tests/run --test topics case_103     the tests of one suite whose names contain case_103
  tests/run --package engine domain    matching unit tests of one package
  tests/run --all --variant strict     the tests that enforce time limits, one at a time
"""


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "tests/run", description=DESCRIPTION, epilog=EXAMPLES, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    scope = parser.add_mutually_exclusive_group()
    scope.add_argument("--quick", action="store_true", help="the same as the default")
    scope.add_argument("--full", "--guards", action="store_true", help="what CI runs: every feature, and all linters")
    scope.add_argument("--all", action="store_true", help="--full, plus tests that are slow or need large tools")
    scope.add_argument("--checks", action="store_true", help="only formatting, repository rules and the fast linters")
    parts = (*PARTS_OF_FULL, *PARTS_OF_ALL)
    scope.add_argument(
        "--part", action="append", default=[], choices=parts, metavar="PART", help="only this part; repeatable"
    )
    scope.add_argument("--failed", action="store_true", help="only the tests that failed or were interrupted")
    parser.add_argument("--test", action="append", default=[], metavar="SUITE", help="only this suite; repeatable")
    parser.add_argument("--lib", action="store_true", help="only unit tests")
    parser.add_argument(
        "--package", action="append", default=[], help="only the unit tests of server, engine, cluster, cli or outputs"
    )
    parser.add_argument("--variant", help="only this variant from tests/suites.toml")
    parser.add_argument("--binary", type=Path, help="test this server, such as a release build")
    parser.add_argument("--seed", type=int, help="the seed of randomized tests (default: 1; random beyond --full)")
    parser.add_argument("--nocapture", action="store_true", help="also print the output of tests that pass")
    parser.add_argument("--exact", action="store_true", help="filters are complete test names")
    parser.add_argument("--skip", action="append", default=[], metavar="FILTER", help="omit matching tests")
    parser.add_argument("--timeout", type=float, metavar="SECONDS", help="override each test's timeout")
    parser.add_argument(
        "--jobs", type=int, default=budget.DEFAULT_SLOTS, help="the concurrency budget in slots (default: %(default)s)"
    )
    parser.add_argument("filters", nargs="*", metavar="FILTER", help="only tests whose names contain this, in any tier")
    # As with cargo, options of the test harness may follow `--`.
    options = parser.parse_intermixed_args([it for it in arguments if it != "--"])
    options.test += [f"{name}-lib" for name in options.package]
    options.lib &= not options.package
    options.is_selection = bool(options.test or options.lib or options.filters or options.variant)
    options.tier = "all" if options.all else "full" if options.full else "default"
    options.part += ["checks"] * options.checks
    options.is_plain = options.tier == "default" and not (options.is_selection or options.part or options.failed)
    options.exceeds_full = options.all or any(it in PARTS_OF_ALL for it in options.part)
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if options.is_selection and (options.part or options.failed):
        parser.error("--checks, --part and --failed cannot be combined with a selection of tests")
    if options.binary:
        # tests/run has changed the directory.
        options.binary = Path(os.environ.get("OLDPWD", "."), options.binary).resolve()
        if not (options.binary.is_file() and os.access(options.binary, os.X_OK)):
            parser.error(f"--binary: {options.binary} is not an executable file")
    return options
