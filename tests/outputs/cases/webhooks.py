"""What a web service gets."""

import base64
import datetime
import json
import re
import ssl
import threading
import urllib.parse

import standardwebhooks
from clients import PASSWORD, Client, properties
from plant import REGISTRY, Plant, grouped, numbered, payload_of
from receiver import Receiver
from stage import same, until

BINARY = b"\xff\x00\xfe"


def encoded(payload):
    return base64.b64encode(payload).decode()


def is_signed(request, key):
    try:
        standardwebhooks.Webhook(key).verify(request.body, request.headers)
    except standardwebhooks.WebhookVerificationError:
        return False
    return True


def signatures(stage):
    """Standard Webhooks' own library verifies them, before and after the key is rotated."""
    plant, single, array = Plant(stage), Receiver(stage), Receiver(stage)
    old, new = (f"whsec_{encoded(letter * 32)}" for letter in (b"a", b"b"))

    def apply(key):
        signed = {"signing_key": stage.secret(f"{key}\n")}
        return plant.apply(single=single.output(signed), array=array.output(signed | {"body": "array"}))

    for count, (key, other) in enumerate([(old, new), (new, old)], 1):
        report = apply(key)
        same((report["created"], report["changed"]), (2, 0) if count == 1 else (0, 2))
        same(apply(key)["changed"], 0)
        plant.client().publish({"text": "grüße"})
        for name, receiver in {"single": single, "array": array}.items():
            request = receiver.until_accepted(count)[-1]
            same((is_signed(request, key), is_signed(request, other)), (True, False))
            plant.until_status(name, waiting=0)
    same([it.headers["webhook-id"] for it in single.accepted()], [it["id"] for it in single.records()])


def format_json(stage):
    plant, receiver = Plant(stage), Receiver(stage)
    # The filters overlap.
    topics = ["$devices/+/events/#", "$devices/d1/#", "$devices/+/commands"]
    plant.apply(out=receiver.output({"headers": {"X-Site": "riga"}}, topics=topics))
    device = plant.client()
    device.publish({"t": 21.5}, topic="$me/device/events", properties=properties(UserProperty=[("unit", "C")]))
    device.publish(b"not taken", topic="$registries/plant-id/events")
    device.publish(b'say "hi"\n\x00', BINARY, b"", b'{"big":\n18446744073709551615}', b"[" * 5000 + b"]" * 5000)
    first, *others = receiver.records(6)
    time = datetime.datetime.fromisoformat(first.pop("time"))
    assert re.fullmatch("[0-9a-f]{18}", first["id"]) and int(first["id"][:16], 16) // 10**9 == int(time.timestamp()), (
        first
    )
    expected = {
        "topic": "$devices/d1/events",
        "registry_id": REGISTRY,
        "device_id": "d1",
        "device_name": "pump-1",
        "qos": 1,
    }
    expected |= {"encoding": "json", "payload": {"t": 21.5}, "user_properties": [{"name": "unit", "value": "C"}]}
    same(first, expected | {"id": first["id"]})
    payloads = [("text", 'say "hi"\n\x00'), ("base64", encoded(BINARY)), ("text", ""), ("json", {"big": 2**64 - 1})]
    same([(it["encoding"], it["payload"]) for it in others], [*payloads, ("text", "[" * 5000 + "]" * 5000)])
    plant.client(REGISTRY).publish(b"stop", topic="$devices/d2/commands")
    command = receiver.records(7)[6]
    same((command["topic"], command["device_id"]), ("$devices/d2/commands", ""))
    plant.until_status(waiting=0, sent=7)
    same(len({it["id"] for it in receiver.records()}), 7)
    same(
        {(it.path, it.headers["content-type"], it.headers["x-site"]) for it in receiver.accepted()},
        {("/hook", "application/json", "riga")},
    )


