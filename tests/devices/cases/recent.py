"""A device's recent messages: what is kept, who sees it, and what the gaps admit to."""

import base64
import json
import signal
import stat

import raw_mqtt
from fleet_calls import Fleet, with_quotas
from nodes import Node, cluster, until_serving, until_whole
from plant import REGISTRY
from raw_client import RawClient
from rest import FAILED_PRECONDITION, NOT_FOUND, PERMISSION_DENIED, YANDEX, Api, moment
from stage import PATIENCE_S, same, until

from cases.calls import call
from cases.slow_links import CHUNKS, download, slow_device

EVENTS, FILE = "$me/device/events", "recent-messages.bin"


def recent(api, device="d1"):
    """The messages, with decoded payloads, and the gaps."""
    found = api.get(f"devices/{device}/messages")
    messages = [it | {"payload": base64.b64decode(it["payload"])} for it in found["messages"]]
    return messages, found["gaps"]


def listed(api, device="d1"):
    """The payloads as texts, and the causes of the gaps."""
    messages, gaps = recent(api, device)
    return [it["payload"].decode().rstrip() for it in messages], [it["cause"] for it in gaps]


def fields(messages, *names):
    return [tuple(it[name] for name in names) for it in messages]


def visit(node, device, *texts):
    client = RawClient.connected(node, device)
    client.publish(EVENTS, texts)
    client.leave()


def keep(fleet, value):
    fleet.node.run("registry", "update", "plant", "--recent-messages", value)


def stop_gracefully(node):
    node.process.send_signal(signal.SIGTERM)
    node.process.wait(PATIENCE_S)


def used_bytes(node):
    line = next(it for it in node.metrics().splitlines() if 'part="recent_messages"' in it)
    return float(line.split()[-1])


def contract(stage):
    fleet = Fleet(stage)
    assert "no recent messages" in fleet.node.run("device", "messages", "pump-1")
    will = ("$me/device/events/will", "a last will")
    device = RawClient.connected(fleet.node, "d1", version=5, will=will).subscribe("$me/device/commands/#")
    alias, user_property = b"\x23\x00\x01", b"\x26" + raw_mqtt.string("key") + raw_mqtt.string("a property")
    long_topic = f"{EVENTS}/{'é' * 200}"
    device.send(
        raw_mqtt.publish(f"{EVENTS}/a", b"first", 1, retain=True, properties=alias + user_property),
        raw_mqtt.publish("", b"aliased", qos=0, properties=alias),
        raw_mqtt.publish(long_topic, b"x" * 5000, 2, properties=b""),
        raw_mqtt.publish("$devices/d2/events", b"forbidden", 3, properties=b""),
    )
    same([device.expect(raw_mqtt.PUBACK).id for _ in range(3)], [1, 2, 3])
    fleet.publish("$devices/d1/commands/unlock", b"PIN 1234")
    same(device.take(1), ["PIN 1234"])
    fleet.publish("$devices/d1/events", b"on behalf", "d1")
    device.drop()
    fleet.until_online()

    messages, gaps = recent(fleet.api)
    expected = [
        ("in", f"{EVENTS}/a", 1, True, b"first", 5, "", ""),
        ("in", f"{EVENTS}/a", 0, False, b"aliased", 7, "", ""),
        ("in", long_topic.encode()[:256].decode(errors="ignore"), 1, False, b"x" * 1024, 5000, "", ""),
        ("in", "$devices/d2/events", 1, False, b"forbidden", 9, "the topic is not allowed", ""),
        ("out", "$me/device/commands/unlock", 1, False, b"", 8, "", ""),
        ("in", "$devices/d1/events", 1, False, b"on behalf", 9, "", "api"),
    ]
    same(fields(messages, "direction", "topic", "qos", "retain", "payload", "payloadBytes", "rejection", "via"), expected)
    same((gaps, {it["node"] for it in messages}), ([], {"n1"}))
    until(lambda: "lastReportTime" in fleet.api.get("devices/d1/messages"), "the catalog has the last report")

    printed = fleet.node.run("device", "messages", "pump-1")
    assert "n1  in   $devices/d2/events forbidden (QoS 1) -> rejected: the topic is not allowed" in printed, printed
    assert "n1  out  $me/device/commands/unlock <8 bytes> (QoS 1)" in printed, printed
    same(fleet.node.json("device", "messages", "pump-1")["messages"][0]["payload"], "first")
    why = fleet.node.run("device", "why", "pump-1")
    assert "last message from the device: $devices/d1/events <9 bytes> (QoS 1, via api)" in why, why
    assert "last message to the device: $me/device/commands/unlock <8 bytes>" in why, why

    visit(fleet.node, "d1", *map(str, range(25)))
    same(listed(fleet.api), (["", *map(str, range(5, 25))], []))


