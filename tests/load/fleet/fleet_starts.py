"""Restarts of a single node: just before its next snapshot, after a graceful shutdown, and after a snapshot."""

import hashlib
import time
from collections import deque
from collections.abc import Iterator

from fleet_data import SavedData
from fleet_meter import MIB, Bystander, Row, measured
from fleet_nodes import Node, wait_for
from fleet_steps import CYCLE_WAKES, Fleet

# The data directory is copied after each batch of wakes, so the last copy is at most one batch short of a snapshot.
BATCHES_PER_FLEET, BATCH_WAKES_MIN = 100, 1000
CYCLE_BATCHES_MAX = 1000
START_MAX_S = 1800
# Memory has settled when it has changed by less than this share in this time. An idle thread returns its free
# memory every 5 s.
SETTLED_SHARE, SETTLED_S, SETTLING_MAX_S = 0.003, 6, 60


def starts(fleet: Fleet) -> Iterator[None]:
    """Leaves the node running on the data of `fleet.built`."""
    node, long_log = fleet.cluster.nodes[0], SavedData(fleet.saved / "long-log")
    spare = SavedData(fleet.saved / "long-log-spare")
    # Another binary may take its snapshots at other times.
    program = hashlib.sha256(fleet.cluster.stage.program.read_bytes()).hexdigest()
    origin = f"{fleet.devices} devices, binary {program}"
    if long_log.details().get("origin") != origin:
        wake_until_snapshot(fleet, long_log, spare, origin)
    yield
    for _ in range(fleet.rounds):
        title = "start just before a snapshot"
        while not start(fleet, title, long_log):
            # The snapshot was already due in this copy, or became due through the entries of the start itself.
            if not spare.details():
                raise AssertionError("a snapshot is due in both copies of the long log")
            spare.move_to(long_log)
        fleet.record(CYCLE_WAKES, long_log.details()["wakes"])
        yield
        applied_index = node.metric("raft_applied_index")
        with measured(fleet.cluster, "graceful shutdown", has_bystanders=False) as row:
            snapshots = node.snapshot_files()
            node.shut_down()
            is_new = any(name.endswith(".snap") for name in node.snapshot_files() - snapshots)
            row.notes.append("with a snapshot" if is_new else "without a snapshot")
        fleet.record("graceful shutdown, s", row.seconds)
        start(fleet, "start after a graceful shutdown", applied_index)
        yield
        start(fleet, "start after a snapshot", fleet.built)
        yield


def wake_until_snapshot(fleet: Fleet, newest: SavedData, previous: SavedData, origin: str) -> None:
    """Wakes devices until the node begins a snapshot of its own accord. Keeps the last two copies from before that."""
    node, batch = fleet.cluster.nodes[0], max(fleet.devices // BATCHES_PER_FLEET, BATCH_WAKES_MIN)
    snapshots = node.snapshot_files()
    newest.remove()
    previous.remove()
    copies = [SavedData(fleet.saved / f"copy-{number}") for number in range(2)]
    earlier = fleet.built
    with measured(fleet.cluster, "wakes until a snapshot is due", has_bystanders=False) as row:
        for batches in range(1, CYCLE_BATCHES_MAX + 1):
            wait_for(node.is_ready, 60, "the node is ready after its pause")
            # More wakes at a time than devices would take over each other's sessions.
            fleet.wake(Row(), batch, window=min(500, fleet.devices // 2))
            row.count += batch
            if node.snapshot_files() != snapshots:
                break
            copy = copies[batches % 2]
            copy.save(node, {"origin": origin, "wakes": row.count}, earlier)
            earlier = copy
        else:
            raise AssertionError(f"no snapshot was taken within {row.count} wakes")
    # The snapshot would slow down the other binary's turn.
    node.kill()
    if batches < 3:
        raise AssertionError(f"a snapshot was taken within {row.count} wakes, which leaves no long log to measure")
    copies[batches % 2].move_to(previous)
    earlier.move_to(newest)


def start(fleet: Fleet, title: str, source: SavedData | float) -> bool:
    """Starts the node on saved data, or on its own data, whose last applied index is then given.

    Returns false, and records no figures, if the node has begun a snapshot, which is not part of a restart."""
    cluster, node = fleet.cluster, fleet.cluster.nodes[0]
    if isinstance(source, SavedData):
        node.kill()
        source.restore(node.server.data)
    applied_index = source.details()["applied_index"] if isinstance(source, SavedData) else source
    snapshots = node.snapshot_files()
    with measured(cluster, title, has_bystanders=False) as row:
        node.start()
        wait_for(lambda: has_recovered(node, applied_index), START_MAX_S, "the node has recovered")
    with measured(cluster, "  until its memory has settled", has_bystanders=False) as settling:
        device_bytes = (settled_memory_bytes(node) - fleet.empty_bytes) / fleet.devices
        replayed = applied_index - node.metric("raft_snapshot_index")
        is_clean = not node.snapshot_files() - snapshots
        settling.notes.append(f"{device_bytes:.0f} bytes per device")
        settling.notes.append(f"{max(0, replayed):.0f} entries replayed" if is_clean else "SNAPSHOT, not counted")
    if is_clean:
        fleet.record(f"{title}, s", row.seconds)
        fleet.record(f"{title}, CPU s", row.cpu_s)
        fleet.record(f"{title}, peak MiB", max(row.peak_bytes, settling.peak_bytes) / MIB)
        fleet.record(f"{title}, bytes per device", device_bytes)
    return is_clean


def has_recovered(node: Node, applied_index: float) -> bool:
    """Whether the node is ready, has applied its whole log, and delivers a queued message."""
    if not node.is_ready("?replicas") or node.metric("raft_applied_index") < applied_index:
        return False
    probe = Bystander("queued", node.ports["mqtt"])
    probe.result()
    return probe.has_succeeded and not node.metric("partitions_leaderless")


def settled_memory_bytes(node: Node) -> int:
    """Waits until the allocator has returned the memory that the start has freed."""
    samples: deque[int] = deque(maxlen=SETTLED_S + 1)
    for _ in range(SETTLING_MAX_S):
        samples.append(node.memory_bytes())
        if len(samples) > SETTLED_S and max(samples) - min(samples) < SETTLED_SHARE * samples[-1]:
            return samples[-1]
        time.sleep(1)
    raise TimeoutError(f"the node's memory has not settled within {SETTLING_MAX_S} s: {list(samples)} bytes")
