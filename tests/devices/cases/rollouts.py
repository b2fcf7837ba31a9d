"""Rollouts on one node: waves, failures, sleeping devices, commands, errors and access."""

import json

from fleet_calls import with_quotas
from rest import (
    ALREADY_EXISTS,
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    NOT_FOUND,
    PERMISSION_DENIED,
)
from rollout_calls import IN_PLANT, NO_COUNTS, ROLLOUTS, Pumps, firmware
from stage import same, until
from swarm import PART
from teams import Team

ONE_WAVE = {"waves": ["100%"]}
TOLERANT = ONE_WAVE | {"failures_max": "100%"}
REJECTED = 'has(part("firmware").state.rejected)'

FILE = """\
name: firmware-2-1
registry: plant
where: device.labels.role == "pump"
part: firmware
config: {version: "2.1", size: 1.10}
done_when: part("firmware").state.version == "2.1"
waves: [2, pause, 50%, pause, 100%]
watch: 0s
"""

# The keys after `name` and `registry`, and what the error must contain.
BAD_FILES = [
    ("config: {a: 1}\nwavs: [1]", "bad.yaml:4:1: wavs: unknown key; did you mean waves?"),
    ("config: {a: 1}\nwaves:\n- 5\n- lots\n- 100%", "bad.yaml:6:3: waves[1]: must be", '"lots"'),
    ("config: {a: 1}\nwaves: [5, 50%]", "bad.yaml:4:12: waves[1]: must be 100%", '"50%"'),
    ("config: {a: 1}\ntimeout: soon", "bad.yaml:4:10: timeout: must be", '"soon"'),
    ("config: {a: 1}\nexpires: 366d", "bad.yaml:4:10: expires: must be from 1s to 365d", '"366d"'),
    ("config: {a: 1}\nparallel: 0", "bad.yaml:4:11: parallel: must be from 1", "got 0"),
    ("config: {a: 1}\nfailures_max: 101%", "bad.yaml:4:15: failures_max: must be", '"101%"'),
    ("config: {a: 1}\nkeep_open: maybe", "bad.yaml:4:12: keep_open: must be true or false", '"maybe"'),
    ("config: {a: 1}\nwhere: # online", "bad.yaml:4:1: where: has no value"),
    ("config: {a: 1}\nwhere: role == 1", "bad.yaml:4:8: where:", "unknown variable role", '"role == 1"'),
    ("config: {a: 1}\nwhere: rollout('typo') == ''", "bad.yaml:4:8: where:", 'no rollout "typo"'),
    ("config: {a: 1}\ndone_when: online", "bad.yaml:4:12: done_when: must read a state", '"online"'),
    ("config: {a: 1}\npart: a/#", "bad.yaml:4:7: part:", '"a/#"'),
    ("config: {a: 1}\nimmediate: true\nwaves: [1, 100%]", "bad.yaml:5:8: waves: must be one wave"),
    ("config: {a: 1}\ncommand: {payload: x}", "bad.yaml:4:10: command: cannot be used with config"),
    ("config: 5", "bad.yaml:3:9: config: must be a map", '"5"'),
    ("command: {payload: reboot}", "bad.yaml:3:10: command: needs reply or done_when"),
    ("watch: 1s", "bad.yaml: config: is required"),
    (f"config: {{a: {'x' * 140_000}}}", "bad.yaml"),
]


def waves_and_approval(stage):
    fleet, name = Pumps(stage, 10), "firmware-2-1"
    fleet.swarm.wake(fleet.pumps)
    fleet.patch({"version": "1", "other": True}, "p0009", part=PART)
    start = ("rollout", "start", "-f", stage.file("rollout.yaml", FILE))
    same(fleet.node.json(*start, "--dry-run")["counts"], NO_COUNTS | {"pending": 10})
    same(fleet.node.json("rollout", "list", *IN_PLANT), [])

    started = fleet.node.json(*start)
    same([started["spec"][key] for key in ("config", "timeout")], [{"version": "2.1", "size": 1.1}, "1h"])
    assert "paused (approval)" in fleet.node.run("rollout", "get", name, *IN_PLANT, "--wait", "100s", code=1)
    fleet.until_rollout(name, "paused", "approval", pending=8, succeeded=2)
    same(len(fleet.swarm.given("2.1")), 2)
    same(fleet.node.json(*start)["created_time"], started["created_time"])
    assert "ALREADY_EXISTS" in fleet.node.run("rollout", "start", "-f", fleet.file(name, firmware("3")), code=1)

    fleet.control("resume", name, "--wave", "2")
    same(fleet.until_rollout(name, "paused", "approval", pending=5, succeeded=5)["wave"], 2)
    same(len(fleet.swarm.given("2.1")), 5)
    fleet.control("resume", name, "--wave", "3")
    assert "state: done" in fleet.node.run("rollout", "get", name, *IN_PLANT, "--wait", "100s")
    same([(it["size"], it["counts"]["succeeded"]) for it in fleet.rollout(name)["waves"]], [(2, 2), (3, 3), (5, 5)])
    same([it.configs.count("2.1") for it in fleet.swarm.devices.values()], [1] * 10)
    assert '{"other":true,"size":1.10,"version":"2.1"}' in fleet.api.text("GET", "devices/p0009/twin", part=PART)
    same(fleet.twin("d1", part=PART)["config"], None)
    same([it["device_name"] for it in fleet.control("devices", name, "--status", "succeeded")], fleet.pumps)
    same(fleet.node.run("rollout", "list", *IN_PLANT).count(name), 1)
    fleet.api.refused(FAILED_PRECONDITION, "POST", f"{ROLLOUTS}/{name}:cancel")