def raw_and_lines(stage):
    plant, raw, lines = Plant(stage), Receiver(stage), Receiver(stage)
    batch = {"messages": 3, "wait": "1h"}
    plant.apply(raw=raw.output(format="raw"), lines=lines.output({"body": "lines"}, batch=batch))
    topic = "$devices/d1/events/größe 100%"
    plant.client().publish(BINARY, b"two\nlines", b'{"a":\r\n1}', topic=topic)
    requests = raw.until_accepted(3)
    same([it.body for it in requests], [BINARY, b"two\nlines", b'{"a":\r\n1}'])
    same(
        {(urllib.parse.unquote(it.headers["rookery-topic"]), it.headers["rookery-device"]) for it in requests},
        {(topic, "d1")},
    )
    [request] = lines.until_accepted(1)
    records = [json.loads(line) for line in request.body.splitlines()]
    same([it["payload"] for it in records], [encoded(BINARY), "two\nlines", {"a": 1}])
    same([it["id"] for it in records], [it.headers["rookery-id"] for it in requests])
    assert not {"content_type", "response_topic", "correlation_data"} & records[0].keys(), records


def requests_can_be_answered(stage):
    """The Response Topic and the Correlation Data of an MQTT 5 request were in no record, header or variable."""
    plant, raw, record, fields = Plant(stage), Receiver(stage), Receiver(stage), Receiver(stage)
    chosen = {"to": "response_topic", "token": "correlation_data"}
    plant.apply(raw=raw.output(format="raw"), record=record.output(), fields=fields.output(fields=chosen))
    topic, token = "$devices/d1/commands/größe", encoded(BINARY)
    plant.client().publish(1, properties=properties(ResponseTopic=topic, CorrelationData=BINARY, ContentType="a/b"))
    headers = raw.until_accepted(1)[0].headers
    same([urllib.parse.unquote(headers["rookery-response-topic"]), headers["rookery-correlation-data"]], [topic, token])
    same([record.records(1)[0][it] for it in ("response_topic", "correlation_data", "content_type")], [topic, token, "a/b"])
    same(fields.records(1), [{"to": topic, "token": token}])


def format_trigger(stage):
    """As the original's triggers call a function, with their bounded attempts."""
    plant, receiver = (
        Plant(stage),
        Receiver(stage, lambda request: 503 if encoded(b"fails").encode() in request.body else 200),
    )
    plant.apply(out=receiver.output(format="trigger", retry={"attempts": 2, "wait": "10ms"}))
    plant.client().publish(b"fails", BINARY, topic="$me/device/events")
    [message] = receiver.records(1)[0]["messages"]
    details = {
        "registry_id": REGISTRY,
        "device_id": "d1",
        "mqtt_topic": "$devices/d1/events",
        "payload": encoded(BINARY),
    }
    same(message["details"], details)
    same(set(message["event_metadata"]), {"event_id", "event_type", "created_at", "folder_id"})
    same(message["event_metadata"]["event_type"], "yandex.cloud.events.iot.IoTMessage")
    plant.until_status(waiting=0, sent=1, dead=1)
    repeated = [it.json()["messages"][0]["event_metadata"]["event_id"] for it in receiver.requests if it.status == 503]
    same(repeated, [plant.dead_letters()[0]["id"]] * 3)


def stream_export(stage):
    plant, receiver = Plant(stage), Receiver(stage)
    node, device = plant.node, plant.client()
    export = [
        "--registry-name",
        "plant",
        "--name",
        "all",
        "--database",
        "/db",
        "--stream-service-account-id",
        "account",
    ]
    node.run("registry", "yds-export", "add", *export, "--stream", "telemetry")
    said = node.attempt("status")
    assert "telemetry" in said.stdout + said.stderr, said
    plant.apply(out=receiver.output(stream="telemetry"))
    device.publish(b"not exported", topic="$devices/d1/state")
    device.publish(b"21.5", BINARY)
    event = {"device_id": "d1", "mqtt_topic": "$devices/d1/events"}
    expected = [
        event | {"payload": "21.5", "is_base64": False},
        event | {"payload": encoded(BINARY), "is_base64": True},
    ]
    same(receiver.records(2), expected)
    plant.client(REGISTRY).publish(b"stop", topic="$devices/d1/commands")
    command = {"device_id": "", "mqtt_topic": "$devices/d1/commands", "payload": "stop", "is_base64": False}
    same(receiver.records(3), [*expected, command])

    node.run("registry", "yds-export", "delete", "--registry-name", "plant", "--ds-export-id", "all")
    device.publish(b"after the end")
    node.run("registry", "yds-export", "add", *export, "--stream", "telemetry")
    device.publish(b"again")
    same([it["payload"] for it in receiver.records(4)[3:]], ["again"])


