"""Fair shares, folder quotas and the memory limit. One team could exhaust each shared resource for all others."""

from capped import CappedNode
from clients import UNAVAILABLE
from exhaustion import EVENTS, exhaust_each_resource, warnings
from isolation import Isolation
from nodes import Node, cluster, until_serving
from peers import connect_once, connected
from raw_client import RawClient
from receiver import Receiver
from rest import INVALID_ARGUMENT, PERMISSION_DENIED, RESOURCE_EXHAUSTED, Api, encoded
from stage import same, until
from teams import QUOTA_EXCEEDED, Bystander, Team

MIB = 1 << 20
STATE = "$devices/red-0/state"


def noisy_neighbor(stage):
    # The tmpfs counts towards the memory limit.
    Isolation(stage).disk(stage.folder / "n1", 160)
    settings = {
        "ROOKERY_QUOTAS__PERMANENT_BYTES_MAX": "8MiB",
        "ROOKERY_QUOTAS__COMMAND_BYTES_MAX": "1MiB",
        "ROOKERY_QUOTAS__OUTPUTS_MAX": "12",
        "ROOKERY_LIMITS__CONNECTIONS_MAX": "80",
    }
    exhaust_each_resource(CappedNode(stage, 512 * MIB, settings).up(), stalled_subscribers=30)


def memory_below_the_quotas(stage):
    """The default quota for stored messages is four times the memory of this node."""
    node = CappedNode(stage, 256 * MIB, {}).up()
    red, blue = Team(node, "red"), Team(node, "blue")
    bystander, old = Bystander(blue), RawClient.connected(node, "red-0")
    stored = red.fill_stored()
    bystander.check()
    print(f"stored {stored >> 20} MiB; memory: {node.check_memory()}")
    assert stored > 32 * MIB and node.metric("memory_refusals_total") > 0

    def is_reported():
        red.fill(lambda _: f"files/more/{next(stage.numbers)}", 400, retain=True)
        return "node n1 uses" in warnings(red.api, "memory_pressure")

    until(is_reported, "a warning about memory")
    red.device().publish(b"", topic="files/250000/0", retain=True)

    def is_disconnected_by(number):
        old.send(old.message(number, f"{STATE}/{number}", bytes(250_000), dup=True))
        return old.receive() is None

    assert any(map(is_disconnected_by, range(1, 400))), "MQTT 3.1.1 messages were acknowledged and dropped"
    bystander.check()
    node.check_memory()

    # Deleting a device deletes its stored messages. The allocator must give their memory back.
    node.run("device", "delete", "--id", "red-0")
    until(lambda: node.metric("memory_used_bytes") < 0.6 * node.limit, node.check_memory)


def peer_low_on_memory(stage):
    """One node that was low on memory made all nodes refuse the stored messages and commands of every folder."""
    healthy, _, small = nodes = cluster(stage)
    red, blue = Team(healthy, "red"), Team(healthy, "blue")
    small.stop()
    until_serving(nodes[:2])
    same(red.fill("files/{}".format, 240, retain=True), 60_000_000)
    small.environment["ROOKERY_NODE__MEMORY_BYTES_MAX"] = str(64 * MIB)
    small.up()
    until(lambda: "node n3 uses" in warnings(red.api, "memory_pressure"), "a warning about n3")
    device = red.device()
    until(lambda: device.verdict_on(b"new", f"{STATE}/{next(stage.numbers)}") == QUOTA_EXCEEDED, "red is refused")
    red.api.call(*red.command(1000))
    Bystander(blue).check()


def folder_quotas(stage):
    node = Node(stage).up()
    red, blue, url = Team(node, "red"), Team(node, "blue"), Receiver(stage).url
    node.run("quota", "set", "red", "--stored-bytes=10KiB", "--command-bytes=4KiB", "--outputs=0")
    node.run("quota", "set", "red", "--connections=2", "--persistent-sessions=1")
    quotas = {"storedBytes": 10240, "commandBytes": 4096, "outputs": 0, "connections": 2, "persistentSessions": 1}

    same(red.fill("files/{}".format, 16, 1000, retain=True), 9000)
    assert "folder red stored messages: 10.0 KiB of 10.0 KiB; largest: registry red" in warnings(red.api)
    assert 'rookery_folder_quota{folder="red",resource="stored_bytes"} 10240' in node.metrics()
    error = red.api.refused(RESOURCE_EXHAUSTED, "PATCH", "devices/red-0/twin", {"config": {"interval": 10}})
    assert "folder quota exceeded: stored messages must be at most 10.0 KiB" in error, error
    same(red.call_until_refused(lambda _: red.command(1500), 10)[0], 2)
    red.api.refused(RESOURCE_EXHAUSTED, *red.output("hook", url))
    blue.api.call(*blue.output("hook", url))

    red.device(is_kept=True, client_id="kept")
    same(connect_once(node, "red-0", is_kept=True).connack, UNAVAILABLE)
    red.device()
    same(connect_once(node, "red-0").connack, UNAVAILABLE)
    assert red.device(is_kept=True, client_id="kept").is_resumed, "a takeover needs no room"

    stored = red.usage()["used"]["storedBytes"]
    node.stop()
    node.up()
    same(red.usage()["quotas"], quotas)
    restored = Node(stage, "restored")
    node.run("backup", "create", stage.folder / "backup")
    node.run("backup", "restore", stage.folder / "backup", "--to", restored.data)
    folder = Api(restored.up()).get("usage", folderId="red")["folders"][0]
    same((folder["quotas"], folder["used"]["storedBytes"]), (quotas, stored))

    node.run("quota", "set", "red", "--outputs=unlimited")
    red.api.call(*red.output("hook", url))
    same([it["folder_id"] for it in node.json("quota", "list")], ["red"])
    print(node.run("usage"))
    node.run("quota", "clear", "red")
    same(node.json("quota", "list"), [])


