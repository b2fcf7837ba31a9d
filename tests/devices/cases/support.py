"""The roles `support` and `audit-reader`, audited reads, private replies, safe calls, and their metrics."""

import re
import signal
from concurrent.futures import ThreadPoolExecutor

from fleet_calls import Fleet, path_of
from format_10 import HOLD_FORMAT
from nodes import Node, cluster, until_serving
from plant import REGISTRY
from queue_calls import EVENTS
from receiver import Receiver
from rest import (
    ALREADY_EXISTS,
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    PERMISSION_DENIED,
    Api,
    encoded,
)
from stage import same, until

from cases.applications import Homes
from cases.calls import CALL, REPLIES, answering, call

COMMANDS, SETTINGS = "devices/d1/commands", f"spaces/{REGISTRY}/settings"
ALLOWED = ["defrost", "diag/#"]
NO_KEY = {"idempotency-key": ""}


def in_folder(role, folder="default"):
    return {"grants": [{"folderId": folder, "role": role}]}


def records(api, count, **query):
    """Waits until the log has at least `count` matching records, and returns all of them, oldest first."""

    def found():
        return api.get("auditRecords", limit=1000, **query).get("records", [])[::-1]

    until(lambda: len(found()) >= count, lambda: f"{count} records, not {found()}")
    return found()


def calls_by_outcome(node):
    found = re.findall(r'^rookery_calls_total\{outcome="(.+)"\} (\d+)', node.metrics(), re.MULTILINE)
    return {outcome: int(count) for outcome, count in found}


def only_the_allowed_commands(stage):
    fleet = Fleet(stage)
    answering(fleet.listener())
    desks = [fleet.caller(role="SUPPORT"), fleet.caller(**in_folder("SUPPORT"))]
    assert "support_commands" in desks[0].refused(PERMISSION_DENIED, "POST", CALL, {"subtopic": "defrost"})
    fleet.node.run("registry", "update", "plant", "--support-commands", "defrost, diag/#")
    # A stronger role in another folder, or another registry's list, allows nothing more.
    fleet.node.run("registry", "create", "annex", "--folder-id", "other", "--support-commands", "#")
    desks.append(fleet.caller(grants=in_folder("SUPPORT")["grants"] + in_folder("ADMIN", "other")["grants"]))
    reset, keyed = fleet.send(b"", "d2", subtopic="reset"), fleet.send(b"", "d2", subtopic="defrost", key="k")
    for desk in desks:
        same([call(desk, "1", subtopic=it) for it in ("defrost", "diag", "diag/fan/1")], ["succeeded"] * 3)
        own = desk.call("POST", "devices/d2/commands", {"subtopic": "defrost"})
        same(desk.call("POST", f"{path_of(own)}:cancel")["status"], "canceled")
        before = fleet.commands(), fleet.commands("d2")
        for path in (CALL, f"registries/{REGISTRY}/devices/pump-1/commands:call", COMMANDS):
            for subtopic in ("", "reset", "defrost/all", "diagnose"):
                assert "role operator" in desk.refused(PERMISSION_DENIED, "POST", path, {"subtopic": subtopic})
        desk.refused(PERMISSION_DENIED, "POST", "devices/d2/commands", {"subtopic": "defrost", "key": "k"})
        for command in (reset, keyed):
            desk.refused(PERMISSION_DENIED, "POST", f"{path_of(command)}:cancel")
        desk.refused(PERMISSION_DENIED, "PATCH", "devices/d1/twin", {"config": {"on": True}})
        desk.refused(PERMISSION_DENIED, "PATCH", SETTINGS, {"supportCommands": {"filters": ["#"]}})
        same((fleet.commands(), fleet.commands("d2")), before)
    fleet.caller(role="READER").refused(PERMISSION_DENIED, "POST", CALL, {"subtopic": "defrost"})
    same(call(fleet.caller(role="OPERATOR"), "1", subtopic="reset"), "succeeded")

    token = fleet.node.token("--grant", "default=support")
    same(fleet.node.json("command", "call", "pump-1", "--subtopic", "diag", "-m", "1", token=token)["outcome"], "answered")
    fleet.node.run("registry", "update", "plant", "--support-commands", "")
    assert "support_commands" in fleet.node.run("command", "call", "pump-1", "--subtopic", "diag", token=token, code=1)