def firmware_that_dies_never_passes_the_first_wave(stage):
    fleet = Pumps(stage, 6)
    fleet.swarm.wake(fleet.pumps)
    fleet.start("bad", firmware("dies", waves=[2, "100%"], watch="5s", timeout="10s"))
    fleet.until_rollout("bad", "paused", "failures", pending=4, failed=2)
    same(fleet.records("bad"), dict.fromkeys(fleet.swarm.given("dies"), "silent"))
    assert "rollout bad: 2 of 2 devices failed" in fleet.node.run("status", "--strict", code=1)
    assert "rookery_rollouts_halted 1" in fleet.node.metrics()
    assert "--accept-failures" in fleet.node.run("rollout", "resume", "bad", *IN_PLANT, code=1)
    same(fleet.control("cancel", "bad")["state"], "canceled")
    same((len(fleet.swarm.given("dies")), fleet.api.get("warnings")["warnings"]), (2, []))


def failures_retry_and_rollback(stage):
    fleet = Pumps(stage, 4)
    fleet.swarm.wake(fleet.pumps)
    fleet.swarm.action = lambda _name, version: "rejects" if len(fleet.swarm.given("2")) == 2 else version
    fleet.start("v2", firmware("2", failed_when=REJECTED, parallel=1, failures_max=0, **ONE_WAVE))
    fleet.until_rollout("v2", "paused", "failures", pending=2, succeeded=1, failed=1)
    [good], [bad] = fleet.swarm.running("2"), fleet.names(where='rollout("v2") == "failed"')
    same(fleet.records("v2"), {good: "succeeded", bad: "reported"})
    assert "The device failed in rollout v2 (reported)." in fleet.node.run("device", "why", bad)

    # The config is unchanged, and the stored state still says `rejected`. Neither may stop the retry.
    fleet.swarm.action = lambda _name, version: version
    fleet.start("retry", firmware("2", where='rollout("v2") == "failed"', failed_when=REJECTED))
    fleet.until_rollout("retry", "done", succeeded=1)
    same(fleet.api.get(f"devices/{bad}/status")["rollouts"], [])
    fleet.control("resume", "v2", "--accept-failures")
    fleet.until_rollout("v2", "done", succeeded=3, failed=1)
    assert "1 device failed" in fleet.node.run("rollout", "get", "v2", *IN_PLANT, "--wait", "1s", code=1)

    fleet.start("rollback", firmware("1", where='rollout("v2") != ""'))
    fleet.until_rollout("rollback", "done", succeeded=4)
    same(fleet.swarm.running("1"), fleet.pumps)


def every_reason(stage):
    fleet = Pumps(stage, 6)
    fleet.swarm.action = lambda name, version: version if name == "p0000" else "ignores"
    fleet.swarm.wake(fleet.pumps[:4])
    fleet.report({"version": "2"}, "p0004", PART)
    fleet.publish(f"$devices/p0005/config/{PART}", b"no JSON")
    fleet.connect("p0005").subscribe("$me/device/config/#")
    fleet.start("all", firmware("2", watch="1h", **TOLERANT))
    fleet.until_rollout("all", "running", started=3, watching=1, failed=1, skipped=1)
    same(fleet.twin("p0004", part=PART)["config"], {"version": "2"})
    fleet.report({"version": "1"}, "p0000", PART)
    fleet.delete("p0001")
    fleet.node.run("device", "disable", "p0002")
    fleet.until_rollout("all", "running", started=1, failed=2, skipped=3)
    reasons = ["reverted", "removed", "removed", "started", "unchanged", "error"]
    same(fleet.records("all"), dict(zip(fleet.pumps, reasons, strict=True)))
    fleet.control("cancel", "all")

    fleet.start("late", firmware("3", where='device.id == "p0003"', timeout="1s", **TOLERANT))
    fleet.until_rollout("late", "done", failed=1)
    same(fleet.records("late"), {"p0003": "timeout"})
    wrong = fleet.start("wrong", firmware("4", where='device.id == "p0003" && device.name + 1 == 2'), "--dry-run")
    same((wrong["errors"], wrong["counts"], wrong["error"][:12]), (1, NO_COUNTS, "device p0003"))


