"""The status of commands, and the calls that change it."""

import json
import re

from fleet_calls import COMMANDS, Fleet, path_of, with_quotas
from peers import VERSIONS
from plant import REGISTRY
from raw_client import RawClient
from raw_mqtt import PUBACK, packet
from receiver import Receiver
from rest import (
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    NOT_FOUND,
    RESOURCE_EXHAUSTED,
    YANDEX,
    encoded,
    moment,
)
from stage import same, until

SEND, KIB, DAY_S = ("POST", "devices/d1/commands"), 1024, 86400
REPLIES = "$devices/d1/events/replies"


def lifetime_s(command):
    return (moment(command["expiresTime"]) - moment(command["createdTime"])).total_seconds()


def standing(command):
    return command["status"], command["done"], command["attempts"]


def waiting_sent_delivered(stage):
    fleet = Fleet(stage)
    command = fleet.send(b"\0reboot\xff")
    assert re.fullmatch("[0-9a-f]{16}", command["id"]), command
    same((standing(command), lifetime_s(command), command["payload"]), (("waiting", False, 0), 3600, b"\0reboot\xff"))
    device = fleet.listener(withholds=True)
    message = device.message(b"\0reboot\xff")
    same((message.topic, message.qos, message.retain), (COMMANDS, 1, False))
    sent = fleet.command(command)
    same((standing(sent), sent["deliveredTime"]), (("sent", False, 1), None))
    same(standing(fleet.command(command, waitS=1)), ("sent", False, 1))
    device.acknowledge(b"\0reboot\xff")
    delivered = fleet.until_command(command, done=True)
    same(standing(delivered), ("delivered", True, 1))
    assert moment(delivered["deliveredTime"]) >= moment(command["createdTime"]), delivered
    same(fleet.commands(), [delivered])
    fleet.api.refused(NOT_FOUND, "GET", f"devices/d2/commands/{command['id']}")
    fleet.api.refused(NOT_FOUND, "POST", "devices/nobody/commands", {})


def deadline(stage):
    fleet = Fleet(stage)
    unseen = fleet.send(b"late", expiresInS=1)
    same(standing(fleet.command(unseen, waitS=25)), ("expired", True, 0))
    device = fleet.listener(withholds=True, version=5)
    unanswered = fleet.send(b"unanswered", expiresInS=2)
    expired = fleet.until_command(unanswered, status="expired", done=True)
    marker = fleet.send(b"marker", expiresInS=1000)
    assert 0 < device.message(b"marker").properties.MessageExpiryInterval <= 1000
    assert b"late" not in device.payloads()
    for payload in device.payloads():
        device.acknowledge(payload)
    fleet.until_command(marker, status="delivered")
    same(standing(fleet.command(unanswered)), standing(expired))


def key(stage):
    fleet = Fleet(stage)
    old, other, foreign = fleet.send(b"old", key="k"), fleet.send(b"other", key="l"), fleet.send(b"x", "d2", key="k")
    new = fleet.send(b"new", key="k")
    same((standing(fleet.command(old)), fleet.command(old)["replacedBy"]), (("canceled", True, 0), new["id"]))
    same([fleet.command(it)["status"] for it in (other, foreign, new)], ["waiting"] * 3)
    device = fleet.listener(withholds=True)
    device.until_got(b"other", b"new")
    fleet.send(b"newer", key="k")
    device.until_got(b"other", b"new", b"newer")
    same(standing(fleet.command(new)), ("sent", False, 1))


def cancel(stage):
    fleet = Fleet(stage)
    first, second = fleet.send(b"first"), fleet.send(b"second")
    canceled = fleet.cancel(first)
    same((standing(canceled), canceled["replacedBy"]), (("canceled", True, 0), ""))
    device = fleet.listener(withholds=True)
    device.until_got(b"second")
    fleet.api.refused(FAILED_PRECONDITION, "POST", f"{path_of(first)}:cancel")
    device.acknowledge(b"second")
    fleet.until_command(second, status="delivered")
    fleet.api.refused(FAILED_PRECONDITION, "POST", f"{path_of(second)}:cancel")
    fleet.api.refused(NOT_FOUND, "POST", "devices/d1/commands/ffffffffffffffff:cancel")


def replies(stage):
    fleet = Fleet(stage)
    backend = fleet.connect(REGISTRY).subscribe("$devices/+/events/#")
    for version in VERSIONS:
        device, command = fleet.listener(version=version), fleet.send(b"ask", subtopic="valve", expectReply=True)
        message, answer = device.message(b"ask"), f"{REPLIES}/{command['id']}"
        same(message.topic, f"{COMMANDS}/valve/{command['id']}")
        if version == 5:
            same(message.properties.ResponseTopic, answer)
        same(standing(fleet.until_command(command, status="delivered")), ("delivered", False, 1))
        device.publish(b"first", topic=answer)
        succeeded = fleet.command(command)
        same((standing(succeeded), succeeded["reply"]), (("succeeded", True, 1), b"first"))
        device.publish(b"second", topic=answer)
        device.publish(b"third", topic=f"{answer}/failed")
        same(fleet.command(command), succeeded)
        backend.until_heard(f"{answer}/failed", b"third")
        same(backend.heard()[-3:-1], [(answer, b"first"), (answer, b"second")])
        device.leave()