def only_readers_of_the_folder_and_only_devices(stage):
    fleet = Fleet(stage)
    visit(fleet.node, "d1", "private")
    for rights in (["--role", "viewer"], ["--grant", "default=viewer", "--grant", "other=admin"]):
        api = Api(fleet.node, fleet.node.token(*rights))
        api.refused(PERMISSION_DENIED, "GET", "devices/d1/messages")
        assert "lastIn" not in api.get("devices/d1/status")
    reader = Api(fleet.node, fleet.node.token("--grant", "default=reader"))
    same(listed(reader), (["private"], []))
    last_in = reader.get("devices/d1/status")["lastIn"]
    same((last_in["payloadBytes"], last_in["payload"]), (7, ""))
    until(lambda: "ListRecent" in fleet.node.run("audit", "--format", "json"), "the read is audited")

    service = fleet.registry["devices"][0] | {"id": "app", "name": "app", "type": "service"}
    fleet.change(devices=[*fleet.registry["devices"], service], rules=[{"devices": {"type": "service"}, "publish": ["a"]}])
    RawClient.connected(fleet.node, "app").publish("a", ["of an application"])
    RawClient.connected(fleet.node, REGISTRY).publish("$devices/d2/commands", ["of the backend"])
    assert "applications" in fleet.api.refused(FAILED_PRECONDITION, "GET", "devices/app/messages")
    fleet.api.refused(NOT_FOUND, "GET", f"devices/{REGISTRY}/messages")

    fleet.node.run("device", "disable", "pump-1")
    same(listed(fleet.api), (["private"], []))
    fleet.node.run("backup", "create", stage.folder / "cluster.backup")
    stop_gracefully(fleet.node)
    saved = (fleet.node.data / FILE).read_bytes()
    same([word in saved for word in (b"private", b"of an application", b"of the backend")], [True, False, False])
    same(stat.S_IMODE((fleet.node.data / FILE).stat().st_mode), 0o600)
    fleet.node.up()
    assert not (fleet.node.data / FILE).exists()

    fleet.delete("d1")
    fleet.api.refused(NOT_FOUND, "GET", "devices/d1/messages")
    fleet.node.run("device", "create", "successor", "--id", "d1", "--registry-name", "plant")
    same(listed(fleet.api), ([], []))
    until(lambda: used_bytes(fleet.node) == 0, "the list of the deleted device is freed")


def the_setting(stage):
    fleet = Fleet(stage)
    assert "recent_messages: reports" in fleet.node.run("export")
    device = RawClient.connected(fleet.node, "d1").subscribe("$me/device/commands")

    def send(text):
        fleet.publish("$devices/d1/commands", text.encode())
        same(device.take(1), [text])

    def change(value):
        keep(fleet, value)
        # A read makes its node adopt the setting at once.
        return listed(fleet.api)

    device.publish(EVENTS, ["report"])
    send("hidden")
    same(change("all"), (["report", ""], []))
    send("shown")
    same(listed(fleet.api), (["report", "", "shown"], []))
    same(change("reports"), ([], ["off"]))
    send("hidden")
    same(listed(fleet.api), ([""], ["off"]))

    fleet.change("--overwrite", recent_messages="none")
    assert "recent_messages: none" in fleet.node.run("export")
    assert "--recent-messages reports" in fleet.api.refused(FAILED_PRECONDITION, "GET", "devices/d1/messages")
    assert "lastOut" not in fleet.api.get("devices/d1/status")
    until(lambda: used_bytes(fleet.node) == 0, "the list of the idle connection is erased")
    device.publish(EVENTS, ["not kept"])

    # Without a read, the open connection learns of the change by itself.
    keep(fleet, "reports")
    until(lambda: device.publish(EVENTS, ["again"]) or used_bytes(fleet.node) > 0, "the connection is recorded")
    texts, causes = listed(fleet.api)
    same((set(texts), causes), ({"again"}, ["off"]))
    assert "none, reports or all" in fleet.node.rest("PATCH", f"/rookery/v1/spaces/{REGISTRY}/settings", {"recentMessages": "on"})[1]["message"]


