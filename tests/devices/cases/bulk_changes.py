"""`twin set --where` and `command send --where`, which behave like a loop over the devices that match."""

from fleet_calls import with_quotas
from rollout_calls import IN_PLANT, NO_COUNTS, PUMPS, ROLLOUTS, Pumps, firmware
from stage import same, until
from swarm import PART

SEND = ("command", "send", "-m")
WHERE = (*IN_PLANT, "--where", PUMPS)


def waiting(fleet, device):
    return [it["payload"] for it in reversed(fleet.commands(device)) if it["status"] == "waiting"]


def patches_and_commands(stage):
    fleet = Pumps(stage, 3)
    patch, warnings = fleet.bulk("twin", "set", '{"interval": 60}')
    same((patch["counts"], warnings), (NO_COUNTS | {"succeeded": 3}, ""))
    fleet.until_rollout(patch["name"], "done", succeeded=3)
    same(fleet.names(where="config.interval == 60"), fleet.pumps)
    assert 'config {"interval":60}' in fleet.node.run("rollout", "list", *IN_PLANT)
    for wrong in ((*WHERE, "d1", "{}"), WHERE, ("--where", PUMPS, "{}"), (*IN_PLANT, "--where", "", "{}")):
        fleet.node.run("twin", "set", *wrong, code=2)
    fleet.node.run("command", "send", "d1", *WHERE, "-m", "x", code=2)

    fleet.swarm.wake(fleet.pumps[:2])
    fleet.swarm.action = lambda name, _version: "rejects" if name == "p0001" else ""
    sent, _ = fleet.bulk(*SEND, "selftest", "--reply")
    same(sent["spec"]["command"]["max_attempts"], 0)
    fleet.until_rollout(sent["name"], "running", started=1, succeeded=1, failed=1)
    fleet.swarm.wake(["p0002"])
    fleet.until_rollout(sent["name"], "done", succeeded=2, failed=1)

    assert "state: done" in fleet.node.run(*SEND, "x", *WHERE, "--wait", "100s")
    absent, _ = fleet.bulk(*SEND, "x", "--expires", "8s", where="!online")
    fleet.until_rollout(absent["name"], "expired", started=4)
    fleet.until_command(fleet.commands("d1")[0], status="expired")
    same(set(fleet.records(absent["name"]).values()), {"expired"})


def a_dry_run_changes_nothing(stage):
    fleet = Pumps(stage, 2)
    for words, change in ((("twin", "set", '{"a": 1.10}'), 'config {"a":1.10}'), ((*SEND, "stop"), "commands stop")):
        printed = fleet.node.run(*words, *WHERE, "--dry-run")
        assert change in printed and "pending: 2" in printed, printed
    for words in ((*SEND, "x", "d1"), ("twin", "set", "d1", '{"a": 1}'), ("twin", "set", "d1", "{}", "--replace")):
        fleet.node.run(*words, "--dry-run", code=2)
    same((fleet.api.get(ROLLOUTS)["rollouts"], fleet.commands("d1"), fleet.commands("p0000")), ([], [], []))


def a_command_waits_for_nothing(stage):
    # `stop` reached nobody while an earlier bulk command awaited replies, and twenty open ones blocked every rollout.
    fleet = Pumps(stage, 2)
    device = fleet.listener("p0000")
    fleet.start("named", {"where": PUMPS, "command": {"payload": "flush", "reply": True}, "waves": ["100%"]})
    device.message(b"flush")
    fleet.bulk(*SEND, "selftest", "--reply")
    for number in range(20):
        spec = {"where": PUMPS, "command": {"payload": str(number)}, "bulk": True}
        fleet.api.call("POST", ROLLOUTS, {"spec": spec})
    fleet.bulk(*SEND, "stop")
    device.until_got(b"flush", b"selftest", *(str(it).encode() for it in range(20)), b"stop")
    fleet.start("urgent", firmware("2"))


def order_and_keys_as_for_single_commands(stage):
    # A bulk `open` reached a sleeper after a later `close`, and reached devices that were created later.
    fleet = Pumps(stage, 2)
    sent, _ = fleet.bulk(*SEND, "open", "--key", "valve")
    fleet.send(b"report", "p0000")
    fleet.send(b"close", "p0001", key="valve")
    same([waiting(fleet, it) for it in fleet.pumps], [[b"open", b"report"], [b"close"]])
    new = fleet.create("new", labels={"role": "pump"})
    fleet.restart()
    fleet.listener("p0000").until_got(b"open", b"report")
    fleet.until_rollout(sent["name"], "done", succeeded=1, failed=1)
    same((fleet.records(sent["name"])["p0001"], fleet.commands(new)), ("replaced", []))


def many_pieces_and_their_cancellation(stage):
    fleet = Pumps(stage, 600)
    sent, _ = fleet.bulk(*SEND, "read")
    same((sent["counts"], waiting(fleet, "p0599")), (NO_COUNTS | {"started": 600}, [b"read"]))
    same(fleet.control("cancel", sent["name"])["state"], "canceled")
    same([waiting(fleet, it) for it in ("p0000", "p0300", "p0599")], [[], [], []])


