"""The rules that keep a rollout from doing harm, and from claiming a success that it did not have."""

import pathlib
import re
import shlex

from rest import ABORTED
from rollout_calls import IN_PLANT, PUMPS, Pumps, firmware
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
    fleet.control("resume", name, "--wave", "2")
    fleet.until_rollout(name, "running", started=2, succeeded=5)
    fleet.swarm.put_to_sleep(sleepers)
    fleet.swarm.action = lambda _name, version: version
    [line] = re.findall(r"^rookery (rollout rollback .*--config.*)$", MANUAL.read_text(), re.MULTILINE)
    fleet.node.run(*shlex.split(line.replace("plant-7", "plant")))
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


def twin_set_overrides_a_rollout(stage):
    # An open rollout undid a later hotfix.
    fleet = Pumps(stage, 6)
    fixed, partly, agreeing, pinned, later, _untouched = fleet.pumps
    fleet.patch({"version": "1", "url": "a"}, pinned, part=PART)
    fleet.report({"version": "2"}, later, PART)
    # `agreeing` may report its own config before the rollout has selected it.
    where = f'{PUMPS} && (device.id == "{agreeing}" || part("firmware").?state.version.orValue("") != "2")'
    fleet.start("spring", firmware("2", where=where, config={"version": "2", "url": "b"}, waves=["100%"], done_when='part("firmware").state.version == "2"'))
    fleet.api.refused(ABORTED, "PATCH", f"devices/{agreeing}/twin", {"part": PART, "config": {"version": "3"}, "ifVersion": 1})
    # `later` matches only once it runs the hotfix, and d1 never does.
    for device in (fixed, later, "d1"):
        fleet.patch({"version": "3", "url": "c"}, device, part=PART)
    fleet.patch({"version": "3"}, partly, part=PART)
    fleet.patch({"version": "2", "interval": 5}, agreeing, part=PART)
    fleet.patch({"version": "1", "url": "a"}, pinned, part=PART)
    fleet.report({"version": "3"}, later, PART)
    fleet.restart()
    fleet.swarm.wake(fleet.pumps)
    fleet.until_rollout("spring", "done", succeeded=2, skipped=4)
    skipped = {device: reason for device, reason in fleet.records("spring").items() if reason != "succeeded"}
    same(skipped, dict.fromkeys((fixed, pinned, later), "overridden") | {partly: "partly_overridden"})
    same([fleet.twin(it, part=PART)["config"]["version"] for it in fleet.pumps], ["3", "3", "2", "1", "3", "2"])


def a_rollback_reaches_disabled_devices(stage):
    # A device that was disabled during the rollback got the bad config when it was enabled again.
    fleet, name = Pumps(stage, 4), "firmware-2-1"
    disabled, enabled_again, late, unstarted = fleet.pumps
    fleet.swarm.action = lambda _name, _version: "ignores"
    fleet.swarm.wake(fleet.pumps[:3])
    fleet.start(name, firmware("2.1", waves=["100%"]))
    fleet.until_rollout(name, "running", started=3, pending=1)
    for device in (disabled, enabled_again):
        fleet.node.run("device", "disable", device)
    fleet.until_rollout(name, "running", started=1, skipped=2, pending=1)
    fleet.control("cancel", name)
    for verb, device in (("enable", enabled_again), ("disable", late), ("disable", unstarted)):
        fleet.node.run("device", verb, device)

    def versions():
        return [(fleet.twin(it, part=PART).get("config") or {}).get("version") for it in fleet.pumps]

    # Before format 12, a rollback is such a second rollout.
    fleet.start("firmware-2-1-rollback", firmware("2.0", where=f'!(rollout("{name}") in ["", "skipped"])', immediate=True))
    fleet.until_rollout("firmware-2-1-rollback", "done", succeeded=3)
    same(versions(), ["2.0", "2.0", "2.0", None])
    # A bulk change is a rollback only for the devices that the named rollout has changed.
    for version, where, expected in (("5", PUMPS, ["2.0", "5", "2.0", None]), ("1", f'{PUMPS} && rollout("{name}") != "skipped"', ["1", "1", "1", None])):
        fleet.bulk("twin", "set", "--part", PART, f'{{"version": "{version}"}}', where=where)
        until(lambda expected=expected: versions() == expected, lambda expected=expected: f"{expected} in {versions()}")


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
