"""The last report and the threshold in searches, lists, `device why` and rollouts. No case waits for a mark."""

import json

from fleet_calls import Fleet
from stage import same, until

IN_PLANT = ("--registry-name", "plant")


def a_quiet_device_is_found_without_a_threshold(stage):
    """A connected device that had stopped publishing looked healthy in searches and in `device why`."""
    fleet = Fleet(stage)
    viewer = fleet.caller(role="VIEWER")

    def last_report_s(device):
        [count] = viewer.get("devices", where=f'device.id == "{device}"', countBy="last_report_s")["counts"]
        return int(count["value"])

    pump = fleet.connect("d1")
    fleet.connect("d2")
    until(lambda: len(fleet.names(where="last_report_s >= 3")) == 4, "the age counts from the creation")
    # A publish through the API is not a report.
    fleet.report({"interval": 30}, "d2")
    pump.publish(b"4.5", topic="$devices/d1/events")
    reported = until(lambda: fleet.summary("d1").get("lastReportTime"), "the report is recorded")
    assert last_report_s("d1") + 2 <= last_report_s("d2")
    assert not fleet.summary("d2").get("lastReportTime")

    status = viewer.get("devices/d1/status")
    same((status["lastReportTime"], status["silent"], status.get("silentAfterS")), (reported, False, None))
    assert "online since" in status["sentence"] and "last published at" in status["sentence"], status
    assert "LAST REPORT" not in fleet.node.run("device", "find", "pump")
    assert "LAST REPORT" in fleet.node.run("device", "find", "--where", "last_report_s >= 0")


def thresholds_and_disabled_devices(stage):
    fleet = Fleet(stage)
    fleet.registry["devices"][1]["labels"] = {"role": "meter"}
    fleet.registry["devices"][2]["labels"] = {"role": "button"}
    fleet.change(silent_after="2h, role=meter:26h, role=button:never")
    fleet.node.run("device", "disable", "d4")
    same([fleet.summary(it).get("silentAfterS") for it in ("d1", "d2", "d3")], [7200, 93600, None])
    same(fleet.api.get("devices/d2/status")["silentAfterS"], 93600)
    table = fleet.node.run("device", "list", *IN_PLANT, "--status")
    assert all(it in table for it in ("SILENT AFTER", "LAST REPORT", " 2h ", " 26h ")), table

    viewer = fleet.caller(role="VIEWER")
    same([it["id"] for it in viewer.get("devices", where="disabled || silent")["devices"]], ["d4"])
    same(fleet.node.json("status", "--strict")["silent_devices"], 0)
    same(fleet.gauge("devices_silent"), 0)


def bulk_changes_select_by_them(stage):
    fleet = Fleet(stage)
    where = 'last_report_s >= 0 && !silent && !disabled && device.id == "d1"'

    same(fleet.names(where=where), ["pump-1"])
    fleet.node.run("twin", "set", *IN_PLANT, "--where", where, json.dumps({"interval": 30}))
    until(lambda: fleet.twin("d1")["configVersion"], "the patch of d1")
    same(fleet.twin("d3")["configVersion"], 0)