def a_full_quota_defers_devices(stage):
    fleet = Pumps(stage, 4, [with_quotas(stage, command_bytes_max=1400)])
    sent, warnings = fleet.bulk(*SEND, "open", "--key", "valve")
    same(sent["counts"], NO_COUNTS | {"started": 2, "pending": 2})
    assert "the command quota has no room for 2 devices" in warnings, warnings
    one, other = (it for it in fleet.pumps if not fleet.commands(it))
    fleet.send(b"close", other, key="valve")
    fleet.create("new", labels={"role": "pump"})
    fleet.listener(one).until_got(b"open")
    closing = fleet.listener(other)
    fleet.until_rollout(sent["name"], "running", started=2, succeeded=1, failed=1)
    closing.until_got(b"close")


def a_patch_overtakes_older_rollouts(stage):
    # `twin set --where` waited for older rollouts, although it was documented as immediate.
    fleet = Pumps(stage, 2)
    fleet.start("spring", firmware("2"))
    fleet.start("other-key", firmware("2", config={"interval": 5}, immediate=True))
    fleet.until_rollout("other-key", "done", succeeded=2)
    hotfix, warnings = fleet.bulk("twin", "set", "--part", PART, '{"version": "3"}', where='device.id == "p0000"')
    same((hotfix["counts"]["succeeded"], hotfix["overrides"]), (1, ["spring"]))
    assert "rollout spring gives one of these keys another value" in warnings, warnings
    fleet.swarm.wake(fleet.pumps)
    spring = fleet.until_rollout("spring", "done", succeeded=1, skipped=1)
    same(spring["overriddenBy"], [{"name": hotfix["name"], "devices": 1, "partly": 0}])
    fleet.control("get", "spring", "--wait", "1s")
    until(lambda: [it.configs for it in fleet.swarm.devices.values()] == [["3"], ["2"]], "each pump has its version")


def a_partial_override_is_not_a_success(stage):
    # One bulk setting took the pending devices out of all counts, and the rollout reported success.
    fleet = Pumps(stage, 2)
    fleet.start("spring", firmware("2", config={"version": "2", "interval": 30}))
    setting, _ = fleet.bulk("twin", "set", "--part", PART, '{"interval": 60}')
    fleet.until_rollout("spring", "done", skipped=2)
    printed = fleet.node.run("rollout", "get", "spring", *IN_PLANT, "--wait", "1s", code=1)
    assert f"2 devices did not get its patch, because {setting['name']} changed" in printed, printed
    fleet.restore()
    same(fleet.records("spring"), dict.fromkeys(fleet.pumps, "partly_overridden"))
    assert setting["name"] in fleet.node.run("rollout", "devices", "spring", *IN_PLANT)
    same(fleet.twin("p0000", part=PART)["config"], {"interval": 60})


def deferred_commands_keep_their_order(stage):
    # Commands beyond the mailbox failed when the device returned, and later single commands passed the others.
    fleet = Pumps(stage, 1, [with_quotas(stage, commands_per_device_max=4)])
    steps = [f"step {number}" for number in range(9)]
    names = [fleet.bulk(*SEND, step)[0]["name"] for step in steps[:6]]
    fleet.send(steps[6].encode(), "p0000")
    names += [fleet.bulk(*SEND, step)[0]["name"] for step in steps[7:]]
    fleet.node.run("device", "disable", "p0000")
    fleet.restart()
    fleet.node.run("device", "enable", "p0000")
    fleet.listener("p0000").until_got(*(step.encode() for step in steps))
    for name in names:
        fleet.until_rollout(name, "done", succeeded=1)


def a_paused_command_stays_unsent(stage):
    # `pause` exited with 0, and every device that woke still got the command.
    fleet = Pumps(stage, 3)
    name = fleet.bulk(*SEND, "factory-reset")[0]["name"]
    fleet.control("pause", name)
    device = fleet.listener("p0000")
    assert f"pending in rollout {name}, which is paused" in fleet.node.run("device", "why", "p0000")
    assert f"rollout {name} is unfinished" in fleet.node.run(*SEND, "report", "p0000")
    device.until_got(b"report")
    fleet.control("resume", name)
    device.until_got(b"report", b"factory-reset")
    fleet.cancel(fleet.commands("p0001")[0])
    fleet.until_rollout(name, "running", started=1, succeeded=1, failed=1)

    fleet.restore()
    fleet.send(b"later", "p0002")
    same(waiting(fleet, "p0002"), [b"factory-reset", b"later"])
    fleet.listener("p0002").until_got(b"later")
    fleet.control("cancel", name)
    same(fleet.records(name), {"p0000": "succeeded", "p0001": "canceled", "p0002": "canceled"})


def a_command_replaces_or_names_older_rollouts(stage):
    # A sleeper got `install 2.2` and then `install 2.1`, without a warning.
    fleet = Pumps(stage, 2)
    command = {"subtopic": "ota", "payload": "install 2.1", "key": "firmware"}
    fleet.api.call("POST", ROLLOUTS, {"name": "old", "spec": {"where": PUMPS, "command": command, "waves": ["100%"]}})
    on_ota = ("--subtopic", "ota")
    assert "rollout old is unfinished on the same subtopic" in fleet.bulk(*SEND, "check", *on_ota)[1]
    same(fleet.send(b"other subtopic", "p0000")["overtakes"], [])
    same(fleet.send(b"install 2.2", "p0000", subtopic="ota", key="firmware")["overtakes"], [])
    newer, warnings = fleet.bulk(*SEND, "install 2.2", *on_ota, "--key", "firmware", where='device.id == "p0001"')
    same(warnings, "")
    overriding = fleet.until_rollout("old", "done", skipped=2)["overriddenBy"]
    same([it["name"] for it in overriding], ["", newer["name"]])
    fleet.listener("p0001").until_got(b"check", b"install 2.2")
