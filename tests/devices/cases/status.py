"""Warnings in `rookery status`. In all of these situations it used to report no problem."""

import json
import re

import raw_mqtt
from fleet_calls import Fleet, with_quotas
from nodes import Node, cluster, until_serving
from plant import REGISTRY
from raw_client import RawClient
from rest import PERMISSION_DENIED
from stage import HOST, PATIENCE_S, same, until

BUSY_ADVICE = {"catalog_busy": "More nodes do not help", "partitions_busy": "Add nodes"}


def cases_of(api, kind, **query):
    return [case for it in api.get("warnings", **query)["warnings"] if it["kind"] == kind for case in it["cases"]]


def until_affected(fleet, kind, *entities):
    def affected():
        return sorted(case["entityId"] for case in cases_of(fleet.api, kind))

    until(lambda: affected() == sorted(entities), lambda: f"{kind} of {entities} in {fleet.api.get('warnings')}")
    return cases_of(fleet.api, kind)


def full_mailboxes_and_exit_codes(stage):
    fleet = Fleet(stage, with_quotas(stage, commands_per_device_max=2))
    first = fleet.send(b"1")
    assert "no problems found" in fleet.node.run("status", "--strict")
    for device in ("d1", "d2", "d2"):
        fleet.send(b"2", device)
    text = fleet.node.run("status")
    assert "Full mailboxes (2)" in text and "pump-1" in text and "device why" in text, text
    same(text.splitlines()[0], "healthy      with warnings")
    ended = fleet.node.attempt("status", "--strict", "--format", "json")
    status = json.loads(ended.stdout)
    same((ended.returncode, status["healthy"], status["warnings"]), (1, True, []))
    same([case["entity_id"] for case in status["warning_details"][0]["cases"]], ["d1", "d2"])
    [limited] = fleet.api.get("warnings", limit=1, language="ru")["warnings"]
    same((limited["total"], len(limited["cases"]), limited["advice"].isascii()), (2, 1, False))
    fleet.cancel(first)
    until_affected(fleet, "mailbox_full", "d2")


def stray_bytes(stage):
    """Bytes that were no CONNECT failed `status --strict`, with the advice to raise `limits.connect_bytes_max`."""
    node = Node(stage).up()

    def warnings_after(data):
        stranger = raw_mqtt.Connection(HOST, node.ports["mqtt"], PATIENCE_S)
        with stranger.socket:
            stranger.send(data)
            assert not stranger.receive()
        return node.run("status", "--warnings")

    for data in (b"\x30\x9f\xe2\x41\x07\xb8", b"\x10\x9f\xe2\x41\x07\xb8"):
        assert "connect_bytes_max" not in warnings_after(data)
    until(lambda: "connect_bytes_max" in warnings_after(b"\x10\x9f\xe2\x41\0\x04MQTT"), "a CONNECT is reported")


def quotas(stage):
    fleet = Fleet(stage, with_quotas(stage, devices_max=5, permanent_topics_per_entity_max=1))
    assert "devices: 4 of 5" in fleet.node.run("status")
    same(fleet.caller(grants=[{"folderId": "default", "role": "ADMIN"}]).get("warnings")["warnings"], [])
    device = fleet.connect(version=5)
    same([device.verdict_on({}, f"$me/device/state/{part}") >= 0x80 for part in "ab"], [False, True])
    assert "state/b" in until_affected(fleet, "publish_over_quota", "d1")[0]["detail"]
    fleet.delete("d1")
    same(fleet.api.get("warnings")["warnings"], [])


