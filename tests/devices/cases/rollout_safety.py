"""The rules that keep a rollout from doing harm, and from claiming a success that it did not have."""

import pathlib
import re

from rollout_calls import IN_PLANT, Pumps, firmware
from stage import same, until
from swarm import PART

MANUAL = pathlib.Path(__file__).resolve().parents[3] / "docs/devices/rollouts.md"


def example(stage, name):
    """A file from the manual, for the registry of the tests and without a watch."""
    blocks = re.findall(r"^```yaml\n(.*?)^```$", MANUAL.read_text(), re.MULTILINE | re.DOTALL)
    [text] = [it for it in blocks if it.startswith(f"name: {name}\n")]
    return stage.file(f"{name}.yaml", text.replace("plant-7", "plant") + "watch: 0s\n")


def the_examples_of_the_manual(stage):
    # The example timed out on firmware that reports only its version. The rollback gave sleepers the bad version
    # first, and downgraded devices that came with it.
    fleet, name = Pumps(stage, 8), "firmware-2-1"
    newest, pumps = fleet.pumps[0], fleet.pumps[1:]
    fleet.swarm.devices[newest].state = {"version": "2.1"}
    fleet.swarm.wake(fleet.pumps)
    until(lambda: fleet.names(where='has(part("firmware").state.version)') == fleet.pumps, "all have reported")
    start = ("rollout", "start", "-f", example(stage, name))
    assert 'config/firmware {"url":"https://files.example.com/2.1.bin","version":"2.1"}' in fleet.node.run(*start, "--dry-run")
    fleet.node.run(*start)
    fleet.until_rollout(name, "paused", "approval", pending=2, succeeded=5)

    sleepers = sorted(set(pumps) - set(fleet.swarm.given("2.1")))
    fleet.swarm.action = lambda _name, _version: "ignores"
    fleet.control("resume", name)
    fleet.until_rollout(name, "running", started=2, succeeded=5)
    fleet.swarm.put_to_sleep(sleepers)
    fleet.swarm.action = lambda _name, version: version
    fleet.control("cancel", name)
    fleet.node.run("rollout", "start", "-f", example(stage, "firmware-2-1-rollback"))
    fleet.until_rollout("firmware-2-1-rollback", "done", succeeded=7)
    for sleeper in sleepers:
        fleet.swarm.devices[sleeper].configs.clear()
    fleet.swarm.wake(sleepers)
    until(lambda: fleet.swarm.running("2.0") == pumps, "the pumps run the old version")
    same([fleet.swarm.devices[it].configs for it in [newest, *sleepers]], [[], ["2.0"], ["2.0"]])


def a_late_failure_keeps_the_next_wave_closed(stage):
    # A wave that reported a failure while it awaited approval stayed `succeeded`.
    fleet = Pumps(stage, 3)
    fleet.swarm.wake(fleet.pumps)
    fleet.start("v2", firmware("2", failed_when='has(part("firmware").state.error)', waves=[1, "pause", "100%"]))
    fleet.until_rollout("v2", "paused", "approval", pending=2, succeeded=1)
    [first] = fleet.swarm.given("2")
    fleet.report({"version": "2", "error": "out of memory"}, first, PART)
    fleet.until_rollout("v2", "paused", "failures", pending=2, failed=1)
    same(fleet.records("v2"), {first: "reported"})
    fleet.node.run("rollout", "resume", "v2", *IN_PLANT, code=1)


def removing_a_key_respects_the_waves(stage):
    # Devices that never report the key counted as unchanged, so all of them got the patch at once.
    fleet = Pumps(stage, 4)
    fleet.bulk("twin", "set", "--part", PART, '{"version": "1", "apn": {"password": "old"}}')
    fleet.swarm.wake(fleet.pumps)
    until(lambda: fleet.names(where='has(part("firmware").state.version)') == fleet.pumps, "all have reported")
    fleet.start("remove", firmware("1", config={"apn": {"password": None}}, waves=[1, "pause", "100%"]))
    fleet.until_rollout("remove", "paused", "approval", pending=3, succeeded=1)
    same(len(fleet.names(where='has(part("firmware").config.apn.password)')), 3)


def an_early_wave_is_a_sample(stage):
    # The lowest IDs came first. With serial numbers, these are the oldest hardware.
    fleet = Pumps(stage, 60)
    fleet.swarm.wake(fleet.pumps)
    fleet.start("v2", firmware("2", waves=["50%", "pause", "100%"]))
    fleet.until_rollout("v2", "paused", "approval", pending=30, succeeded=30)
    older = set(fleet.swarm.given("2")) & set(fleet.pumps[:30])
    assert 3 <= len(older) <= 27, older


def twin_set_names_the_rollout_that_will_overwrite_it(stage):
    # An open rollout silently undid a later hotfix.
    fleet = Pumps(stage, 1)
    fleet.start("spring", firmware("2"))
    for device, patch, is_warned in (("p0000", '"3"', True), ("p0000", '"2"', False), ("d1", '"3"', False)):
        printed = fleet.node.run("twin", "set", device, "--part", PART, f'{{"version": {patch}}}')
        same("rollout spring will overwrite" in printed, is_warned)
    same(fleet.patch({"version": "3"}, "p0000")["overwrittenBy"], [])


def doing_nothing_is_not_a_silent_success(stage):
    # A `where` that failed for every device, or matched none, ended as `done` with exit code 0 and no warning.
    fleet = Pumps(stage, 1)
    fleet.report({"version": "1"}, "p0000")

    def start(name, **keys):
        return fleet.node.run("rollout", "start", "-f", fleet.file(name, firmware("2", **keys)))

    assert "warning: where failed for 1 device" in start("errors", where="state.version < 3")
    printed = fleet.node.run("rollout", "get", "errors", *IN_PLANT, "--wait", "100s", code=1)
    assert "rollout errors is done, but where failed for 1 device" in printed, printed
    assert "warning: no device matches" in start("typo", where='device.labels.rol == "pump"')
    assert "percentages in waves" in start("open", where="false", keep_open=True)
    assert "warning" not in start("fine")
    file = stage.file("typo.yaml", 'name: a\nregistry: plant\nconfig: {version:"2.1"}\n')
    assert "put a space after the colon" in fleet.node.run("rollout", "start", "-f", file, "--dry-run")