def the_setting_and_the_roles_are_stored(stage):
    fleet = Fleet(stage)
    fleet.registry["support_commands"] = ALLOWED
    assert '[] -> ["defrost", "diag/#"]' in fleet.node.run("apply", "-f", fleet.fleet(), "--dry-run", code=3)
    file = fleet.fleet()
    fleet.node.run("apply", "-f", file)
    same(fleet.node.json("registry", "get", "plant")["support_commands"], ALLOWED)
    exported = stage.file("exported.yaml", fleet.node.attempt("export").stdout)
    assert "diag/#" in exported.read_text()
    fleet.node.run("apply", "-f", exported, "--dry-run")
    for filters in (["a#"], [""], ["$devices/+/commands/a"]):
        assert "support" in fleet.api.refused(INVALID_ARGUMENT, "PATCH", SETTINGS, {"supportCommands": {"filters": filters}})
    wrong = stage.file("wrong.yaml", "registries:\n  - name: plant\n    support_commands: ['#/a']\n")
    assert "wrong.yaml:3:" in fleet.node.run("apply", "-f", wrong, code=1)
    fleet.node.run("broker", "create", "hub", "--id", "hub")
    fleet.api.refused(INVALID_ARGUMENT, "PATCH", "spaces/hub/settings", {"supportCommands": {"filters": ALLOWED}})

    tokens = {role: fleet.api.call("POST", "tokens", {"role": role})["secret"] for role in ("SUPPORT", "AUDIT_READER")}
    for reopen in (fleet.restart, fleet.restore):
        reopen()
        same(fleet.api.get(SETTINGS)["supportCommands"]["filters"], ALLOWED)
        same([Api(fleet.node, it).get("caller")["token"]["role"] for it in tokens.values()], list(tokens))
    del fleet.registry["support_commands"]
    file.write_text(fleet.fleet().read_text())
    fleet.node.run("apply", "-f", file, "--prune")
    same(fleet.api.get(SETTINGS)["supportCommands"]["filters"], [])


def format_11_is_held(stage):
    fleet = Fleet(stage, Node(stage, settings={HOLD_FORMAT: "11"}).up())
    node, api = fleet.node, fleet.api
    sso = {"clientId": "console", "roles": [{"require": {"groups": "desk"}, "grants": {"default": "support"}}]}
    changes = [
        ("POST", "tokens", {"role": "SUPPORT"}),
        ("POST", "tokens", in_folder("AUDIT_READER")),
        ("PUT", "issuers/company", {"url": Receiver(stage, lambda _: 404).url, "sso": sso}),
        ("PATCH", SETTINGS, {"supportCommands": {"filters": ALLOWED}}),
    ]
    for change in changes:
        assert "format 12" in api.refused(FAILED_PRECONDITION, *change)

    answering(fleet.listener())
    same(call(api, "1", "first"), "succeeded")
    api.refused(ALREADY_EXISTS, "POST", CALL, {"payload": encoded(b"2")}, {"idempotency-key": "first"})
    same(api.get("warnings").get("notices", []), [])
    backend = fleet.caller(name="rentals", role="OPERATOR")
    same(backend.call("POST", CALL, {"payload": encoded(b"1")}, NO_KEY)["outcome"], "answered")
    [notice] = api.get("warnings")["notices"]
    same((notice["kind"], len(notice["cases"])), ("calls_without_key", 1))
    assert "rentals" in node.run("status")

    del node.environment[HOLD_FORMAT]
    fleet.restart()
    for change in changes:
        api.call(*change)
    backend.refused(INVALID_ARGUMENT, "POST", CALL, {}, NO_KEY)
    same(call(api, "1", "first"), "succeeded")


def a_key_belongs_to_one_request(stage):
    """Retrying clients unlocked a door four times, and "lock" with the key of an "unlock" succeeded unsent."""
    fleet = Fleet(stage)
    api, device = fleet.api, fleet.listener()
    assert "is required" in api.refused(INVALID_ARGUMENT, "POST", CALL, {"payload": encoded(b"never")}, NO_KEY)
    # A finished command keeps only the first KiB.
    payload, key = b"x" * 2000, {"idempotency-key": "rental-17"}
    others = [{"payload": encoded(it)} for it in (payload[:-1] + b"y", payload[:1024], b"")] + [{"subtopic": "b"}]
    requests = [
        (CALL, {"noReply": True}, [{"noReply": False}], {"timeoutS": 20}),
        (COMMANDS, {}, [{"expectReply": True}, {"key": "k"}, {"maxAttempts": 1}], {"expiresInS": 60}),
    ]

    def check():
        for path, own, further, deadline in requests:
            body = {"payload": encoded(payload), "subtopic": "a"} | own
            first = fleet.until_command(fleet.api.call("POST", path, body, key), done=True)
            same(fleet.api.call("POST", path, body | deadline, key)["id"], first["id"])
            for other in others + further:
                assert first["id"] in fleet.api.refused(ALREADY_EXISTS, "POST", path, body | other, key)
        same(len(fleet.commands()), 2)

    check()
    same(device.payloads(), [payload] * 2)
    fleet.restore()
    check()


