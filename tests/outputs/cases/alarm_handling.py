"""What operators do with alarms: find them, acknowledge, clear and mute them. Also the manual's recipes."""

import json
import re
import textwrap
import time

from nodes import Node
from plant import DEVICES, OUTPUTS, REGISTRY
from receiver import Receiver
from stage import HOST, same, until

from cases.alarms import (
    ACKNOWLEDGED,
    NO_COUNTS,
    OFF,
    ON,
    PENDING,
    RAISED,
    RULES,
    Site,
    rule,
    seconds,
)
from cases.gateway_recipes import blocks_of
from cases.upgrade import HOLD_FORMAT

MUTED = "muted"


def manual(heading, position=0):
    return [text for language, text in blocks_of(heading, "devices/alarms.md") if language == "yaml"][position]


def add_recipe(site, heading, replacements=None):
    """Applies the first YAML block in a section of the manual, with other values, and no address but the test's."""
    text = manual(heading)
    for old, new in (replacements or {}).items():
        assert old in text, (old, text)
        text = text.replace(old, new)
    assert text.count("://") == text.count(f"://{HOST}:"), text
    if not text.startswith("registries:"):
        text = "registries:\n  - name: plant\n    outputs:\n" + textwrap.indent(text, " " * 6)
    site.node.run("apply", "-f", site.stage.file(f"recipe-{next(site.stage.numbers)}.yaml", text))


def listed(site, **query):
    return [(it["name"], it["deviceId"], it["key"]) for it in site.page(**query)["alarms"]]


def post(site, path, body, **options):
    """Returns the number of changes, or the HTTP status of an error."""
    code, answer = site.node.rest("POST", f"{RULES}{path}", body, **options)
    return answer["changed"] if code == 200 else code


def changes_of(site, device, method):
    records = site.node.json("audit", "--resource", device)
    return [it for it in records if it["event_type"] == f"rookery.audit.AlarmService.{method}"]


def contract(stage):
    site = Site(stage).listen()
    site.set_rules(
        probe=rule("probe/+", {"severity": "critical", "labels": {"hall": "device.labels.hall"}}),
        door=rule("door"),
        slow=rule("slow", {"for": "1h"}),
    )
    for part in (finding, stale_ids, bulk_changes, muting, problems):
        print(part.__name__)
        part(site)


def raise_probes(site, *alarms):
    for device, key in alarms:
        site.send(device, f"probe/{key}", ON)
        site.until_status("probe", waiting=0)


def finding(site):
    """The list was ordered by rule, so its first page could lack every critical alarm."""
    node = site.node
    raise_probes(site, ("d2", "Left"), ("d1", "Left"), ("d1", "right"))
    for device in "d3", "d1":
        site.evaluate(device, "door", ON)
    site.evaluate("d4", "slow", ON)
    probes = [("probe", "d1", "right"), ("probe", "d1", "Left"), ("probe", "d2", "Left")]
    doors = [("door", "d1", ""), ("door", "d3", "")]
    same(listed(site), probes + doors)
    same([listed(site, severity=it) for it in ("critical", "warning", "info")], [probes, doors, []])
    same([listed(site, search=it) for it in ("LEFT", "pump-3 ", "nort")], [probes[1:], doors[1:], probes])
    same(listed(site, state=PENDING), [("slow", "d4", "")])
    same(site.page(search="nothing")["counts"], NO_COUNTS | {"critical": 3, "warning": 2})
    same(site.page(deviceId="d1")["counts"], NO_COUNTS | {"critical": 2, "warning": 1})
    for parameter in "severity", "state":
        code, answer = node.rest("GET", f"/rookery/v1/alarms?{parameter}=cleared")
        assert code == 400 and parameter in answer["message"], answer
    found, token = [], ""
    while not found or token:
        page = site.page(pageSize=2, pageToken=token)
        same("counts" in page, not token)
        found, token = found + page["alarms"], page["nextPageToken"]
    same(found, site.page()["alarms"])

    [event] = site.events("probe", "d2", RAISED)
    same((found[2]["id"], found[2]["labels"], event["key"]), (event["alarm_id"], {"hall": "north"}, "Left"))
    same([it["key"] for it in node.json("alarm", "list", "--severity", "critical", "--search", "rig")], ["right"])
    table = node.run("alarm", "list", "--device", "pump-2")
    assert re.search(r"probe +\| pump-2 \| Left \| raised .* hall=north", table), table
    assert "KEY" not in node.run("alarm", "list", "--name", "door")
    assert "Active alarms: door, probe [Left, right]." in node.run("device", "why", "pump-1")


