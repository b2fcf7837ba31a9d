"""A different mark in each kind of payload and credential. Each role, an owner's app and the logs get only the marks
that the manual promises them, and each response with a mark is audited."""

import base64
import contextlib
import json
import re
import threading

import grpc
from clients import PASSWORD, properties
from google.protobuf import json_format, message_factory
from nodes import TOKEN
from plant import REGISTRY
from queue_calls import EVENTS
from raw_client import RawClient
from receiver import Receiver
from rest import OK, PERMISSION_DENIED, Api, encoded
from rollout_calls import ROLLOUTS
from stage import same, until

from cases.calls import CALL, REPLIES
from cases.reader import SECRET, Site, table

# Each includes the ones before it.
RANKS = ["viewer", "reader", "support", "operator", "editor", "admin"]
ROLES = [*RANKS, "auditor", "audit-reader", "device-writer", "registry-writer"]
# Each with the least role, and a text of its last response.
STREAMS = {
    "MessageService.Follow": ("reader", b"the end"),
    "device-view": ("reader", b"the end"),
    "MessageService.Trace": ("reader", b"the end"),
    "AlarmService.Watch": ("viewer", b"leak"),
}
# Requests beside the usual one of each method.
VARIANTS = {
    "device-view": ("MessageService.Follow", {"space_id": REGISTRY, "device_id": "d1", "filter": "$devices/d1/#"}),
    "search": ("StatusService.ListDevices", {"count_by": "config.pin + state.pin"}),
    "rollback": ("RolloutService.Rollback", {"registry_id": REGISTRY, "name": "pins", "dry_run": True}),
    "export": ("FleetService.Export", {"folder_id": "default"}),
}
KINDS = "event property state config command call reply alarm rollout previous will header answer"
# The least role that gets marks from a request, and those marks. No other request has any.
PLACES = [
    ("reader", "MessageService.Follow", "event property state reply alarm"),
    ("reader", "device-view", "config command call"),
    ("reader", "MessageService.Trace", "event state config command call reply alarm"),
    ("reader", "MessageService.ListRecent", "event state reply alarm"),
    ("reader", "MessageService.ReadStored", "state config rollout"),
    ("reader", "TwinService.Get", "state config"),
    ("reader", "search", "state config"),
    ("reader", "QueueService.Peek", "event property"),
    ("reader", "OutputService.ListDeadLetters", "event property answer"),
    ("reader", "CommandService.Get", "command"),
    ("reader", "CommandService.List", "command call reply"),
    ("reader", "RolloutService.Get", "rollout"),
    ("reader", "RolloutService.List", "rollout"),
    ("reader", "AlarmService.List", "alarm"),
    ("reader", "AlarmService.Watch", "alarm"),
    ("editor", "rollback", "previous"),
    ("editor", "OutputService.Get", "header"),
    ("editor", "OutputService.List", "header answer"),
    ("editor", "export", "header hash"),
    ("admin", "AuthenticatorService.Get", "header"),
    ("admin", "AuthenticatorService.List", "header"),
]


def mark(kind):
    return f"marked-{kind}-7f3a"


def spellings(secret):
    """The secret, and the part of its Base64 that its neighbours do not change, at each alignment."""
    shifted = (base64.b64encode(bytes(shift) + secret.encode())[4:-4] for shift in range(3))
    return [secret.encode(), *shifted]


def has_rank(role, least):
    return role in RANKS and least in RANKS and RANKS.index(role) >= RANKS.index(least)