def finished_calls_have_an_outcome(stage):
    """A call that the device had received was listed as expired or canceled."""
    fleet = Fleet(stage)
    api, backend = fleet.api, fleet.connect(REGISTRY).subscribe("$lifecycle/+/command")
    same(calls_by_outcome(fleet.node), {"answered": 0, "not-sent": 0, "unknown": 0})
    call(api, "offline")
    device = answering(fleet.listener())
    for payload in ("1", "-1", "1"):
        call(api, payload, key=payload)
    call(api, "unanswered", timeoutS=1)
    with ThreadPoolExecutor() as threads:
        canceled = threads.submit(call, Api(fleet.node), "canceled", timeoutS=25)
        device.message(b"canceled")
        same(fleet.commands()[0]["outcome"], "")
        same(fleet.cancel(fleet.commands()[0])["outcome"], "unknown")
        canceled.result()
    fleet.until_command(fleet.send(b"stored"), done=True)

    same([it["outcome"] for it in fleet.commands()], ["", "unknown", "unknown", "answered", "answered", "not-sent"])
    listed = re.findall(r"[0-9a-f]{16}\W+([a-z-]+)", fleet.node.run("command", "list", "pump-1"))
    same(listed, ["delivered", "unknown", "unknown", "failed", "succeeded", "not-sent"])
    same(calls_by_outcome(fleet.node), {"answered": 2, "not-sent": 1, "unknown": 2})
    until(lambda: len(backend.received) == 6, backend.heard)
    same([b'"outcome":"unknown"' in it for it in backend.payloads()], [False, False, False, True, True, False])


def replies_and_keys_across_an_election(stage):
    """An owner's app received the replies to support's calls, live and from its queue."""
    nodes = cluster(stage, long_lease=True)
    leader = nodes[0].json("cluster", "status")["leader"]
    first, *others = sorted(nodes, key=lambda node: node.name != leader)
    wildcards = ["$devices/[owner={name}]/events/#", "$lifecycle/[owner={name}]/+"]
    named = ["$devices/+/events/replies/#", "$lifecycle/+/command"]
    rules = [{"devices": {"type": "user"}, "subscribe": wildcards}, {"devices": {"type": "service"}, "subscribe": named}]
    homes = Homes(stage, others[0], rules, support_commands=ALLOWED)
    desk, filters = homes.api.call("POST", "tokens", in_folder("SUPPORT"))["secret"], ("$devices/#", "$lifecycle/+/+")

    def app(login, client_id, node):
        return homes.connect(login, node, client_id=client_id, is_kept=True)

    def converse(node, key):
        lock = answering(homes.listener(node=others[1]))
        same(call(Api(node, desk), "4", key, subtopic="diag", timeoutS=25), "succeeded")
        lock.publish(key.encode(), topic=f"{EVENTS}/door")
        lock.leave()

    def replies(client):
        return [it for it, _ in client.heard() if "/replies/" in it or it.endswith("/command")]

    for login in ("alice", "grafana"):
        app(login, "queued", others[0]).subscribe(*filters).leave()
    live = homes.connect("alice", others[1]).subscribe(*filters)
    converse(first, "before")
    live.message(b"before")
    first.process.send_signal(signal.SIGKILL)
    until_serving(others)
    survivor, key = Api(others[0], desk), {"idempotency-key": "before"}
    same(call(survivor, "4", "before", subtopic="diag"), "succeeded")
    survivor.refused(ALREADY_EXISTS, "POST", CALL, {"payload": encoded(b"5"), "subtopic": "diag"}, key)
    survivor.refused(PERMISSION_DENIED, "POST", CALL, {"subtopic": "reset"})
    converse(others[0], "after")

    owner, archive = (app(login, "queued", others[1]) for login in ("alice", "grafana"))
    until(lambda: len(set(replies(archive))) == 3, archive.heard)
    owner.message(b"after")
    until(lambda: any(it.endswith("/disconnected") for it, _ in owner.heard()), owner.heard)
    same(replies(live) + replies(owner), [])
    assert not owner.try_subscribe("$lifecycle/d1/command")
    assert not owner.try_subscribe(f"{REPLIES.replace('$me/device', '$devices/d1')}/{homes.commands()[0]['id']}")


