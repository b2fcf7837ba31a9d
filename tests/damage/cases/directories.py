"""Whole directories of a single node: written by another release, or deleted."""

import os
import shutil

import stored
from nodes import Node
from stage import same, until
from stored import BATCH, SESSIONS, StoredData, files

from cases.matrix import restore


def written_by_the_previous_release(stage):
    """The node is upgraded, rolled back and upgraded again."""
    previous = os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"]
    node = Node(stage, arguments=["--config", stage.file("node.toml", "[cluster]\nhold_format = 11\n")])

    def restart(program):
        node.stop()
        node.command[node.command.index("serve") - 1] = program
        return node.up()

    data = StoredData(stage, [restart(previous)])
    for program in (stage.program, previous):
        restart(program)
        data.publish_batch()
        data.fill_tables()
    restart(stage.program)
    data.publish_batch()
    until(lambda: stored.metric(node, "queue_scrubbed_bytes_total"), "the scrub runs")
    data.until_healthy()
    assert "damaged" not in node.log.read_text()

    node.stop()
    segment = files(node, "raft/queues/log/*")[-1]
    stored.empty(segment)
    stored.until_status_names(node.up(), node, segment)
    node.run("partition", "recover", "--accept-data-loss")
    data.publish_batch()
    same(data.count_missing(restart(previous)), BATCH * len(SESSIONS))


def deleted_on_a_single_node(stage):
    node = Node(stage).up()
    data = StoredData(stage, [node])
    node.stop()
    node.data.rename(node.data.with_suffix(".copy"))
    for name in ("raft/queues/log", "raft/queues/state", "raft/queues/state/tables"):
        restore(node)
        shutil.rmtree(node.data / name)
        stored.until_status_names(node.up(), node, node.data / name)
        node.run("partition", "recover", "--accept-data-loss")
        assert data.count_missing(node) <= BATCH * len(SESSIONS), name

    restore(node)
    shutil.rmtree(node.data / "raft/queues")
    node.up()
    until(lambda: "lost: " in node.attempt("partition", "recover", "--dry-run").stderr, "the loss is reported")
    assert not stored.is_healthy(node)
    node.run("partition", "recover", "--accept-data-loss")
    client = data.connect(node, "new").subscribe("to/new")
    client.publish(b"works", topic="to/new")
    client.until_heard("to/new", b"works")