def dropped_publishes(stage):
    fleet = Fleet(stage)
    fleet.change(refused_publish="drop", rules=[{"devices": {"id": "d1"}, "publish": ["meters/d1"]}])

    def named(api=fleet.api):
        return [case["entityId"] for it in api.get("warnings")["notices"] for case in it["cases"]]

    # This client sees the error in its PUBACK.
    assert fleet.connect("d3", version=5).verdict_on({}, "meters/d3") >= 0x80
    first, second = (fleet.connect(it, version=4) for it in ("d1", "d2"))
    first.publish(b"1", topic="meters/d1")
    same(named(), [])
    for client, topic in ((second, "meters/d2"), (second, "meters/all"), (first, "debug")):
        client.publish(b"1", topic=topic)
    same(named(), ["d2", "d1"])
    same(named(fleet.caller(grants=[{"folderId": "elsewhere", "role": "ADMIN"}])), [])
    for options in ([], ["--warnings"]):
        text = " ".join(fleet.node.run("status", "--strict", *options).split())
        assert "acknowledged and dropped (2)" in text and 'pump-2: no rule allows "meters/all"' in text, text
    status = fleet.node.json("status")
    same((status["warning_details"], status["notices"][0]["kind"]), ([], "publishes_dropped"))
    fleet.change(rules=[{"publish": ["meters/#"]}])
    same(named(), ["d1"])


def lost_qos_0_messages(stage):
    fleet = Fleet(stage, with_quotas(stage, permanent_topics_per_entity_max=1))
    RawClient.connected(fleet.node, REGISTRY, "archive").subscribe("$devices/+/events", qos=0)
    device = RawClient.connected(fleet.node, "d1")
    for part in "ab":
        device.start_publish(f"$me/device/state/{part}", "on", 0, qos=0)
    for _ in range(300):
        device.start_publish("$me/device/events", "part", 0, qos=0, size=100_000)

    def notices(api=fleet.api):
        return {it["kind"]: it["cases"][0]["detail"] for it in api.get("warnings")["notices"]}

    until(lambda: len(notices()) == 2, notices)
    assert '"archive"' in notices()["deliveries_dropped"] and "state/b" in notices()["messages_not_stored"], notices()
    assert "dropped for slow subscribers" in " ".join(fleet.node.run("status", "--strict").split())
    same(notices(fleet.caller(grants=[{"folderId": "elsewhere", "role": "ADMIN"}])), {})


def system_topics(stage):
    """The advice for `$SYS/#` was to add a topic rule."""
    fleet = Fleet(stage)
    for login in ("d1", REGISTRY):
        same(RawClient.connected(fleet.node, login).try_subscribe("$SYS/#"), [False])
    assert all("/readyz" in it["detail"] for it in until_affected(fleet, "subscription_rejected", "d1", REGISTRY))
    for subject in (("device", "why", "d1"), ("registry", "why", REGISTRY)):
        until(lambda it=subject: "/metrics" in fleet.node.attempt(*it).stdout, f"{subject} explains $SYS")
    shared = "$share/backend/$SYS/brokers/+/clients/#"
    client = RawClient.connected(fleet.node, "d2")
    same(client.try_subscribe(shared), [False])
    cases = until_affected(fleet, "subscription_rejected", "d1", "d2", REGISTRY)
    details = {it["entityId"]: it["detail"] for it in cases}
    assert "no $SYS" in details["d2"] and "$lifecycle/+/connected" in details["d2"], details
    until(lambda: "$lifecycle/+/connected" in fleet.node.attempt("device", "why", "d2").stdout, "why explains $share")


def stalls_and_drops(stage):
    settings = {"ROOKERY_LIMITS__IN_FLIGHT_MESSAGES_MAX": "2", "ROOKERY_LIMITS__QUEUE_MESSAGES_MAX": "20"}
    fleet = Fleet(stage, Node(stage, settings=settings).up())
    fleet.change(device_queue={"messages": 5})
    stalled = [fleet.listener("d1", withholds=True, is_kept=True), fleet.listener("d2", withholds=True)]
    fleet.listener("d3", is_kept=True, client_id="sleeper").leave()
    fleet.listener("d4", withholds=True)
    backend = fleet.connect(REGISTRY)
    for device, count in (("d1", 3), ("d2", 3), ("d3", 9), ("d4", 30)):
        backend.publish(*range(count), topic=f"$devices/{device}/commands")
    sleeper, slow = until_affected(fleet, "messages_dropped", "d3", "d4")
    assert "sleeper" in sleeper["subject"] and "full" in sleeper["detail"], sleeper
    assert "slow subscriber" in slow["detail"], slow
    until_affected(fleet, "session_stalled", "d1", "d2")
    for client in stalled:
        for payload in (b"0", b"1", b"2"):
            client.acknowledge(payload)
    until_affected(fleet, "session_stalled")
    fleet.api.call("POST", f"sessions/{sleeper['sessionId']}:delete")
    until_affected(fleet, "messages_dropped", "d4")