def format_11_keeps_nothing_and_the_switch_turns_nothing_on(stage):
    fleet = Fleet(stage, Node(stage, settings={"ROOKERY_CLUSTER__HOLD_FORMAT": "11"}).up())
    created = fleet.api.call("POST", f"{YANDEX}/registries", {"folderId": "default", "name": "held"})["response"]["id"]
    visit(fleet.node, "d1", "before")
    for value in ("reports", "all"):
        body = {"recentMessages": value}
        assert "format 12" in fleet.api.refused(FAILED_PRECONDITION, "PATCH", f"spaces/{REGISTRY}/settings", body)
    keep(fleet, "none")
    stop_gracefully(fleet.node)
    del fleet.node.environment["ROOKERY_CLUSTER__HOLD_FORMAT"]
    fleet.node.up()
    fleet.change()
    same([fleet.api.get(f"spaces/{it}/settings")["recentMessages"] for it in (REGISTRY, created)], ["none", "none"])
    keep(fleet, "reports")
    visit(fleet.node, "d1", "after")
    same(listed(fleet.api), (["after"], ["off"]))


def rejections(stage):
    fleet = Fleet(stage, with_quotas(stage, permanent_topics_per_entity_max=1))
    device = RawClient.connected(fleet.node, "d1", version=5)
    for packet_id, part in enumerate("ab", 1):
        device.start_publish(f"$me/device/state/{part}", part, packet_id)
        device.expect(raw_mqtt.PUBACK)
    *_, stored, late = recent(fleet.api)[0]
    same(fields([stored, late], "topic", "payload"), [("$me/device/state/b", b"b"), ("", b"")])
    assert not stored["rejection"] and "cannot be stored" in late["rejection"], late

    # The server reads only the start of the last one.
    oversized = raw_mqtt.publish(EVENTS, b"y" * 2_000_000)[:3000]
    closing = [("d2", raw_mqtt.publish("a/#", b"wildcard")), ("d3", raw_mqtt.publish("a", b"foreign")), ("d4", oversized)]
    for name, packet in closing:
        client = RawClient.connected(fleet.node, name)
        client.send(packet)
        same(client.receive(), None)
    last = [recent(fleet.api, name)[0][-1] for name, _ in closing]
    expected = [("a/#", b"wildcard", 8), ("a", b"foreign", 7), (EVENTS, b"y" * 1024, 2_000_000)]
    same(fields(last, "topic", "payload", "payloadBytes"), expected)
    assert all(it["rejection"] for it in last), last


