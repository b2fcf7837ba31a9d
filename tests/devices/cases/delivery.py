"""Which connection gets a command, when, and how often."""

import base64
import itertools
import json

from fleet_calls import COMMANDS, Fleet
from peers import VERSIONS
from plant import DEVICES, REGISTRY
from rest import Api
from stage import same, until

from cases.commands import REPLIES, standing

# A device for each kind of session.
SESSIONS = [
    (device, {"version": version, "is_kept": is_kept, "client_id": device})
    for device, (version, is_kept) in zip(DEVICES, itertools.product(VERSIONS, (False, True)), strict=True)
]


def order(stage):
    """Those that have waited come after the SUBACK, and before those that are sent meanwhile."""
    fleet, payloads = Fleet(stage), [b"%d" % number for number in range(12)]
    for device, options in SESSIONS:
        for payload in payloads[:8]:
            fleet.send(payload, device, subtopic=f"s{int(payload) % 3}")
        peer = fleet.connect(device, **options)
        peer.paho.subscribe(f"$devices/{device}/commands/#", 1)
        last = [fleet.send(payload, device) for payload in payloads[8:]][-1]
        peer.until_got(*payloads)
        assert not peer.is_early, f"a command has come before the SUBACK with {options}"
        fleet.until_command(last, done=True)
        same([standing(it) for it in fleet.commands(device)], [("delivered", True, 1)] * len(payloads))


def repeated_without_puback(stage):
    fleet = Fleet(stage)
    for device, options in SESSIONS:
        peer = fleet.listener(device, withholds=True, **options)
        taken, lost = fleet.send(b"taken", device), fleet.send(b"lost", device)
        peer.acknowledge(b"taken")
        peer.message(b"lost")
        fleet.until_command(taken, status="delivered")
        peer.drop()
        fleet.until_command(lost, status="waiting", attempts=1)
        peer = fleet.listener(device, **options)
        fleet.until_command(fleet.send(b"marker", device), status="delivered")
        peer.until_got(b"lost", b"marker")
        same(standing(fleet.command(lost)), ("delivered", True, 2))


def repeated_after_a_takeover(stage):
    fleet = Fleet(stage)
    first, command = fleet.listener(withholds=True, client_id="pump"), fleet.send(b"once")
    # A further subscription is no reason to repeat it.
    first.subscribe(COMMANDS)
    fleet.send(b"marker")
    first.until_got(b"once", b"marker")
    fleet.listener(client_id="pump").until_got(b"once", b"marker")
    fleet.until_command(command, status="delivered", attempts=2)


def never_in_the_queue_of_a_session(stage):
    fleet = Fleet(stage)
    for device, options in SESSIONS[1::2]:
        fleet.listener(device, **options).leave()
        fleet.until_online()
        canceled, kept = fleet.send(b"canceled", device), fleet.send(b"kept", device)
        same(standing(fleet.command(kept)), ("waiting", False, 0))
        fleet.cancel(canceled)
        fleet.publish(f"$devices/{device}/commands", b"queued")
        # The subscription of the session is enough.
        peer = fleet.connect(device, **options)
        assert peer.is_resumed
        peer.message(b"queued")
        fleet.until_command(kept, status="delivered", attempts=1)
        peer.message(b"kept")
        same(sorted(peer.payloads()), [b"kept", b"queued"])
        peer.leave()


def subscription_with_qos_0(stage):
    fleet = Fleet(stage)
    plain, asked = fleet.send(b"plain"), fleet.send(b"asked", expectReply=True)
    device = fleet.listener(qos=0)
    device.until_got(b"plain", b"asked")
    same([it.qos for it in device.received], [0, 0])
    same(standing(fleet.until_command(plain, done=True)), ("sent", True, 1))
    device.drop()
    fleet.until_online()
    device = fleet.listener()
    fleet.send(b"marker")
    device.until_got(b"marker")
    same(standing(fleet.command(asked)), ("sent", False, 1))
    device.publish(b"yes", topic=f"{REPLIES}/{asked['id']}")
    same(standing(fleet.command(asked)), ("succeeded", True, 1))


