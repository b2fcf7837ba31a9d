"""Rollouts to a large fleet, with faulty firmware, and while a cluster fails. ROOKERY_DEVICES_SEED repeats a run."""

import os
import random
import signal
import time

from nodes import cluster, until_serving, until_whole
from rollout_calls import PUMPS, Pumps, firmware
from stage import same, until


def a_thousand_devices_half_asleep(stage):
    fleet = Pumps(stage, 1000)
    sleepers, awake = fleet.pumps[::2], fleet.pumps[1::2]
    fleet.swarm.wake(awake)
    fleet.start("bad", firmware("dies", waves=[5, "10%", "100%"], watch="10s", timeout="10s"))
    fleet.until_rollout("bad", "paused", "failures", pending=995, failed=5)
    dead = fleet.swarm.given("dies")
    same(fleet.records("bad"), dict.fromkeys(dead, "silent"))

    good = fleet.start("good", firmware("2", waves=[5, "10%", "100%"], watch="2s", parallel=50))
    same(good["waiting_for"], ["bad"])
    fleet.control("cancel", "bad")
    fleet.until_rollout("good", "running", pending=505, succeeded=495)
    same(fleet.swarm.given("2"), sorted(set(awake) - set(dead)))

    # Each sleeper leaves as soon as it has the version, and returns after the watch.
    for first in range(0, len(sleepers), 100):
        group = sleepers[first : first + 100]
        fleet.swarm.wake(group)
        until(lambda g=group: set(g) <= {k for k, it in fleet.records("good").items() if it != "started"}, "reports")
        fleet.swarm.put_to_sleep(group)
    fleet.swarm.wake(sleepers)
    waves = fleet.until_rollout("good", "running", pending=5, succeeded=995)["waves"]
    same([it["counts"]["succeeded"] for it in waves], [5, 95, 895])
    same((len(fleet.swarm.running("2")), fleet.swarm.given("dies")), (995, dead))


def check_history(history, wave_ends, parallel):
    """A device counts as busy from receiving its command until it replies, which is within its time as `started`."""
    received, busy = [], set()
    for event, name in history:
        if event == "replied":
            busy.remove(name)
            continue
        assert name not in received, f"{name} has started twice"
        assert not (len(received) in wave_ends and busy), f"{name} has started before {busy} finished their wave"
        received.append(name)
        busy.add(name)
        assert len(busy) <= parallel, f"{busy} are started at once"


def leaders_are_killed(stage):
    seed = int(os.environ.get("ROOKERY_DEVICES_SEED", os.environ.get("ROOKERY_TEST_SEED", "1")))
    print(f"ROOKERY_DEVICES_SEED={seed}", flush=True)
    dice, nodes = random.Random(seed), cluster(stage)
    fleet = Pumps(stage, 120, nodes, seed)
    swarm, rejecting = fleet.swarm, dice.sample(fleet.pumps, 7)
    swarm.action, swarm.work_s = lambda name, _version: "rejects" if name in rejecting else "", 1.5
    swarm.wake(fleet.pumps)
    command = {"payload": "update", "reply": True, "max_attempts": 0}
    keys = {"waves": [2, "10%", "50%", "100%"], "parallel": 5, "watch": "1s", "failures_max": 7}
    fleet.start("update", {"where": PUMPS, "command": command} | keys)

    faults = dice.sample(["leader"] * 4 + ["cluster"], 5)
    for number, fault in enumerate(faults):
        received = number * 22 + dice.randint(1, 12)
        until(lambda n=received: sum(it[0] == "received" for it in list(swarm.history)) >= n, "the rollout goes on")
        leader = until_whole(nodes)["leader"]
        victims = [node for node in nodes if fault == "cluster" or node.name == leader]
        print(f"killing {[it.name for it in victims]} at {fleet.rollout('update')['counts']}", flush=True)
        for node in victims:
            node.stop()
        if fault == "leader":
            until_serving([node for node in nodes if node not in victims])
        for node in victims:
            node.start()

    waves = fleet.until_rollout("update", "done", succeeded=113, failed=7)["waves"]
    same([it["counts"]["succeeded"] + it["counts"]["failed"] for it in waves], [2, 10, 48, 60])
    check_history(swarm.history, wave_ends=(2, 12, 60), parallel=5)
    same(fleet.records("update"), {it: "reported" if it in rejecting else "succeeded" for it in fleet.pumps})
    for name, device in swarm.devices.items():
        same([it["id"] for it in fleet.commands(name)], list(device.commands))


def boot_loops_and_hangs_never_pass_the_first_wave(stage):
    # Any open connection after `watch` counted as success.
    fleet = Pumps(stage, 6)
    fleet.swarm.keep_alive_s = 8
    fleet.swarm.wake(fleet.pumps)
    # A boot loop shows only against a connection that has lasted.
    time.sleep(15)
    for version, selected in (("loops", "<"), ("hangs", ">=")):
        where = f'{PUMPS} && device.id {selected} "p0003"'
        fleet.start(version, firmware(version, where=where, waves=[1, "100%"], watch="5s", timeout="20s"))
    for version, reason in (("loops", "restarting"), ("hangs", "silent")):
        fleet.until_rollout(version, "paused", "failures", pending=2, failed=1)
        same(fleet.records(version), dict.fromkeys(fleet.swarm.given(version), reason))


def restarting_each_node_fails_no_device(stage):
    nodes = cluster(stage)
    fleet = Pumps(stage, 30, nodes)
    fleet.swarm.wake(fleet.pumps)
    for version, ending in (("2", signal.SIGTERM), ("3", signal.SIGKILL)):
        # With older connections, the devices must also prove that they do not restart.
        time.sleep(30)
        fleet.start(version, firmware(version, waves=["100%"], watch="30s", timeout="30s", failures_max=0))
        fleet.until_rollout(version, "running", watching=30)
        for node in nodes:
            node.ending = ending
            node.stop()
            node.start()
            until_whole(nodes)
        fleet.until_rollout(version, "done", succeeded=30)
