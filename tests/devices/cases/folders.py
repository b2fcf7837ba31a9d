"""Roles, and that a token of one folder learns nothing of another."""

import json

from certificates import Certificate, authority
from fleet_calls import AUTHORITIES, Fleet, path_of
from peers import answered
from plant import REGISTRY
from rest import NOT_FOUND, OK, PERMISSION_DENIED, YANDEX
from stage import same, until

from cases.search import counts

HIDDEN = (PERMISSION_DENIED, NOT_FOUND)


def two_folders(stage):
    """The plant is in the default folder. Returns also an administrator of another, which has the device `own`."""
    fleet, own = Fleet(stage), Certificate(stage, "own")
    device = {"id": "own", "name": "own", "labels": {"hall": "east"}, "certificates": [{"pem": own.pem}]}
    annex = {"registries": [{"id": "annex", "folder": "elsewhere", "devices": [device]}]}
    fleet.node.run("apply", "-f", stage.file("annex.yaml", json.dumps(annex)))
    return fleet, fleet.caller(grants=[{"folderId": "elsewhere", "role": "ADMIN"}])


def contents_of(command):
    """The calls that editors may make, and viewers may not."""
    device = command["deviceId"]
    return [
        ("GET", f"devices/{device}/twin"),
        ("PATCH", f"devices/{device}/twin", {"config": {"a": 1}}),
        ("POST", f"devices/{device}/twin:resend", {}),
        ("POST", f"devices/{device}/commands", {}),
        ("GET", f"devices/{device}/commands"),
        ("GET", path_of(command)),
        ("POST", f"{path_of(command)}:cancel"),
        ("POST", f"devices/{device}:disable", {}),
        ("POST", f"devices/{device}:enable", {}),
    ]


def twins_and_commands(stage):
    fleet, stranger = two_folders(stage)
    command, viewer = fleet.send(b"secret"), fleet.caller(role="VIEWER")
    for call in contents_of(command):
        stranger.refused(HIDDEN, *call)
        viewer.refused(PERMISSION_DENIED, *call)
    stranger.refused(HIDDEN, "GET", f"devices/own/commands/{command['id']}")
    stranger.refused(HIDDEN, "POST", f"devices/own/commands/{command['id']}:cancel")
    for space in (REGISTRY, "annex"):
        view = {"spaceId": space, "deviceId": "d1", "filter": "$devices/d1/commands"}
        answer = stranger.open("GET", "messages:follow", **view)
        assert answer.status in (400, 403, 404), (space, answer.status)
        answer.read()
    same((fleet.commands(), fleet.twin()["config"]), ([command], None))
    for call in contents_of(fleet.send(b"mine", "own")):
        stranger.call(*call)


def authorities_and_certificates(stage):
    fleet, stranger = two_folders(stage)
    ca = authority(stage)
    fleet.trust(ca, admit="any")
    fleet.connect(ca.issue("meter-1"))
    answered(fleet.node, ca.issue("pump-1"))
    fleet.delete("d2")
    stranger.refused(HIDDEN, "GET", AUTHORITIES)
    stranger.refused(HIDDEN, "DELETE", f"{AUTHORITIES}/factory")
    stranger.refused(HIDDEN, "POST", f"{AUTHORITIES}:unblock", {"name": "pump-2"})
    same(stranger.get("registries/annex/authorities").get("authorities", []), [])
    for query in ({}, {"endsWithinS": 10**9}, {"spaceId": "annex"}):
        answer = stranger.get("certificates", **query)
        same(([it["entityId"] for it in answer["certificates"]], int(answer["total"])), (["own"], 1))
    meter = fleet.id_of("meter-1")
    for query in ({"spaceId": REGISTRY}, {"entityId": meter}, {"spaceId": "annex", "entityId": meter}):
        code, text = stranger.attempt("GET", "certificates", **query)
        assert code in HIDDEN or (code == OK and not int(json.loads(text).get("total", 0))), text
        assert "meter-1" not in text, text
    until(lambda: "pump-1" in fleet.api.text("GET", "refusedClients"), "the refusal is listed")
    assert "pump-1" not in stranger.attempt("GET", "refusedClients")[1]


