"""Calls to devices: each outcome through REST and the CLI, retries, long replies and the role `operator`."""

import json
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import raw_mqtt
from fleet_calls import Fleet, decoded
from nodes import cluster, until_serving
from peers import VERSIONS
from plant import REGISTRY
from raw_client import RawClient
from receiver import Receiver
from rest import (
    DEADLINE_EXCEEDED,
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    NOT_FOUND,
    OK,
    PERMISSION_DENIED,
    Api,
    encoded,
)
from stage import PATIENCE_S, same, until

CALL, KIB = "devices/d1/commands:call", 1024
FILTER, REPLIES = "$me/device/commands/#", "$me/device/events/replies"


def outcome_of(code, text):
    """The status of a finished call, or the reason and the cause of its error."""
    answer = json.loads(text)
    if code == OK:
        return answer["status"]
    (info,) = answer["details"]
    same(code, {"NOT_SENT": FAILED_PRECONDITION, "NO_REPLY": DEADLINE_EXCEEDED}[info["reason"]])
    assert info["metadata"]["command_id"] in answer["message"] and info["metadata"]["device_id"], answer
    return f"{info['reason']} {info['metadata'].get('cause', '')}".strip()


def call(api, payload="", key=None, **fields):
    body = {"payload": encoded(payload.encode()), **fields}
    return outcome_of(*api.attempt("POST", CALL, body, {"idempotency-key": key} if key else None))


def answering(device):
    """The device replies with as many bytes as the payload says, on `failed` if that number is negative."""

    def on_message(client, _data, message):
        device.received.append(message)
        if message.payload.lstrip(b"-").isdigit():
            size, command = int(message.payload), message.topic.rpartition("/")[2]
            client.publish(f"{REPLIES}/{command}" + "/failed" * (size < 0), b"\xff" * abs(size), 1)

    device.paho.on_message = on_message
    return device


def cli(node, *arguments):
    command = [node.stage.program, "command", "call", "pump-1", *arguments]
    ended = subprocess.run(command, env=node.variables(), capture_output=True, timeout=PATIENCE_S, check=False)
    return ended.returncode, ended.stdout


def outcomes(stage):
    fleet, receiver = Fleet(stage), Receiver(stage)
    fleet.apply(out=receiver.output(topics=["$devices/+/commands/#"]))
    api, backend = fleet.api, fleet.connect(REGISTRY).subscribe("$lifecycle/+/command")
    same([call(api, "never"), call(api, "never"), cli(fleet.node)], ["NOT_SENT offline"] * 2 + [(4, b"")])
    kept = RawClient.connected(fleet.node, "d1", "kept", is_kept=True)
    same(call(api, "never"), "NOT_SENT not-subscribed")
    assert "$devices/d1/commands/open/" in api.refused(FAILED_PRECONDITION, "POST", CALL, {"subtopic": "open"})
    kept.subscribe(FILTER)
    same(call(api, "unanswered", timeoutS=1), "NO_REPLY")
    same(cli(fleet.node, "-m", "unacknowledged", "--no-reply", "--timeout", "1s"), (5, b""))
    same([(it.text, it.qos) for it in (kept.next(), kept.next())], [("unanswered", 0), ("unacknowledged", 1)])
    kept.leave()
    same(call(api, "never"), "NOT_SENT offline")
    # Nothing waits for a session that resumes.
    kept = RawClient.connected(fleet.node, "d1", "kept", is_kept=True)
    fleet.send(b"marker")
    same(kept.take(1), ["marker"])
    kept.leave()
    same([it["payload"] for it in receiver.records(3)], ["unanswered", "unacknowledged", "marker"])

    for version in VERSIONS:
        for qos, unanswered in ((0, "sent"), (1, "delivered")):
            device = answering(fleet.listener(qos=qos, version=version))
            same([call(api, "2"), call(api, "-2"), call(api, "go", noReply=True)], ["succeeded", "failed", unanswered])
            same(device.message(b"go").topic, "$devices/d1/commands")
            device.leave()
    small = fleet.listener(version=5, MaximumPacketSize=200)
    same(call(api, "x" * 300), "NOT_SENT not-written")
    small.leave()

    calls = [it for it in fleet.commands() if it["call"]]
    same({it["attempts"] for it in calls if it["failureReason"].startswith("not sent")}, {0})
    until(lambda: len(backend.received) == len(calls) + 1, backend.heard)
    until(lambda: len(api.get("auditRecords", eventType="Call", resourceId="d1").get("records", [])) == len(calls), "audit")

    answering(fleet.listener())
    same([cli(fleet.node, "-m", "3"), cli(fleet.node, "--message=-1")], [(0, b"\xff" * 3), (6, b"\xff")])
    same(cli(fleet.node, "-m", str(64 * KIB + 1)), (6, b"\xff" * 64 * KIB))
    same(fleet.node.json("command", "call", "d1", "-m", "1")["status"], "succeeded")
    by_name = f"registries/{REGISTRY}/devices/pump-1/commands:call"
    same(api.call("POST", by_name, {"payload": encoded(b"1")})["deviceId"], "d1")
    api.refused(NOT_FOUND, "POST", by_name.replace("pump-1", "nobody"), {})
    for body in ({"timeoutS": 26}, {"deviceName": "pump-2"}, {"subtopic": "#"}, {"payload": encoded(bytes(65 * KIB))}):
        api.refused(INVALID_ARGUMENT, "POST", CALL, body)
    assert "not a parameter" in api.refused(INVALID_ARGUMENT, "POST", CALL, {}, waitS=5)
    same(cli(fleet.node, "--endpoint", f"127.0.0.1:{stage.port()}", "--retry", "1"), (1, b""))