def of_a_broker(stage):
    plant, receiver = Plant(stage), Receiver(stage)
    broker = {"id": "lab-id", "name": "lab", "passwords": {"main": stage.secret(PASSWORD)}}
    broker["outputs"] = [{"name": "out", **receiver.output(topics=["rooms/+"])}]
    plant.node.run("apply", "-f", stage.file("lab.yaml", json.dumps({"brokers": [broker]})))
    client = Client(stage, plant.node.ports["mqtt"], "lab-id")
    client.publish(1, topic="halls/a")
    client.publish(2, topic="rooms/a")
    [record] = receiver.records(1)
    same(
        (record["broker_id"], record["topic"], record["payload"], "registry_id" in record),
        ("lab-id", "rooms/a", 2, False),
    )
    # Now the name is ambiguous.
    plant.apply(out=receiver.output())
    assert "--broker-name" in plant.node.attempt("output", "get", "out").stderr
    same(plant.node.json("output", "get", "out", "--broker-name", "lab")["space_id"], "lab-id")


def expressions(stage):
    plant, receiver = Plant(stage), Receiver(stage)
    fields = {"id": "id", "device": "device.name", "hall": "device.labels.hall", "kind": "levels[3]"}
    fields |= {"fahrenheit": "item.t * 1.8 + 32", "half": "item.t / 2", "at": "from_unix(json.at)", "note": "item.note"}
    plant.apply(out=receiver.output(when="json.valid", each="json.readings", fields=fields))
    readings = {"at": 86400, "readings": [{"t": 5, "note": "cold"}, {"t": 22.5}]}
    payloads = [readings | {"valid": False}, readings, b"not JSON", readings | {"valid": True}]
    plant.client().publish(*payloads, topic="$devices/d1/events/air")
    plant.until_status(waiting=0, sent=1, skipped=2, dead=1)
    records = receiver.records(2)
    message = records[0]["id"].removesuffix("-0")
    shared = {"device": "pump-1", "hall": "north", "kind": "air", "at": "1970-01-02T00:00:00Z"}
    first = {"id": f"{message}-0", "fahrenheit": 41, "half": 2.5, "note": "cold"}
    second = {"id": f"{message}-1", "fahrenheit": 72.5, "half": 11.25, "note": None}
    same(records, [shared | first, shared | second])
    [letter] = plant.dead_letters()
    assert payload_of(letter) == b"not JSON" and "JSON" in letter["error"], letter


def answers(stage):
    """Each answer has an output of its own: those about the content cost the message, all others nothing."""
    refused, not_ready = (400, 409, 413, 415, 422), (302, 401, 403, 404, 429, 500, 502, 503, None)
    plant, elsewhere = Plant(stage), Receiver(stage)
    receivers = {
        it: Receiver(stage, lambda _, it=it: (it, {"location": elsewhere.url}, b"")) for it in refused + not_ready
    }
    plant.apply(**{f"answer-{status}": receiver.output() for status, receiver in receivers.items()})
    plant.client().publish({"n": 1})
    for status in refused:
        plant.until_status(f"answer-{status}", state="ok", waiting=0, dead=1)
        same(len(receivers[status].requests), 1)
    for status in not_ready:
        until(lambda status=status: len(receivers[status].requests) >= 2, f"a repeat after {status}")
        found = plant.until_status(f"answer-{status}", state="retrying", waiting=1, dead=0)
        assert str(status or "closes") in found["problem"], found
        receivers[status].judge = lambda _: 200
    for status in not_ready:
        plant.until_status(f"answer-{status}", state="ok", waiting=0, sent=1, dead=0)
        same(len({it.json()["id"] for it in receivers[status].requests}), 1)
    same(elsewhere.connections, [])