def failure_before_the_puback(stage):
    fleet = Fleet(stage)
    backend, device = fleet.connect(REGISTRY).subscribe("$devices/+/events/#"), fleet.listener(withholds=True)
    command, reply = fleet.send(b"ask", expectReply=True), bytes(range(256)) * 20
    device.message(b"ask")
    device.publish(reply, topic=f"$me/device/events/replies/{command['id']}/failed")
    failed = fleet.command(command)
    same((standing(failed), failed["reply"]), (("failed", True, 1), reply))
    backend.until_got(reply)
    marker = fleet.send(b"marker")
    device.acknowledge(b"ask")
    device.acknowledge(b"marker")
    fleet.until_command(marker, status="delivered")
    same(fleet.command(command), failed)


def replies_that_do_not_count(stage):
    """To an unknown id, by another device, to a command that was never sent, and to one that expects none."""
    fleet = Fleet(stage)
    backend = fleet.connect(REGISTRY).subscribe("$devices/+/events/#")
    device = fleet.connect(withholds=True).subscribe(f"{COMMANDS}/taken/#")
    unsent, plain = fleet.send(b"unsent", expectReply=True), fleet.send(b"plain", subtopic="taken")
    asked = fleet.send(b"asked", subtopic="taken", expectReply=True)
    device.until_got(b"plain", b"asked")
    before = fleet.commands()
    ends = ["ffffffffffffffff", "no-id", unsent["id"], plain["id"], f"{asked['id']}/progress"]
    for end in ends:
        device.publish(end.encode(), topic=f"{REPLIES}/{end}")
    fleet.connect("d2").publish(b"foreign", topic=f"$devices/d2/events/replies/{asked['id']}")
    same(fleet.commands(), before)
    backend.until_got(*(end.encode() for end in ends), b"foreign")


def idempotency_key(stage):
    fleet = Fleet(stage)
    first = fleet.send(b"once", idempotency_key="order-1")
    same(fleet.send(b"once", idempotency_key="order-1"), first)
    device = fleet.listener()
    delivered = fleet.until_command(first, status="delivered")
    same(fleet.send(b"once", idempotency_key="order-1"), delivered)
    fleet.send(b"marker", idempotency_key="order-2")
    device.until_got(b"once", b"marker")


def limits(stage):
    fleet = Fleet(stage)
    largest = fleet.send(b"x" * 64 * KIB, expiresInS=30 * DAY_S)
    same((lifetime_s(largest), largest["payload"]), (30 * DAY_S, b"x" * KIB))
    mistakes = [{"payload": encoded(b"x" * (64 * KIB + 1))}, {"expiresInS": 30 * DAY_S + 1}, {"key": "k" * 129}]
    for body in mistakes + [{"subtopic": it} for it in ("a/#", "+", "a\0b")]:
        fleet.api.refused(INVALID_ARGUMENT, *SEND, body)
    fleet.api.refused(INVALID_ARGUMENT, "GET", path_of(largest), waitS=26)
    fleet.send(b"")
    fleet.listener().until_got(b"x" * 64 * KIB, b"")


def quota_of_a_device(stage):
    fleet = Fleet(stage, with_quotas(stage, commands_per_device_max=3))
    first, *_ = [fleet.send(b"x", key=key) for key in "abc"]
    fleet.api.refused(RESOURCE_EXHAUSTED, *SEND, {})
    # What replaces another needs no room.
    fleet.send(b"x", key="c")
    fleet.send(b"x", "d2")
    fleet.cancel(first)
    fleet.send(b"x")
    same(sum(not it["done"] for it in fleet.commands()), 3)


def quota_of_bytes(stage):
    fleet, large = Fleet(stage, with_quotas(stage, command_bytes_max=100 * KIB)), b"x" * 40 * KIB
    done = fleet.cancel(fleet.send(b"small", "d3"))
    first, second = fleet.send(large), fleet.send(large, "d2")
    fleet.api.refused(RESOURCE_EXHAUSTED, *SEND, {"payload": encoded(large)})
    # Ever smaller ones fill what is left, and at last take the room of the one that is done.
    for size in (16 * KIB, 4 * KIB, KIB, 256, 64, 16, 0):
        while fleet.api.attempt("POST", "devices/d4/commands", {"payload": encoded(b"x" * size)})[0] == 0:
            pass
    same([fleet.command(it)["status"] for it in (first, second)], ["waiting"] * 2)
    fleet.cancel(first)
    fleet.send(large)
    fleet.api.refused(NOT_FOUND, "GET", path_of(done))


