"""One block of a table is damaged, and a client needs the message in it."""

import json
import random

from nodes import Node
from stage import same, until
from stored import StoredData, files, flip_bit, metric, until_status_names


def one_block_stops_one_partition(stage):
    """The failed read used to stop all queues of the node."""
    node = Node(stage).up()
    data = StoredData(stage, [node])
    messages = [random.Random(number).randbytes(100_000) for number in range(10)]
    data.connect(node, "unlucky").subscribe("unlucky").paho.disconnect()
    data.connect(node).publish(*messages, topic="unlucky")
    data.fill_tables()
    node.stop()
    needle = messages[5][50_000:50_016]
    [table] = [it for it in files(node, "raft/queues/state/tables/*") if needle in it.read_bytes()]
    flip_bit(table, table.read_bytes().index(needle))

    def count_stopped():
        listed = node.attempt("partition", "list", "--format", "json").stdout
        return sum(not it.get("leader") for it in json.loads(listed))

    data.connect(node.up(), "unlucky")
    until(lambda: "stops serving its partition" in node.log.read_text(), "the damaged block is read")
    until_status_names(node, node, table)
    until(lambda: count_stopped() == 1, "only one partition has no leader")
    # A new session gets a running partition. Checkpoints still purge the log.
    data.fill_tables("passing-later")
    same(count_stopped(), 1)

    node.run("partition", "recover", "--accept-data-loss")
    until(lambda: "salvaged" in node.log.read_text() and not metric(node, "queue_storage_damaged"), "it is salvaged")
    same(data.count_missing(node), 0)