def stale_ids(site):
    """A confirmation that was left open cleared the device's next alarm, which nobody had seen."""
    old = site.alarms("door")["d3"]["id"]
    site.evaluate("d3", "door", OFF, ON)
    for verb in "acknowledge", "clear":
        same(post(site, f"/door:{verb}", {"ids": [old]}), 0)
        same(post(site, f"/probe:{verb}", {"ids": [site.alarms("door")["d1"]["id"]]}), 0)
        bodies = {}, {"ids": ["?"]}, {"ids": [old] * 251}, {"ids": [old], "deviceIds": ["d3"]}
        same([post(site, f"/door:{verb}", body) for body in bodies], [400] * 4)
    same(site.states("door"), {"d1": RAISED, "d3": RAISED})
    new = {"ids": [old, site.alarms("door")["d3"]["id"]]}
    same([post(site, f"/door:{verb}", new) for verb in ("acknowledge", "acknowledge", "clear", "clear")], [1, 0, 1, 0])
    site.events("door", "d3", RAISED, "condition", RAISED, ACKNOWLEDGED, "manual")


def bulk_changes(site):
    """The audit log did not say whose alarms a command with several devices had changed."""
    node = site.node
    support = node.json("token", "create", "helpdesk", "--grant", "default=support")["secret"]
    same(node.json("alarm", "ack", "--all", "--key", "Left", token=support), {"changed": 2})
    same(listed(site, state=RAISED), [("probe", "d1", "right"), ("door", "d1", "")])
    for device in "pump-1", "pump-2":
        [record] = until(lambda device=device: changes_of(site, device, "Acknowledge"), "the audit record")
        same((record["subject_name"], record["detail"]), ("helpdesk", 'alarm=probe key="Left"'))
    assert "PERMISSION_DENIED" in node.run("alarm", "clear", "pump-1", token=support, code=1)
    assert "add devices, or --all" in node.run("alarm", "clear", "probe", code=1)
    assert "no alarm rule or device" in node.run("alarm", "clear", "prope", "pump-1", code=1)
    assert "empty value" in node.run("alarm", "clear", "--all", "--search", "", code=2)
    same(node.json("alarm", "clear", "pump-1", "pump-4", "--severity", "warning"), {"changed": 2})
    same(node.json("alarm", "clear", "probe", "--all", "--search", "pump-1"), {"changed": 2})
    same(listed(site, includePending="true"), [("probe", "d2", "Left")])
    until(lambda: len(changes_of(site, "pump-1", "Clear")) == 3, "a record for each cleared alarm")


def muting(site):
    node, support = site.node, site.node.token("--grant", "default=support")
    same(node.json("alarm", "mute", "pump-2", "--for", "2h", "--comment", "new probe", token=support), {"changed": 1})
    site.evaluate("d2", "door", ON)
    same((listed(site), site.page()["counts"]), ([], NO_COUNTS | {"muted": 2}))
    same(listed(site, state=MUTED), [("probe", "d2", "Left"), ("door", "d2", "")])
    assert "2 muted alarms" in node.attempt("alarm", "list").stderr
    assert "All alarms are muted until" in node.run("device", "why", "pump-2")
    [mute] = node.json("alarm", "mutes")
    same((mute["device_name"], mute["name"], mute["comment"]), ("pump-2", "", "new probe"))
    assert mute["muted_by"].startswith("token-") and 7000 < seconds(mute["end_time"]) - time.time() <= 7200, mute
    [record] = until(lambda: changes_of(site, "pump-2", "Mute"), "the audit record")
    assert re.fullmatch(r'alarm=\* end=\S+Z comment="new probe"', record["detail"]), record

    # The door closes unnoticed, and the probe is raised again when a shorter mute has ended.
    site.evaluate("d2", "door", OFF)
    same(post(site, ":mute", {"deviceIds": ["d2"], "durationS": 1}), 1)
    first, *_, again = site.events("probe", "d2", RAISED, ACKNOWLEDGED, MUTED, RAISED)
    assert again["alarm_id"] != first["alarm_id"] and again["labels"] == first["labels"], again
    site.events("door", "d2")
    same(node.json("alarm", "mutes"), [])

    north = "--where", "device.labels.hall == 'north' && device.id != 'd1'", "--name", "door"
    same(node.json("alarm", "mute", *north, "--for", "30d"), {"changed": 3})
    same([it["device_id"] for it in node.json("alarm", "mutes")], ["d2", "d3", "d4"])
    for device in "d1", "d2", "d4":
        site.evaluate(device, "door", ON)
    same((site.states("door"), site.states("probe")), ({"d1": RAISED}, {"d2": RAISED}))
    same(node.json("alarm", "clear", "door", "pump-2"), {"changed": 1})
    same(node.json("alarm", "unmute", *north), {"changed": 3})
    site.until_states("door", d1=RAISED, d4=RAISED)
    same(until(lambda: changes_of(site, "pump-4", "Unmute"), "the audit record")[0]["detail"], "alarm=door")

    body = {"deviceIds": ["d1"], "durationS": 60}
    wrong = {"durationS": 0}, {"durationS": 30 * 86400 + 1}, {"deviceIds": []}, {"name": "dor"}, {"deviceIds": ["d9"]}
    same([post(site, ":mute", body | it) for it in wrong], [400, 400, 400, 404, 404])
    reader, stranger = node.token("--role", "reader"), node.token("--grant", "elsewhere=editor")
    same([post(site, ":mute", body, token=it) for it in (reader, stranger, support)], [403, 404, 1])
    shown = [node.rest("GET", "/rookery/v1/alarmMutes", token=it)[1]["mutes"] for it in (reader, stranger)]
    same(list(map(len, shown)), [1, 0])
    assert "no device matches" in node.run("alarm", "mute", "--where", "false", "--for", "1h", code=1)
    assert "30d" in node.run("alarm", "mute", "pump-1", "--for", "31d", code=2)


