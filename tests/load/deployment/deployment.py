"""Runs a whole deployment at an ordinary rate, and prints what each of its ingredients costs.

    tests/.venv/bin/python tests/load/deployment/deployment.py target/release/rookery [--before OLDER_BINARY] [MIX...]

Connected devices publish JSON readings at random times, and a backend with a clean session receives them. A mix adds
ingredients to that: `a+b` has both, `all-a` has the usual ones except `a`, and `a=20` sets an amount. By default, the
mixes are `none`, each usual ingredient alone, and `all`. With --before, each binary has a cluster, and they take turns.

All columns are for all nodes together, and per second. CPU is in milliseconds, and includes the idle load. `bunch` is
the number of reports per turn of the driver. A busy machine bunches the messages, which lowers every cost: distrust a
row whose median time to PUBACK exceeds 30 ms, and compare only the rows of one run.
"""

import argparse
import contextlib
import json
import re
import resource
import signal
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

TESTS = Path(__file__).resolve().parents[2]
sys.path += [str(TESTS / it) for it in ("harness/python", "outputs")]

from deployment_ingredients import INGREDIENTS, parse_mix
from deployment_site import Load, Site, SiteOptions
from stage import Stage

DEVICES_MAX, RATE_MAX, SECONDS_MAX = 20_000, 20_000, 600
# The columns for threads, with patterns of the threads' names.
THREADS = {"clients": "actix", "queues": "partitions", "disk": "partition-disk|raft-log", "service": "service|streams",
           "outputs": "outputs"}
COUNTERS = {"catalog": "log_sync_seconds_count", "partitions": "queue_sync_seconds_count", "misses": "route_misses_total"}
COLUMNS = ["CPU", *THREADS, "other", *COUNTERS, "log kB", "sleeps", "bunch", "p50", "p99"]
GROUPS = f"{'':11}{'CPU of the threads':^66}{'fsyncs':^22}{'routes':>11}{'':33}{'to PUBACK, ms':>22}"

Row = dict[str, float]


def counts(site: Site) -> dict[tuple[str, str], float]:
    """Running totals, by column and by node or thread."""
    found = {}
    for node in site.nodes:
        page = node.metrics()
        for column, name in COUNTERS.items():
            found[column, node.name] = sum(map(float, re.findall(rf"^rookery_{name} (\S+)$", page, re.MULTILINE)))
        for thread in Path(f"/proc/{node.process.pid}/task").iterdir():
            # A thread may end meanwhile.
            with contextlib.suppress(OSError):
                status = dict(line.split(":\t", 1) for line in (thread / "status").read_text().splitlines() if ":\t" in line)
                column = next((key for key, names in THREADS.items() if re.match(names, status["Name"])), "other")
                found[column, thread.name] = int((thread / "schedstat").read_text().split()[0]) / 1e6
                found["sleeps", thread.name] = int(status["voluntary_ctxt_switches"])
                if column == "disk":
                    found["log kB", thread.name] = int((thread / "io").read_text().split("wchar:")[1].split()[0]) / 1000
    return found


@contextlib.contextmanager
def profiled(site: Site, file: Path) -> Iterator[None]:
    processes = ",".join(str(node.process.pid) for node in site.nodes)
    with subprocess.Popen(["perf", "record", "-qN", "-e", "cpu-clock", "-F", "4000", "-o", file, "-p", processes]) as perf:
        try:
            site.drive(2)
            yield
        finally:
            perf.send_signal(signal.SIGINT)