def long_replies_retries_and_operators(stage):
    """A reply above 4 KiB was cut, and nothing showed it."""
    fleet = Fleet(stage)
    api, backend = fleet.api, fleet.connect(REGISTRY).subscribe("$lifecycle/+/command")
    same(call(api, "1", "refused"), "NOT_SENT offline")
    device = answering(fleet.listener())
    for size in (0, 4 * KIB + 1, 64 * KIB, 64 * KIB + 1):
        called = decoded(api.call("POST", CALL, {"payload": encoded(b"%d" % size)}))
        sent = fleet.command(fleet.send(b"%d" % size, expectReply=True), waitS=25)
        found = [(len(it["reply"]), it["replyBytes"]) for it in (called, sent, fleet.commands()[0])]
        same(found, [(min(size, limit * KIB), size) for limit in (64, 64, 4)])
    until(lambda: len(backend.received) == 9, backend.heard)
    told = json.loads(backend.payloads()[-1])["command"]
    same((told["reply"], told["reply_bytes"]), (encoded(b"\xff" * 4 * KIB), 64 * KIB + 1))
    same(fleet.until_command(fleet.send(b"x" * 2000), done=True)["payloadBytes"], 2000)

    device.received.clear()
    same([call(api, "1", "refused"), call(api, "7", "once"), call(api, "7", "once")], ["NOT_SENT offline", "succeeded", "succeeded"])
    with ThreadPoolExecutor() as threads:
        waiting = [threads.submit(call, Api(fleet.node), "slow", "shared", timeoutS=25) for _ in range(2)]
        device.publish(b"", topic=f"{REPLIES}/{device.message(b'slow').topic.rpartition('/')[2]}")
        same([it.result() for it in waiting], ["succeeded"] * 2)
        canceled = threads.submit(call, Api(fleet.node), "canceled", timeoutS=25)
        fleet.cancel({"deviceId": "d1", "id": device.message(b"canceled").topic.rpartition("/")[2]})
        same(canceled.result(), "NO_REPLY")
        same(device.payloads(), [b"7", b"slow", b"canceled"])

        operator = fleet.caller(grants=[{"folderId": "default", "role": "OPERATOR"}])
        same(call(operator, "1"), "succeeded")
        operator.call("PATCH", "devices/d1/twin", {"config": {"on": True}})
        operator.refused(PERMISSION_DENIED, "POST", f"registries/{REGISTRY}/twins:resend", {"where": "true"})
        stranger = fleet.caller(grants=[{"folderId": "other", "role": "OPERATOR"}])
        stranger.refused([NOT_FOUND, PERMISSION_DENIED], "POST", f"registries/{REGISTRY}/devices/pump-1/commands:call", {})

        deleted = threads.submit(call, Api(fleet.node), "deleted", timeoutS=3)
        device.message(b"deleted")
        fleet.delete("d1")
        same(deleted.result(), "NO_REPLY")


def a_retry_on_another_node_gets_the_reply(stage):
    first, *others = cluster(stage)
    fleet = Fleet(stage, first)
    device = fleet.listener(node=others[0], is_kept=True)
    with ThreadPoolExecutor() as threads:
        body, key = {"payload": encoded(b"slow"), "timeoutS": 25}, {"idempotency-key": "k"}
        lost = threads.submit(Api(first).once, "POST", CALL, body, key)
        command = device.message(b"slow").topic.rpartition("/")[2]
        first.process.send_signal(signal.SIGKILL)
        same(lost.result(), None)
    until_serving(others)
    fleet.connect("d1", others[1]).publish(b"done", topic=f"{REPLIES}/{command}")
    same(decoded(Api(others[1]).call("POST", CALL, body, key))["reply"], b"done")
    same(device.payloads(), [b"slow"])


def a_fleet_sends_long_replies_at_once(stage):
    """Together, the replies are five times the size of a node's proposal queue."""
    count, fleet = 5000, Fleet(stage)
    ids = [f"m{number}" for number in range(count)]
    passwords = {"main": {"generate": True}}
    fleet.registry["devices"] = [{"id": it, "name": it, "passwords": passwords} for it in ids]
    secrets = stage.folder / "passwords.csv"
    fleet.node.run("apply", "-f", fleet.fleet(), "--secrets-out", secrets)
    password_of = dict(row.split(",")[:2] for row in secrets.read_text().splitlines())
    local = threading.local()

    def ask(device):
        local.api = getattr(local, "api", None) or Api(fleet.node)
        client = RawClient.connected(fleet.node, device, password=password_of[device]).subscribe(FILTER, 0)
        return client, local.api.call("POST", f"devices/{device}/commands", {"expectReply": True})

    with ThreadPoolExecutor(32) as threads:
        asked = list(threads.map(ask, ids))
    for client, command in asked:
        client.send(raw_mqtt.publish(f"{REPLIES}/{command['id']}", bytes(64 * KIB)))
    for client, _ in asked:
        client.expect(raw_mqtt.PUBACK)
    same(len(fleet.command(asked[-1][1])["reply"]), 64 * KIB)
