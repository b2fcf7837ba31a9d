"""`twin resend`, which publishes stored configs again."""

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from clients import properties
from fleet_calls import Fleet
from nodes import Node, cluster
from plant import REGISTRY
from rest import (
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    NOT_FOUND,
    PERMISSION_DENIED,
    Api,
)
from stage import IS_STRICT, same, until

CONFIG = "$devices/d1/config"
IN_REGISTRY = f"registries/{REGISTRY}/twins:resend"
WHERE = ("twin", "resend", "--registry-name", "plant", "--where")
TINY = {"ROOKERY_TEST_THRESHOLDS": "tiny"}


def heard_since(fleet, listener):
    """Everything that the listener has received since the last call. Stored messages arrive in order."""
    marker = "$devices/d4/config/marker", str(next(fleet.stage.numbers)).encode()
    fleet.publish(*marker)
    listener.until_heard(*marker)
    heard, listener.received = listener.heard(), []
    return [it for it in heard if it[0] != marker[0]]


def listener_of(fleet, **options):
    """An application that gets every device's configs."""
    login = {"id": "app", "name": "app", "type": "service", "passwords": fleet.registry["passwords"]}
    rule = {"devices": {"type": "service"}, "subscribe": ["$devices/+/config/#"]}
    fleet.change(devices=[*fleet.registry["devices"], login], rules=[rule])
    return fleet.connect("app", **options).subscribe("$devices/+/config/#")


def one_device(stage):
    """Repeating `twin set` sent nothing and said nothing, and no other command sent a config again."""
    fleet = Fleet(stage)
    node, listener = fleet.node, listener_of(fleet, version=5)
    assert "nothing was sent" not in node.attempt("twin", "set", "pump-1", '{"a":1}').stderr
    again = node.attempt("twin", "set", "pump-1", '{"a":1}')
    assert again.returncode == 0 and "nothing was sent" in again.stderr and "sent" not in again.stdout, again
    fleet.patch({"state": "ON"}, part="switch")
    assert "`rookery twin resend --part`" in node.run("twin", "set", "pump-1", "--part=switch", '{"state":"ON"}')
    expiring = properties(MessageExpiryInterval=600)
    fleet.connect(REGISTRY, version=5).publish(b"\xff", topic=f"{CONFIG}/raw", properties=expiring)
    before = fleet.twin()
    heard_since(fleet, listener)

    same(node.json("twin", "resend", "pump-1"), {"devices": 1, "configs": 1, "errors": 0})
    same(heard_since(fleet, listener), [(CONFIG, b'{"a":1}')])
    parts = ("--part=raw", "--part=none", "--part=", "--part=raw")
    same(node.json("twin", "resend", "pump-1", *parts)["configs"], 2)
    assert 0 < listener.message(b"\xff").properties.MessageExpiryInterval <= 600
    same(heard_since(fleet, listener), [(f"{CONFIG}/raw", b"\xff"), (CONFIG, b'{"a":1}')])
    assert "no main config" in node.run("twin", "resend", "pump-2")
    same((heard_since(fleet, listener), fleet.twin()), ([], before))
    fleet.patch({"a": 2}, ifVersion=before["configVersion"])

    fleet.api.refused(NOT_FOUND, "POST", "devices/nobody/twin:resend", {})
    fleet.api.refused(FAILED_PRECONDITION, "POST", "devices/app/twin:resend", {})
    fleet.api.refused(INVALID_ARGUMENT, "POST", "devices/d1/twin:resend", {"parts": ["#"]})
    assert "--where" in node.run("twin", "resend", "pump-1", "--dry-run", code=2)


def many_devices(stage):
    """With tiny thresholds, these devices take several pages of several commands."""
    fleet = Fleet(stage, Node(stage, settings=TINY).up())
    plugs = [{"id": f"plug-{it}", "labels": {"hub": "b" if it % 5 == 0 else "a"}} for it in range(25)]
    fleet.registry["devices"] += plugs
    node, listener = fleet.node, listener_of(fleet, is_kept=True, client_id="app")
    node.run("twin", "set", "--registry-name", "plant", "--where", "device.id != 'plug-1'", '{"a":1}')
    node.run("device", "disable", "plug-2")
    heard_since(fleet, listener)

    where, counts = "device.labels.hub == 'a'", {"devices": 19, "configs": 18, "errors": 0}
    same((node.json(*WHERE, where, "--dry-run"), heard_since(fleet, listener)), (counts, []))
    same(node.json(*WHERE, where), counts)
    expected = [(f"$devices/plug-{it}/config", b'{"a":1}') for it in range(3, 25) if it % 5]
    same(sorted(heard_since(fleet, listener)), sorted(expected))
    assert "no device matches" in node.run(*WHERE, "false")
    assert "failed for 28 devices" in node.run(*WHERE, "device.id")
    assert "where" in node.run(*WHERE, "labels.hub", code=1)

    for request in ({}, {"where": "true", "pageToken": "at-3"}, {"where": "true", "pageToken": "resend~x~d1"}):
        fleet.api.refused(INVALID_ARGUMENT, "POST", IN_REGISTRY, request)
    reader = fleet.caller(grants=[{"folderId": "default", "role": "READER"}])
    reader.refused(PERMISSION_DENIED, "POST", IN_REGISTRY, {"where": "true", "dryRun": True})
    editor = fleet.caller(grants=[{"folderId": "default", "role": "EDITOR"}])
    same(editor.call("POST", IN_REGISTRY, {"where": "device.id == 'd1'"})["configs"], 1)


