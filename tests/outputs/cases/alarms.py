"""Alarms as their users see them: the table of states, the events, the API, the CLI, and the awkward cases."""

import datetime
import json
import re
import urllib.parse

from clients import PASSWORD
from plant import DEVICES, OUTPUTS, REGISTRY, Plant
from proxies import let_time_pass
from stage import same, until

RULES = f"/rookery/v1/registries/{REGISTRY}/alarms"
RAISED, PENDING, ACKNOWLEDGED = "raised", "pending", "acknowledged"
ON, OFF = {"on": True}, {"on": False}
NO_COUNTS = {"critical": 0, "warning": 0, "info": 0, "muted": 0}
EMPTY_PAGE = {"alarms": [], "nextPageToken": "", "active": 0, "counts": NO_COUNTS, "problems": []}


def rule(subtopic, alarm=None, **keys):
    """By default, the key `on` of an event raises and clears the alarm."""
    return {"topics": [f"$devices/+/events/{subtopic}"], "alarm": {"raise": "json.on"} | (alarm or {}), **keys}


def seconds(time):
    return datetime.datetime.fromisoformat(time).timestamp()


class Site(Plant):
    """Remembers its rules, and collects the events of their alarms."""

    def __init__(self, stage, node=None):
        super().__init__(stage, node)
        self.rules, self.backend = {}, None

    def listen(self):
        self.backend = self.connect(REGISTRY).subscribe("$lifecycle/+/alarm")
        return self

    def set_rules(self, **rules):
        self.rules |= rules
        self.apply(**self.rules)

    def send(self, device, subtopic, *payloads):
        self.client(device).publish(*payloads, topic=f"$devices/{device}/events/{subtopic}")

    def evaluate(self, device, name, *payloads):
        """Returns when the rule, whose subtopic is its name, has processed the messages."""
        self.send(device, name, *payloads)
        self.until_status(name, waiting=0)

    def page(self, token=None, **query):
        path = f"/rookery/v1/alarms?{urllib.parse.urlencode(query)}"
        code, page = self.node.rest("GET", path, **({"token": token} if token else {}))
        assert code == 200, page
        return page

    def alarms(self, name):
        return {it["deviceId"]: it for it in self.page(name=name, includePending="true")["alarms"]}

    def states(self, name):
        return {device: alarm["state"] for device, alarm in self.alarms(name).items()}

    def until_states(self, name, **expected):
        until(lambda: self.states(name) == expected, lambda: f"{name} has {expected}, not {self.states(name)}")

    def change(self, verb, name, *devices, **options):
        """Returns the number of changed alarms, or the HTTP status of an error."""
        code, answer = self.node.rest("POST", f"{RULES}/{name}:{verb}", {"deviceIds": devices}, **options)
        return answer["changed"] if code == 200 else code

    def events(self, name, device, *expected):
        """Waits for exactly these events, each a state or the reason for `cleared`, and returns them."""

        def received():
            events = [json.loads(it) for topic, it in self.backend.heard() if topic == f"$lifecycle/{device}/alarm"]
            return [it for it in events if it["alarm"] == name]

        until(lambda: len(received()) >= len(expected), lambda: f"{name} of {device}: {expected}, not {received()}")
        same([it.get("reason", it["state"]) for it in received()], list(expected))
        return received()


def contract(stage):
    """One node serves all parts, which keeps the case cheap."""
    site = Site(stage).listen()
    for part in (table_of_states, fields_and_errors, expressions, preview, people, timers, deletions):
        print(part.__name__)
        part(site)


def table_of_states(site):
    clear, delay = {"clear": "json.off"}, {"for": "1h"}
    rules = {"both": clear, "both-for": clear | delay, "plain": {}, "plain-for": delay}
    site.set_rules(**{name: rule("table", alarm) for name, alarm in rules.items()})
    started = (RAISED, PENDING, RAISED, PENDING)
    steps = [
        (OFF, (None, None, None, None)),
        ({"off": True}, (None, None, None, None)),
        (ON, started),
        (ON | {"off": True}, started),
        ({}, started),
        ({"off": False}, started),
        (OFF | {"off": False}, (RAISED, None, None, None)),
        (OFF, (RAISED, None, None, None)),
        (OFF | {"off": True}, (None, None, None, None)),
        (ON | {"off": True}, started),
        ({"off": True}, (None, None, RAISED, PENDING)),
        (OFF, (None, None, None, None)),
    ]
    before = {}
    for payload, expected in steps:
        site.send("d1", "table", payload)
        until(lambda: not any(it["status"]["waiting"] for it in site.node.rest("GET", OUTPUTS)[1]["outputs"]), payload)
        now = {it["name"]: it for it in site.page(includePending="true")["alarms"]}
        same((payload, tuple(now.get(name, {}).get("state") for name in rules)), (payload, expected))
        assert all(now[name] == before[name] for name in now.keys() & before.keys()), (before, now)
        same([it["name"] for it in site.page()["alarms"]], [name for name in now if now[name]["state"] == RAISED])
        before = now
    for name in "both", "plain":
        site.events(name, "d1", RAISED, "condition", RAISED, "condition")
        site.events(f"{name}-for", "d1")


