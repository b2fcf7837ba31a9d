"""Persistent sessions and shared subscriptions with imperfect clients. Each docstring says what used to go wrong."""

import contextlib
import time

from nodes import cluster
from peers import VERSIONS
from plant import REGISTRY
from queue_calls import EVENTS, QueueFleet, id_in
from raw_client import Packet
from raw_mqtt import PUBLISH, PUBREC, PUBREL
from rest import INVALID_ARGUMENT, NOT_FOUND, PERMISSION_DENIED
from stage import IS_STRICT, same, until

SHARED = f"$share/workers/{EVENTS}"
STATE = "$devices/d1/state"


def numbered(count, prefix=""):
    return [f"{prefix}{number}" for number in range(count)]


def qos_2_after_a_reboot(stage):
    """New messages with the identifiers of unfinished exchanges were acknowledged and discarded."""
    fleet = QueueFleet(stage)
    for version, topic in ((3, EVENTS), (5, f"{EVENTS}/new"), (3, STATE)):
        backends = [fleet.connect(REGISTRY, is_kept=is_kept).subscribe(topic) for is_kept in (False, True)]
        meter = fleet.meter(topic, version)
        # The release reserves a serial for identifier 2, whereas identifier 3 gets its serial on arrival.
        meter.publish(topic, ["done"], 2)
        for identifier in (2, 3, 4):
            meter.start_publish(topic, f"old{identifier}", identifier, 2)
            meter.expect(PUBREC)
        fleet.go_offline(meter)
        meter = fleet.meter(topic, version)
        meter.publish(topic, ["new1", "new2", "new3", "old4", "last"], 2, dup=version == 5)
        for backend in backends:
            backend.until_got(b"done", b"old2", b"old3", b"old4", b"new1", b"new2", b"new3", b"last")


def one_open_message_stops_nothing(stage):
    """Delivery ended 1,000 messages after the oldest open exchange."""
    fleet = QueueFleet(stage)
    backends = [fleet.backend(f"qos{qos}", version).subscribe(EVENTS, qos) for version, qos in ((3, 1), (5, 2))]
    meter = fleet.meter()
    meter.publish(EVENTS, ["open"], 2)
    meter.publish(EVENTS, numbered(2500))
    for backend in backends:
        first = backend.next()
        same(backend.take(2500), numbered(2500))
        fleet.until_queue(fleet.go_offline(backend), messages=1, delivered=2500)
        same(fleet.backend(backend.client_id).next(), first)


def resubscribing_keeps_the_backlog(stage):
    """The stored messages for a repeated subscription pushed the backlog out."""
    fleet = QueueFleet(stage, "messages=20")
    backend = fleet.backend("panel", 5, window=1).subscribe(EVENTS)
    meter = fleet.meter()
    for name in numbered(8, "state"):
        meter.publish(f"{STATE}/{name}", [name])
    meter.publish(EVENTS, numbered(19))
    path = fleet.go_offline(backend.subscribe(f"{STATE}/#"))
    same(fleet.queue(path)["accepted"], 19)
    same(fleet.backend("panel").take(27), numbered(19) + numbered(8, "state"))
    fleet.until_queue(path, delivered=27, drops={})


def acknowledged_messages_do_not_count(stage):
    """Acknowledged messages behind an open one filled the queue, which then dropped the open one."""
    fleet = QueueFleet(stage, "messages=20,bytes=1MiB")
    single = fleet.backend("single").subscribe(EVENTS)
    hung = fleet.backend("hung", 5, window=1).subscribe(SHARED)
    meter = fleet.meter()
    meter.publish(EVENTS, ["held"])
    same([hung.next().text, single.next().text], ["held", "held"])
    worker = fleet.backend("worker").subscribe(SHARED)
    paths = {single: fleet.session_path(single), worker: fleet.group_path()}
    for _ in range(4):
        meter.publish(EVENTS, numbered(10), size=60_000)
        for client, path in paths.items():
            client.take(10)
            fleet.until_queue(path, messages=1, drops={})
    hung.drop()
    same(worker.take(1) + fleet.backend("single").take(1), ["held", "held"])


def expired_messages_go_first(stage):
    """Expired messages pushed out an older valid one."""
    fleet = QueueFleet(stage, "messages=10")
    path = fleet.go_offline(fleet.backend("sleeper").subscribe(EVENTS))
    meter = fleet.meter(version=5)
    meter.publish(EVENTS, ["valid"])
    meter.publish(EVENTS, numbered(9, "brief"), expiry_s=1)
    time.sleep(1.5)  # The expiry interval must pass.
    meter.publish(EVENTS, numbered(5))
    fleet.until_queue(path, messages=6, drops={"expired": 9}, dropped=0)
    same(fleet.backend("sleeper").take(6), ["valid", *numbered(5)])