def floods(stage):
    fleet, count = Fleet(stage), 3000
    keep(fleet, "all")
    subscriber = RawClient.connected(fleet.node, REGISTRY).subscribe("$devices/+/events", 0)
    # The length of a packet takes one byte or two.
    for name, qos, size in (("d1", 0, 0), ("d2", 1, 200), ("d4", 0, 200)):
        device, topic = RawClient.connected(fleet.node, name), f"$devices/{name}/events"
        device.send(*(raw_mqtt.publish(topic, (b"%d" % it).ljust(size), it + 1, qos=qos) for it in range(count)))
        same(subscriber.take(count)[-1], str(count - 1))
        messages, gaps = recent(fleet.api, name)
        numbers = [int(it["payload"]) for it in messages]
        same((len(numbers), numbers[-1], {it["cause"] for it in gaps}), (20, count - 1, {"rate"}))
        same(sum(it["count"] for it in gaps), count - numbers[0] - 20)

    device = RawClient.connected(fleet.node, "d3").subscribe("$devices/d3/commands", 0)
    subscriber.send(*(raw_mqtt.publish("$devices/d3/commands", b"%d" % it, qos=0) for it in range(count)))
    device.take(count)
    messages, gaps = recent(fleet.api, "d3")
    same(sum(it["count"] for it in gaps), count - int(messages[0]["payload"]) - 20)
    assert "to the device, because of a flood" in fleet.node.run("device", "messages", "pump-3")