def sleepers_neither_fill_a_wave_nor_time_out(stage):
    fleet = Pumps(stage, 4)
    # Connected, but not to the topic of the rollout.
    fleet.connect("p0000").subscribe("$me/device/config")
    fleet.start("v2", firmware("2", waves=[1, "100%"], watch="2s"))
    fleet.swarm.wake(["p0003"])
    fleet.until_rollout("v2", "running", pending=3, succeeded=1)
    same(fleet.twin("p0000", part=PART)["config"], None)
    why = fleet.node.run("device", "why", "p0000")
    assert "Rollout v2 is waiting for the device to subscribe to $me/device/config/firmware." in why, why
    same(fleet.api.get("devices/p0001/status")["rollouts"], [{"name": "v2", "status": "pending", "reason": "offline"}])
    assert "v2" not in fleet.caller(name="viewer", role="VIEWER").text("GET", "devices/p0001/status")
    fleet.control("pause", "v2")
    fleet.swarm.wake(fleet.pumps[:3])
    counted = fleet.rollout("v2")["countedTime"]
    fleet.create("new", labels={"role": "pump"})
    assert fleet.until_rollout("v2", "paused", "operator", pending=4, succeeded=1)["countedTime"] != counted
    same(fleet.swarm.given("2"), ["p0003"])
    fleet.control("resume", "v2")
    fleet.until_rollout("v2", "running", pending=1, succeeded=4)
    fleet.delete(fleet.id_of("new"))
    fleet.until_rollout("v2", "done", succeeded=4)


def a_late_sleeper_is_never_downgraded(stage):
    fleet = Pumps(stage, 2)
    fleet.start("old", firmware("2", where='device.id == "p0000" || has(state.late)', keep_open=True, **ONE_WAVE))
    same(fleet.start("new", firmware("3", **ONE_WAVE))["waiting_for"], ["old"])
    fleet.swarm.wake(fleet.pumps)
    fleet.until_rollout("new", "done", succeeded=2)
    same([it.configs for it in fleet.swarm.devices.values()], [["2", "3"], ["3"]])

    # Both now match the older rollout, but only d1 has not taken the newer one.
    fleet.report({"late": True}, "p0001")
    fleet.report({"late": True}, "d1")
    fleet.until_rollout("old", "running", pending=1, succeeded=1, skipped=1)
    same(fleet.swarm.running("3"), fleet.pumps)


def commands_for_unmodified_firmware(stage):
    fleet = Pumps(stage, 0)
    aliases = {"cmnd/plug/Backlog": "$devices/{id}/commands/backlog", "tele/plug/INFO1": "$devices/{id}/state/info"}
    fleet.registry["devices"][0]["topic_aliases"] = aliases
    fleet.change()
    # A state from before the start proves nothing.
    fleet.report({"Version": "15.1.0"}, "d1", "info")
    plug = fleet.connect(withholds=True).subscribe("cmnd/plug/Backlog")
    command = {"subtopic": "backlog", "payload": "Upgrade 1"}
    done = 'part("info").state.Version.startsWith("15.")'
    fleet.start("ota", {"where": 'device.id == "d1"', "command": command, "done_when": done, "watch": "0s"})
    plug.message(b"Upgrade 1")
    plug.drop()
    fleet.until_command(fleet.commands()[0], status="failed")
    fleet.until_rollout("ota", "running", started=1)
    fleet.connect().publish(json.dumps({"Version": "15.1.0"}).encode(), topic="tele/plug/INFO1")
    fleet.until_rollout("ota", "done", succeeded=1)

    fleet.listener("d2", withholds=True)
    fleet.start("reboot", {"where": 'device.id == "d2"', "command": {"payload": "x", "reply": True}})
    fleet.until_rollout("reboot", "running", started=1)
    fleet.control("cancel", "reboot")
    same([it["status"] for it in fleet.commands("d2")], ["canceled"])