def rejected_subscriptions_across_nodes_and_folders(stage):
    nodes = cluster(stage, long_lease=True)
    fleet = Fleet(stage, nodes[0])
    annex = {"id": "annex", "folder": "elsewhere", "passwords": fleet.registry["passwords"], "log": {"off": True}}
    fleet.node.run("apply", "-f", stage.file("annex.yaml", json.dumps({"registries": [annex]})))
    device = fleet.connect("d1", nodes[1], version=5)
    backend = fleet.connect("annex", nodes[2], version=5)
    assert not device.try_subscribe("secret/plans") and not backend.try_subscribe("$devices/nobody/events")
    backend.leave()
    cases = until_affected(fleet, "subscription_rejected", "annex", "d1")
    same({case["entityId"]: case["node"] for case in cases}, {"d1": "n2", "annex": "n3"})
    [own] = cases_of(fleet.api, "subscription_rejected", folderId="default")
    assert "secret/plans" in own["detail"] and "permission" in own["detail"], own

    token = fleet.node.token("--grant", "elsewhere=viewer", "--grant", "default=auditor")
    text = fleet.node.run("status", "--warnings", "--strict", token=token, code=1)
    assert "Rejected subscriptions (1)" in text and "annex" in text and "secret" not in text, text
    same(fleet.node.rest("GET", "/rookery/v1/warnings?folderId=default", token=token)[1]["code"], PERMISSION_DENIED)

    fleet.change(rules=[{"subscribe": ["secret/plans"]}])
    assert device.try_subscribe("secret/plans")
    until_affected(fleet, "subscription_rejected", "annex")
    nodes[2].stop()
    until_serving(nodes[:2])
    assert "n3" in fleet.node.run("status", "--warnings", "--strict", code=1)
    fleet.node.run("status", "--warnings")


def busy_threads(stage):
    """With tiny thresholds, any work in the last three seconds counts as too much."""
    fleet = Fleet(stage, Node(stage, settings={"ROOKERY_TEST_THRESHOLDS": "tiny"}).up())
    # The partitions start with the first queue.
    RawClient.connected(fleet.node, REGISTRY, client_id="archive", is_kept=True).subscribe("$devices/+/state").drop()
    device, seen = RawClient.connected(fleet.node, "d1"), {}

    def notices(api=fleet.api):
        return {it["kind"]: it for it in api.get("warnings").get("notices", [])}

    def has_both_after_a_state():
        device.publish("$me/device/state", ["on"])
        seen.update(notices())
        return seen.keys() >= BUSY_ADVICE.keys()

    until(has_both_after_a_state, lambda: f"both notices in {seen}")
    for kind, advice in BUSY_ADVICE.items():
        [case] = seen[kind]["cases"]
        assert seen[kind]["advice"].startswith(advice), seen[kind]
        assert case["node"] and re.fullmatch(r"busy for \d+% of the last 5 minutes", case["detail"]), case
    text = fleet.node.run("status", "--strict")
    assert "no problems found" in text and BUSY_ADVICE["partitions_busy"] in text, text
    same(notices(fleet.caller(grants=[{"folderId": "default", "role": "ADMIN"}])), {})
    until(lambda: "catalog_busy" not in notices(), "an idle catalog has no notice")