class MarkedSite(Site):
    def __init__(self, stage):
        super().__init__(stage)
        self.node.run("node", "log-level", "debug")
        self.full_names = {name.rsplit(".", 2)[1] + "." + name.rsplit(".", 1)[1]: name for name in self.methods}
        self.tokens = {role: self.node.json("token", "create", role, "--role", role)["secret"] for role in ROLES}
        self.secrets = {kind: [mark(kind)] for kind in KINDS.split()} | {
            "credential": [SECRET, PASSWORD, TOKEN, *self.tokens.values()],
            "hash": re.findall(r'"hash": ?"([^"]+)"', self.contents()["export"]),
        }
        self.registry["devices"][0]["labels"] = {"owner": "alice"}
        self.registry["devices"].append({"id": "alice", "name": "alice", "type": "user", "passwords": self.registry["passwords"]})
        patterns = [f"{family}/[owner={{name}}]/#" for family in ("$devices", "$lifecycle", "$monitoring")]
        self.registry["rules"] = [{"devices": {"type": "user"}, "subscribe": patterns}]
        headers = {"X-Key": stage.secret(SECRET), "X-Plain": mark("header")}
        rejecting, failing = (Receiver(stage, lambda _, it=it: (it, {}, mark("answer").encode())) for it in (400, 503))
        self.apply(
            out=rejecting.output({"headers": headers}, topics=[EVENTS]),
            down=failing.output(topics=[EVENTS]),
            leak={"topics": [f"{EVENTS}/leak"], "alarm": {"raise": "true"}, "fields": {"note": "json.note"}},
        )
        service = {"name": "company", "url": self.hook.url, "registry": "plant", "username_prefix": "legacy-"}
        self.node.run("apply", "-f", stage.file("service.json", json.dumps({"authenticators": [service | {"headers": headers}]})))
        self.set_request("RolloutService.Get", registry_id=REGISTRY, name="pins")
        self.set_request("OutputService.List", space_id=REGISTRY)
        self.set_request("AlarmService.Watch", registry_id=REGISTRY)

    def encode(self, method, fields):
        message = message_factory.GetMessageClass(self.methods[self.full_names[method]].input_type)()
        return json_format.ParseDict(fields, message).SerializeToString()

    def set_request(self, method, **fields):
        self.requests[self.full_names[method]] = self.encode(method, fields)

    def marks_in(self, content):
        found = (kind for kind, texts in self.secrets.items() if any(it in content for text in texts for it in spellings(text)))
        return set(found)

    def request(self, role, place):
        """The method's full name, a token and the request. A variant has its own token, and so its own audit record."""
        if place not in VARIANTS:
            return self.full_names[place], self.tokens[role], self.requests[self.full_names[place]]
        own = self.api.call("POST", "tokens", {"name": f"{role}-{place}", "role": role.upper().replace("-", "_")})
        return self.full_names[VARIANTS[place][0]], own["secret"], self.encode(*VARIANTS[place])

    def listen(self, role, place):
        """Opens a stream, and returns the growing list of its responses. `None` if it is denied."""
        stream, responses = self.start(*self.request(role, place), timeout_s=None), []
        self.stage.callback(stream.cancel)

        def read():
            with contextlib.suppress(grpc.RpcError):
                responses.extend(stream)

        if not stream.initial_metadata():
            same(stream.code(), grpc.StatusCode.PERMISSION_DENIED)
            return None
        threading.Thread(target=read, daemon=True).start()
        return responses

    def plant_marks(self):
        RawClient.connected(self.node, "d1", will=(EVENTS, mark("will")))
        device = self.listener(version=5).subscribe("$devices/d1/config")
        device.publish(mark("event").encode(), properties=properties(UserProperty=("pin", mark("property"))))
        device.publish({"pin": mark("state")}, topic="$devices/d1/state")
        device.publish({"note": mark("alarm")}, topic=f"{EVENTS}/leak")
        self.patch({"pin": mark("config")})
        self.set_request("CommandService.Get", device_id="d1", command_id=self.send(mark("command").encode())["id"])
        body = {"payload": encoded(mark("call").encode()), "subtopic": "settings", "timeoutS": 25}
        caller = threading.Thread(target=Api(self.node).call, args=("POST", CALL, body))
        caller.start()
        command = device.message(mark("call").encode()).topic.rpartition("/")[2]
        device.publish(mark("reply").encode(), topic=f"{REPLIES}/{command}")
        caller.join()
        self.patch({"pin": mark("previous")}, "d3")
        spec = {"where": 'device.id == "d3"', "config": {"pin": mark("rollout")}, "immediate": True}
        self.api.call("POST", ROLLOUTS, {"name": "pins", "spec": spec})
        until(lambda: self.api.get(f"{ROLLOUTS}/pins")["state"] == "done", "the rollout is done")
        until(lambda: self.api.get("alarms").get("alarms"), "the alarm is raised")
        self.until_queued(2)
        self.until_problem("503", "down")
        device.publish(b"the end", topic=f"{EVENTS}/end")
        self.send(b"the end")

    def responses(self, role):
        """Calls every method, apart from the changes that the role may make."""
        found, token = {}, self.tokens[role]
        for name, least in table().items():
            method = ".".join(name.split(".")[-2:])
            is_read = least in ("viewer", "reader") or re.search(r"\.(Get|List)$", name)
            may_change = has_rank(role, least) or has_rank(role, "editor") or (role.endswith("writer") and "Publish" in name)
            if least == "login" or method in STREAMS or (may_change and not is_read):
                continue
            code, content = self.outcome(name, token)
            found[method] = found.get(method, b"") + content
            if role in RANKS[:4]:
                same((role, name, code), (role, name, OK if has_rank(role, least) else PERMISSION_DENIED))
        return found | {it: self.outcome(*self.request(role, it))[1] for it in VARIANTS if it not in STREAMS}

    def is_audited(self, role, place):
        subject, method = (f"{role}-{place}", VARIANTS[place][0]) if place in VARIANTS else (role, place)
        found = self.api.get("auditRecords", subjectId=subject, eventType=method).get("records", [])
        return any(it["eventType"].endswith(method) and it["code"] == OK for it in found)


def appear_only_where_the_manual_says(stage):
    site = MarkedSite(stage)
    app = site.connect("alice", version=5).subscribe("$devices/#", "$lifecycle/#", "$monitoring/#")
    streams = {(role, it): site.listen(role, it) for role in ROLES for it in STREAMS}
    site.plant_marks()
    for (role, method), responses in streams.items():
        least, last = STREAMS[method]
        same((role, method, responses is not None), (role, method, has_rank(role, least)))
        until(lambda it=responses, last=last: it is None or last in b"".join(it), f"{last} in {method} of {role}")

    for role in ROLES:
        responses = site.responses(role) | {it: b"".join(streams[role, it] or []) for it in STREAMS}
        found = {(place, kind) for place, content in responses.items() for kind in site.marks_in(content)}
        expected = {(place, kind) for least, place, kinds in PLACES if has_rank(role, least) for kind in kinds.split()}
        assert found == expected, f"{role} gets {sorted(found - expected)}, and misses {sorted(expected - found)}"
        for place in {place for place, _ in found}:
            until(lambda role=role, place=place: site.is_audited(role, place), f"{place} of {role} is audited")

    app.message(b"the end")
    until(lambda: any(topic.endswith("/alarm") for topic, _ in app.heard()), app.heard)
    heard = b"".join(it.payload + str(it.properties).encode() for it in app.received)
    same(site.marks_in(heard), {"event", "property", "state", "alarm"})

    metrics, data = site.node.metrics().encode(), site.node.data
    site.node.stop()
    logs = [site.node.log, *data.glob("audit/*.log"), *data.glob("audit/reads/*.log"), *data.glob("connections/*.log")]
    same([(it.parent.name, site.marks_in(it.read_bytes())) for it in logs], [(it.parent.name, set()) for it in logs])
    same((len(logs), site.marks_in(metrics)), (4, set()))
