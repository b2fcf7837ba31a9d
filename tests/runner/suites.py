"""The jobs of cargo: the build, the suites that it has made, the lints, and what `--all` adds."""

import json
import os
import random
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from .jobs import ROOT, TARGET, Job

CORES = len(os.sched_getaffinity(0))

# Every command has the same packages and features, so that nothing is built twice.
WORKSPACE = ["--workspace"]
# These packages have no library, and together enable every feature that the workspace does.
FEATURE_PACKAGES = ("other-release", "suites", "tidy", "instructions", "proto-generate")
LOAD = ["--manifest-path", "tests/load/Cargo.toml"]

# Long, or in need of large tools. Any other test target of the workspace runs by default.
ONLY_IN_ALL = {
    "operations": "the operations pages",
    "deploy": "packages and Kubernetes",
    "damage": "damaged files and a full disk",
    "sdks": "Go and Java clients",
    "outputs_more": "InfluxDB, ClickHouse and Kafka",
}

# What --quick runs besides the unit tests.
QUICK = ("api", "mqtt", "topics")

# Suites start in this order, so that no long one begins when the others are done. The rest follows by name.
LONGEST_FIRST = (
    "cluster",
    "damage",
    "operations",
    "deploy",
    "outputs_more",
    "console",
    "outputs",
    "devices",
    "rookery_cluster-lib",
    "mqtt",
    "fleet",
    "api",
    "cli",
)

# Suites whose nodes lose their leases when they are starved. All other work gives way to them, but only a little: on a
# busy machine a job that is nicer still would never end.
WITH_LEASES = {
    "cluster",
    "damage",
    "deploy",
    "devices",
    "operations",
    "outputs",
    "outputs_more",
    "replication",
    "rookery_cluster-lib",
}
# Nor may a browser be starved: a live page would be drawn anew between each look at a button and its click.
PREFERRED = WITH_LEASES | {"console"}
NICENESS = 5

# Most tests wait for a socket, not for a core.
THREADS = 4
# One for each place of its pool of clusters, and three more, because some tests wait until they have all places.
CLUSTER_THREADS = CORES + 4
# A browser does not wait: it takes a core. So does Kafka while it starts.
THREADS_OF = {"cluster": CLUSTER_THREADS, "console": CORES, "outputs_more": min(CORES, THREADS)}

# Chromium aborts its requests whenever a network interface of the machine comes or goes, and as root other suites make
# many. So the suites with a browser get a network namespace of their own, where that is permitted.
WITH_BROWSER = {"console", "identity", "outputs"}
OWN_NETWORK = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]

FRESH_SEEDS = 200

# The tests of the cluster suite that need the previous release.
REAL_UPGRADE = "real_upgrade"

GUARD = "instructions"
# As tests/instructions/tests/instructions.rs builds it, which then finds nothing to do. It gives way to nothing: most
# of it is one thread, which would else run alone when all suites have ended.
GUARD_BUILD = Job(
    "build of the guard",
    [["cargo", "build", "--profile", "counted", "--package", "rookery-instructions"]],
    environment={"RUSTFLAGS": "--cfg=rustix_use_libc"},
    is_test=False,
)

CLIPPY = Job("clippy", [["cargo", "clippy", *WORKSPACE, "--all-targets", "--", "-D", "warnings"]], niceness=NICENESS)


def build(names: Sequence[str], *, has_units: bool, packages: Sequence[str], programs: Sequence[str]) -> Job:
    """Builds the programs, the named suites, and the unit tests of `packages` (of all packages, if there is none)."""
    report = "--message-format=json-render-diagnostics"
    commands = []
    if names:
        targets = [f"--test={name}" for name in names] + [f"--bin={name}" for name in programs]
        commands.append(["cargo", "build", "--profile=test", *WORKSPACE, *targets, report])
    if has_units:
        selected = [f"--package=rookery-{name}".removesuffix("-server") for name in (*packages, *FEATURE_PACKAGES)]
        everything = [*WORKSPACE, "--bin=rookery-proto-generate"]
        commands.append(["cargo", "test", *(selected if packages else everything), "--lib", "--no-run", report])
    return Job("build", commands, is_test=False)


