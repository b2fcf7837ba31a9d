"""A shortage of disk space that passes may reject messages, but deletes none."""

import os
import shutil
import time

from clients import PASSWORD, Client
from isolation import Isolation
from nodes import Node, cluster, until_serving, until_whole
from stage import same, until

MIB = 1 << 20
DISK_MIB = 400
PAYLOAD_BYTES = 250_000
# Three times the size that a session always keeps.
COUNT = 200
# Trimming began after four measurements, one per second.
MEASUREMENTS_S = 8


def connect(stage, node, session=None):
    return Client(stage, node.ports["mqtt"], "home", client_id=session, is_kept=bool(session))


def leave_backlog(stage, node):
    node.run("broker", "create", "home", "--id", "home", "--password", PASSWORD)
    connect(stage, node, "camera").subscribe("files").leave()
    publisher = connect(stage, node)
    for _ in range(COUNT // 10):
        publisher.publish(*(os.urandom(PAYLOAD_BYTES) for _ in range(10)), topic="files")


def crowd(disk, free_mib):
    with (disk / "other").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - free_mib * MIB)


def let_nodes_measure():
    end = time.monotonic() + MEASUREMENTS_S
    until(lambda: time.monotonic() > end, "the nodes have measured their disks")


def expect_backlog(stage, node):
    [session] = until(lambda: node.json("queue", "list", "--space", "home"), "the queue is listed")
    queue = session["persistence"]["queue"]
    same((queue["messages"], queue["dropped"]), (COUNT, 0))
    camera = connect(stage, node, "camera")
    until(lambda: len(camera.received) == COUNT, "the backlog arrives")


def restart_beside_a_crowded_disk(stage):
    """While one node was down, the crowded disk of another counted as the majority's, and queues were trimmed."""
    isolation = Isolation(stage)
    for name in "n1", "n2", "n3":
        isolation.disk(stage.folder / name, DISK_MIB)
    # The files were there first, so they do not count as temporary.
    crowd(stage.folder / "n3", free_mib=110)
    first, second, crowded = nodes = cluster(stage, long_lease=True, settings={"ROOKERY_QUEUES__PARTITIONS": "3"})
    leave_backlog(stage, first)
    let_nodes_measure()
    second.stop()
    let_nodes_measure()

    # This node forgets how much room the stopped one had.
    first.stop()
    first.up()
    until_serving([first, crowded])
    let_nodes_measure()
    second.up()
    (crowded.data / "other").unlink()
    until_whole(nodes)
    expect_backlog(stage, first)


def temporary_file_on_a_single_node(stage):
    """A file that filled the disk for a few seconds cost most of the backlog."""
    Isolation(stage).disk(stage.folder / "n1", DISK_MIB)
    node = Node(stage).up()
    leave_backlog(stage, node)
    crowd(node.data, free_mib=50)
    until(lambda: node.metric("partitions_full") > 0, "the disk counts as full")
    let_nodes_measure()
    node.stop()
    node.up()
    let_nodes_measure()
    (node.data / "other").unlink()
    expect_backlog(stage, node)
