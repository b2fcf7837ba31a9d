"""A new node copies a backlog that takes much of its disk."""

import os
import shutil

from clients import PASSWORD, Client
from isolation import Isolation
from nodes import cluster, until_serving, until_whole
from stage import Server, same, until

MIB = 1 << 20
DISK_MIB = int(os.environ.get("ROOKERY_DAMAGE_DISK_MIB", "400"))
PAYLOAD_BYTES = 250_000
BATCH = 10
BUSY_LOOP = ["bash", "-c", "while ((SECONDS < 300)); do :; done"]


def replace_a_node(stage, busy_processes):
    isolation = Isolation(stage)
    for name in "n1", "n2", "n3":
        isolation.disk(stage.folder / name, DISK_MIB)
    first, second, replaced = nodes = cluster(stage, long_lease=True, settings={"ROOKERY_QUEUES__PARTITIONS": "3"})
    login = first.json("broker", "create", "home", "--password", PASSWORD, "--device-queue", "bytes=1TiB")["id"]
    Client(stage, first.ports["mqtt"], login, client_id="archive", is_kept=True).subscribe("files").leave()
    until_whole(nodes)
    replaced.stop()
    first.run("cluster", "remove", "n3", "--yes")
    shutil.rmtree(replaced.data / "raft")

    publisher, count = Client(stage, first.ports["mqtt"], login), 0
    while count * PAYLOAD_BYTES < 0.45 * DISK_MIB * MIB:
        packets = [publisher.send(os.urandom(PAYLOAD_BYTES), "files") for _ in range(BATCH)]
        until(lambda sent=packets: all(it in publisher.answers for it in sent), "all are answered")
        count += sum(map(publisher.is_acknowledged, packets))

    # Compaction runs at a low priority, so it lags behind the transfer on a contended core.
    one_core = ["taskset", "--cpu-list", str(max(os.sched_getaffinity(0)))] if busy_processes else []
    busy = [Server(stage, f"busy-{it}", [*one_core, *BUSY_LOOP]) for it in range(busy_processes)]
    replaced.command = [*one_core, *replaced.command]
    replaced.log.unlink()
    used = [0]

    def used_mib():
        used.append(shutil.disk_usage(replaced.data).used // MIB)
        assert "replicas are paused" not in replaced.log.read_text(), f"the new node pauses at {used[-1]} MiB"
        return used[-1]

    for server in (*busy, replaced):
        server.start()
    for share in 0.2, 0.45:
        until(lambda it=share: used_mib() > it * DISK_MIB, lambda: f"the copy goes on; it has {used[-1]} MiB")
    until(lambda: used_mib() and first.attempt("cluster", "wait", "--timeout", "5").returncode == 0, "the copy ends")
    for server in busy:
        server.stop()
    print(f"disk {DISK_MIB} MiB, used {used[-1]} MiB, peak {max(used)} MiB")

    second.stop()
    until_serving([first, replaced])
    archive = Client(stage, replaced.ports["mqtt"], login, client_id="archive", is_kept=True)
    until(lambda: len(archive.received) >= count, lambda: f"{count} messages arrive, not {len(archive.received)}")
    same(len(set(archive.payloads())), count)


def large_partition(stage):
    replace_a_node(stage, busy_processes=0)


def large_partition_with_little_cpu(stage):
    """The copy outran compaction, the node paused its replicas, and each pause started the copy again."""
    replace_a_node(stage, busy_processes=2)
