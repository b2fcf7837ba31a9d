"""Every kind of file in a data directory is damaged while its node is down. Nothing may be lost silently.

ROOKERY_DAMAGE_FILES selects files by a regular expression."""

import os
import re
import shutil
import signal

import stored
from nodes import Node, cluster
from stage import same, succeed, until
from stored import BATCH, SESSIONS, StoredData, files, metric

FILE_TIMEOUT_S = 600
REQUIRED_KINDS = {
    "raft/identity.json",
    "raft/log.mark",
    "raft/log/N.log",
    "raft/snapshots/N-N.snap",
    "raft/queues/log.mark",
    "raft/queues/log/N.log",
    "raft/queues/state/current",
    "raft/queues/state/vN",
    "raft/queues/state/tables/N",
}


def samples(node):
    """The oldest and the newest file of each kind."""
    kinds = {}
    for path in files(node, "**/*"):
        kind = path.relative_to(node.data).with_name(re.sub(r"\d+", "N", path.name))
        kinds.setdefault(str(kind), []).append(path)
    same(REQUIRED_KINDS - kinds.keys(), set())
    chosen = {path for paths in kinds.values() for path in (paths[0], paths[-1])}
    return sorted(it for it in chosen if re.search(os.environ.get("ROOKERY_DAMAGE_FILES", ""), str(it)))


def holds_queues(node, path):
    return path.is_relative_to(node.data / "raft/queues") and path.name != "log.mark"


def check_refusal(node, path):
    """The error names the file, or the directory whose files contradict each other."""
    log = node.log.read_text()
    assert node.process.returncode > 0 and "panicked" not in log, log
    is_in_group = path.parent.name in ("log", "peer", "pki", "snapshots")
    assert str(path.parent if is_in_group else path) in "\n".join(log.splitlines()[-5:]), log
    return "refused"


def check_single_node(data, node, path, damage):
    if not holds_queues(node, path):
        same(data.count_missing(node), 0)
        return "nothing lost"
    stored.until_status_names(node, node, path)
    assert "damaged" in node.run("partition", "recover", "--dry-run")
    same(metric(node, "queue_storage_damaged"), 1)
    node.run("partition", "recover", "--accept-data-loss")
    until(lambda: "salvaged" in node.log.read_text() and not metric(node, "queue_storage_damaged"), "it is salvaged")
    missing = data.count_missing(node)
    if path.parent.name == "state":
        same(missing, 0)
    elif damage is stored.flip_bit:
        assert missing <= BATCH, "more than one block or entry is lost"
    assert missing <= BATCH * len(SESSIONS) * (data.batches - 1), "the other files were readable"
    assert not missing or re.search(r"ERROR.* are lost", node.log.read_text()), "the loss is not logged"
    assert (node.data / "raft/queues.damaged").is_dir()
    return f"reported and recovered, {missing} messages lost"


def check_member(data, node, path):
    is_rebuilt = holds_queues(node, path)
    if is_rebuilt:
        until(lambda: metric(node, "queue_storage_repairs_total"), "the files are replaced")
        assert str(path) in node.log.read_text()
        data.until_healthy()
        # Only a leader shows what its replica holds.
        until(lambda: metric(node, "queued_messages"), "the node leads a partition with messages")
    same(data.count_missing(node), 0)
    return "rebuilt" if is_rebuilt else "nothing lost"


def run_matrix(stage, nodes, damage):
    data = StoredData(stage, nodes)
    *others, victim = nodes
    # A restart begins another segment.
    victim.process.terminate()
    victim.process.wait()
    victim.up()
    data.until_healthy()
    data.publish_batch()
    for node in nodes:
        node.stop()
    for node in nodes:
        node.data.rename(node.data.with_suffix(".copy"))
        restore(node)

    for path in samples(victim):
        # The time limit of a case applies to each file.
        signal.alarm(FILE_TIMEOUT_S)
        print(f"{damage.__name__} {path.relative_to(victim.data)}: ", end="", flush=True)
        damage(path)
        for node in nodes:
            node.start()
        until(lambda: victim.process.poll() is not None or victim.is_ready(), "the node starts or refuses to")
        if victim.process.poll() is not None:
            print(check_refusal(victim, path))
        elif others:
            print(check_member(data, victim, path))
        else:
            print(check_single_node(data, victim, path, damage))
        for node in nodes:
            restore(node)


def restore(node):
    node.stop()
    node.log.write_text("")
    shutil.rmtree(node.data, ignore_errors=True)
    succeed("cp", "--archive", node.data.with_suffix(".copy"), node.data)


def one_node_emptied(stage):
    run_matrix(stage, [Node(stage).up()], stored.empty)


def one_node_truncated(stage):
    run_matrix(stage, [Node(stage).up()], stored.truncate)


def one_node_bit_flipped(stage):
    run_matrix(stage, [Node(stage).up()], stored.flip_bit)


def one_node_deleted(stage):
    run_matrix(stage, [Node(stage).up()], stored.delete)


def three_nodes_emptied(stage):
    run_matrix(stage, cluster(stage, long_lease=True), stored.empty)


def three_nodes_truncated(stage):
    run_matrix(stage, cluster(stage, long_lease=True), stored.truncate)


def three_nodes_bit_flipped(stage):
    run_matrix(stage, cluster(stage, long_lease=True), stored.flip_bit)


def three_nodes_deleted(stage):
    run_matrix(stage, cluster(stage, long_lease=True), stored.delete)