def halving(stage):
    """Finding one bad message among 1000 takes at most 21 requests."""
    plant, receiver = Plant(stage), Receiver(stage, lambda request: 422 if b'"n": 617}' in request.body else 200)
    plant.apply(out=receiver.output({"body": "array"}, batch={"wait": "1h"}))
    plant.client().publish(*numbered(range(1000)))
    plant.until_status(waiting=0, sent=999, dead=1)
    same(len(receiver.requests[0].json()), 1000)
    assert len(receiver.requests) <= 21, [len(it.json()) for it in receiver.requests]


def unclear_answers(stage):
    """A message that always gets 500 is blamed only when the target takes others."""
    plant, receiver = Plant(stage), Receiver(stage, lambda request: 500 if b"poison" in request.body else 200)
    plant.apply(out=receiver.output())
    plant.client("d1").publish(b"poison", b"behind it")
    plant.until_status(state="retrying", dead=0)

    def is_blamed():
        plant.client("d2").publish(b"harmless")
        return plant.status().get("dead")

    until(is_blamed, plant.status)
    plant.until_status(state="ok", waiting=0, dead=1)
    assert sum(it.status == 500 for it in receiver.requests) >= 5, receiver.requests
    same([it["payload"] for it in receiver.records() if it["device_id"] == "d1"], ["behind it"])


def outage_after_a_hiccup(stage):
    """What the target took before a message first failed is no evidence against that message."""
    statuses = iter([500, 200])
    plant, receiver = Plant(stage), Receiver(stage, lambda _: next(statuses, 500))
    plant.apply(out=receiver.output())
    plant.node.run("output", "pause", "out")
    plant.client().publish(b"first", b"second")
    plant.node.run("output", "resume", "out")
    until(lambda: len(receiver.requests) >= 2 + 6 or plant.status().get("dead"), "a sixth attempt")
    same(plant.until_status(sent=1)["dead"], 0)


def silent_target(stage):
    """A request without an answer is given up after `timeout`, and repeated."""
    is_over = threading.Event()
    stage.callback(is_over.set)
    plant, receiver = Plant(stage), Receiver(stage, lambda _: is_over.wait() and None)
    plant.apply(out=receiver.output(timeout="1s"), other=(other := Receiver(stage)).output())
    plant.client().publish({"n": 1})
    plant.until_problem("does not answer")
    other.until_accepted(1)
    receiver.judge = lambda _: 200
    plant.until_status(state="ok", waiting=0, sent=1, dead=0)
    same(receiver.records()[0]["payload"], {"n": 1})


def client_certificate(stage):
    plant, receiver = Plant(stage), Receiver(stage, has_tls=True)
    ca, certificate, key = stage.certificate()
    receiver.tls.verify_mode = ssl.CERT_REQUIRED
    receiver.tls.load_verify_locations(ca)
    trust = {"ca": {"file": str(receiver.ca)}}
    plant.apply(out=receiver.output({"tls": trust}))
    plant.node.run("output", "test", "out", code=1)
    plant.client().publish({"n": 1})
    plant.until_status(state="retrying", waiting=1)
    same(receiver.requests, [])
    own = {"certificate": {"file": str(certificate)}, "key": {"file": str(key)}}
    plant.apply(out=receiver.output({"tls": trust | own}))
    same(receiver.records(1)[0]["payload"], {"n": 1})


def stored_and_unacknowledged_messages(stage):
    """Messages of permanent topics take another way, through the log. Those with QoS 0 are sent too."""
    plant, receiver = Plant(stage), Receiver(stage)
    plant.apply(out=receiver.output())
    device = plant.client()
    device.publish(*range(20), topic="$devices/d1/state")
    device.paho.publish("$devices/d1/events", "20", qos=0)
    plant.until_status(waiting=0, sent=21)
    # The log is read again at a start, which must not queue its messages again.
    plant.node.stop()
    plant.node.up()
    plant.connect("d1").publish(21, topic="$devices/d1/state")
    # Stored messages are ordered only among themselves.
    same(grouped((it["qos"], it["payload"]) for it in receiver.records(22)), {1: [*range(20), 21], 0: [20]})