def key_on_a_dead_connection(stage):
    """A device that slept without DISCONNECT woke up to every replaced command."""
    fleet = Fleet(stage, with_quotas(stage, commands_per_device_max=3))
    dead, sent = fleet.listener(withholds=True, client_id="valve"), []
    for number in range(6):
        sent.append(fleet.send(b"%d" % number, key="valve"))
        dead.message(b"%d" % number)
    same(fleet.command(sent[-2])["replacedBy"], "")
    fleet.restore()
    fleet.listener(client_id="valve").until_got(b"5")
    same([fleet.command(it)["status"] for it in sent[:-1]], ["canceled"] * 5)
    same(fleet.command(sent[-2])["replacedBy"], sent[-1]["id"])


def cancel_while_sent(stage):
    """Commands that still wait for the client's window are not written once they are canceled or replaced."""
    fleet = Fleet(stage)
    device = fleet.listener(version=5, withholds=True, ReceiveMaximum=1)
    written, unwritten, replaced = fleet.send(b"written"), fleet.send(b"unwritten"), fleet.send(b"old", key="k")
    device.until_got(b"written")
    fleet.cancel(written)
    fleet.cancel(unwritten)
    fleet.send(b"new", key="k")
    device.acknowledge(b"written")
    device.until_got(b"written", b"new")
    for command in (replaced, written, unwritten):
        fleet.until_command(command, status="canceled", done=True)


def maximum_of_attempts(stage):
    """A device that restarted before its PUBACK got `reboot` until the command expired."""
    fleet = Fleet(stage)
    fleet.node.run("command", "send", "d1", "-m", "reboot", "--max-attempts", "2")
    asked = fleet.send(b"update", maxAttempts=1, expectReply=True)
    fleet.listener(withholds=True, client_id="a").until_got(b"reboot", b"update")
    fleet.listener(withholds=True, client_id="a").until_got(b"reboot")
    fleet.restore()
    fleet.send(b"marker")
    device = fleet.listener(client_id="a")
    device.until_got(b"marker")
    said = fleet.node.run("command", "get", "d1", fleet.commands()[-1]["id"], "--wait", "1s", code=1)
    assert "status: failed" in said and "attempt 2 of 2" in said, said
    device.publish(b"updated", topic=f"{REPLIES}/{asked['id']}")
    same(standing(fleet.command(asked)), ("succeeded", True, 1))


def why_names_a_reboot_loop(stage):
    """The diagnosis blamed two clients with the same ID."""
    fleet = Fleet(stage)
    command = fleet.send(b"reboot")
    for _ in range(4):
        fleet.listener(withholds=True, client_id="a").until_got(b"reboot")
    advice = fleet.api.get("devices/d1/status")["advice"]
    assert advice.startswith("The command may be restarting") and f"cancel d1 {command['id']}" in advice, advice


def rejected_by_the_device(stage):
    """A PUBACK with an error code counted as a delivery."""
    fleet = Fleet(stage)
    device = RawClient.connected(fleet.node, "d1", version=5)
    device.subscribe(f"{COMMANDS}/#")
    for code, status in ((0x10, "delivered"), (0x80, "failed"), (0x87, "failed")):
        command = fleet.send(b"open", expectReply=code == 0x80)
        device.send(packet(PUBACK, device.message_id() + bytes([code])))
        fleet.until_command(command, status=status, done=True)
    fleet.restore()
    assert "0x87 (not authorized)" in fleet.node.run("command", "get", "d1", command["id"], "--wait", "1s", code=1)


def statuses_of_a_full_mailbox_are_kept(stage):
    """Of 30 commands that finished together, ten were NOT_FOUND at once."""
    fleet = Fleet(stage, with_quotas(stage, commands_per_device_max=30))
    waiting = fleet.send(b"oldest")
    done = [fleet.cancel(fleet.send(b"%d" % number)) for number in range(33)]
    same(fleet.commands(), [*reversed(done[3:]), waiting])
    fleet.api.refused(NOT_FOUND, "GET", path_of(done[0]))


