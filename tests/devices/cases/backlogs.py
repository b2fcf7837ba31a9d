"""With default settings, queues keep acknowledged messages while there is room. A folder quota stands for the disk."""

import json
import os
import time
from concurrent.futures import ThreadPoolExecutor

from format_10 import HOLD_FORMAT, node_of_format_10, upgrade
from nodes import Node
from peers import connected
from raw_client import RawClient
from receiver import Receiver
from rest import FAILED_PRECONDITION, RESOURCE_EXHAUSTED, Api, encoded
from stage import same, until
from teams import PAYLOAD_BYTES, QUOTA_EXCEEDED, Team

MIB = 1 << 20
EVENTS, STATE = "$devices/red-0/events", "$devices/red-0/state"


def output_status(red, name="archive"):
    return red.api.get(f"spaces/red/outputs/{name}")["status"]


def queue(red):
    [session] = red.api.get("sessions", spaceId="red", offline="true")["sessions"]
    return session["persistence"]["queue"]


def publish_large(device, count, topic=EVENTS):
    payloads = [os.urandom(PAYLOAD_BYTES) for _ in range(count)]
    device.publish(*payloads, topic=topic)
    return payloads


def a_full_output_rejects_only_its_messages(stage):
    """An output dropped acknowledged messages at a fixed size, whatever room there was."""
    node, archive, alarms = Node(stage).up(), Receiver(stage), Receiver(stage)
    red = Team(node, "red")
    node.run("quota", "set", "red", "--queue-bytes=4MiB")
    red.api.call(*red.output("archive", archive.url, topics=["$devices/#", "$lifecycle/+/connected"], format="raw"))
    red.api.call(*red.output("alarms", alarms.url, topics=[f"{EVENTS}/alarm"], format="raw"))
    backend, device = connected(node, "red").subscribe(f"{EVENTS}/alarm"), red.device()
    node.run("output", "pause", "archive")
    node.run("status")
    sent = publish_large(device, 5)
    until(lambda: output_status(red)["fillPercent"] >= 25, "the backlog is measured")
    assert "will reject its messages in about" in node.run("status", code=1)
    sent += publish_large(device, 5)
    until(lambda: output_status(red)["fillPercent"] == 100, "the output is full")
    assert "archive is full" in node.run("status", code=1)
    assert 'rookery_output_fill_percent{output="' in node.metrics()

    for topic in (EVENTS, STATE):
        same(device.verdict_on(b"rejected", topic), QUOTA_EXCEEDED)
    message = {"entityId": "red-0", "message": {"topic": EVENTS, "payload": encoded(b"rejected"), "qos": 1}}
    assert "backlog of an output" in red.api.refused(RESOURCE_EXHAUSTED, "POST", "messages:publish", message)
    device.publish(b"another topic", topic="files/a", retain=True)

    # QoS 0 and lifecycle events miss only the full output.
    device.paho.publish(f"{EVENTS}/alarm", b"fire")
    device.paho.publish(STATE, b'{"burning":true}')
    backend.message(b"fire")
    same([it.body for it in alarms.until_accepted(1)], [b"fire"])
    until(lambda: red.api.get("devices/red-0/twin").get("state") == {"burning": True}, "the state is stored")
    # A clean MQTT 3.1.1 session stays connected, and its deletion must not overtake its state.
    waiting = RawClient.connected(node, "red-0")
    waiting.send(waiting.message(1, STATE, b"withheld"), waiting.message(2, STATE, b""))
    waiting.subscribe("files/none")
    until(lambda: output_status(red)["drops"] == {"full": 3}, lambda: output_status(red))

    node.run("output", "resume", "archive")
    same(waiting.acknowledged_until_closed(), [])
    until(lambda: output_status(red)["waiting"] == 0, "the backlog is delivered")
    same([it.body for it in archive.accepted() if len(it.body) == PAYLOAD_BYTES], sent)
    assert not {b"rejected", b"withheld", b"fire"} & {it.body for it in archive.accepted()}
    device.publish(b"accepted again")