def fields_and_errors(site):
    node, serial = site.node, 89490200001234567891
    fields = {"n": "json.n", "half": "json.n / 2", "failing": "json.n.split(',')"}
    site.set_rules(hot=rule("hot", {"raise": "json.n > 80", "severity": "critical"}, fields=fields))
    site.evaluate("d1", "hot", {"n": 83}, {"n": 90}, {"n": 70})
    raised, cleared = site.events("hot", "d1", RAISED, "condition")
    common = {"type": "alarm", "alarm": "hot", "severity": "critical", "device_id": "d1", "device_name": "pump-1"}
    assert common.items() <= raised.items() and common.items() <= cleared.items(), (raised, cleared)
    same(raised["fields"], {"n": 83, "half": 41.5, "failing": None})
    same((cleared["fields"]["n"], cleared["state"], cleared["raised_time"]), (70, "cleared", raised["raised_time"]))
    assert seconds(raised["raised_time"]) <= seconds(cleared["cleared_time"]) and "cleared_time" not in raised

    site.set_rules(note=rule("note", fields={"note": "json.note"}), typo=rule("typo", {"raise": "json.no"}))
    site.evaluate("d1", "note", ON | {"note": "x" * 1100})
    site.evaluate("d2", "note", ON | {"note": serial})
    same([it["fields"] for it in site.alarms("note").values()], [{"note": serial}, {}])
    same([it["fields"] for it in node.json("alarm", "list", "--name", "note")], [{"note": serial}, {}])
    node.run("status")

    site.evaluate("d1", "typo", *[ON] * 10)
    assert 'lacked the key "no"' in site.status("typo")["settingWarnings"][0]
    site.evaluate("d1", "hot", {"n": "warm"})
    assert "alarm.raise" in site.dead_letters("hot")[0]["error"]
    assert "plant/hot has 1 dead letter" in node.run("status", code=1)
    assert "FAILED_PRECONDITION" in node.run("output", "dead", "retry", "hot", code=1)

    invalid = [
        (rule("a", {"raise": ""}), "`raise`"),
        (rule("a", {"for": "31d"}), "alarm.for"),
        (rule("a", {"severity": "fatal"}), "alarm.severity"),
        (rule("a", topics=[]), "topics"),
        (rule("a", topics=["$devices/+/events", "$devices/+/state"]), "topics"),
        (rule("a", topics=["$devices/+/state", "$lifecycle/+/connected"]), "topics"),
        *((rule("a", **{key: value}), key) for key, value in (("each", "json"), ("format", "raw"), ("parallel", 2))),
        (rule("a", retry={"attempts": 1}), "retry"),
        (rule("a", topics=[], stream="archive"), "stream"),
    ]
    for keys, key in invalid:
        code, answer = node.rest("PUT", f"{OUTPUTS}/invalid", keys)
        assert code == 400 and key in answer["message"], (keys, answer)
    node.run("broker", "create", "bus", "--id", "bus")
    code, answer = node.rest("PUT", "/rookery/v1/spaces/bus/outputs/invalid", rule("a", topics=["a"]))
    assert code == 400 and "registries" in answer["message"], answer


def expressions(site):
    """A label or config applies from the next message, and only devices have alarms."""
    node, passwords = site.node, {"main": site.stage.secret(PASSWORD)}
    site.registry["devices"].append({"id": "app", "name": "app", "type": "service", "passwords": passwords})
    site.registry["rules"] = [{"publish": ["limit"]}, {"devices": {"type": "service"}, "publish": ["limit"]}]
    limit = "json.n > config.?max.orValue(double(device.labels.?max.orValue(80)))"
    site.set_rules(limit=rule("", {"raise": limit}, topics=["limit"], when="!has(device.labels.muted)"))

    def report(*logins):
        for login in logins:
            site.client(login).publish({"n": 50}, topic="limit")
        site.until_status("limit", waiting=0)

    report("d1", "d2", "d3")
    node.run("twin", "set", "d1", '{"max": 40}')
    node.run("device", "add-labels", "d2", "--labels", "max=40")
    node.run("device", "add-labels", "d3", "--labels", "max=40,muted=yes")
    same(site.states("limit"), {})
    report("d1", "d2", "d3")
    same(site.states("limit"), {"d1": RAISED, "d2": RAISED})

    site.set_rules(limit=rule("", {"raise": "true"}, topics=["limit"]))
    report(REGISTRY, "app")
    same(site.states("limit"), {"d1": RAISED, "d2": RAISED})