def search_and_counts(stage):
    fleet, stranger = two_folders(stage)
    fleet.report({"firmware": "secret"})
    fleet.report({"firmware": "7"}, "own")
    for where in ("true", "int(state.firmware) > 0"):
        answer = stranger.get("devices", where=where)
        same(([it["id"] for it in answer["devices"]], int(answer["total"])), (["own"], 1))
        same((int(answer.get("errors", 0)), answer.get("error", "")), (0, ""))
    for expression, value in (("state.firmware", "7"), ("device.labels.hall", "east"), ("online", "false")):
        answer = stranger.get("devices", countBy=expression)
        same((counts(answer), int(answer.get("others", 0))), ([(value, 1)], 0))
        assert int(answer.get("total", 0)) <= 1, answer
    code, text = stranger.attempt("GET", "devices", registryId=REGISTRY, countBy="state.firmware")
    assert code in HIDDEN or (code == OK and not counts(json.loads(text))), text
    # An editor of one folder who views all does not read the twins of the others.
    mixed = fleet.caller(role="VIEWER", grants=[{"folderId": "elsewhere", "role": "EDITOR"}])
    assert "secret" not in mixed.attempt("GET", "devices", countBy="state.firmware")[1]
    assert "pump-1" not in mixed.attempt("GET", "devices", where='state.firmware == "secret"')[1]
    same(counts(mixed.get("devices", registryId="annex", countBy="state.firmware")), [("7", 1)])


def history(stage):
    fleet, stranger = two_folders(stage)
    fleet.connect().publish(b"1", b"2")

    def most(api, figure, **query):
        return max((it.get(figure, 0) for it in api.get("history", **query).get("points", [])), default=0)

    until(lambda: most(fleet.api, "devicesOnline") and most(stranger, "devices", spaceId="annex"), "the first points")
    stranger.refused(HIDDEN, "GET", "history", spaceId=REGISTRY)
    for query in ({}, {"spaceId": "annex"}, {"range": "WEEK"}):
        assert most(stranger, "devices", **query) <= 1, query
        same([most(stranger, it, **query) for it in ("devicesOnline", "messagesPerSecond")], [0, 0])


def reused_id(stage):
    """A device with the ID of a deleted one showed the log, refusals and operations of the other folder."""
    fleet, stranger = two_folders(stage)
    assert not fleet.connect(client_id="prototype", version=5).try_subscribe("prototype/plans")
    fleet.api.call("POST", "devices/d1:disable", {})
    answered(fleet.node, "d1")
    operations = f"{YANDEX}/devices/d1/operations"
    created = fleet.api.get(operations)["operations"][0]
    fleet.delete("d1")
    annex = {"id": "annex", "folder": "elsewhere", "devices": [{"id": "d1", "passwords": fleet.registry["passwords"]}]}
    fleet.node.run("apply", "-f", stage.file("reused.yaml", json.dumps({"registries": [annex]})))

    same(stranger.get("connectionLogs/d1")["records"], [])
    stranger.refused(HIDDEN, "GET", "connectionLogs/d1", folderId="default")
    same(stranger.get("devices/d1/status")["evidence"], [])
    same(stranger.get("warnings")["warnings"], [])
    [own] = stranger.get(operations)["operations"]
    stranger.get(f"/operations/{own['id']}")
    stranger.refused(HIDDEN, "GET", f"/operations/{created['id']}")
    fleet.connect(client_id="successor")
    until(lambda: "successor" in stranger.text("GET", "connectionLogs/d1"), "the new owner sees its own log")
    assert "prototype" in fleet.api.text("GET", "connectionLogs/d1")
    assert created in fleet.api.get(operations)["operations"]