def a_short_burst_is_not_dropped(stage):
    """Messages counted as dropped while their acknowledgements were on their way to the queue."""
    fleet = QueueFleet(stage, "messages=5")
    backend = fleet.backend("fast").subscribe(EVENTS)
    meter, path = fleet.meter(), fleet.session_path(backend)

    def burst_passes():
        before = fleet.queue(path)["dropped"]
        meter.publish(EVENTS, [*numbered(30), "last"])
        while backend.take(1) != ["last"]:
            pass
        fleet.until_queue(path, messages=0)
        return fleet.queue(path)["dropped"] == before

    if IS_STRICT:
        same([burst_passes() for _ in range(5)], [True] * 5)
    else:
        # On a starved machine, the client really is too slow at times.
        until(burst_passes, "a burst passes without a drop")


def dropped_stored_values_come_again(stage):
    """A sleeping device never got a configuration that the limits of its queue had dropped."""
    fleet = QueueFleet(stage)
    config = "$devices/d1/config"
    path = fleet.go_offline(fleet.meter().subscribe("$me/device/config/#"))
    writer = fleet.backend("writer")
    fleet.limit("age=1s")
    writer.publish(config, ["old", "current"])
    fleet.until_queue(path, drops={"age": 2})
    fleet.limit("age=1h,messages=2")
    for name in "abcd":
        writer.publish(f"{config}/{name}", [name])
    fleet.until_queue(path, drops={"age": 2, "full": 2})
    writer.publish(f"{config}/a", ["newer a"])
    fleet.until_queue(path, drops={"age": 2, "full": 3})
    fleet.restart()
    same(fleet.meter().take(5), ["d", "newer a", "current", "b", "c"])
    fleet.until_queue(path, messages=0, delivered=5)

    # More topics than a queue remembers one by one.
    fleet.limit("messages=100")
    path = fleet.go_offline(fleet.backend("archive").subscribe("$devices/+/state/#"))
    missing = set()
    for name in numbered(40, "sensor"):
        device = fleet.create(name)
        for part in numbered(10, f"{name}-"):
            fleet.report(part.encode(), device, part)
            missing.add(part)
    fleet.until_queue(path, drops={"full": 300})
    archive = fleet.backend("archive")
    while missing:
        missing.difference_update(archive.take(1))


def large_messages_go_to_a_member_that_takes_them(stage):
    """A group dropped what one member found too large, without counting it."""
    nodes = cluster(stage, long_lease=True)
    fleet = QueueFleet(stage, node=nodes[0])
    small = fleet.backend("small", 5, packet_max=500).subscribe(SHARED)
    meter, path = fleet.meter(), fleet.group_path()
    for rounds, node in enumerate(nodes[:2], 1):
        large = fleet.backend("large", 5, node, window=2).subscribe(SHARED)
        meter.publish(EVENTS, numbered(10), size=1000)
        held = [large.next(), large.next()]
        # While the large member is busy, its messages do not hold up the others.
        meter.publish(EVENTS, ["tiny"])
        same(small.take(1), ["tiny"])
        for packet in held:
            large.answer(packet)
        missing = set(numbered(10)) - {it.text for it in held}
        while missing:
            missing.difference_update(large.take(1))
        fleet.until_queue(path, delivered=11 * rounds, drops={})
        session = fleet.go_offline(large)
    meter.publish(EVENTS, ["waits for the offline member"], size=1000)
    meter.publish(EVENTS, ["tiny"])
    same(small.take(1), ["tiny"])
    fleet.until_queue(path, messages=1, delivered=23)
    fleet.api.call("POST", f"{session}:delete")
    fleet.until_queue(path, drops={"too_large": 1}, dropped=1, lastDropReason="too_large")


def pubrel_only_for_qos_2(stage):
    """After an overflow on a dead link, the client also got a PUBREL for each dropped QoS 1 message."""
    fleet = QueueFleet(stage)
    dead = fleet.backend("panel").subscribe(EVENTS, 2)
    meter = fleet.meter()
    for qos in (1, 2, 1, 1, 2, 1):
        meter.publish(EVENTS, ["sent"], qos)
    sent = [dead.next() for _ in range(6)]
    fleet.limit("messages=1")
    fleet.until_queue(fleet.session_path(dead), drops={"full": 5})
    back = fleet.backend("panel")
    same([back.next() for _ in range(3)], [Packet(PUBREL, sent[1].id), Packet(PUBREL, sent[4].id), sent[5]])


def unknown_pubrec(stage):
    """A persistent session got no PUBREL, so the client kept the identifier forever."""
    fleet = QueueFleet(stage)
    for version in VERSIONS:
        backend = fleet.backend(f"v{version}", version)
        for identifier in (7, 8, 40_000):
            backend.send_ack(PUBREC, identifier)
            same(backend.next(), Packet(PUBREL, identifier))


