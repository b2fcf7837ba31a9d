"""A node that is killed, or loses power, while it creates its data directory."""

import itertools
import pathlib
import shutil

from isolation import Isolation
from nodes import Node
from power import Ext4Disk, is_killed, kill_settings
from stage import same, succeed, until


def killed_at_every_step(stage):
    """A node that was killed while it created its log failed every later start with "File exists"."""
    library = stage.folder / "kill_at_step.so"
    succeed("cc", "-std=gnu23", "-shared", "-fPIC", pathlib.Path(__file__).parents[1] / "kill_at_step.c", "-o", library)
    node = Node(stage)
    healthy = node.environment
    for step in itertools.count(1):
        killing = {"LD_PRELOAD": str(library), "KILL_DIRECTORY": f"{node.data}/", "KILL_STEP": str(step)}
        node.environment = healthy | killing
        node.start()
        until(lambda: node.process.poll() is not None or node.is_ready(), "the node is ready or killed")
        if node.process.poll() is None:
            break
        same(node.process.returncode, -9)
        print(f"killed at step {step}", flush=True)
        node.environment = healthy
        node.up().run("registry", "create", "plant")
        node.stop()
        shutil.rmtree(node.data)
    assert step > 30, f"a first start has only {step} steps"


def power_cut_at_every_step(stage):
    Isolation(stage)
    node = Node(stage)
    disk, cuts = Ext4Disk(stage, node.data, 2048), 0
    for settings in kill_settings(stage, node.data):
        if not is_killed(node, settings, node.is_ready):
            break
        disk.cut_power()
        cuts += 1
        node.up().run("registry", "create", "plant")
        node.stop()
        disk.reset()
    assert cuts > 15, f"a first start has only {cuts} fsyncs"


def directories_and_audit_records_are_synced(stage):
    """A power cut could lose the data directory, a new log's files, and half a minute of audit records."""
    library = stage.folder / "log_syncs.so"
    succeed("cc", "-std=gnu23", "-shared", "-fPIC", pathlib.Path(__file__).parents[1] / "log_syncs.c", "-o", library)
    node = Node(stage, settings={"LD_PRELOAD": str(library)}).up()

    def syncs(path):
        return node.log.read_text().count(f"synced {path}\n")

    assert syncs(stage.folder) and syncs(node.data / "raft/log")
    for count in (1, 2):
        node.run("registry", "create", f"plant-{count}")
        until(lambda count=count: syncs(node.data / "audit/0000000001.log") == count, "the record is synced")
    same(syncs(node.data / "audit"), 1)