def a_rollout_is_not_disturbed(stage):
    fleet = Fleet(stage)
    for device in ("d1", "d2"):
        fleet.patch({"version": 1}, device)
    pump = fleet.connect().subscribe(CONFIG)
    file = stage.file("rollout.yaml", "name: update\nregistry: plant\nconfig: {version: 2}\nwatch: 0s\n")
    fleet.node.run("rollout", "start", "-f", file)
    pump.until_got(b'{"version":1}', b'{"version":2}')

    def statuses():
        devices = fleet.api.get(f"registries/{REGISTRY}/rollouts/update/devices")["devices"]
        return {it["deviceId"]: it["status"] for it in devices}

    same(fleet.node.json(*WHERE, "true")["configs"], 2)
    until(lambda: len(pump.heard()) == 3, "the config is sent again")
    same((pump.payloads()[2], statuses()), (b'{"version":2}', {"d1": "started"}))
    fleet.report({"version": 2})
    until(lambda: statuses() == {"d1": "succeeded"}, statuses)
    # The pending device has taken no newer change, so the rollout still patches it.
    fleet.connect("d2").subscribe("$me/device/config").until_got(b'{"version":1}', b'{"version":2}')


def a_newer_config_is_never_overtaken(stage):
    nodes = cluster(stage, long_lease=True)
    fleet = Fleet(stage, nodes[0])
    fleet.patch({"n": 0})
    pump, other = fleet.connect(node=nodes[2]).subscribe(CONFIG), Api(nodes[1])
    with ThreadPoolExecutor(1) as pool:
        patching = pool.submit(lambda: [fleet.patch({"n": number}) for number in range(1, 41)])
        resends = 0
        while not patching.done() or resends < 3:
            resends += other.call("POST", "devices/d1/twin:resend", {})["configs"]
        patching.result()
    until(lambda: len(pump.heard()) >= 41 + resends, "all configs")
    numbers = [json.loads(it)["n"] for it in pump.payloads()]
    same((numbers, fleet.twin()["config"]), (sorted(numbers), {"n": 40}))


def live_messages_pass_50000_children(stage):
    """The promised 100 ms need an idle machine."""
    count, wait_max_s = 50_000, 0.1 if IS_STRICT else 5
    fleet = Fleet(stage)
    stage.file("children.jsonl", "".join(f'{{"id":"child-{it}","labels":{{"hub":"h"}}}}\n' for it in range(count)))
    fleet.change(devices_from=["children.jsonl"], rules=[{"subscribe": ["down/#"]}])
    fleet.node.run("twin", "set", "--registry-name", "plant", "--where", "has(device.labels.hub)", '{"a":1}')
    fleet.apply(out={"topics": ["$devices/+/config"], "republish": {"topic": "'down/' + addressee.id"}})
    backend, arrived, waits = fleet.connect(REGISTRY).subscribe("$devices/d1/events/+"), threading.Event(), []
    backend.paho.on_message = lambda *_: arrived.set()
    pump = fleet.connect()

    def resend():
        same(fleet.node.json(*WHERE, "has(device.labels.hub)")["configs"], count)
        fleet.until_status(waiting=0, sent=count)

    with ThreadPoolExecutor(1) as pool:
        resending = pool.submit(resend)
        while not resending.done():
            arrived.clear()
            started = time.monotonic()
            # A new topic has no cached route, and so needs the catalog's lock.
            pump.send(b"live", f"$devices/d1/events/{len(waits)}")
            assert arrived.wait(30), "a live message is lost"
            waits.append(time.monotonic() - started)
        resending.result()
    print(f"{len(waits)} live messages waited at most {max(waits) * 1000:.0f} ms")
    assert max(waits) <= wait_max_s, sorted(waits)[-10:]
