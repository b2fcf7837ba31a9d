"""The registry setting `silent_after` in the API, in storage and during an upgrade."""

from fleet_calls import HOLD_FORMAT, Fleet
from nodes import Node
from plant import REGISTRY
from rest import FAILED_PRECONDITION, INVALID_ARGUMENT
from stage import same

SETTINGS = f"spaces/{REGISTRY}/settings"
THRESHOLDS = "2h, role=meter:26h"


def stored(fleet):
    return fleet.api.get(SETTINGS)["silentAfter"]


def through_the_api(stage):
    fleet = Fleet(stage)
    same(stored(fleet), "never")
    same(fleet.api.call("PATCH", SETTINGS, {"silentAfter": "role=meter:26h,120m"})["silentAfter"], THRESHOLDS)
    same(fleet.api.call("PATCH", SETTINGS, {"mailboxS": 60})["silentAfter"], THRESHOLDS)
    for text, cause in (("", "empty entries"), ("366d", "10s to 365d"), ("1h,2h", "at most one entry")):
        assert cause in fleet.api.refused(INVALID_ARGUMENT, "PATCH", SETTINGS, {"silentAfter": text})
    same(stored(fleet), THRESHOLDS)
    same(fleet.api.call("PATCH", SETTINGS, {"silentAfter": "never"})["silentAfter"], "never")

    fleet.node.run("broker", "create", "hub", "--id", "hub")
    message = fleet.api.refused(INVALID_ARGUMENT, "PATCH", "spaces/hub/settings", {"silentAfter": "2h"})
    assert "only to registries" in message, message
    assert "silentAfter" not in fleet.api.get("spaces/hub/settings")


def restart_and_restore(stage):
    fleet = Fleet(stage)
    fleet.change(silent_after=THRESHOLDS)
    fleet.restart()
    same(stored(fleet), THRESHOLDS)
    fleet.restore()
    same(stored(fleet), THRESHOLDS)


def before_format_7(stage):
    """A node of release 0.6 would ignore the setting. Turning it off needs no new format."""
    fleet = Fleet(stage, Node(stage, settings={HOLD_FORMAT: "6"}).up())
    node = fleet.node
    fleet.change(silent_after="never")
    node.run("registry", "update", "plant", "--silent-after", "never")
    assert "format 7" in fleet.api.refused(FAILED_PRECONDITION, "PATCH", SETTINGS, {"silentAfter": "2h"})
    assert "format 7" in node.run("registry", "create", "new", "--silent-after", "2h", code=1)
    same([it["name"] for it in node.json("registry", "list")], ["plant"])
    fleet.registry["silent_after"] = THRESHOLDS
    assert "format 7" in node.run("apply", "-f", fleet.fleet(), code=1)
    same(stored(fleet), "never")

    fleet.switch_format(7)
    fleet.change()
    same(stored(fleet), THRESHOLDS)


def the_previous_cli_keeps_the_setting(stage):
    fleet = Fleet(stage)
    fleet.change(silent_after=THRESHOLDS)
    exported = stage.file("exported.yaml", fleet.previous_cli("export"))
    changes = ("--description", "changed", "--session-expiry", "1h", "--mailbox", "1h")
    fleet.previous_cli("registry", "update", "plant", *changes)
    same((fleet.api.get(SETTINGS)["mailboxS"], stored(fleet)), (3600, THRESHOLDS))
    fleet.previous_cli("apply", "-f", exported, "--prune")
    same(stored(fleet), THRESHOLDS)
    # This file changes the registry, so the server stores it again.
    del fleet.registry["silent_after"]
    fleet.registry["mailbox"] = "2h"
    fleet.previous_cli("apply", "-f", fleet.fleet(), "--prune")
    same((fleet.api.get(SETTINGS)["mailboxS"], stored(fleet)), (7200, THRESHOLDS))
