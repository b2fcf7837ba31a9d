"""A backlog on a real file system that is too small for it. The printed figures are those of the sizing page.

ROOKERY_DAMAGE_DISK_MIB sets the size of the file system."""

import os
import shutil
import threading

from clients import PASSWORD, Client
from isolation import Isolation
from nodes import Node, cluster, until_whole
from stage import same, until
from stored import metric

MIB = 1 << 20
DISK_MIB = int(os.environ.get("ROOKERY_DAMAGE_DISK_MIB", "400"))
SESSIONS = [f"sleeper-{number}" for number in range(16)]
PAYLOAD_BYTES = 128 * 1024


def backlog_on_a_small_disk(stage):
    Isolation(stage).disk(stage.folder / "n1", DISK_MIB)
    node = Node(stage).up()
    login = node.json("broker", "create", "home", "--password", PASSWORD, "--device-queue", "bytes=1GiB")["id"]
    usage = []
    ended = threading.Event()

    def used_mib():
        return shutil.disk_usage(node.data).used // MIB

    def watch():
        while not ended.wait(0.02):
            usage.append(used_mib())

    def connect(session=None):
        return Client(stage, node.ports["mqtt"], login, client_id=session, is_kept=bool(session))

    def fill():
        """Publishes until a message is refused. A running compaction can cause that early, for a moment."""
        for _ in range(DISK_MIB):
            packets = {it: publisher.send(os.urandom(PAYLOAD_BYTES), f"to/{it}") for it in SESSIONS}
            until(lambda sent=packets: all(it in publisher.answers for it in sent.values()), "all are answered")
            for session, packet in packets.items():
                queued[session] += publisher.is_acknowledged(packet)
            if not all(map(publisher.is_acknowledged, packets.values())):
                return backlog_mib() > 0.7 * DISK_MIB
        raise AssertionError("no message is refused")

    def backlog_mib():
        return sum(queued.values()) * PAYLOAD_BYTES // MIB

    def drain(session):
        client = connect(session)
        count = queued.pop(session)
        until(lambda: len(client.received) == count, f"{session} gets its {count} messages")
        until(lambda: metric(node, "queued_messages") == sum(queued.values()), "all are acknowledged")
        client.paho.disconnect()
        client.received.clear()

    watcher = threading.Thread(target=watch)
    watcher.start()
    stage.callback(watcher.join)
    stage.callback(ended.set)
    queued = dict.fromkeys(SESSIONS, 0)
    for session in SESSIONS:
        connect(session).subscribe(f"to/{session}").paho.disconnect()
    publisher = connect()
    until(fill, lambda: f"the backlog fills the disk, but it has {backlog_mib()} MiB")
    print(f"disk {DISK_MIB} MiB: backlog {backlog_mib()} MiB, used {used_mib()} MiB, peak {max(usage)} MiB")
    connect().publish(b"needs no queue", topic="other", retain=True)

    # After the first part, a second copy of the remaining backlog would not fit.
    for part, share in ((SESSIONS[:6], 0.7), (SESSIONS[6:11], 0.6), (SESSIONS[11:], 0.05)):
        for session in part:
            drain(session)
        node.stop()
        node.up()
        until(lambda share=share: used_mib() < share * DISK_MIB, lambda: f"space returns; {used_mib()} MiB are used")
        print(f"backlog {backlog_mib()} MiB, used {used_mib()} MiB, peak {max(usage)} MiB")
    assert DISK_MIB - max(usage) >= min(64, DISK_MIB // 20), "the catalog's reserve was used"
    assert "No space left" not in node.log.read_text()


def backlog_outgrows_one_disk(stage):
    """One node without room made the whole cluster refuse messages, and nothing named that node."""
    Isolation(stage).disk(stage.folder / "n3", 512)
    roomy, other, crowded = nodes = cluster(stage, long_lease=True)
    login = roomy.json("broker", "create", "home", "--password", PASSWORD, "--device-queue", "bytes=1GiB")["id"]

    def connect(node, session=None):
        return Client(stage, node.ports["mqtt"], login, client_id=session, is_kept=bool(session))

    def free_mib():
        return shutil.disk_usage(crowded.data).free // MIB

    def publish(rounds):
        for _ in range(rounds):
            packets = [publisher.send(os.urandom(PAYLOAD_BYTES), f"to/{it}") for it in SESSIONS]
            until(lambda sent=packets: all(it in publisher.answers for it in sent), "all are answered")
            assert all(map(publisher.is_acknowledged, packets)), "a message is refused"
            assert free_mib() > 512 // 20, "the catalog's reserve was used"

    def drain(node, count):
        for session in SESSIONS:
            client = connect(node, session)
            until(lambda it=client: len(it.received) >= count, f"{session} gets its {count} messages")
            client.publish(b"follows the acknowledgements", topic="other")
            client.paho.disconnect()
            client.received.clear()

    for session in SESSIONS:
        connect(roomy, session).subscribe(f"to/{session}").paho.disconnect()
    until_whole(nodes)
    with (crowded.data / "ballast").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, (free_mib() - 120) * MIB)
    publisher = connect(crowded)
    publish(50)

    status = roomy.attempt("cluster", "status")
    assert "n3: the disk is too full for queues" in status.stdout and status.returncode == 1, status
    assert "n3: disk full" in roomy.attempt("cluster", "wait", "--timeout", "3").stderr
    assert "this node's replicas are paused" in crowded.log.read_text()
    doctor = crowded.attempt("doctor", "--data-dir", crowded.data, "--node-name", "n3")
    assert "node n3 has no room for queued messages" in doctor.stdout and doctor.returncode == 1, doctor
    until(lambda: all(it["leader"] in ("n1", "n2") for it in roomy.json("partition", "list")), "n3 leads nothing")
    assert "quota" not in roomy.attempt("status").stdout.lower()

    # The other files stay. The node must free the space of the consumed messages, which it has not seen leave.
    drain(roomy, 50)
    until(lambda: roomy.attempt("cluster", "wait", "--timeout", "3").returncode == 0, "n3 has caught up")
    publish(1)
    other.stop()
    drain(crowded, 1)
    assert "No space left" not in crowded.log.read_text()


def configured_reserve(stage):
    """No setting changed the free space below which messages were refused."""
    Isolation(stage).disk(stage.folder / "n1", 1024)
    node = Node(stage, settings={"ROOKERY_QUEUES__DISK_RESERVE_BYTES": "2GiB"}).up()
    login = node.json("broker", "create", "home", "--password", PASSWORD)["id"]
    Client(stage, node.ports["mqtt"], login, client_id="sleeper", is_kept=True).subscribe("door").paho.disconnect()

    def is_accepted():
        publisher = Client(stage, node.ports["mqtt"], login)
        packet = publisher.send(b"open", "door")
        until(lambda: packet in publisher.answers, "the message is answered")
        return publisher.is_acknowledged(packet)

    until(lambda: not is_accepted(), "messages are refused")
    same(metric(node, "queue_disk_reserve_bytes"), 2048 * MIB)
    node.stop()
    node.environment["ROOKERY_QUEUES__DISK_RESERVE_BYTES"] = "100MiB"
    node.up()
    until(is_accepted, "messages are accepted")
    same(metric(node, "queue_disk_reserve_bytes"), 100 * MIB)