def measure(site: Site, mix: str, rate: int, seconds: int, profile: Path | None) -> Row:
    site.load = Load(rate)
    for name, amount in parse_mix(mix).items():
        INGREDIENTS[name].set_up(site, amount)
    if site.load.outputs:
        site.add_outputs(site.load.outputs)
    site.warm_up()
    with profiled(site, profile) if profile else contextlib.nullcontext():
        before = counts(site)
        site.clients.waits_s.clear()
        cpu_before_s, began = sum(node.cpu_s() for node in site.nodes), time.monotonic()
        bunch = site.drive(seconds)
        cpu_s, elapsed_s = sum(node.cpu_s() for node in site.nodes) - cpu_before_s, time.monotonic() - began
        after = counts(site)
    row = dict.fromkeys(COLUMNS, 0.0) | {"CPU": cpu_s * 1000 / elapsed_s, "bunch": bunch}
    for key, value in after.items():
        row[key[0]] += (value - before.get(key, 0)) / elapsed_s
    waits_s = sorted(site.clients.waits_s) or [0]
    site.load.cleanup.close()
    return row | {"p50": waits_s[len(waits_s) // 2] * 1000, "p99": waits_s[len(waits_s) * 99 // 100] * 1000}


def print_medians(mix: str, runs: dict[str, list[Row]], width: int) -> None:
    medians = {label: [statistics.median(row[column] for row in rows) for column in COLUMNS] for label, rows in runs.items()}
    lines = {label: [f"{it:.{1 if it < 100 else 0}f}" for it in values] for label, values in medians.items()}
    if "before" in medians:
        lines["ratio"] = [f"{after / before:.2f}" if before else "" for before, after in zip(medians["before"], medians["after"])]
    for label, cells in lines.items():
        title = f"{mix} {label}" if len(lines) > 1 else mix
        print(f"{title:{width}}" + "".join(f"{cell:>11}" for cell in cells), flush=True)


def parse_arguments() -> argparse.Namespace:
    listed = (f"  {name:12}{'*' if it.is_usual else ' '}{it.amount:4}  {it.set_up.__doc__}" for name, it in INGREDIENTS.items())
    epilog = "\n".join(["ingredients, with their default amounts; `all` has those with a star:", *listed])
    parser = argparse.ArgumentParser(description=__doc__, epilog=epilog, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("mixes", nargs="*", metavar="MIX", default=["none", *parse_mix("all"), "all"])
    parser.add_argument("--before", type=Path, help="another binary of the same profile to compare with")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3))
    parser.add_argument("--devices", type=int, default=3000)
    parser.add_argument("--rate", type=int, default=500, help="messages per second")
    parser.add_argument("--qos", type=int, default=1, choices=(0, 1))
    parser.add_argument("--plain", action="store_true", help="MQTT 3.1.1 with passwords, instead of MQTT 5 with client certificates")
    parser.add_argument("--commit-interval-ms", type=int, help="queues.commit_interval_ms of all nodes")
    parser.add_argument("--seconds", type=int, default=5, help="of each measurement")
    parser.add_argument("--rounds", type=int, default=1, choices=range(1, 10), help="prints the medians")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the rows of all rounds")
    parser.add_argument("--perf", type=Path, metavar="DIR", help="keep a profile of the last round of each mix")
    arguments = parser.parse_intermixed_args()
    for name, lowest, highest in (("devices", 2, DEVICES_MAX), ("rate", 0, RATE_MAX), ("seconds", 1, SECONDS_MAX)):
        if not lowest <= (value := getattr(arguments, name)) <= highest:
            parser.error(f"--{name} must be from {lowest} to {highest} (got {value})")
    for mix in arguments.mixes:
        try:
            parse_mix(mix)
        except ValueError as error:
            parser.error(str(error))
    return arguments


def main() -> None:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    interval = arguments.commit_interval_ms
    settings = {} if interval is None else {"ROOKERY_QUEUES__COMMIT_INTERVAL_MS": str(interval)}
    options = SiteOptions(arguments.nodes, arguments.devices, arguments.qos, arguments.plain, settings)
    programs = {label: it.resolve() for label, it in (("before", arguments.before), ("after", arguments.program)) if it}
    runs: dict[str, dict[str, list[Row]]] = {mix: defaultdict(list) for mix in arguments.mixes}
    width = max(map(len, runs)) + len(" before")
    if arguments.perf:
        arguments.perf.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stages:
        if arguments.json:
            stages.callback(lambda: arguments.json.write_text(json.dumps(runs, indent=1)))
        sites = {label: Site(stages.enter_context(Stage(program)), options) for label, program in programs.items()}
        print(f"{'':{width}}{GROUPS}\n{'':{width}}" + "".join(f"{column:>11}" for column in COLUMNS), flush=True)
        for rounds_left in reversed(range(arguments.rounds)):
            for mix, rows in runs.items():
                for label, site in sites.items():
                    profile = arguments.perf and arguments.perf / f"{mix}-{label}.perf"
                    rows[label].append(measure(site, mix, arguments.rate, arguments.seconds, profile))
                if not rounds_left:
                    print_medians(mix, rows, width)


if __name__ == "__main__":
    main()