def only_what_is_written_is_listed(stage):
    fleet = Fleet(stage)
    keep(fleet, "all")
    sleeper = RawClient.connected(fleet.node, "d2", "sleeper", is_kept=True).subscribe("$me/device/commands")
    sleeper.leave()
    fleet.publish("$devices/d2/commands", b"queued")
    for expected in ([], ["queued"], ["queued", "queued"]):
        same(listed(fleet.api, "d2"), (expected, []))
        sleeper = RawClient.connected(fleet.node, "d2", "sleeper", is_kept=True)
        sleeper.message_id()
        sleeper.drop()

    # Commands that are withdrawn from the outbox of a slow link were never written.
    device, backend = slow_device(fleet), RawClient.connected(fleet.node, REGISTRY)
    download(backend, range(CHUNKS // 2))
    canceled = fleet.send(b"canceled")
    fleet.send(b"kept")
    download(backend, [CHUNKS])
    fleet.cancel(canceled)
    same(call(fleet.api, "late", timeoutS=2), "NOT_SENT not-written")
    received = device.take(CHUNKS // 2 + 2)
    same(listed(fleet.api), (received[-20:], []))


def children_have_what_their_output_publishes(stage):
    fleet = Fleet(stage)
    fleet.registry["rules"] = [{"publish": ["up/+"]}]
    fleet.registry["devices"].append({"id": "lamp-id", "name": "lamp", "labels": {"hub": "pump-1"}})
    fleet.apply(out={"topics": ["up/+"], "child": {"name": "levels[1]", "topic": "state", "via": "hub={name}"}})
    RawClient.connected(fleet.node, "d1").publish("up/lamp", ['{"on":true}'])
    (message,) = until(lambda: recent(fleet.api, "lamp-id")[0], "the child has a message")
    same((message["topic"], message["via"], json.loads(message["payload"])), ("$devices/lamp-id/state", "gateway", {"on": True}))
    same(fields(recent(fleet.api)[0], "topic", "via"), [("up/lamp", "")])


def crashes_damage_and_restores_leave_a_gap(stage):
    fleet = Fleet(stage)
    visit(fleet.node, "d1", "lost")
    fleet.restart()
    visit(fleet.node, "d1", "kept")
    stop_gracefully(fleet.node)
    fleet.node.up()
    same(listed(fleet.api), (["kept"], ["restart"]))
    same(listed(fleet.api, fleet.create("later")), ([], []))

    stop_gracefully(fleet.node)
    saved = fleet.node.data / FILE
    saved.write_bytes(saved.read_bytes().replace(b"kept", b"kepT"))
    fleet.node.up()
    same(listed(fleet.api), ([], ["restart"]))
    assert "the file is damaged" in fleet.node.log.read_text()

    visit(fleet.node, "d1", "not in the backup")
    fleet.restore()
    same(listed(fleet.api), ([], ["restart"]))


def three_nodes(stage):
    nodes = cluster(stage, long_lease=True)
    fleet = Fleet(stage, nodes[0])
    for number in range(6):
        visit(nodes[number % 3], "d1", str(number))
    for name in ("d2", "d3"):
        visit(nodes[2], name, "on n3")
    same(fields(recent(fleet.api)[0], "node", "payload"), [(f"n{it % 3 + 1}", b"%d" % it) for it in range(6)])

    stop_gracefully(nodes[2])
    until_serving(nodes[:2])
    messages, gaps = recent(fleet.api)
    same((fields(messages, "payload"), fields(gaps, "cause", "node")), ([(b"0",), (b"1",), (b"3",), (b"4",)], [("unreachable", "n3")]))
    fleet.delete("d2")
    fleet.node.run("device", "create", "successor", "--id", "d2", "--registry-name", "plant")
    nodes[2].up()
    until(lambda: listed(fleet.api, "d3") == (["on n3"], []), "n3 answers again")
    same(listed(fleet.api, "d2"), ([], []))

    # The node that is down never sees the value `none`.
    stop_gracefully(nodes[2])
    until_serving(nodes[:2])
    keep(fleet, "none")
    keep(fleet, "reports")
    nodes[2].up()
    until(lambda: used_bytes(nodes[2]) == 0 and listed(fleet.api, "d3") == ([], ["off"]), "n3 has erased its lists")


def dead_device_beside(stage, chatty, budget_bytes):
    """The budget is too small for the chatty devices, which are children of one gateway. All share the dead device's
    registry. The clock is not moved, because unit tests cover the age of messages."""
    nodes = cluster(stage, long_lease=True, settings={"ROOKERY_LIMITS__RECENT_MESSAGES_BYTES_MAX": str(budget_bytes)})
    fleet = Fleet(stage, nodes[0])
    small = {"id": "small", "name": "small", "devices": [fleet.registry["devices"][0] | {"id": "quiet", "name": "quiet"}]}
    fleet.node.run("apply", "-f", stage.file("small.yaml", json.dumps({"registries": [small]})))
    for first in range(0, chatty, 10_000):
        children = [{"id": f"c{it}", "name": f"c{it}", "labels": {"hub": "pump-2"}} for it in range(first, min(chatty, first + 10_000))]
        text = json.dumps({"registries": [{"id": REGISTRY, "devices": children}]})
        fleet.node.run("apply", "-f", stage.file(f"children-{first}.yaml", text))
    fleet.registry["rules"] = [{"publish": ["up/+"]}]
    fleet.apply(out={"topics": ["up/+"], "child": {"name": "levels[1]", "topic": "events", "via": "hub={name}"}})
    history = [f"reading {it}" for it in range(20)]
    for node in nodes:
        visit(node, "d1", f"last words on {node.name}")
    visit(nodes[1], "quiet", *history)
    died_at = moment(recent(fleet.api)[0][-1]["at"])

    def chatter(node):
        sent = fleet.until_status(waiting=0)["sent"]
        gateway = RawClient.connected(node, "d2")
        assert all(gateway.publish_all([(f"up/c{it}", '{"n":1}') for it in range(chatty)], window=500))
        gateway.leave()
        until(lambda: fleet.status().get("sent", 0) >= sent + chatty, "the children have published")
        assert all(used_bytes(it) <= budget_bytes for it in nodes)

    def check():
        messages = recent(fleet.api)[0]
        same(fields(messages, "node", "payload"), [(it.name, f"last words on {it.name}".encode()) for it in nodes])
        same(moment(messages[-1]["at"]), died_at)
        same(listed(fleet.api, "quiet"), (history, []))

    chatter(nodes[0])
    assert "memory" in listed(fleet.api, f"c{chatty - 1}")[1], "the budget is too large for this test"
    check()
    for node in nodes:
        stop_gracefully(node)
        node.up()
        until_whole(nodes)
    until(lambda: "unreachable" not in listed(fleet.api)[1], "all nodes answer")
    check()
    chatter(nodes[1])
    check()
    assert "restart" not in listed(fleet.api)[1]


def a_dead_device_survives_a_rolling_restart(stage):
    dead_device_beside(stage, 200, 30_000)


def a_dead_device_survives_beside_100_000_chatty_ones(stage):
    dead_device_beside(stage, 100_000, 8 << 20)