def receive_maximum(stage):
    fleet, payloads = Fleet(stage), [b"1", b"2", b"3"]
    commands = [fleet.send(payload) for payload in payloads]
    device = fleet.listener(version=5, withholds=True, ReceiveMaximum=1)
    for count, payload in enumerate(payloads, 1):
        device.message(payload)
        # The PUBACK of this follows whatever the node has written before.
        device.publish(b"marker")
        same(device.payloads(), payloads[:count])
        assert not any(fleet.command(it)["done"] for it in commands[count - 1 :])
        device.acknowledge(payload)
    fleet.until_command(commands[-1], status="delivered")


def maximum_packet_size(stage):
    """What the device cannot take does not pass for delivered, and delays no other."""
    fleet = Fleet(stage)
    large, small = fleet.send(b"x" * 2000), fleet.send(b"small")
    device = fleet.listener(version=5, MaximumPacketSize=500)
    device.until_got(b"small")
    fleet.until_command(small, status="delivered")
    assert not fleet.command(large)["done"], fleet.command(large)["status"]
    device.leave()
    fleet.listener(version=5).until_got(b"x" * 2000)
    fleet.until_command(large, status="delivered")


def newest_connection(stage):
    fleet = Fleet(stage)
    older, newer = fleet.connect(), fleet.listener()
    # The age of the connection counts, not that of the subscription.
    older.subscribe(f"{COMMANDS}/#")
    newest = fleet.connect().subscribe(f"{COMMANDS}/valve")
    fleet.until_command(fleet.send(b"plain"), status="delivered")
    fleet.send(b"valve", subtopic="valve")
    newer.until_got(b"plain")
    newest.until_got(b"valve")
    newer.leave()
    fleet.send(b"marker")
    older.until_got(b"marker")


def me_and_aliases(stage):
    fleet = Fleet(stage)
    fleet.registry["devices"][1]["topic_aliases"] = {"orders": "$devices/{id}/commands"}
    fleet.change()
    for device, prefix in (("d1", "$me/device/commands"), ("d2", "orders")):
        fleet.send(b"plain", device)
        peer = fleet.connect(device).subscribe(prefix)
        peer.until_heard(prefix, b"plain")
    asked = fleet.send(b"asked", subtopic="a/b", expectReply=True)
    fleet.connect().subscribe("$me/device/commands/a/+/+").until_heard(
        f"$me/device/commands/a/b/{asked['id']}", b"asked"
    )


def one_without_a_match_delays_no_other(stage):
    fleet = Fleet(stage)
    unmatched, matched = fleet.send(b"valve", subtopic="valve"), fleet.send(b"motor", subtopic="motor")
    device = fleet.connect().subscribe(f"{COMMANDS}/motor")
    fleet.until_command(matched, status="delivered")
    same(standing(fleet.command(unmatched)), ("waiting", False, 0))
    device.subscribe(f"{COMMANDS}/valve").until_got(b"motor", b"valve")


def watching(stage):
    """A view of a device shows its commands, but is not that device."""
    fleet = Fleet(stage)
    fleet.patch({"interval": 30})
    filters = {"filter": "$devices/d1/config", "moreFilters": f"{COMMANDS}/#"}
    view = Api(fleet.node).open("GET", "messages:follow", spaceId=REGISTRY, deviceId="d1", **filters)
    assert view.status == 200, view.read()
    shown = (json.loads(line).get("message") for line in view if line.strip())
    payloads = (base64.b64decode(it["payload"]) for it in shown if it)
    same(json.loads(next(payloads)), {"interval": 30})
    command = fleet.send(b"reboot")
    same(standing(fleet.command(command)), ("waiting", False, 0))
    same(fleet.names(where="online"), [])
    same(fleet.api.get("devices/d1/status")["reason"], "NEVER_SEEN")
    fleet.listener().until_got(b"reboot")
    until(lambda: fleet.command(command)["done"], "it is done")
    same((next(payloads), standing(fleet.command(command))), (b"reboot", ("delivered", True, 1)))
