"""Files that no client reads are damaged while their node runs."""

from nodes import Node, cluster
from stage import same, until
from stored import StoredData, files, flip_bit, metric, until_status_names

FREQUENT_SCRUB = {"ROOKERY_QUEUES__SCRUB_INTERVAL_S": "5"}


def rebuild_waits_for_a_majority(stage):
    first, absent, victim = nodes = cluster(stage, settings=FREQUENT_SCRUB)
    data = StoredData(stage, nodes)
    absent.stop()
    table = files(victim, "raft/queues/state/tables/*")[0]
    flip_bit(table)
    until(lambda: metric(victim, "queue_storage_damaged"), "the scrub finds the damage")
    until_status_names(first, victim, table)
    data.publish_batch()
    same(metric(victim, "queue_storage_repairs_total"), 0)

    absent.up()
    until(lambda: metric(victim, "queue_storage_repairs_total"), "the files are replaced")
    data.until_healthy()
    until(lambda: metric(victim, "queued_messages"), "the node leads a partition with messages")
    same(data.count_missing(victim), 0)


def single_node_replaces_log_and_snapshot(stage):
    """The content of both files is still in memory, so nothing is lost."""
    node = Node(stage, settings=FREQUENT_SCRUB).up()
    data = StoredData(stage, [node])
    segment = files(node, "raft/queues/log/*")[-1]
    snapshot = files(node, "raft/snapshots/*.snap")[-1]
    flip_bit(segment)
    flip_bit(snapshot)
    until(lambda: str(segment) in node.log.read_text(), "the scrub finds the damage")
    until(lambda: not segment.exists(), "a checkpoint replaces the segment")
    until(lambda: files(node, "raft/snapshots/*.snap")[-1] != snapshot, "a new snapshot is written")
    data.until_healthy()
    node.stop()
    same(data.count_missing(node.up()), 0)