def bad_files_start_nothing(stage):
    fleet = Pumps(stage, 0)
    for keys, *expected in BAD_FILES:
        file = stage.file("bad.yaml", f"name: bad\nregistry: plant\n{keys}\n")
        error = fleet.node.run("rollout", "start", "-f", file, code=1)
        assert all(it in error for it in expected), f"{expected} in {error}"
    for head, expected in (("name: a/b\nregistry: plant", ":1:7: name:"), ("name: a\nregistry: no", ":2:11: registry")):
        file = stage.file("bad.yaml", f"{head}\nconfig: {{a: 1}}\n")
        assert expected in fleet.node.run("rollout", "start", "-f", file, code=1)
    fleet.api.refused(INVALID_ARGUMENT, "POST", ROLLOUTS, {"spec": {"config": [1]}})
    fleet.api.refused(INVALID_ARGUMENT, "POST", ROLLOUTS, {"spec": {"config": {"a": 1}, "wavs": []}})
    same(fleet.api.get(ROLLOUTS)["rollouts"], [])


def roles_folders_and_audit(stage):
    fleet = Pumps(stage, 0)
    team = Team(fleet.node, "north", devices=2)
    spec = {"config": {"a": 1}, "immediate": True}
    fleet.api.call("POST", ROLLOUTS, {"name": "ours", "spec": {"config": {"a": 2}}})
    fleet.api.refused(ALREADY_EXISTS, "POST", ROLLOUTS, {"name": "ours", "spec": spec})
    editor = fleet.caller(name="editor", grants=[{"folderId": "north", "role": "EDITOR"}])
    viewer = fleet.caller(name="viewer", role="VIEWER")
    reads = [("GET", ROLLOUTS + path) for path in ("", "/ours", "/ours/devices")]
    changes = [("POST", f"{ROLLOUTS}/ours:{verb}") for verb in ("pause", "resume", "cancel", "rollback")]
    for request in [*reads, *changes, ("POST", ROLLOUTS, {"spec": spec})]:
        editor.refused(NOT_FOUND, *request)
        viewer.refused(PERMISSION_DENIED, *request)
    viewer.refused(PERMISSION_DENIED, "GET", "devices", where='rollout("ours") == ""')

    # A rollout for all devices stays inside its registry.
    theirs = editor.call("POST", "registries/north/rollouts", {"spec": spec})["name"]
    same(editor.get(f"registries/north/rollouts/{theirs}", waitS=25)["state"], "done")
    same(fleet.names(where="config.a == 1"), team.devices)
    same([it["spec"]["config"] for it in editor.get("registries/north/rollouts")["rollouts"]], [{"a": 1}])
    fleet.api.call("POST", ROLLOUTS, {"name": "only-counted", "spec": spec, "dryRun": True})
    fleet.control("pause", "ours")
    until(lambda: "plant/ours" in fleet.node.run("audit"), "the rollout is in the audit log")
    until(lambda: "RolloutService.Pause" in fleet.node.run("audit", "--format", "json"), "the pause is in the audit log")
    assert "only-counted" not in fleet.node.run("audit", "--reads=false"), "a dry run is recorded like a real start"


def the_quota_pauses(stage):
    # The one distinct previous value of each rollout counts as two records.
    fleet = Pumps(stage, 4, [with_quotas(stage, rollout_records_max=5)])
    fleet.start("first", {"where": 'device.id == "d1"', "config": {"a": 1}, "immediate": True})
    fleet.until_rollout("first", "done", succeeded=1)
    fleet.start("second", firmware("2", immediate=True))
    fleet.until_rollout("second", "paused", "quota", pending=1, succeeded=3)
    assert fleet.until_rollout("first", "done", succeeded=1)["archived"]
    fleet.api.refused(FAILED_PRECONDITION, "GET", f"{ROLLOUTS}/first/devices")
    same([it["name"] for it in fleet.api.get(ROLLOUTS)["rollouts"]], ["second"])
    same([it["kind"] for it in fleet.api.get("warnings")["warnings"]], ["rollout_paused"])
    fleet.node.environment["ROOKERY_QUOTAS__ROLLOUT_RECORDS_MAX"] = "6"
    fleet.restart()
    fleet.control("resume", "second")
    fleet.until_rollout("second", "done", succeeded=4)


def restart_and_restore(stage):
    fleet = Pumps(stage, 4)
    fleet.swarm.wake(fleet.pumps[:1])
    fleet.start("v2", firmware("2"))
    fleet.until_rollout("v2", "running", pending=3, succeeded=1)
    fleet.restart()
    fleet.swarm.wake(fleet.pumps[1:2])
    fleet.until_rollout("v2", "running", pending=2, succeeded=2)

    fleet.restore()
    fleet.swarm.nodes = [fleet.node]
    fleet.swarm.wake(fleet.pumps[2:])
    fleet.until_rollout("v2", "paused", "restored", pending=2, succeeded=2)
    same(fleet.swarm.given("2"), fleet.pumps[:2])
    fleet.control("resume", "v2", "--restored")
    fleet.until_rollout("v2", "done", succeeded=4)