def ignored_pubrel(stage):
    """A restarted client that ignored a PUBREL received nothing more once the packet identifiers had wrapped around."""
    fleet = QueueFleet(stage)
    backend = fleet.backend("panel").subscribe(EVENTS, 2)
    meter = fleet.meter()
    meter.publish(EVENTS, ["open"], 2)
    backend.take(1)
    backend.expect(PUBREL)
    backend = fleet.backend("panel")
    backend.expect(PUBREL)
    meter.publish(EVENTS, numbered(33_000))
    same(backend.take(33_000), numbered(33_000))
    fleet.until_queue(fleet.session_path(backend), delivered=33_001, drops={})


def qos_2_window(stage):
    """An MQTT 3.1.1 subscriber had up to 1,000 open exchanges, and lost them all when it restarted."""
    fleet = QueueFleet(stage)
    older, newer = (fleet.backend(f"v{version}", version).subscribe(EVENTS, 2) for version in VERSIONS)
    fleet.meter().publish(EVENTS, numbered(30), 2)
    same([newer.next().text for _ in range(30)], numbered(30))
    for packet in [older.next() for _ in range(20)]:
        older.answer(packet)
    releases = [older.next() for _ in range(20)]
    same({it.kind for it in releases}, {PUBREL})
    older.answer(releases[0])
    same(older.take(10), numbered(30)[20:])


def poison_message(stage):
    """A message could only be removed by purging its whole queue."""
    fleet = QueueFleet(stage)
    single = fleet.backend("single").subscribe(EVENTS, 2)
    fleet.go_offline(fleet.backend("worker").subscribe(SHARED))
    fleet.meter().publish(EVENTS, ["first", "poison", "last"], 2)
    sent = [single.next() for _ in range(3)]
    paths = [fleet.go_offline(single), fleet.group_path()]
    editor = fleet.caller(name="editor", role="EDITOR")
    for owner in map(id_in, paths):
        first, poison, last = fleet.node.json("queue", "peek", owner)
        assert poison["id"] in fleet.node.run("queue", "peek", owner)
        editor.refused(PERMISSION_DENIED, "POST", f"queues/{owner}/messages/{poison['id']}:remove")
        fleet.node.run("queue", "remove", owner, poison["id"])
        same(fleet.node.json("queue", "peek", owner, "--limit", "2"), [first, last])
        for code, message in ((NOT_FOUND, poison["id"]), (NOT_FOUND, "999-1"), (INVALID_ARGUMENT, "poison")):
            assert "message_id" in fleet.api.refused(code, "POST", f"queues/{owner}/messages/{message}:remove")
    assert "removed: 1" in fleet.node.run("group", "show", id_in(paths[1]))
    fleet.restart()
    single = fleet.backend("single")
    again = [single.next() for _ in range(3)]
    same(again, [sent[0], Packet(PUBREL, sent[1].id), sent[2]])
    for packet in again:
        single.answer(packet)
    for _ in range(2):
        single.answer(single.expect(PUBREL))
    same(fleet.backend("worker").take(2), ["first", "last"])
    for path in paths:
        fleet.until_queue(path, delivered=2, drops={"removed": 1}, dropped=0)


def pinned_queues_move_on(stage):
    """A message that is never acknowledged must neither fill the disk nor use up the packet identifiers."""
    fleet = QueueFleet(stage, "bytes=8MiB")
    many = f"{EVENTS}/many"
    silent = fleet.backend("silent").subscribe(STATE)
    forgetful = fleet.backend("forgetful").subscribe(many).subscribe(STATE)
    worker = fleet.backend("worker", 5).subscribe(SHARED)
    meter, path = fleet.meter(), fleet.session_path(forgetful)
    for client, topic in ((worker, EVENTS), (forgetful, STATE), (forgetful, many)):
        meter.publish(topic, ["skipped"])
        client.expect(PUBLISH)
    meter.publish(STATE, ["newer"])
    same(forgetful.take(1), ["newer"])
    for _ in range(2):
        meter.publish(EVENTS, numbered(20), size=250_000)
        worker.take(20)
        fleet.until_queue(fleet.group_path(), messages=1)
    meter.publish(many, numbered(33_000))
    missing = {"skipped", *numbered(33_000)}
    with contextlib.suppress(ConnectionError):
        while True:
            missing.difference_update(forgetful.take(1))
    same(set(fleet.backend("forgetful").take(len(missing))), missing)
    fleet.until_queue(path, accepted=33_003, messages=0, drops={"superseded": 1})
    same(worker.take(1), ["skipped"])
    fleet.until_queue(fleet.group_path(), accepted=41, delivered=41)

    path = fleet.session_path(silent)
    until(lambda: fleet.queue(path).get("stalledSince"), "the session is reported as stalled")
    silent.take(2)
    until(lambda: not fleet.queue(path).get("stalledSince"), "the session is no longer stalled")
