"""What a rule makes of probes, batches and what the cluster already knows, and what it says when it is blind."""

import json
import os
import pathlib
import re
import time

from clients import PASSWORD
from nodes import Node
from plant import OUTPUTS, REGISTRY
from proxies import let_time_pass
from stage import same, until

from cases.alarms import OFF, ON, PENDING, RAISED, Site, rule, seconds
from cases.containment import peak_mib
from cases.upgrade import until_newest_format

OFFLINE = rule("", {"raise": "!json.online"}, topics=["$lifecycle/+/connected", "$lifecycle/+/disconnected"])


def keys(site, name):
    return sorted((it["deviceId"], it["key"]) for it in site.page(name=name)["alarms"])


def until_keys(site, name, *expected):
    until(lambda: keys(site, name) == list(expected), lambda: f"{name} has {expected}, not {keys(site, name)}")


def until_problem(site, name, kind, words):
    def problems():
        return site.status(name).get("problems", [])

    until(lambda: any(it["kind"] == kind and words in it["message"] for it in problems()), lambda: str(problems()))


def troubles(site):
    """Whether a rule's problem is among the warnings, and among the notices."""
    answer = site.node.rest("GET", "/rookery/v1/warnings")[1]
    return ["alarm_rule_problem" in json.dumps(answer.get(part, [])) for part in ("warnings", "notices")]


def contract(stage):
    """One node serves all parts, which keeps the case cheap."""
    site = Site(stage).listen()
    # This device dies before its rule exists.
    site.connect("d4").drop()
    site.set_rules(offline=OFFLINE)
    for part in (probes, overlapping_filters, batches, reviews, dead_devices, problems, full_quota):
        print(part.__name__)
        part(site)


def probes(site):
    """A cool probe cleared the alarm of a hot one."""
    site.registry["devices"][0]["topic_aliases"] = {"cold/room": "$devices/d1/events/probe"}
    site.set_rules(probe=rule("probe/+"), alias=rule("", topics=["cold/room/+"]))
    for probe, payload in (1, ON), (2, OFF), (3, ON), (3, OFF):
        site.send("d1", f"probe/{probe}", payload)
    events = site.events("probe", "d1", RAISED, RAISED, "condition")
    same([it["key"] for it in events], ["1", "3", "3"])
    same(len({it["alarm_id"] for it in events}), 2)
    until_keys(site, "alias", ("d1", "1"))
    same(site.node.json("device", "find", "--where", 'alarms == ["alias", "probe"]')[0]["id"], "d1")

    # The alarm keeps its key, and ends with any calm reading.
    site.set_rules(probe=rule("probe/+", {"key": "json.?zone"}))
    site.send("d1", "probe/2", OFF | {"zone": "a"})
    until_keys(site, "probe")
    mixed = site.fleet(**site.rules, mixed=rule("", topics=["$devices/+/events/a", "$devices/+/events/b"]))
    assert "different filters can share one alarm" in site.node.run("apply", "-f", mixed, "--dry-run", code=3)


def overlapping_filters(site):
    """A new first filter gave a topic another key, so nothing ever cleared the alarm with the old one."""
    narrow, other, wide = (f"$devices/+/events/{it}" for it in ("zone/a/+", "room/+", "zone/#"))
    site.set_rules(zone=rule("", topics=[narrow]))
    site.send("d1", "zone/a/1", ON)
    until_keys(site, "zone", ("d1", "1"))
    site.set_rules(zone=rule("", topics=[other, narrow, wide]))
    site.send("d1", "zone/a/2", OFF, ON)
    until_keys(site, "zone", ("d1", "1"), ("d1", "2"))
    site.set_rules(zone=rule("", topics=[wide, narrow]))
    site.send("d1", "zone/a/1", OFF)
    until_keys(site, "zone")


