"""The concurrency budget that all tests and checks share."""

import os
from collections.abc import Callable, Iterable
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass

CORES = len(os.sched_getaffinity(0))
# Most tests spend more time waiting for sockets and timers than computing. With more slots, they wait for the CPU too,
# while the timers of their nodes keep using it.
DEFAULT_SLOTS = 3 * CORES


@dataclass(frozen=True)
class Task:
    run: Callable[[], object]
    # The number of slots that the task occupies. A task that needs more than the budget runs alone.
    weight: int = 1


def run_all(tasks: Iterable[Task], slots: int) -> None:
    """Starts the tasks strictly in order, so that light tasks cannot starve a heavy one."""
    running: dict[Future[object], int] = {}
    with ThreadPoolExecutor(slots) as pool:
        for task in tasks:
            while running and sum(running.values()) + task.weight > slots:
                for finished in wait(running, return_when=FIRST_COMPLETED).done:
                    del running[finished]
                    finished.result()
            running[pool.submit(task.run)] = task.weight
        for remaining in running:
            remaining.result()