def preview(site):
    site.set_rules(door=rule("door", {"for": "10m"}, fields={"n": "json.n"}))
    messages = [(0, ON | {"n": 1}), (300, OFF), (400.5, ON | {"n": 2}), (1300, OFF | {"n": 3}), (1400, ON | {"n": 4})]
    lines = site.stage.file("door.txt", "".join(f"{at} {json.dumps(payload)}\n" for at, payload in messages))
    command = ["output", "preview", "door", "--topic", "$devices/pump-1/events/door"]
    changes = site.node.json(*command, "--sequence", lines)["changes"]
    expected = [(0, PENDING), (300, "ended"), (400.5, PENDING), (1000.5, RAISED), (1300, "cleared"), (1400, PENDING)]
    same([(it["at_s"], it["state"]) for it in changes], [*expected, (2000, RAISED)])
    same([it["fields"] for it in changes[3:5]], [{"n": 2}, {"n": 3}])
    same(site.node.run(*command, "-m", json.dumps(OFF | {"n": 1})), "no alarm\n")
    assert "line 2 must be" in site.node.run(*command, "--sequence", site.stage.file("bad.txt", "0 {}\n{}"), code=1)
    request = {"topic": "$devices/d1/events/door", "sequence": [{"atS": at, "payload": "e30="} for at in range(101)]}
    same(site.node.rest("POST", f"{OUTPUTS}/door:preview", request)[0], 400)
    same(site.states("door"), {})


def people(site):
    node = site.node
    site.set_rules(leak=rule("leak", {"clear": "false"}, fields={"litres": "json.litres"}))
    for device in DEVICES:
        site.evaluate(device, "leak", ON | {"litres": 7}, OFF)
    site.evaluate("d1", "door", ON)
    viewer, reader = node.token("--role", "viewer"), node.token("--grant", "default=reader")
    operator = node.json("token", "create", "night-shift", "--grant", "default=operator")["secret"]
    stranger = node.token("--grant", "elsewhere=editor")

    shown = [site.page(it, name="leak")["alarms"][0].get("fields") for it in (viewer, reader)]
    same(shown, [None, {"litres": 7}])
    same(site.page(stranger), EMPTY_PAGE)
    same(node.rest("GET", "/rookery/v1/alarms?deviceId=d1", token=stranger)[0], 404)
    for parameter, code in ("deviceId", 404), ("registryId", 404), ("pageToken", 400):
        same(node.rest("GET", f"/rookery/v1/alarms?{parameter}=x")[0], code)
    for verb in "acknowledge", "clear":
        same([site.change(verb, "leak", "d1", token=it) for it in (viewer, reader, stranger)], [403, 403, 404])
        same([site.change(verb, "leak", *devices) for devices in ([], ["d1"] * 251)], [400, 400])
        same((site.change(verb, "lake", "d1"), site.change(verb, "door", "d2")), (404, 0))
    same(site.change("acknowledge", "door", "d1"), 0)
    first = site.page(name="leak", pageSize=3)
    last = site.page(name="leak", pageSize=3, pageToken=first["nextPageToken"])
    same([it["deviceId"] for it in first["alarms"] + last["alarms"]], list(DEVICES)[::-1])
    same((first["active"], last["nextPageToken"], site.page(deviceId="d4")["active"]), (4, "", 1))

    same(node.json("alarm", "ack", "leak", "pump-1", token=operator), {"changed": 1})
    assert "1 device had no raised alarm" in node.run("alarm", "ack", "leak", "d1", "--registry-name", "plant")
    alarm = site.alarms("leak")["d1"]
    same((alarm["state"], alarm["acknowledgedBy"]), (ACKNOWLEDGED, "night-shift"))
    assert seconds(alarm["startTime"]) == seconds(alarm["raisedTime"]) < seconds(alarm["acknowledgedTime"]), alarm
    listed = node.json("alarm", "list", "--device", "pump-1", "--pending", token=viewer)
    assert {("leak", ACKNOWLEDGED), ("door", PENDING)} <= {(it["name"], it["state"]) for it in listed}, listed
    assert "no alarm rule" in node.run("alarm", "list", "--name", "lake", code=1)
    assert "Active alarms: leak, limit, note." in node.run("device", "why", "pump-1", token=viewer)
    same(site.status("leak")["activeAlarms"], 4)
    output_id = node.rest("GET", f"{OUTPUTS}/leak")[1]["id"]
    assert f'rookery_output_active_alarms{{output="{output_id}"}} 4\n' in node.metrics()

    same([site.change("clear", "leak", "d1", "d2", "unknown", token=operator) for _ in range(2)], [2, 0])
    found = node.json("device", "find", "--where", '"leak" in alarms || "door" in alarms', token=viewer)
    same([it["id"] for it in found], ["d3", "d4"])
    site.evaluate("d1", "leak", ON)
    same(node.json("alarm", "clear", "leak", "--all", token=operator), {"changed": 3})
    events = site.events("leak", "d1", RAISED, ACKNOWLEDGED, "manual", RAISED, "manual")
    assert "night-shift" not in json.dumps(events) and len({it["raised_time"] for it in events[:3]}) == 1, events
    records = node.json("audit", "--resource", "pump-1", "--subject", "night-shift", "--reads=false")
    expected = [(f"rookery.audit.AlarmService.{it}", "pump-1", "alarm=leak") for it in ("Acknowledge", "Clear", "Clear")]
    same(sorted((it["event_type"], it["resource_name"], it["detail"]) for it in records), expected)

    exported = site.stage.file("export.yaml", node.run("export"))
    assert 'clear: "false"' in exported.read_text(), exported.read_text()
    node.run("apply", "-f", exported, "--prune", "--dry-run")