def who_may_see_and_set(stage):
    node = Node(stage).up()
    red, _ = Team(node, "red"), Team(node, "blue")
    update = ("PATCH", "folders/red/quotas")
    folder_admin = Api(node, node.token("--grant", "red=admin"))
    for caller in (folder_admin, Api(node, node.token("--role", "editor"))):
        caller.refused(PERMISSION_DENIED, *update, {"quotas": {"outputs": 5}})
    seen = folder_admin.get("usage")
    same(([it["folderId"] for it in seen["folders"]], seen.get("used"), seen["nodes"]), (["red"], None, []))
    folder_admin.refused(PERMISSION_DENIED, "GET", "usage", folderId="blue")

    contradiction = {"quotas": {"outputs": 1}, "remove": ["outputs"]}
    for body in ({}, {"remove": ["disk"]}, {"quotas": {"outputs": -1}}, contradiction):
        red.api.refused(INVALID_ARGUMENT, *update, body)
    assert "MiB" in node.run("quota", "set", "red", "--stored-bytes=5MB", code=2)
    node.run("quota", "set", "red", code=2)


def deleted_spaces_leave_no_metrics(stage):
    """A deleted registry kept its metric series until the node restarted."""
    node = Node(stage).up()
    for _ in range(2):
        red = Team(node, "red")
        backend = connected(node, "red").subscribe(EVENTS)
        red.device().publish(b"hello")
        backend.message(b"hello")
        assert 'registry="red"' in node.metrics()
        node.run("device", "delete", "--id", "red-0")
        node.run("registry", "delete", "--id", "red")
        until(lambda: "rookery_topic_spaces 0" in node.metrics(), "the space is removed")
        assert 'registry="red"' not in node.metrics()


def three_nodes(stage):
    """A queue quota applies on every node, whichever node leads the partition."""
    nodes = cluster(stage, long_lease=True)
    red, blue = Team(nodes[0], "red"), Team(nodes[0], "blue")
    red.abandon_session(EVENTS, STATE)
    blue.abandon_session("$devices/+/events")
    nodes[1].run("quota", "set", "red", "--queue-bytes=100KiB")
    red.device().publish(bytes(200_000))
    for node in nodes:
        device = red.device(node)
        until(lambda device=device: device.verdict_on(b"more") == QUOTA_EXCEEDED, f"{node.name} enforces the quota")
        blue.device(node).publish(b"unaffected")
    same(device.verdict_on(b"would be queued", STATE), QUOTA_EXCEEDED)
    device.publish(b"needs no queue", topic="files/a", retain=True)
    message = {"entityId": "red-0", "message": {"topic": EVENTS, "payload": encoded(b"more"), "qos": 1}}
    assert "folder quota exceeded" in red.api.refused(RESOURCE_EXHAUSTED, "POST", "messages:publish", message)
    same(red.device(version=3).verdict_on(b"more"), None)
    assert 200_000 < red.usage()["used"]["queueBytes"] < 400_000, "replicas are counted once"

    # MQTT 3.1.1 cannot refuse, so the PUBACK is withheld. The client is disconnected when resending can succeed.
    waiting = red.device(version=3, is_kept=True)
    withheld = waiting.send(b"later")
    waiting.subscribe("files/none")
    connected(nodes[2], "red", is_kept=True, client_id="abandoned")
    waiting.until_ended()
    assert withheld not in waiting.answers
    until(lambda: device.verdict_on(b"again") == 0, "the drained queue takes messages")

    nodes[2].stop()
    same(red.api.get("usage")["silentNodes"], ["n3"])
    assert "no response from n3" in nodes[0].run("quota", "list")
