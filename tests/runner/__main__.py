"""The entry point of tests/run."""

import os
import random
import signal
import sys

from . import history, machine, options
from .jobs import TARGET, Executor
from .report import Report
from .run import Run
from .suites import PARTS_OF_ALL, SettingsError

LOGS = TARGET / "test-logs"
HISTORY = LOGS / "results.json"

HINTS = {
    "default": "./tests/run --full adds the unit tests, the remaining suites and the linters, as CI does.",
    "full": f"./tests/run --all adds these parts, which --part runs separately: {', '.join(PARTS_OF_ALL)}.",
}


def main() -> int:
    arguments = sys.argv[1:]
    chosen = options.parse(arguments)
    saved = history.load(HISTORY)
    state = saved or history.History()
    if chosen.failed and not saved:
        sys.exit("tests/run: --failed needs an earlier run")
    if chosen.failed and state.unplanned_run is not None:
        arguments = state.unplanned_run
        chosen = options.parse(arguments)
    if chosen.failed and not state.pending:
        print("No failed or interrupted tests remain.")
        return 0
    is_tier = not (chosen.failed or chosen.part or chosen.is_selection)
    if is_tier:
        state.pending.clear()
    seed = chosen.seed
    if seed is None:
        seed = state.seed if chosen.failed else random.randrange(10**9) if chosen.exceeds_full else 1
    if not state.pending:
        state.seed = seed

    machine.set_environment()
    for variable in ("ROOKERY_TEST_SEED", "PROPTEST_RNG_SEED"):
        os.environ.setdefault(variable, str(seed))
    LOGS.mkdir(parents=True, exist_ok=True)
    executor, report = Executor(LOGS), Report(shows_output=chosen.nocapture)
    stop_on_signals(executor)
    report.heading(f"setup; the seed is {seed}, and logs are in {LOGS}")
    try:
        run = Run(chosen, state, executor, report)
        state.unplanned_run = arguments
        run.execute()
    except SettingsError as error:
        sys.exit(f"tests/suites.toml: {error}")
    finally:
        state.save(HISTORY)
    return report.close(HINTS.get(chosen.tier, "") if is_tier else "")


def stop_on_signals(executor: Executor) -> None:
    """Jobs have their own process groups, which signals from the terminal do not reach."""

    def interrupt(number: int, _frame: object) -> None:
        executor.stop()
        sys.exit(128 + number)

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, interrupt)


sys.exit(main())
