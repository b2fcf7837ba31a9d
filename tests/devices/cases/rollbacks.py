"""`rollout rollback`, and the pauses that a plain `resume` must not end. ROOKERY_DEVICES_SEED repeats a random run."""

import json
import os
import random
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from fleet_calls import with_quotas
from nodes import Node, cluster, until_serving, until_whole
from rest import FAILED_PRECONDITION, INVALID_ARGUMENT, Api
from rollout_calls import IN_PLANT, PUMPS, ROLLOUTS, Pumps, firmware
from stage import same, until
from swarm import PART

HOLD = "ROOKERY_CLUSTER__HOLD_FORMAT"


def configs(fleet):
    return [fleet.twin(it, part=PART)["config"] for it in fleet.pumps]


def restores(rollback):
    return [(it["config"], it["devices"]) for it in rollback["restores"]]


def a_running_rollout_and_its_continuation(stage):
    # The rollback was done while the original kept running, and gave the bad config to devices that woke later.
    fleet = Pumps(stage, 7)
    online, asleep, disabled, fixed, continued, late, unconfigured = fleet.pumps
    fleet.bulk("twin", "set", "--part", PART, '{"version": "1"}', where=f'{PUMPS} && device.id != "{unconfigured}"')
    fleet.patch({"version": "0.9", "site": "riga"}, asleep, part=PART)
    fleet.swarm.wake([online, asleep, disabled, fixed])
    fleet.start("bad", firmware("2", waves=["100%"]))
    fleet.until_rollout("bad", "running", pending=3, succeeded=4)
    fleet.control("cancel", "bad")
    fleet.start("bad-rest", firmware("2", where=f'{PUMPS} && rollout("bad") == ""', waves=["100%"]))
    fleet.swarm.wake([continued, unconfigured])
    fleet.until_rollout("bad-rest", "running", pending=1, succeeded=2)
    fleet.start("reboot", {"where": 'rollout("bad") == "failed"', "command": {"payload": "x"}, "waves": ["100%"], "keep_open": True})
    fleet.swarm.put_to_sleep([asleep])
    fleet.node.run("device", "disable", disabled)
    fleet.patch({"version": "3"}, fixed, part=PART)
    fleet.patch({"interval": 5}, online, part=PART)
    fleet.restart()

    plan = fleet.control("rollback", "bad-rest", "--dry-run")
    expected = [({"version": "1"}, 3), ({"version": "0.9"}, 1), ({"version": None}, 1)]
    same((plan["name"], plan["family"], plan["uncovered"]), ("bad-rollback", ["bad", "bad-rest"], ["reboot"]))
    same((restores(plan), plan["overridden_by"]), (expected, [{"name": "", "devices": 1, "partly": 0}]))
    same((fleet.rollout("bad-rest")["state"], fleet.rollout("bad")["rolledBackBy"]), ("running", ""))
    until(lambda: "RolloutService.Rollback" in fleet.node.run("audit", "--format", "json"), "the preview is audited")
    assert "RolloutService.Rollback" not in fleet.node.run("audit", "--reads=false", "--format", "json")

    printed = fleet.node.run("rollout", "rollback", "bad", *IN_PLANT)
    assert all(it in printed for it in ("state: done", "0.9", "version", "null", "linked rollout reboot")), printed
    same(fleet.records("bad-rollback"), dict.fromkeys(set(fleet.pumps) - {late}, "succeeded") | {fixed: "overridden"})
    same([fleet.rollout("bad-rest")[key] for key in ("state", "rolledBackBy")], ["canceled", "bad-rollback"])
    same(fleet.rollout("reboot")["state"], "running")
    fleet.node.run("device", "enable", disabled)
    fleet.swarm.wake([asleep, late])
    until(lambda: fleet.swarm.running("0.9") == [asleep] and fleet.swarm.devices[late].configs, "the sleepers")
    until(lambda: fleet.swarm.running("1") == [online, disabled, continued, late], "the old version runs")
    same(fleet.swarm.devices[late].configs, ["1"])
    old = {"version": "1"}
    restored = [old | {"interval": 5}, {"version": "0.9", "site": "riga"}, old, {"version": "3"}, old, old, {}]
    same(configs(fleet), restored)

    repeated = fleet.api.call("POST", f"{ROLLOUTS}/bad-rest:rollback", {})
    same((repeated["name"], repeated["state"], restores(repeated)), ("bad-rollback", "done", expected))
    assert "is a rollback" in fleet.node.run("rollout", "rollback", "bad-rollback", *IN_PLANT, code=1)
    fleet.api.refused(FAILED_PRECONDITION, "POST", f"{ROLLOUTS}/reboot:rollback", {})
    fleet.api.refused(FAILED_PRECONDITION, "POST", f"{ROLLOUTS}/bad:rollback", {"config": {"version": "0"}})
    for config in ({}, [1]):
        fleet.api.refused(INVALID_ARGUMENT, "POST", f"{ROLLOUTS}/bad:rollback", {"config": config})
    # Neither starting the rollout's file again nor applying the fleet file brings the bad values back.
    same(fleet.start("bad", firmware("2", waves=["100%"]))["state"], "canceled")
    fleet.change("--prune")
    same(configs(fleet), restored)
    until(lambda: "RolloutService.Rollback" in fleet.node.run("audit", "--reads=false", "--format", "json"), "audit")