def reads_are_merged_and_kept_apart(stage):
    """Reading twins, commands and dead letters left no record."""
    fleet = Fleet(stage)
    api, reader = fleet.api, fleet.caller(name="poller", role="READER")
    command = fleet.send(b"stop", subtopic="motor")
    for _ in range(5):
        reader.get("devices/d1/twin")
        reader.get("devices", where="online")
    # More than the limit of a token's denials.
    others = [fleet.send(b"", f"d{2 + number % 3}") for number in range(110)]
    for other in others:
        reader.get(path_of(other))
    reader.get("devices/d2/twin")
    reader.refused(PERMISSION_DENIED, "POST", CALL, {"subtopic": "reset"})
    found = records(api, 113, subjectId="poller")
    same([it["resourceName"] for it in found if "Twin" in it["eventType"]], ["pump-1", "pump-2"])
    same([it["detail"] for it in found if "Command" in it["eventType"]][:-1], [f"command_id={it['id']}" for it in others])
    same((len(found), {it["folderId"] for it in found}), (113, {"default"}))

    [denied] = fleet.node.json("audit", "--subject", "poller ", "--reads=false")
    same((denied["code"], denied["read"], denied["detail"]), (PERMISSION_DENIED, False, "subtopic=reset"))
    fleet.cancel(command)
    changes = records(api, 2, resourceId=" pump-1 ", eventType="CommandService", subjectId=api.get("caller")["token"]["id"])
    same([it["detail"] for it in changes], [f"command_id={command['id']} subtopic=motor"] * 2)
    assert "TwinService" not in (fleet.node.data / "audit/0000000001.log").read_text()
    fleet.restart()
    same(len(records(api, 113, subjectId="poller")), 113)


def an_audit_reader_sees_its_folders(stage):
    fleet = Fleet(stage)
    node, api = fleet.node, fleet.api
    node.run("registry", "create", "annex", "--id", "annex", "--folder-id", "other")
    node.run("device", "create", "hidden", "--id", "x1", "--registry-id", "annex", "--folder-id", "other")
    # The record of a request that names two folders belongs to the folder of its resource.
    editor = fleet.caller(**in_folder("EDITOR"))
    editor.attempt("POST", CALL.replace("d1", "x1"), {"registryId": REGISTRY})
    fleet.caller(name="searcher", role="READER").get("devices", where="has(config.pin)")
    records(api, 2, subjectId="searcher")

    everything, own = fleet.caller(role="AUDIT_READER"), fleet.caller(**in_folder("AUDIT_READER"))
    same({it["folderId"] for it in records(everything, 1)}, {"", "default", "other"})
    same({it["folderId"] for it in records(everything, 1, folderIds="other")}, {"other"})
    paged = [it for page in own.pages("auditRecords", "records", limit=2) for it in page]
    same(paged[::-1], [it for it in records(api, 1) if it["folderId"] == "default"])
    same([it["read"] for it in paged if it["subjectName"] == "searcher"], [True])
    assert "hidden" not in str(paged)
    same(own.get("auditRecords", resourceId="hidden").get("records", []), [])
    own.refused(PERMISSION_DENIED, "GET", "auditRecords", folderIds="other")
    for reader in (everything, own):
        reader.refused(PERMISSION_DENIED, "GET", "devices/d1/status")
    for rights in ({"role": "AUDITOR"}, {"role": "EDITOR"}, in_folder("ADMIN")):
        assert "audit-reader" in fleet.caller(**rights).refused(PERMISSION_DENIED, "GET", "auditRecords")
    assert "CreateDevice" in node.run("audit", token=node.token("--grant", "default=audit-reader"))


def every_path_has_latency_samples(stage):
    """The histogram had no samples of queued or stored messages, or of a topic with an output."""
    fleet = Fleet(stage)
    fleet.apply(out=Receiver(stage).output(topics=[f"{EVENTS}/output"]))
    device = fleet.connect("d1")
    paths = [
        (f"{EVENTS}/output", "", False),
        (f"{EVENTS}/session", "", True),
        (f"{EVENTS}/shared", "$share/workers/", True),
        ("$devices/d1/state", "", False),
    ]
    for topic, prefix, is_kept in paths:
        backend = fleet.connect(REGISTRY, is_kept=is_kept).subscribe(prefix + topic)
        before = fleet.node.metric("delivery_seconds_count")
        device.publish(*range(200), topic=topic)
        backend.message(b"199")
        until(lambda before=before: fleet.node.metric("delivery_seconds_count") > before, f"a sample of {topic}")
        backend.leave()
