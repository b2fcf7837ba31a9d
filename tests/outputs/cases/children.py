"""The target `child`: who may report for a device, and what happens to the other records."""

import base64
import hmac
import json
import time

from clients import PASSWORD
from nodes import Node
from plant import OUTPUTS, REGISTRY, Plant, without_repeats
from stage import same, until

JWT_SECRET = "a-shared-secret-of-more-than-32-bytes"


def child(via="hub={name}", topic="state", name="levels[1]", **keys):
    return {"topics": ["up/+"], "child": {"name": name, "topic": topic, "via": via}} | keys


def with_keys(output, **child_keys):
    return output | {"child": output["child"] | child_keys}


def device(name, **labels):
    return {"id": f"{name}-id", "name": name, "labels": labels}


class Site(Plant):
    """`pump-1`, whose ID is `d1`, is the gateway of `lamp` and `fan`."""

    def __init__(self, stage, *devices, node=None, **settings):
        super().__init__(stage, node or Node(stage, settings=settings).up())
        self.registry["rules"] = [{"devices": {"type": it}, "publish": ["#"]} for it in ("device", "user", "service")]
        self.registry["devices"] += [device("lamp", hub="pump-1"), device("fan", hub="pump-1"), *devices]

    def preview(self, publisher, topic, payload="{}", name="out"):
        request = {"publisher": publisher, "topic": topic, "payload": base64.b64encode(payload.encode()).decode()}
        code, answer = self.node.rest("POST", f"{OUTPUTS}/{name}:preview", request)
        assert code == 200, answer
        return answer

    def states(self):
        """The stored states by topic. The stored messages of a subscription come before later messages."""
        reader = self.connect(REGISTRY).subscribe("$devices/+/state/#", "marker")
        reader.publish(b"end", topic="marker")
        reader.until_heard("marker", b"end")
        return {topic.removeprefix("$devices/"): payload for topic, payload in reader.heard() if topic != "marker"}

    def connect_with_claims(self, name, **claims):
        def encoded(data):
            return base64.urlsafe_b64encode(data).rstrip(b"=")

        parts = [{"alg": "HS256"}, {"iss": "tests", "aud": "mqtt", "sub": name, "exp": int(time.time()) + 900} | claims]
        signed = b".".join(encoded(json.dumps(part).encode()) for part in parts)
        token = signed + b"." + encoded(hmac.digest(JWT_SECRET.encode(), signed, "sha256"))
        self.clients[name] = self.connect(name, password=token.decode())


# The output, the publisher, the child, and why the record is ignored.
REPORTS = [
    ("name", "d1", "lamp", ""),
    ("name", "d2", "lamp", 'label hub is "pump-1", not "pump-2"'),
    ("name", "d1", "lamp-id", "no device with this name"),
    ("name", "d1", "foreign", "no device with this name"),
    ("name", "d1", "pump-2", "child's label hub is missing"),
    ("name", "d1", "claimer", "child's label hub is missing"),
    ("name", "d1", "off", "disabled"),
    ("name", "d1", "user", "cannot be a child"),
    ("name", "d1", "service", "cannot be a child"),
    ("name", "own-id", "own", "is the publisher"),
    ("name", "unnamed", "blank", "has no name"),
    ("name", REGISTRY, "lamp", "not an enabled device or service"),
    ("id", "d1", "meter", ""),
    ("id", "d1", "lamp", 'not "d1"'),
    ("label", "service-id", "meter", ""),
    ("label", "own-id", "meter", ""),
    ("label", "user-id", "meter", "not an enabled device or service"),
    ("label", "claimer", "meter", "publisher's label serves is missing"),
    ("label", "unnamed", "blank", "publisher's label serves is missing"),
    ("backend", REGISTRY, "pump-2", ""),
    ("backend", REGISTRY, "off", "disabled"),
    ("backend", "d1", "lamp", "not the registry"),
]


