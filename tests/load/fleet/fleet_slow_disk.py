"""The leader writes a large snapshot to a disk with limited bandwidth."""

import contextlib
import os
import random
from collections.abc import Iterator
from pathlib import Path

from fleet_clients import Client, device_id
from fleet_meter import measured
from fleet_nodes import Cluster
from fleet_steps import Fleet
from raw_mqtt import PUBACK, publish

CGROUPS = Path("/sys/fs/cgroup")
DISK_BYTES_PER_S = 125_000_000
CONFIG_BYTES = 200_000
SNAPSHOTS = 3


@contextlib.contextmanager
def throttled(cluster: Cluster) -> Iterator[None]:
    """Limits each node's writes with a new cgroup, and kills the nodes at the end. Needs root."""
    number = cluster.folder.stat().st_dev
    device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}")
    disk = (device / ("../dev" if (device / "partition").exists() else "dev")).read_text().strip()
    if (CGROUPS / "blkio").exists():
        parent, setting, limit = CGROUPS / "blkio", "blkio.throttle.write_bps_device", f"{disk} {DISK_BYTES_PER_S}"
    else:
        parent, setting, limit = CGROUPS, "io.max", f"{disk} wbps={DISK_BYTES_PER_S}"
    with contextlib.ExitStack() as cleanup:
        for node in cluster.nodes:
            group = parent / f"rookery-load-{os.getpid()}-{node.server.name}"
            group.mkdir()
            cleanup.callback(group.rmdir)
            cleanup.callback(node.kill)
            (group / setting).write_text(limit)
            (group / "cgroup.procs").write_text(str(node.server.process.pid))
        yield


def slow_disk(cluster: Cluster, megabytes: int) -> None:
    """Large configs fill the catalog, so that the disk limits the snapshot rather than the CPU."""
    cluster.stage.environment["ROOKERY_QUOTAS__PERMANENT_BYTES_MAX"] = f"{2 * megabytes}MiB"
    fleet = Fleet(cluster, megabytes * 1_000_000 // CONFIG_BYTES)
    fleet.found({})
    fleet.import_devices()
    leader = cluster.nodes[0]
    backend = Client(leader.ports["mqtt"], "meters", "backend")
    for number in range(fleet.devices):
        backend.socket.sendall(publish(f"$devices/{device_id(number)}/config", random.randbytes(CONFIG_BYTES)))
        backend.receive(PUBACK)
    backend.close()
    cluster.grow(3)
    with throttled(cluster):
        for _ in range(SNAPSHOTS):
            with measured(cluster, f"a snapshot of {megabytes} MB") as row:
                term = leader.metric("raft_term")
                fleet.snapshot()
                row.notes.append("no election" if leader.metric("raft_term") == term else "ELECTION")
            cluster.settle()