def a_device_that_keeps_bad_values_fails_the_command(stage):
    fleet = Pumps(stage, 2, [with_quotas(stage, rollout_records_max=5)])
    name = fleet.bulk("twin", "set", "--part", PART, '{"version": "2", "url": "bad"}')[0]["name"]
    fleet.patch({"version": "3"}, "p0001", part=PART)
    printed = fleet.node.run("rollout", "rollback", name, *IN_PLANT, code=1)
    assert "1 device kept some of the bad values" in printed, printed
    same(configs(fleet), [{}, {"version": "3", "url": "bad"}])
    assert fleet.api.get("usage")["history"]["rolloutRecords"] > 5, "the quota does not stop a rollback"


def a_rollback_overtakes_slow_previews(stage):
    # The bad rollout kept running until the request had got its turn to scan the registry, and had finished that.
    fleet = Pumps(stage, 100)

    def preview(size):
        """Returns its duration. Each device splits a text of 600 * `size` letters."""
        where = f"size((device.id + '{'a' * size}').replace('a', '{'a' * 600}').split('a')) > 0"
        begun = time.monotonic()
        Api(fleet.node).call("POST", ROLLOUTS, {"spec": {"where": where, "config": {"a": 1}, "bulk": True}, "dryRun": True})
        return time.monotonic() - begun

    def previews_before_rollback(name):
        fleet.start(name, firmware(name, waves=["100%"]))
        with ThreadPoolExecutor(11) as pool:
            previews = [pool.submit(preview, size) for _ in range(10)]
            until(lambda: any(it.done() for it in previews), "the other previews are queued", 120)
            rollback = pool.submit(Api(fleet.node).call, "POST", f"{ROLLOUTS}/{name}:rollback", {})
            until(lambda: fleet.rollout(name)["state"] == "canceled", "the rollout stops", 120)
            finished = sum(it.done() for it in previews)
        assert all(it.result() for it in previews)
        same(rollback.result()["family"], [name])
        return finished

    size = next((it for it in (8, 16, 32, 64, 128) if preview(it) > 0.7), 256)
    # Two scans run at once, so a rollback that waits for its turn always comes after nine of them. One that does not
    # wait can still be late on a busy machine.
    assert any(previews_before_rollback(f"bad-{attempt}") < 8 for attempt in range(5))


def previous_values_survive_a_restore(stage):
    fleet = Pumps(stage, 3)
    fleet.patch({"version": "0.9", "gain": 1.5}, "p0000", part=PART)
    fleet.swarm.wake(fleet.pumps[:2])
    fleet.start("bad", firmware("2", waves=["100%"]))
    fleet.until_rollout("bad", "running", pending=1, succeeded=2)
    fleet.restore()
    # The maintenance window must not continue a rollout that may have been rolled back after the backup.
    fleet.until_rollout("bad", "paused", "restored", pending=1, succeeded=2)
    assert "--restored" in fleet.node.run("rollout", "resume", "bad", *IN_PLANT, code=1)
    fleet.start("retry", firmware("2", where='rollout("bad") != ""', immediate=True))
    fleet.until_rollout("retry", "done", succeeded=2)
    same(fleet.control("rollback", "bad")["family"], ["bad", "retry"])
    same(configs(fleet), [{"version": "0.9", "gain": 1.5}, {}, None])


def check_that_resuming_approves_nothing(fleet, name):
    fleet.swarm.wake(fleet.pumps)
    fleet.start(name, firmware("2", waves=[1, "pause", "100%"]))
    fleet.until_rollout(name, "paused", "approval", pending=2, succeeded=1)
    fleet.control("pause", name)
    for flags in ((), ("--accept-failures",), ("--restored",)):
        printed = fleet.node.run("rollout", "resume", name, *IN_PLANT, *flags, code=1)
        assert f"rookery rollout resume {name} --registry-id " in printed and "--wave 2" in printed, printed
    for body in ({}, {"acceptFailures": True}):
        status, answer = fleet.node.rest("POST", f"/rookery/v1/{ROLLOUTS}/{name}:resume", body)
        same((status, answer["code"], "--wave 2" in answer["message"]), (400, FAILED_PRECONDITION, True))
    fleet.until_rollout(name, "paused", "approval", pending=2, succeeded=1)
    fleet.control("resume", name, "--wave", "2")
    fleet.until_rollout(name, "done", succeeded=3)