def batches(site):
    """No rule could look at the readings of a batch."""
    alarm = {"raise": "item.c > -10", "for": "10m", "key": "item.p", "time": "item.at"}
    alarm["labels"] = {"hall": "device.labels.hall"}
    site.set_rules(batch=rule("batch", alarm, each="json", fields={"c": "item.c"}))
    start = int(time.time()) - 3600
    upload = [{"p": "top", "at": start + 60 * minute, "c": 3 if 5 <= minute < 50 else -18} for minute in range(60)]
    upload += [{"p": 7, "at": str(start + 60 * minute), "c": 4} for minute in (10, 30)]
    site.evaluate("d2", "batch", json.dumps(upload[::-1]).encode(), json.dumps(upload).encode())
    top, seven, cleared = site.events("batch", "d2", RAISED, RAISED, "condition")
    same([seconds(it["raised_time"]) - start for it in (top, seven)], [900, 1200])
    same((seconds(cleared["cleared_time"]) - start, cleared["alarm_id"]), (3000, top["alarm_id"]))

    site.node.run("device", "add-labels", "d2", "--labels", "hall=south")
    late, newer = ({"p": 7, "at": start + 60 * minute, "c": -20} for minute in (20, 40))
    site.evaluate("d2", "batch", json.dumps([late]).encode())
    same(keys(site, "batch"), [("d2", "7")])
    site.evaluate("d2", "batch", json.dumps([{"c": "warm"}, newer]).encode())
    same(site.events("batch", "d2", RAISED, RAISED, "condition", "condition")[3]["labels"], {"hall": "north"})
    assert site.dead_letters("batch")[0]["error"].startswith("item 0: alarm.raise")
    site.registry["devices"][1]["labels"] = {"hall": "south"}

    exported = site.stage.file("export.yaml", site.node.run("export"))
    assert "item.at" in exported.read_text(), exported.read_text()
    site.node.run("apply", "-f", exported, "--prune", "--dry-run")


def reviews(site):
    """A rule saw only the messages after its creation, and kept the alarms of devices that it no longer watched."""
    node = site.node
    for device, level in ("d1", 9), ("d2", 9), ("d3", 5):
        site.client(device).publish({"level": level}, topic=f"$devices/{device}/state")
    alarm = {"raise": "json.level > config.?max.orValue(7)"}
    site.set_rules(tank=rule("", alarm, topics=["$devices/+/state"], when="is_json && !has(device.labels.spare)"))
    until_keys(site, "tank", ("d1", ""), ("d2", ""))
    same(site.change("clear", "tank", "d2"), 1)
    node.run("output", "pause", "tank")
    node.run("output", "resume", "tank")
    node.run("twin", "set", "d3", '{"max": 4}')
    node.run("device", "add-labels", "d1", "--labels", "spare=yes")
    until_keys(site, "tank", ("d3", ""))
    node.run("device", "disable", "d3")
    node.run("device", "enable", "d3")
    site.events("tank", "d3", RAISED, "device-disabled", RAISED)
    site.events("tank", "d1", RAISED, "excluded")
    site.events("tank", "d2", RAISED, "manual")

    node.run("alarm", "mute", "d3", "--name", "tank", "--for", "1h")
    assert "has 0 active and 1 muted alarms" in node.run("output", "delete", "tank", code=1)
    del site.rules["tank"]
    prune = ("apply", "-f", site.fleet(**site.rules), "--prune", "--dry-run")
    assert "muted alarms (1)" in node.attempt(*prune).stdout + node.attempt(*prune).stderr
    assert "clears muted alarms (1)" in node.attempt(*prune, "--discard=tank").stdout
    node.run("output", "delete", "tank", "--discard")
    node.run("alarm", "unmute", "d3", "--name", "tnak", code=1)
    same(node.json("alarm", "unmute", "d3", "--name", "tank"), {"changed": 1})


def dead_devices(site):
    site.events("offline", "d4", RAISED)
    site.client("d4")
    site.events("offline", "d4", RAISED, "condition")


def problems(site):
    """A rule skipped the readings of a backend without a word."""
    node = site.node
    site.registry["rules"] = [{"publish": ["up/+"]}]
    many = rule("many", {"raise": "item > 0", "key": "item"}, each="json")
    site.set_rules(uplink=rule("", topics=["up/+"]), many=many)
    site.client(REGISTRY).publish(*[ON] * 10, topic="up/1")
    until_problem(site, "uplink", "skipping", "`child`")
    assert "`child`" in site.status("uplink")["settingWarnings"][0]
    until_problem(site, "batch", "failing", "dead letters")
    until(lambda: troubles(site) == [False, True], "the problems are notices")
    output_id = node.rest("GET", f"{OUTPUTS}/uplink")[1]["id"]
    gauge = f'rookery_alarm_rule_problems{{output="{output_id}",kind="skipping"}} '
    until(lambda: f"{gauge}1\n" in node.metrics(), "the gauge shows the problem")
    site.set_rules(uplink=rule("", topics=["up/+"], when="device.id != ''"))
    assert f"{gauge}0\n" in node.metrics() and not site.status("uplink").get("problems")

    site.evaluate("d1", "many", json.dumps(list(range(1, 40))).encode())
    same(len(keys(site, "many")), 32)
    until_problem(site, "many", "failing", "32 keys")
    until(lambda: troubles(site)[0], "a refused alarm is a warning")