def a_full_output_stops_neither_alarms_nor_replies(stage):
    """While an unrelated output was full, no alarm was raised, and a device's reply never reached its caller."""
    node, archive = Node(stage).up(), Receiver(stage)
    red = Team(node, "red")
    node.run("quota", "set", "red", "--queue-bytes=4MiB")
    red.api.call(*red.output("archive", archive.url, topics=[f"{EVENTS}/#", STATE], format="raw"))
    topics = {"event": f"{EVENTS}/boiler", "state": STATE, "custom": "files/boiler"}
    for name, topic in topics.items():
        keys = {"topics": [topic], "alarm": {"raise": "json > 80"}, "queue": {"bytes": "1GiB"}}
        red.api.call("PUT", f"spaces/red/outputs/{name}", keys)
    same(output_status(red, "event")["problems"], [])
    node.run("output", "pause", "archive")
    device = red.device()
    sent = publish_large(device, 10)
    until(lambda: output_status(red)["fillPercent"] == 100, "the output is full")
    [problem] = output_status(red, "event")["problems"]
    assert problem["kind"] == "blocked" and "output archive is full" in problem["message"], problem
    assert "blocked" in node.run("output", "get", "event")
    assert "rule event is blocked" in node.run("status", "--warnings")

    def until_active(*names):
        def active():
            return sorted(it["name"] for it in red.api.get("alarms")["alarms"])

        until(lambda: active() == sorted(names), lambda: f"{names} in {active()}")

    for name in ("event", "state"):
        same(device.verdict_on(b"120", topics[name]), QUOTA_EXCEEDED)
    until_active("event", "state")
    message = {"entityId": "red-0", "message": {"topic": topics["event"], "payload": encoded(b"20"), "qos": 1}}
    red.api.refused(RESOURCE_EXHAUSTED, "POST", "messages:publish", message)
    until_active("state")
    # MQTT 3.1.1 gets no PUBACK from now on, on any topic. The rule has had the first attempt of a message with DUP.
    old = RawClient.connected(node, "red-0").subscribe("$me/device/commands/#")
    resent = old.message(1, topics["event"], b"120")
    old.send(bytes([resent[0] | 0x08]) + resent[1:], old.message(2, STATE, b"20"), old.message(3, topics["custom"], b"120"))
    until_active("custom")

    # A fast publisher gets beyond the quota between two measurements.
    node.run("quota", "set", "red", "--queue-bytes=1MiB")
    until(lambda: "queue_quota_reached" in str(red.api.get("warnings")), "the quota is reached")
    same(device.verdict_on(b"120", topics["event"]), QUOTA_EXCEEDED)
    until_active("custom", "event")
    # A rule that does not keep up takes no more.
    node.run("output", "pause", "event")

    def is_refused():
        before = output_status(red, "event")["waiting"]
        same(device.verdict_on(b"120".ljust(PAYLOAD_BYTES), topics["event"]), QUOTA_EXCEEDED)
        time.sleep(0.5)
        status = output_status(red, "event")
        return status["waitingBytes"] >= MIB and status["waiting"] == before

    until(is_refused, "the paused rule gets no copy")
    node.run("output", "resume", "event")
    node.run("quota", "set", "red", "--queue-bytes=4MiB")

    def reply(publish):
        publish(f"{EVENTS}/replies/{old.next().topic.rpartition('/')[2]}")

    def through_api(topic):
        red.api.refused(RESOURCE_EXHAUSTED, "POST", "messages:publish", message | {"message": {"topic": topic, "qos": 1}})

    for publish in (lambda topic: old.start_publish(topic, "", 4), lambda topic: device.verdict_on(b"", topic), through_api):
        with ThreadPoolExecutor(1) as threads:
            called = threads.submit(Api(node).call, "POST", "devices/red-0/commands:call", {"timeoutS": 25})
            reply(publish)
            same(called.result()["status"], "succeeded")
        command = red.api.call("POST", "devices/red-0/commands", {"expectReply": True})["id"]
        reply(publish)
        same(red.api.get(f"devices/red-0/commands/{command}", waitS=25)["status"], "succeeded")

    node.run("output", "resume", "archive")
    until(lambda: output_status(red)["waiting"] == 0, "the backlog is delivered")
    same(([it.body for it in archive.accepted()], output_status(red)["dropped"]), (sent, 0))
    until(lambda: output_status(red, "event")["problems"] == [], "the problem ends")
    assert "alarm_rule_problem" not in str(red.api.get("warnings"))