def names() -> list[str]:
    """The test targets of the workspace, except the house rules and the instruction guard."""
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=ROOT))
    targets = [target for package in metadata["packages"] for target in package["targets"]]
    return [it["name"] for it in targets if it["kind"] == ["test"] and it["name"] not in ("tidy", GUARD)]


def built(log: str, arguments: Sequence[str]) -> list[Job]:
    """The suites that the log of `build` names, longest first. `arguments` are for each of them."""
    suites = []
    for message in (json.loads(line) for line in log.splitlines() if line.startswith('{"reason"')):
        if not message.get("executable") or not message["profile"]["test"]:
            continue
        kind, name = message["target"]["kind"][0], message["target"]["name"]
        name = name if kind == "test" else f"{name}-{kind}"
        threads = os.environ.get("RUST_TEST_THREADS", str(THREADS_OF.get(name, THREADS)))
        command, package = [message["executable"], *arguments], Path(message["manifest_path"]).parent
        if name in WITH_BROWSER and subprocess.run([*OWN_NETWORK, "true"], capture_output=True, check=False).returncode == 0:
            command = [*OWN_NETWORK, *command]
        suites.append(Job(name, [command], package, {"RUST_TEST_THREADS": threads}, 0 if name in PREFERRED else NICENESS))
    places = {name: place for place, name in enumerate(LONGEST_FIRST)}
    return sorted(suites, key=lambda suite: (places.get(suite.name, len(places)), suite.name))


def other_packages(*, has_clippy: bool) -> Iterator[Job]:
    """What `--all` builds beyond the workspace's tests."""
    target = f"--target-dir={TARGET}"
    # Advisories are left out: their database needs the network.
    yield Job("cargo deny", [["cargo", "fetch", "--locked"], ["cargo", "deny", "--offline", "check", "bans", "licenses", "sources"]])
    yield Job("doc tests", [["cargo", "test", *WORKSPACE, "--doc"]], niceness=NICENESS)
    yield Job("load generator", [["cargo", "test", *LOAD, target]], niceness=NICENESS)
    if has_clippy:
        command = ["cargo", "clippy", *LOAD, target, "--all-targets", "--", "-D", "warnings"]
        yield Job("clippy of the load generator", [command], niceness=NICENESS)
    command = ["cargo", "check", "--manifest-path", "tests/fuzz/Cargo.toml", target]
    yield Job("fuzz targets with libFuzzer", [command], niceness=NICENESS)


def property_seed(*, is_fresh: bool) -> int:
    """The seed of all property tests: fixed, so that a commit always gets the same result, or fresh, to find new cases."""
    return random.randrange(10**9) if is_fresh else 1


def more_seeds(engine: Job) -> Job:
    """The simulation of the queues, with fresh seeds. The name of the job shows them."""
    first = random.randrange(10**9)
    seeds = f"{first}..{first + FRESH_SEEDS}"
    command = [*engine.commands[0], "queues::tests::simulation::nothing_acknowledged"]
    return replace(engine, name=f"simulation, seeds {seeds}", commands=[command], environment={"ROOKERY_SIMULATION_SEEDS": seeds})


def without_real_upgrade(cluster: Job) -> Job:
    return replace(cluster, commands=[[*cluster.commands[0], f"--skip={REAL_UPGRADE}"]])


def long_run(cluster: Job, name: str, test: str, **variables: int) -> Job:
    """One test of the cluster suite, with variables that begin with ROOKERY_CLUSTER_."""
    environment = {f"ROOKERY_CLUSTER_{key}": str(value) for key, value in variables.items()}
    return replace(cluster, name=name, commands=[[cluster.commands[0][0], test]], environment=environment)