def full_quota(site):
    """States were rejected for the quota of stored bytes, and their rule reported no problem."""
    site.set_rules(state=rule("", topics=["$devices/+/state/door"]), custom=rule("", topics=["up/+/state"]))
    site.node.run("quota", "set", "default", "--stored-bytes", "1")
    until_problem(site, "state", "blocked", "stored bytes")
    same({it["name"] for it in site.page()["problems"] if it["kind"] == "blocked"}, {"state"})
    site.node.run("quota", "clear", "default")
    until(lambda: not site.status("state").get("problems"), "the problem ends")


def backlog_outlasts_a_crash(stage):
    """The time since the node had last saved its clock counted as downtime, so the door was open for no time."""
    site = Site(stage)
    site.set_rules(door=rule("door", {"for": "3s"}))
    site.node.run("output", "pause", "door")
    clock = next(site.node.data.glob("clock*"))
    saved = clock.read_bytes()
    site.send("d1", "door", ON)
    let_time_pass(3.1)
    site.send("d1", "door", OFF)
    site.node.stop()
    clock.write_bytes(saved)
    let_time_pass(3)
    site.node.up()
    site.listen().node.run("output", "resume", "door")
    site.events("door", "d1", RAISED, "condition")


def rules_of_the_previous_release(stage):
    """They keep one alarm per device, and the upgrade raises nothing."""
    current, stage.program = stage.program, os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"]
    site = Site(stage)
    node = site.node
    site.client("d3").publish(ON, topic="$devices/d3/state")
    site.set_rules(probe=rule("probe/+"), door=rule("door", {"for": "1h"}), lit=rule("", topics=["$devices/+/state"]))
    site.send("d1", "probe/1", ON)
    site.evaluate("d2", "door", ON)
    site.until_states("probe", d1=RAISED)
    before = site.alarms("probe")["d1"]
    node.stop()
    stage.program = node.command[node.command.index("serve") - 1] = current
    until_newest_format(node.up())
    site.clients = {}
    site.listen()

    assert before.items() <= site.alarms("probe")["d1"].items(), site.alarms("probe")
    exported = stage.file("export.yaml", node.run("export"))
    same(exported.read_text().count('key: ""'), 3)
    node.run("apply", "-f", exported, "--dry-run")
    site.set_rules(probe=rule("probe/+", {"severity": "critical"}))
    for probe, payload in (1, ON), (2, OFF), (1, ON):
        site.send("d1", f"probe/{probe}", payload)
    same([it["key"] for it in site.events("probe", "d1", "condition", RAISED)], ["", ""])
    until_problem(site, "probe", "skipping", "alarm.key")
    same((site.states("door"), site.states("lit")), ({"d2": PENDING}, {}))

    site.set_rules(probe=rule("probe/#"))
    for probe, payload in (1, ON), (2, OFF):
        site.send("d1", f"probe/{probe}", payload)
    until_keys(site, "probe", ("d1", "1"))
    assert not site.status("probe").get("problems")


def storm_on_a_small_node(stage):
    """Alarms were never refused, so 64 rules got a small node killed."""
    limit_mib, devices = 160, [f"many{number}" for number in range(200)]
    site = Site(stage, Node(stage, settings={"ROOKERY_NODE__MEMORY_BYTES_MAX": f"{limit_mib} MiB"}).up())
    site.registry["devices"] += [{"id": it, "passwords": stage.passwords(PASSWORD)} for it in devices]
    alarm = {"raise": "item.value", "key": "item.key", "labels": {"device": "device.id"}}
    storm = rule("storm", alarm, each="json", fields={"note": repr("x" * 200)})
    site.set_rules(**{f"storm-{number}": storm for number in range(64)})
    first = site.client(devices[0])
    site.send(devices[0], "storm", dict.fromkeys(range(32), True))
    until(lambda: site.page()["active"] == 64 * 32, "the first device has its alarms")
    for device in devices[1:]:
        client = site.connect(device)
        client.publish(dict.fromkeys(range(32), True), topic="$me/device/events/storm")
        client.leave()

    first.publish(dict.fromkeys(range(32), False), topic="$me/device/events/storm")
    until(lambda: "low on memory" in json.dumps(site.page(pageSize=1)["problems"]), "the memory runs out", 600)
    until(lambda: not site.page(deviceId=devices[0])["active"], "clearing goes on", 600)
    status = pathlib.Path(f"/proc/{site.node.process.pid}/status").read_text()
    assert peak_mib(site.node) - int(re.search(r"RssFile:\s*(\d+)", status)[1]) // 1024 < limit_mib