def problems(site):
    """A paused rule was marked only on its own page."""
    site.node.run("output", "pause", "slow")
    [problem] = site.page(name="slow")["problems"]
    same((problem["registryId"], problem["name"], problem["kind"]), (REGISTRY, "slow", "paused"))
    same(site.page(name="door")["problems"], [])
    same(site.page(site.node.token("--grant", "elsewhere=viewer"))["problems"], [])
    ended = site.node.attempt("alarm", "list", "--name", "slow", "--format", "json")
    assert json.loads(ended.stdout) == [] and "rule slow" in ended.stderr and "paused" in ended.stderr, ended


def recipes(stage):
    """The recipes were tested only with their default values. With others, one flapped and one named no device."""
    site, chat = Site(stage).listen(), Receiver(stage)
    node = site.node
    stage.environment["CHAT_URL"] = chat.url
    add_recipe(site, "A threshold for each device", {"plant-7": "plant", "for: 10m": "for: 1s"})
    for device, limit in ("d1", 60), ("d2", 100.5):
        node.run("device", "add-labels", device, "--labels", f"max_c={limit}")
        offsets = [0, 1, 1, -1, 1, -5, -6, -6]
        lines = "".join(f'{300 * step} {{"celsius": {limit + offset}}}\n' for step, offset in enumerate(offsets))
        sample = "--topic", f"$devices/{device}/events/boiler", "--sequence", stage.file("readings.txt", lines)
        changes = node.json("output", "preview", "too-hot", *sample)["changes"]
        same([(it["at_s"], it["state"]) for it in changes], [(300, PENDING), (420, RAISED), (1800, "cleared")])
    site.connect("d3").leave()
    site.events("offline", "d3", RAISED)

    add_recipe(site, "Post alarms to a chat")
    add_recipe(site, "Several probes and batches", {"-15": "8", "20m": "5m"})
    node.run("device", "create", "--id", "nameless", "--registry-id", REGISTRY, "--labels", "region=east")
    until(lambda: site.status("too-warm"), "the rule runs")
    hour_ago, odd = int(time.time()) - 3600, "`@all <!here>"
    series = {1: [9, 9, 3], 2: [9, 3, 9], odd: [3, 9, 9]}
    readings = [
        {"probe": probe, "at": hour_ago + step * (360 if probe != 2 else 60), "celsius": celsius}
        for probe, values in series.items()
        for step, celsius in enumerate(values)
    ]
    upload = json.dumps({"readings": readings[::-1]})
    node.run("message", "publish", "nameless", "-q", "1", "-t", "$me/device/events", "-m", upload)
    expected = ["`nameless 1`: too-warm raised", "`nameless 1`: too-warm cleared (condition)"]
    expected.append("`nameless @all !here>`: too-warm raised")
    same(sorted(it["text"] for it in chat.records(3)), sorted(expected))
    same([(it["key"], it["labels"]) for it in site.page(name="too-warm")["alarms"]], [(odd, {"region": "east"})])
    site.client("d3")
    same(chat.records(4)[3], {"text": "`pump-3`: offline cleared (condition)"})


def while_the_old_format_is_held(stage):
    """What release 0.11.0 could do keeps working, and the rest says why it does not."""
    site = Site(stage, Node(stage, settings={HOLD_FORMAT: "11"}).up())
    node = site.node
    site.set_rules(door=rule("door"))
    for device in DEVICES:
        site.evaluate(device, "door", ON)
    same(node.json("alarm", "ack", "door", "pump-1"), {"changed": 1})
    same(node.json("alarm", "clear", "door", "--all"), {"changed": 4})
    same(node.json("alarm", "mutes"), [])
    output = {"format": "alertmanager", "http": {"url": Receiver(stage).url}}
    requests = [("POST", f"{RULES}:mute", {"deviceIds": ["d1"], "durationS": 60}), ("PUT", f"{OUTPUTS}/am", output)]
    for request in [*requests, ("GET", "/rookery/v1/alarms:watch")]:
        _, answer = node.rest(*request)
        assert answer["code"] == 9 and "format 12" in answer["message"], (request, answer)