def a_review_knows_that_a_state_was_rejected(stage):
    """A review raised an alarm again from the stored state, after a rejected state had cleared it."""
    node, archive = Node(stage).up(), Receiver(stage)
    red = Team(node, "red")
    node.run("quota", "set", "red", "--queue-bytes=4MiB")
    red.api.call(*red.output("archive", archive.url, topics=[EVENTS, f"{STATE}/+"], format="raw"))
    node.run("output", "pause", "archive")

    def until_active(limit, *keys):
        def active():
            return sorted(it["key"] for it in red.api.get("alarms")["alarms"])

        red.api.call("PUT", "spaces/red/outputs/hot", {"topics": [f"{STATE}/+"], "alarm": {"raise": f"json > {limit}"}})
        until(lambda: active() == list(keys), lambda: f"{keys} in {active()}")

    device = red.device()
    device.publish(b"120", topic=f"{STATE}/boiler")
    device.publish(b"70", topic=f"{STATE}/pipe")
    until_active(80, "boiler")
    publish_large(device, 10)
    until(lambda: output_status(red)["fillPercent"] == 100, "the output is full")
    same(device.verdict_on(b"20", f"{STATE}/boiler"), QUOTA_EXCEEDED)
    until_active(80)
    # The pipe's alarm shows that the review has finished.
    until_active(60, "pipe")


def an_age_limit_holds_up_nobody(stage):
    """An output with only `queue.age` became full, and its messages were rejected."""
    node, url = Node(stage).up(), Receiver(stage).url
    red = Team(node, "red")
    node.run("quota", "set", "red", "--queue-bytes=32MiB")
    for _ in range(2):
        same(red.api.call(*red.output("archive", url, queue={"age": "30d"}))["queue"], {"age": "30d", "bytes": "auto"})
    node.run("output", "pause", "archive")
    device = red.device()
    publish_large(device, 90)
    until(lambda: red.usage()["used"]["queueBytes"] > 90 * PAYLOAD_BYTES, "the backlog is measured")
    same((output_status(red)["dropped"], device.verdict_on(b"accepted")), (0, 0))
    publish_large(device, 30)
    until(lambda: output_status(red)["waitingBytes"] <= 24 * MIB, lambda: f"three quarters in {output_status(red)}")
    assert output_status(red)["dropped"] > 0
    same(device.verdict_on(b"accepted"), 0)

    red.api.call(*red.output("archive", url, queue={"age": "30d", "bytes": "unlimited"}))
    until(lambda: device.verdict_on(b"rejected") == QUOTA_EXCEEDED, "the output is full")


def a_stored_age_limit_stays_unlimited(stage):
    """Format 11 stores an output as release 0.11.0 did."""
    node, url = Node(stage, settings={HOLD_FORMAT: "11"}).up(), Receiver(stage).url

    def apply(*flags, code=0, **queue):
        outputs = [{"name": "archive", "http": {"url": url}, "queue": {"age": "30d"} | queue}]
        path = stage.file("plant.json", json.dumps({"registries": [{"name": "plant", "outputs": outputs}]}))
        return node.run("apply", "-f", path, *flags, code=code)

    assert "auto needs data format 12" in apply()
    assert "format 12" in apply(bytes="auto", code=1)
    upgrade(node, stage.program)
    until(lambda: "recent_messages" in node.json("export")["registries"][0], "the catalog has the rules of format 12")
    apply("--dry-run")
    apply("--dry-run", bytes="unlimited")
    same(node.json("output", "get", "archive")["queue"], {"age": "30d"})
    exported = node.json("export")
    same(exported["registries"][0]["outputs"][0]["queue"], {"age": "30d", "bytes": "unlimited"})
    node.run("apply", "--dry-run", "-f", stage.file("export.json", json.dumps(exported)))
    apply(bytes="auto")
    node.stop()
    node.up()
    apply("--dry-run")
    same(node.json("output", "get", "archive")["queue"], {"age": "30d", "bytes": "auto"})