def only_a_named_wave_is_approved(stage):
    # A maintenance window that ran `resume` from cron approved a wave of firmware.
    check_that_resuming_approves_nothing(Pumps(stage, 3), "v2")


def a_rollout_from_a_held_format(stage):
    fleet = Pumps(stage, 3, [Node(stage, settings={HOLD: "11"}).up()])
    check_that_resuming_approves_nothing(fleet, "old")
    same(fleet.api.get("usage")["history"]["rolloutRecords"], 3)
    assert "data format 12" in fleet.node.run("rollout", "rollback", "old", *IN_PLANT, code=1)
    fleet.api.refused(FAILED_PRECONDITION, "POST", f"{ROLLOUTS}/old:rollback", {"config": {"version": "1"}})

    del fleet.node.environment[HOLD]
    fleet.restart()
    until(lambda: fleet.api.get("caller")["dataFormat"] >= 12, "the format is switched")
    assert "--config" in fleet.node.run("rollout", "rollback", "old", *IN_PLANT, code=1)
    same(fleet.rollout("old")["rolledBackBy"], "")
    same(restores(fleet.control("rollback", "old", "--config", '{"version": "1"}')), [({"version": "1"}, 3)])
    until(lambda: fleet.swarm.running("1") == fleet.pumps, "the old version runs")


def nodes_are_killed(stage):
    """The leader or the whole cluster dies during the rollout, and again while the rollback passes the devices."""
    seed = int(os.environ.get("ROOKERY_DEVICES_SEED", os.environ.get("ROOKERY_TEST_SEED", "1")))
    print(f"ROOKERY_DEVICES_SEED={seed}", flush=True)
    dice, nodes = random.Random(seed), cluster(stage)
    fleet = Pumps(stage, 1500, nodes, seed)
    for digit in "0123456789":
        patch = json.dumps({"version": f"1.{digit}"})
        fleet.bulk("twin", "set", "--part", PART, patch, where=f'{PUMPS} && device.id.endsWith("{digit}")')
    awake = dice.sample(fleet.pumps, 60)
    fleet.swarm.wake(awake)

    def kill_and_restart(leader):
        victims = nodes if dice.random() < 0.3 else [it for it in nodes if it.name == leader]
        print(f"killing {[it.name for it in victims]}", flush=True)
        for node in victims:
            node.stop()
        for node in victims:
            node.start()
        until_serving(nodes)

    fleet.start("bad", firmware("bad", waves=[10, "100%"], parallel=5, failures_max="100%"))
    until(lambda: len(fleet.swarm.given("bad")) >= 10, "the first wave")
    kill_and_restart(until_whole(nodes)["leader"])
    rest = f'{PUMPS} && rollout("bad") == "" && !device.id.startsWith("p00")'
    fleet.bulk("twin", "set", "--part", PART, '{"version": "bad"}', where=rest)
    fleet.swarm.put_to_sleep(awake[:20])
    for device in awake[10:30]:
        fleet.node.run("device", "disable", device)

    leader = until_whole(nodes)["leader"]
    command = [stage.program, "rollout", "rollback", "bad", *IN_PLANT]
    with subprocess.Popen(command, env=fleet.node.variables(), stdout=subprocess.DEVNULL) as interrupted:
        until(lambda: fleet.rollout("bad")["rolledBackBy"], "the rollback starts")
        print(fleet.rollout("bad-rollback")["counts"], flush=True)
        kill_and_restart(leader)
        interrupted.kill()
    until_whole(nodes)
    same(fleet.control("rollback", "bad")["state"], "done")

    for device in awake[10:30]:
        fleet.node.run("device", "enable", device)
    awake += dice.sample(sorted(set(fleet.pumps[:100]) - set(awake)), 20)
    fleet.swarm.wake(awake[:20] + awake[60:])
    devices = fleet.swarm.devices
    until(lambda: all(devices[it].configs[-1:] == [f"1.{it[-1]}"] for it in awake), "each has its own old version")
    wrong = f'{PUMPS} && part("firmware").config.version != "1." + device.id.substring(4)'
    for node in nodes:
        same(Api(node).get("devices", where=wrong)["devices"], [])
        same(Api(node).get("devices", where=PUMPS, countBy='has(part("firmware").config.version)')["total"], 1500)