def timers(site):
    """Edits, a pause with its backlog, and a device that goes offline."""
    node = site.node
    presence = ["$lifecycle/d4/connected", "$lifecycle/d4/disconnected"]
    site.set_rules(offline=rule("", {"raise": "!json.online", "for": "1s"}, topics=presence))
    site.evaluate("d4", "hot", {"n": 99})
    assert "replayed" in node.run("output", "pause", "door")
    site.set_rules(door=rule("door", {"for": "2s"}), hot=rule("hot", {"severity": "info"}))
    site.send("d2", "door", ON, OFF)
    site.send("d3", "door", ON)
    let_time_pass(2.1)
    site.send("d3", "door", OFF)
    site.clients.pop("d4").leave()

    # This timer started last, so the door's would have fired too.
    site.until_states("offline", d4=RAISED)
    same(site.states("door"), {"d1": PENDING})
    same(site.alarms("hot")["d4"]["severity"], "critical")
    node.run("output", "resume", "door")
    site.until_states("door", d1=RAISED)
    alarm = site.alarms("door")["d1"]
    same(round(seconds(alarm["raisedTime"]) - seconds(alarm["startTime"]), 3), 2)
    site.events("door", "d3", RAISED, "condition")
    site.events("door", "d2")

    copy = {"topics": ["limit"], "republish": {"topic": "'copy'"}}
    same(node.rest("PUT", f"{OUTPUTS}/copy", copy)[0], 200)
    for name, keys in ("door", copy), ("copy", rule("copy")):
        code, answer = node.rest("PUT", f"{OUTPUTS}/{name}", keys)
        assert code == 400 and "alarm" in answer["message"], answer


def deletions(site):
    node = site.node
    node.run("device", "disable", "pump-2")
    site.events("note", "d2", RAISED, "device-disabled")
    # This rule has a dead letter.
    assert "--discard" in node.run("output", "delete", "hot", code=1)
    node.run("output", "delete", "hot", "--discard")
    same([it["severity"] for it in site.events("hot", "d4", RAISED, "rule-deleted")], ["critical"] * 2)
    node.run("device", "delete", "pump-4")
    site.events("offline", "d4", RAISED, "device-deleted")
    pruned = {"registries": [{"id": REGISTRY, "outputs": []}]}
    prune = ("apply", "-f", site.stage.file("pruned.json", json.dumps(pruned)), "--prune")
    advice = re.search(r"--discard=[\w/,-]+", node.run(*prune, code=1))[0]
    assert "plant/door" in advice, advice
    node.run(*prune, advice)
    site.events("door", "d1", RAISED, "rule-deleted")
    same(site.page(includePending="true"), EMPTY_PAGE)