def lifecycle_event(stage):
    """Only when a command is done, however that came about."""
    fleet = Fleet(stage)
    backend = fleet.connect(REGISTRY).subscribe("$lifecycle/+/command")
    expired = fleet.until_command(fleet.send(b"", expiresInS=1), done=True)
    replaced, asked = fleet.send(b"", key="k"), fleet.send(b"ask", key="k", subtopic="s", expectReply=True)
    device = fleet.listener()
    fleet.until_command(asked, status="delivered")
    device.publish(b"yes", topic=f"{REPLIES}/{asked['id']}")
    plain = fleet.send(b"")
    until(lambda: any(plain["id"].encode() in it for it in backend.payloads()), backend.heard)
    same({topic for topic, _ in backend.heard()}, {"$lifecycle/d1/command"})
    events = [json.loads(it) for it in backend.payloads()]
    same({(it["type"], it["device_id"], it["device_name"]) for it in events}, {("command", "d1", "pump-1")})
    told = [it["command"] for it in events]
    ends = [(expired, "expired", 0), (replaced, "canceled", 0), (asked, "succeeded", 1), (plain, "delivered", 1)]
    same([(it["id"], standing(it)) for it in told], [(it["id"], (end, True, tries)) for it, end, tries in ends])
    same((told[1]["replaced_by"], told[2]["reply"]), (asked["id"], encoded(b"yes")))
    same((told[2]["subtopic"], told[2]["key"]), ("s", "k"))
    for name in ("created", "delivered", "expires"):
        same(moment(told[2][f"{name}_time"]), moment(fleet.command(asked)[f"{name}Time"]))


def outputs_get_commands_and_replies(stage):
    fleet, receiver = Fleet(stage), Receiver(stage)
    fleet.apply(out=receiver.output(topics=["$devices/+/commands/#", "$devices/+/events/#"]))
    command = fleet.send(b'{"n":1}', expectReply=True)
    same(receiver.records(1)[0]["payload"], {"n": 1})
    same(standing(fleet.command(command)), ("waiting", False, 0))
    device = fleet.listener()
    device.message(b'{"n":1}')
    device.publish({"n": 2}, topic=f"{REPLIES}/{command['id']}")
    fleet.until_status(waiting=0, sent=2)
    same({it["topic"] for it in receiver.records()}, {f"{it}/{command['id']}" for it in (COMMANDS, REPLIES)})


def why_names_the_missing_subscription(stage):
    fleet = Fleet(stage)
    device = fleet.connect().subscribe(COMMANDS)
    command = fleet.send(b"open", subtopic="valve")
    said = fleet.node.run("device", "why", "d1")
    assert "commands/valve" in said and "subscri" in said, said
    device.subscribe(f"{COMMANDS}/valve")
    fleet.until_command(command, status="delivered")
    assert "commands/valve" not in json.dumps(fleet.api.get("devices/d1/status") | {"evidence": [], "lastOut": None})


def why_names_a_command_that_is_too_large(stage):
    fleet = Fleet(stage)
    fleet.listener(version=5, MaximumPacketSize=KIB)
    command = fleet.send(b"x" * 2 * KIB)
    fleet.until_command(command, status="waiting", attempts=1)
    said = fleet.node.run("device", "why", "d1")
    assert "2048 bytes" in said and "Maximum Packet Size" in said and "no subscription" not in said, said


def deleting_a_device(stage):
    """Its commands go with it: a new device with its id has none, and their bytes are free."""
    fleet = Fleet(stage, with_quotas(stage, command_bytes_max=100 * KIB))
    command = fleet.send(b"x" * 64 * KIB)
    fleet.api.call("DELETE", f"{YANDEX}/devices/d1")
    fleet.api.refused(NOT_FOUND, "GET", path_of(command))
    fleet.change("--restore-revoked")
    same(fleet.commands(), [])
    fleet.send(b"y" * 64 * KIB)
    fleet.listener().until_got(b"y" * 64 * KIB)


def survive(fleet, event):
    device = fleet.connect(withholds=True).subscribe(f"{COMMANDS}/early/#")
    answered = fleet.send(b"answered", subtopic="early", expectReply=True)
    asked = fleet.send(b"asked", subtopic="early", expectReply=True)
    unacknowledged = fleet.send(b"unacknowledged", subtopic="early")
    waiting = fleet.send(b"waiting", key="k", idempotency_key="order-1")
    device.acknowledge(b"answered")
    device.acknowledge(b"asked")
    device.publish(b"yes", topic=f"{REPLIES}/{answered['id']}")
    device.message(b"unacknowledged")
    kept = [fleet.command(answered), fleet.until_command(asked, status="delivered"), waiting]
    event()
    same([fleet.command(it) for it in kept], kept)
    fleet.until_command(unacknowledged, status="waiting", attempts=1)
    same(fleet.send(b"waiting", key="k", idempotency_key="order-1"), waiting)
    assert fleet.send(b"new")["id"] not in [it["id"] for it in (*kept, unacknowledged)]
    device = fleet.listener()
    device.until_got(b"unacknowledged", b"waiting", b"new")
    device.publish(b"late", topic=f"{REPLIES}/{asked['id']}")
    fleet.until_command(asked, status="succeeded", reply=b"late")


def restart(stage):
    fleet = Fleet(stage)
    survive(fleet, fleet.restart)


def backup_and_restore(stage):
    fleet = Fleet(stage)
    survive(fleet, fleet.restore)