def who_may_report(stage):
    login = {"passwords": stage.passwords(PASSWORD)}
    site = Site(
        stage,
        device("meter", hub="d1", site="riga"),
        device("blank", hub="", site=""),
        device("off", hub="pump-1") | {"disabled": True},
        device("own", hub="own", serves="riga") | login,
        {"id": "unnamed", "labels": {"serves": ""}} | login,
        *(device(it, hub="pump-1", serves="riga") | login | {"type": it} for it in ("user", "service")),
    )
    bindings = {"name": "hub={name}", "id": "hub={id}", "label": "site={label.serves}", "backend": "backend"}
    site.apply(**{it: child(via, f"events/{it}", topics=[f"{it}/+"]) for it, via in bindings.items()})
    binding = {"audience": "mqtt", "registry": "plant", "admit": "any", "labels_from": {"hub": "h", "serves": "s"}}
    issuer = {"name": "tests", "url": "tests", "shared_secret": stage.secret(JWT_SECRET), "mqtt": [binding]}
    others = {"registries": [{"name": "other", "devices": [device("foreign", hub="pump-1")]}], "issuers": [issuer]}
    site.node.run("apply", "-f", stage.file("others.yaml", json.dumps(others)))
    site.connect_with_claims("claimer", h="pump-1", s="riga")
    same(site.node.json("device", "find", "claimer")[0]["labels"], {"hub": "pump-1", "serves": "riga"})

    reader, expected = site.connect(REGISTRY).subscribe("$devices/+/events/#"), []
    ids = {it.get("name"): it["id"] for it in site.registry["devices"]}
    for output, publisher, name, reason in REPORTS:
        [shown] = site.preview(publisher, f"{output}/{name}", name=output)["children"]
        assert shown["name"] == name and reason in shown["ignored"] and bool(reason) == bool(shown["ignored"]), shown
        # A retained message reaches the queue through the catalog, and must keep its publisher too.
        for retain in (False, True):
            site.client(publisher).publish(b"\xff" + publisher.encode(), topic=f"{output}/{name}", retain=retain)
            if not reason:
                expected.append((f"$devices/{ids[name]}/events/{output}", b"\xff" + publisher.encode()))
    for output in bindings:
        reasons = [reason for it, _, _, reason in REPORTS if it == output] * 2
        ignored = sum(map(bool, reasons))
        site.until_status(output, sent=reasons.count(""), ignored=ignored, ignoredRows=ignored, dead=0, complaints=[])
    until(lambda: sorted(reader.heard()) == sorted(expected), reader.heard)

    # Applying an export must not turn the claims into bindings.
    exported = site.node.run("export")
    assert "claimer" in exported and exported.count("serves: riga") == 3, exported
    assert "site={label.serves}" in exported

    # A deleted gateway's message must not pass for the backend's.
    site.node.run("output", "pause", "backend")
    site.client("d2").publish(b"late", topic="backend/lamp")
    site.node.run("device", "delete", "d2")
    site.node.run("output", "resume", "backend")
    site.until_status("backend", waiting=0, sent=2, ignored=5)


def bad_records_and_backlogs(stage):
    site = Site(stage, device("full", hub="pump-1"), ROOKERY_QUOTAS__PERMANENT_TOPICS_PER_ENTITY_MAX="1")
    items = child(name="item.name", each="json", when="item.?ok.orValue(true)", fields={"n": "int(item.n)"})
    site.apply(out=items, extra=child(topic="state/extra", topics=["extra/+"]))
    hub = site.client()
    hub.publish(b"1", topic="extra/full")
    site.until_status("extra", sent=1)
    hub.publish(b"not JSON", topic="up/all")
    site.until_status(dead=1)
    dead = 1
    faults = [
        ({"name": "stranger", "n": "unreadable"}, ""),
        ({"name": None, "n": 0}, ""),
        ({"n": 0}, ""),
        ({"name": 7, "n": 0}, "child.name: must give a string"),
        ({"name": "fan", "n": "unreadable"}, "child fan: fields.n"),
        ({"name": "fan", "n": 0, "ok": "yes"}, "child fan: when"),
        ({"name": "full", "n": 0}, "child full: message could not be stored"),
    ]
    for number, (item, error) in enumerate(faults):
        hub.publish([{"name": "lamp", "n": -1}, item, item, {"name": "lamp", "n": number}], topic="up/all")
        dead += bool(error)
        site.until_status(waiting=0, dead=dead, sent=number + 2 - dead)
        assert error in site.dead_letters()[-1]["error"], site.dead_letters()
        same(site.states(), {"lamp-id/state": b'{"n":%d}' % number, "full-id/state/extra": b"1"})
    site.until_status(ignored=0, ignoredRows=6)
    shown = site.preview("d1", "up/all", json.dumps([faults[4][0], {"name": "lamp", "n": 1}]))
    assert shown["records"] == ['{"n":1}'] and "child fan: fields.n" in shown["error"], shown

    # The labels at the time of a retry decide, although the records were rendered before.
    with site.paused():
        hub.publish(*([{"name": it, "n": n}] for n in range(300) for it in ("lamp", "fan")), topic="up/all")
        site.client("d3").publish([{"name": "full", "n": 0}], topic="up/all")
        site.node.run("device", "add-labels", "full", "--labels", "hub=pump-3")
        site.node.run("device", "disable", "d3")
        site.node.run("registry", "disable", "plant")
    site.until_problem("the registry is disabled")
    site.node.run("device", "add-labels", "fan", "--labels", "hub=pump-2")
    site.node.run("registry", "enable", "plant")
    site.until_status(waiting=0, dead=dead, ignored=301)
    same(site.states(), {"lamp-id/state": b'{"n":299}', "full-id/state/extra": b"1"})


