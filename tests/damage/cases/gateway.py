"""A small gateway: little memory, a nearly full disk, no battery clock, and no orderly shutdown."""

import os
import pathlib
import shutil
import struct
import time

from capped import CappedNode
from clients import PASSWORD, Client
from isolation import Isolation
from power import Ext4Disk
from stage import same, succeed, until

MIB = 1 << 20
DAY_S = 86_400
SESSIONS = ("backend", "sleeper")


class Gateway:
    """One node with 256 MiB of memory, and 1 GiB free on a disk of 32 GiB."""

    def __init__(self, stage):
        self.data = stage.folder / "n1"
        self.disk = Ext4Disk(stage, self.data, 32_768)
        with (self.data / "other-files").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(self.data).free - 1024 * MIB)
            os.fsync(file.fileno())

        library, self.clock = stage.folder / "machine.so", stage.folder / "clock"
        source = pathlib.Path(__file__).parents[2] / "harness/src/machine.c"
        succeed("cc", "-std=gnu23", "-shared", "-fPIC", source, "-ldl", "-o", library)
        self.clock.write_bytes(bytes(88))
        self.node = CappedNode(stage, 256 * MIB, {"LD_PRELOAD": str(library), "MACHINE_CONTROL_FILE": str(self.clock)})

    def set_clock(self, offset_s):
        with self.clock.open("r+b") as file:
            file.write(struct.pack("q", offset_s))

    def cut_power(self):
        """Loses everything that was not synced."""
        self.node.stop()
        self.disk.cut_power()


def power_cuts_and_late_clocks(stage):
    """Such a gateway refused every queued message, ignored NTP, and lost its sessions when it booted in 1970."""
    Isolation(stage)
    gateway = Gateway(stage)
    node = gateway.node.up()
    login = node.json("broker", "create", "plant", "--password", PASSWORD)["id"]
    acknowledged = []

    def connect(session=None):
        return Client(stage, node.ports["mqtt"], login, client_id=session, is_kept=bool(session))

    def publish(client):
        payloads = [os.urandom(4000) for _ in range(50)]
        client.publish(*payloads, topic="readings")
        acknowledged.extend(payloads)

    for session in SESSIONS:
        connect(session).subscribe("readings").paho.disconnect()
    backends = []
    # The clock at each boot and after NTP: in 1970, at the last shutdown, at the firmware's date, and correct at once.
    unset = 30 - int(time.time())
    for at_boot_s, corrected_days in [(unset, 8), (8 * DAY_S, 20), (0, 21), (30 * DAY_S, 30), (unset, 40)]:
        backends.append(connect("backend"))
        publisher = connect()
        publish(publisher)
        print(node.check_memory())
        in_flight = {publisher.send(it, "readings"): it for it in (os.urandom(4000) for _ in range(50))}
        until(lambda it=publisher, sent=in_flight: any(map(it.is_acknowledged, sent)), "the burst has begun")
        gateway.cut_power()
        backends[-1].paho.disconnect()
        backends[-1].paho.loop_stop()
        assert not any(answer.is_failure for answer in publisher.answers.values())
        acknowledged.extend(payload for packet, payload in in_flight.items() if publisher.is_acknowledged(packet))

        gateway.set_clock(at_boot_s)
        node.up()
        publisher = connect()
        publish(publisher)
        gateway.set_clock(corrected_days * DAY_S)
        until(lambda: node.metric("clock_offset_seconds") == 0, "the node follows its clock")
        publish(publisher)

    def missing(*clients):
        received = {payload for client in clients for _, payload in client.heard()}
        return sum(it not in received for it in acknowledged)

    backends.append(connect("backend"))
    sleeper = connect("sleeper")
    for clients in (backends, [sleeper]):
        until(lambda it=clients: not missing(*it), lambda it=clients: f"{missing(*it)} messages are missing")
    expected = set(acknowledged)
    same(list(dict.fromkeys(it for _, it in sleeper.heard() if it in expected)), acknowledged)
    same(node.metric("memory_refusals_total"), 0)
    print(f"{len(acknowledged)} messages; {node.check_memory()}")