def a_forgotten_session_gives_way(stage):
    """A session lost messages at 16 MiB beside an empty disk. Without that limit, it must not stop its registry."""
    red = Team(Node(stage).up(), "red")
    connected(red.node, "red-0", is_kept=True, client_id="forgotten").subscribe("files/#").leave()
    device = red.device()
    publish_large(device, 100, "files/a")
    until(lambda: red.usage()["used"]["queueBytes"] > 100 * PAYLOAD_BYTES, "the backlog is measured")
    same((queue(red)["messages"], queue(red)["dropped"]), (100, 0))
    for quota_mib, kept_mib in ((28, 21), (20, 16)):
        red.node.run("quota", "set", "red", f"--queue-bytes={quota_mib}MiB")
        until(lambda size=kept_mib * MIB: queue(red)["bytes"] <= size, f"the queue is trimmed to {kept_mib} MiB")
        assert queue(red)["bytes"] > kept_mib * MIB - 2 * PAYLOAD_BYTES, queue(red)
        until(lambda: device.verdict_on(b"accepted", "files/a") == 0, "the registry keeps working")


def stored_messages_obey_the_disk_reserve(stage):
    """In a cluster with one registry, states were queued until the disk was too full for any change."""
    red = Team(Node(stage, settings={"ROOKERY_QUEUES__DISK_RESERVE_BYTES": "1000TiB"}).up(), "red")
    red.abandon_session("$devices/#")
    device = red.device()
    until(lambda: device.verdict_on(b"event") == QUOTA_EXCEEDED, "the disk counts as full")
    same(device.verdict_on(b"state", STATE), QUOTA_EXCEEDED)
    device.publish(b"needs no queue", topic="files/a", retain=True)
    device.publish(b"", topic=STATE)


def lower_limits_need_discard(stage):
    """A file with `session_expiry: 0` deleted a backend's backlog, and reported one change."""
    node = Node(stage).up()
    red, url = Team(node, "red"), Receiver(stage).url
    red.abandon_session(EVENTS)
    red.api.call(*red.output("archive", url))
    node.run("output", "pause", "archive")
    red.device().publish(*[bytes(1000)] * 5)

    def apply(*flags, code=0, **keys):
        registry = {"id": "red", "name": "red", "folder": "red", "description": "changed"} | keys
        path = stage.file("changed.json", json.dumps({"registries": [registry]}))
        return node.run("apply", "-f", path, *flags, code=code)

    update = ("registry", "update", "--id", "red")
    small = [{"name": "archive", "http": {"url": url}, "queue": {"bytes": "2KiB"}}]
    for printed in (
        apply(code=1, session_expiry=0),
        apply("--dry-run", code=3, backend_queue={"bytes": "2KiB"}),
        node.run(*update, "--backend-queue", "messages=4", "--yes", code=1),
    ):
        assert 'session "abandoned", which holds 5' in printed and "--discard" in printed, printed
    assert 'output "archive", which holds 5' in apply("--overwrite", code=1, outputs=small)
    red.api.refused(FAILED_PRECONDITION, *red.output("archive", url, queue={"bytes": "2KiB"}))
    # Only the limits were skipped.
    assert "changed" in node.run("registry", "get", "--id", "red")

    # These are lower too, but delete nothing.
    node.run(*update, "--session-expiry", "1h", "--backend-queue", "messages=5,age=1h", "--device-queue", "messages=1")
    red.api.call(*red.output("archive", url, queue={"bytes": "1MiB", "age": "1h"}))
    same((queue(red)["messages"], output_status(red)["waiting"]), (5, 5))

    node.run(*update, "--backend-queue", "messages=4", "--discard")
    apply("--overwrite", "--discard", outputs=small)
    until(lambda: (queue(red)["messages"], output_status(red)["waiting"]) == (4, 2), "the oldest are dropped")


def old_defaults_become_auto(stage):
    current, node = stage.program, node_of_format_10(stage)
    registry = {"name": "plant", "device_queue": {"messages": 5, "bytes": "16MiB", "age": "7d"}}
    path = stage.file("plant.json", json.dumps({"registries": [registry]}))
    node.run("apply", "-f", path)
    node.run("apply", "-f", path, "--dry-run")
    same(upgrade(node, current).json("registry", "get", "plant")["device_queue"], {"messages": 5})
    until(lambda: node.attempt("apply", "-f", path, "--dry-run").returncode == 3, "format 11 tells the limits apart")
    node.run("apply", "-f", path)
    node.stop()
    same(node.up().json("registry", "get", "plant")["device_queue"], registry["device_queue"])