INVALID = [
    (child(topics=[]), "topics: must be given"),
    (child(format="raw"), "format: cannot be combined"),
    (child(stream="s"), "stream: cannot be combined"),
    (with_keys(child(topic="events"), merge=True), "child.merge: needs a state topic"),
    (with_keys(child(fields={"a": "1"}), payload="json"), "child.payload: cannot be combined"),
    (with_keys(child(), payload="item"), "child.payload: "),
    (child(name="nothing"), "child.name: "),
    *((child(**{key: ""}), f"missing field `{key}`") for key in ("name", "topic", "via")),
    *((child(it), "child.via: ") for it in ("hub", "hub=x", "={id}", "a={label.a}", "a={label.}", "a={client_id}")),
    *((child(topic=it), "child.topic: ") for it in ("config", "states", "state/", "state/+", "events/replies/1")),
    *((child(topics=[it]), "selects nothing") for it in ("$devices/+/state", "$lifecycle/#", "$registries/+/events")),
    (child("backend", topics=["$devices/+/events"]), "selects nothing"),
    (child(topic="events", topics=["$devices/+/events"]), "selects nothing"),
]


def what_operators_see(stage):
    site = Site(stage)
    node = site.node
    # Each output's filters also match what both outputs publish.
    outputs = {
        "out": child(topic="events", name="'lamp'", topics=["#"]),
        "states": child("site={label.serves}", name="'fan'", topics=["$devices/#"]),
    }
    lamp, fan = site.registry["devices"][-2:]
    lamp["labels"]["serves"] = fan["labels"]["site"] = "riga"
    site.apply(**outputs)
    for keys, error in INVALID:
        code, answer = node.rest("PUT", f"{OUTPUTS}/invalid", keys)
        assert code == 400 and error in answer["message"], (keys, answer)
    broker = node.json("broker", "create", "namespace")["id"]
    assert "is for registries" in node.rest("PUT", f"/rookery/v1/spaces/{broker}/outputs/out", child())[1]["message"]
    same(node.rest("PUT", f"{OUTPUTS}/editors", child(topics=["x"]), token=node.token("--role", "editor"))[0], 200)
    node.run("output", "test", "out")
    shown = node.run("output", "preview", "out", "--publisher", "pump-2", "--topic", "up", "-m", "1")
    same(shown, 'ignored "lamp": the child\'s label hub is "pump-1", not "pump-2"\n')
    assert "output preview" in node.json("device", "why", "lamp")["advice"]

    site.client().publish(b"on", topic="up")
    site.until_status("states", waiting=0, sent=1, skipped=1, ignored=0)
    site.until_status(waiting=0, sent=1, skipped=2, ignored=0)
    same(site.states(), {"fan-id/state": b"on"})
    until(lambda: [it["via_gateway"] for it in node.json("device", "find", "hub=pump-1")] == [True] * 2, "the reports")
    why = node.json("device", "why", "lamp")
    same((why["reason"], why["advice"]), ("VIA_GATEWAY", ""))
    assert "through a gateway" in why["sentence"] and "last published" in why["sentence"], why
    assert "cannot receive commands" in node.run("command", "send", "lamp", "-m", "x")
    assert "gateway" not in node.run("command", "send", "pump-1", "-m", "x")
    rollout = stage.file("rollout.yaml", "name: all\nregistry: plant\nwhere: 'true'\nconfig: {a: 1}\n")
    assert "2 devices behind a gateway" in node.run("rollout", "start", "-f", rollout, "--dry-run")

    node.run("export", "--out", "exported")
    node.run("apply", "-f", "exported", "--dry-run")
    lamp["labels"] = {"hub": "pump-2", "serves": "oslo", "colour": "red"}
    lamp["passwords"] = site.registry["passwords"]
    warned = node.run("apply", "-f", site.fleet(**outputs), code=1)
    assert "which gateway may report" in warned and "which devices the gateway may report for" in warned, warned
    assert "--overwrite=plant/lamp" in warned, warned
    site.registry["kept_labels"] = []
    node.run("apply", "-f", site.fleet(**outputs))

    # A device can move to its own connection, and back behind a gateway.
    site.connect("lamp-id").paho.disconnect()
    until(lambda: node.json("device", "why", "lamp")["reason"] == "DISCONNECTED", "the connection is recorded")
    site.client("d2").publish(b"off", topic="up")
    until(lambda: node.json("device", "why", "lamp")["reason"] == "VIA_GATEWAY", "the report is recorded")


