"""The registry setting `silent_after` in the API, in storage and during an upgrade."""

from fleet_calls import Fleet
from plant import REGISTRY
from rest import INVALID_ARGUMENT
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
    fleet.registry["device_queue"] = {"messages": 7}
    fleet.previous_cli("apply", "-f", fleet.fleet(), "--prune")
    same((fleet.node.json("registry", "get", "plant")["device_queue"], stored(fleet)), ({"messages": 7}, THRESHOLDS))
