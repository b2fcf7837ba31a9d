"""Three nodes repeat cycles while months pass. Nothing that a node holds may keep growing.

Tiny thresholds make the caches level off within a few rounds, so these cases need the test build.
"""

import itertools
import os
import signal
import statistics
from concurrent.futures import ThreadPoolExecutor

import cycles
from aged import DAY_S, AgedNode, AgingClock, aged_cluster, join_arguments, memory_parts
from stage import until

# Longer than every retention period.
ROUND_S = 31 * DAY_S
# After more rounds, a node renews its certificate with dates that the clients of this test reject.
ROUNDS_MAX = 20
JUDGED_ROUNDS = 6
# The growth per round that counts as level, summed over the nodes. Each round adds to the last 1,000 cluster events,
# and a removed node leaves a record for fencing. Each compaction leaves about 4 kB with crossbeam-epoch, which a thread
# frees only after it has collected 64 such blocks.
LEVEL = {"heap": 30_000, "descriptors": 0.9, "threads": 0.9, "files": 0.9, "snapshot": 400, "series": 0}
# What a node remembers of a deleted device with a password, until its folder has a million tombstones.
TOMBSTONE_BYTES = {"heap": 6 * 80, "snapshot": 140}
SETTINGS = {"ROOKERY_NODE__CONNECTION_THREADS": "2", "ROOKERY_QUEUES__PARTITIONS": "3"}
TINY = SETTINGS | {"ROOKERY_TEST_THRESHOLDS": "tiny"}


def measure(node):
    with cycles.api_of(node) as api:
        api.call("POST", f"nodes/{node.name}:createSnapshot", {})
    heap_bytes = node.heap_bytes()
    if "ROOKERY_TEST_THRESHOLDS" not in node.environment:
        # The log's cache would need hundreds of rounds to reach its normal limit.
        heap_bytes -= memory_parts(node).get("caches", 0)
    return {
        "heap": heap_bytes,
        "descriptors": len(os.listdir(f"/proc/{node.process.pid}/fd")),
        "threads": len(os.listdir(f"/proc/{node.process.pid}/task")),
        "files": sum(len(names) for _, _, names in os.walk(node.data)),
        "snapshot": max((node.data / "raft/snapshots").glob("*.snap")).stat().st_size,
        "series": sum(not line.startswith("#") for line in node.metrics().splitlines()),
    }


def slope(values):
    """The Theil-Sen estimate, which an outlier does not move."""
    return statistics.median((b - a) / (j - i) for (i, a), (j, b) in itertools.combinations(enumerate(values), 2))


class AgingCluster:
    def __init__(self, stage, settings):
        signal.alarm(3000)
        self.stage, self.clock = stage, AgingClock(stage)
        self.nodes = aged_cluster(self.clock, counts_heap=True, settings=settings)
        cycles.set_up(self.nodes[0])

    def repeat(self, cycle, count):
        def once(number):
            cycle(self.nodes[number % 3], self.nodes[(number + 1) % 3], f"cycle-{number:06}")

        with ThreadPoolExecutor(6) as pool:
            list(pool.map(once, list(itertools.islice(self.stage.numbers, count))))

    def let_everything_expire(self):
        self.clock.skip(ROUND_S, self.nodes)
        # The index of a connection log grows with the log, which would need thousands of rounds to reach its limit.
        for log in itertools.chain(*(node.data.glob("connections/*.log") for node in self.nodes)):
            os.truncate(log, 0)
        with cycles.api_of(self.nodes[0]) as api:

            def is_empty():
                usage = api.get("usage")
                return not (usage["used"]["persistentSessions"] or usage["history"].get("operations"))

            until(is_empty, lambda: f"everything expires: {api.get('usage')}")

    def until_level(self, run_round, level=LEVEL):
        """Each quantity may level off in another round, because the noise of all six is rarely low at once."""
        rounds, growing, settled = [], dict.fromkeys(LEVEL), {}
        while len(rounds) < ROUNDS_MAX:
            run_round()
            with cycles.api_of(self.nodes[0]) as api:
                until(lambda: api.get("usage")["used"]["connections"] == 0, "all clients have left")
            self.let_everything_expire()
            measured = [measure(node) for node in self.nodes]
            rounds.append({key: sum(it[key] for it in measured) for key in LEVEL})
            print(f"round {len(rounds)}: {rounds[-1]}", flush=True)
            if len(rounds) > JUDGED_ROUNDS:
                slopes = {key: slope([it[key] for it in rounds[-JUDGED_ROUNDS:]]) for key in growing}
                settled |= {key: it for key, it in slopes.items() if it <= level[key]}
                if not (growing := {key: it for key, it in slopes.items() if key not in settled}):
                    print(f"level, with this growth per round: {settled}")
                    return
        raise AssertionError(f"still growing after {ROUNDS_MAX} rounds, per round: {growing}")


def clients_and_resources(stage):
    cluster = AgingCluster(stage, TINY)
    counts = {
        cycles.clients: 30,
        cycles.retained: 12,
        cycles.shared_subscriptions: 12,
        cycles.devices: 12,
        cycles.commands: 30,
        cycles.registries: 6,
        cycles.operators: 3,
        cycles.failed_handshakes: 30,
    }
    deletions = counts[cycles.devices] * len(cluster.nodes)
    level = {key: it + deletions * TOMBSTONE_BYTES.get(key, 0) for key, it in LEVEL.items()}
    cluster.until_level(lambda: [cluster.repeat(cycle, count) for cycle, count in counts.items()], level)


def expired_sessions(stage):
    cluster = AgingCluster(stage, TINY)
    cluster.until_level(lambda: cluster.repeat(cycles.sessions, 300))


def departed_nodes(stage):
    """Each connection thread kept a buffer for every node that had ever left. Tiny buffers would hide that."""
    cluster = AgingCluster(stage, SETTINGS)
    arguments = join_arguments(stage, [node.ports["peer"] for node in cluster.nodes])
    settings = SETTINGS | {"ROOKERY_CLUSTER__VOTE": "false"}

    def visit():
        guest = AgedNode(cluster.clock, f"edge-{next(stage.numbers)}", arguments=arguments, settings=settings)
        cycles.visit(guest, cluster.nodes)

    # The bounded caches of TLS sessions fill quickly at first, and then by about 30 kB per visit. Keeping the buffers
    # of removed nodes costs 400 kB.
    for _ in range(12):
        visit()
    cluster.until_level(visit, LEVEL | {"heap": 80_000})