def records_share_commits(stage):
    names = [f"meter-{number}" for number in range(10_000)]
    site = Site(stage, *(device(name, hub="pump-1") for name in names))
    site.apply(out=child())
    hub, reader = site.client(), site.connect(REGISTRY).subscribe("$devices/+/state")
    for children in (["lamp"] * len(names), names):
        reader.received.clear()
        with site.paused():
            hub.confirm([hub.send(number, f"up/{name}") for number, name in enumerate(children)])
            before = site.node.metric("raft_applied_index")
        until(lambda: len(reader.received) >= len(names), "all states")
        site.until_status(waiting=0, dead=0)
        commits = site.node.metric("raft_applied_index") - before
        print(f"{commits:.0f} log entries")
        assert commits < 1000
        same(reader.heard(), [(f"$devices/{name}-id/state", b"%d" % number) for number, name in enumerate(children)])


def backlogs_over_the_quota(stage):
    """An output whose backlog had filled the queue quota never drained. Other queues must still stop its records."""
    site = Site(stage)
    outputs = {
        "out": child(topic="events"),
        "states": with_keys(child(), merge=True, payload="{'n': json}"),
        "copies": {"topics": ["up/lamp"], "republish": {"topic": "'copy'"}},
    }
    site.apply(**outputs)
    hub, reader = site.client(), site.connect(REGISTRY, is_kept=True).subscribe("$devices/lamp-id/#", "copy")
    offline = {"client_id": "slow", "is_kept": True}
    site.connect(REGISTRY, **offline).subscribe("ballast").leave()
    payloads = [b"%10000d" % number for number in range(20)]
    for name in outputs:
        site.node.run("output", "pause", name)
    hub.publish(*payloads, topic="ballast")
    hub.publish(*payloads, topic="up/lamp")
    site.node.run("quota", "set", "default", "--queue-bytes", "100KiB")
    until(lambda: not hub.try_publish("ballast"), "the quota applies")
    for name in outputs:
        site.node.run("output", "resume", name)
        site.until_status(name, state="retrying", sent=0, dead=0)
        site.node.run("output", "pause", name)

    # Each backlog alone exceeds the quota.
    site.connect(REGISTRY, **offline).message(payloads[-1])
    for name in outputs:
        assert not hub.try_publish("ballast")
        site.node.run("output", "resume", name)
        site.until_status(name, waiting=0, sent=len(payloads), dead=0)
    reader.until_heard("$devices/lamp-id/state", b'{"n":19}')
    for topic in ("$devices/lamp-id/events", "copy"):
        reader.until_heard(topic, payloads[-1])
        same(without_repeats(payload for it, payload in reader.heard() if it == topic), payloads)
    until(lambda: hub.try_publish("ballast"), "devices can publish again")
