"""A target that refuses or delays some records costs only those records."""

import itertools
import json
import threading
import time

from clients import PASSWORD
from plant import DEVICES, Plant, check_arrivals, grouped, numbered, payload_of
from receiver import Receiver
from stage import same, until


def items_continue(stage):
    """After a 429, a 500 or a 400, the items of `each` used to start again from the first, or to stop."""
    answers = {3: [429], 5: [500], 7: [400]}
    receiver = Receiver(stage, lambda request: (answers.get(request.json()["n"]) or [200]).pop())
    plant = Plant(stage)
    plant.apply(out=receiver.output(each="json", fields={"n": "item"}))
    plant.client().publish(list(range(10)))
    plant.until_status(state="ok", waiting=0, sent=0, dead=1)
    same([record["n"] for record in receiver.records()], [0, 1, 2, 3, 4, 5, 6, 8, 9])


def retry_after_holds_all_batches(stage):
    times = []

    def judge(_request):
        times.append(time.monotonic())
        return (429, {"retry-after": "3"}, b"") if len(times) == 1 else 200

    plant = Plant(stage)
    plant.apply(out=Receiver(stage, judge).output())
    plant.client().publish({"n": 0})
    until(lambda: plant.status().get("problem") or len(times) > 1, "the first answer")
    plant.publish_from_all([1])
    plant.until_status(waiting=0, sent=5)
    assert times[1] - times[0] >= 3, times


def search_delays_no_other_publisher(stage):
    """The halves of a rejected batch were sent one after another, and each bad record began a new search."""
    may_answer = threading.Event()
    stage.callback(may_answer.set)

    def judge(request):
        if {it["device"] for it in request.json()} == {"d2"}:
            may_answer.wait()
        return 422 if b"bad" in request.body else 200

    def arrivals():
        return grouped((it["device"], it["n"]) for request in receiver.accepted() for it in request.json())

    def publish(values_of_d2, numbers):
        for device in DEVICES:
            plant.client(device).publish(*numbered(values_of_d2 if device == "d2" else numbers))

    plant, receiver = Plant(stage), Receiver(stage, judge)
    fields, healthy = {"device": "device.id", "n": "json.n"}, [it for it in DEVICES if it != "d2"]
    plant.apply(out=receiver.output({"body": "array"}, fields=fields, batch={"messages": 32, "wait": "1h"}))
    publish([0, 1, "bad", 3, 4, 5, "bad", "bad"], range(8))
    until(lambda: arrivals() == {it: list(range(8)) for it in healthy}, arrivals)
    may_answer.set()
    plant.until_status(state="ok", waiting=0, sent=29, dead=3)
    same(arrivals()["d2"], [0, 1, 3, 4, 5])

    # The whole batch, the healthy devices together, and each bad record.
    before = len(receiver.requests)
    publish(["bad"] * 8, range(8, 16))
    plant.until_status(state="ok", waiting=0, sent=53, dead=11)
    same(sorted(len(it.json()) for it in receiver.requests[before:]), [1] * 8 + [24, 32])
    same([arrivals()[it] for it in healthy], [list(range(16))] * 3)
    same(len(plant.dead_letters()), 11)


def influx_names_its_invalid_lines(stage):
    """InfluxDB 3 has stored the other lines, which were searched and sent again nevertheless."""
    token = "a-token-that-must-stay-secret"

    def judge(request):
        invalid = [
            {"line_number": number, "error_message": f"line {number} of {token} has a string"}
            for number, line in enumerate(request.body.splitlines(), 1)
            if b"bad" in line
        ]
        return 400, {}, json.dumps({"error": "partial write of line protocol occurred", "data": invalid}).encode()

    plant, receiver = Plant(stage), Receiver(stage, judge)
    influx = {"url": receiver.url, "measurement": "readings", "token": stage.secret(token)}
    plant.apply(out={"fields": {"n": "json.n"}, "influx": influx, "batch": {"messages": 5, "wait": "1h"}})
    plant.client().publish(*numbered([0, "bad 1", 2, 3, "bad 4"]))
    plant.until_status(state="ok", waiting=0, sent=3, dead=2)
    same(len(receiver.requests), 1)
    letters = {json.loads(payload_of(it))["n"]: it["error"].split(": ")[-1] for it in plant.dead_letters()}
    same(letters, {"bad 1": "line 2 of [secret] has a string", "bad 4": "line 5 of [secret] has a string"})


def doubt_blocks_one_publisher(stage):
    """There are more devices than partitions and one batch at a time. `skip` also ends a doubt."""
    plant = Plant(stage)
    others = [f"other-{number}" for number in range(48)]
    passwords = {"main": stage.secret(PASSWORD)}
    plant.registry["devices"] += [{"id": name, "name": name, "passwords": passwords} for name in others]
    receiver = Receiver(stage, lambda request: 500 if b"poison" in request.body else 200)
    plant.apply(out=receiver.output(parallel=1))
    with plant.paused():
        plant.client().publish(b"poison", b"behind it")
        for name in others:
            plant.client(name).publish(b"harmless")
    plant.until_status(state="retrying", waiting=2, sent=len(others), dead=0)
    plant.node.run("output", "skip", "out")
    plant.until_status(state="ok", waiting=0, sent=len(others) + 1, dead=1)
    same(receiver.records()[-1]["payload"], "behind it")


def lone_publisher(stage):
    """No other traffic shows that the target works, so the messages behind the failing ones must."""
    receiver = Receiver(stage, lambda request: 500 if b"poison" in request.body else 200)
    plant = Plant(stage)
    plant.apply(out=receiver.output())
    plant.client().publish(1, b"poison", b"more poison", 2, 3)
    plant.until_status(state="ok", waiting=0, sent=3, dead=2)
    same([record["payload"] for record in receiver.records()], [1, 2, 3])


def outage_with_unclear_answers(stage):
    """The outage begins in the middle of parallel requests, and outlasts the first round of probes."""
    requests = itertools.count()
    receiver = Receiver(stage, lambda _: 200 if next(requests) < 30 else 500)
    plant = Plant(stage)
    plant.apply(out=receiver.output())
    with plant.paused():
        plant.publish_from_all(range(40))

    def most_attempts():
        bodies = [request.body for request in list(receiver.requests)]
        return max(map(bodies.count, bodies), default=0)

    until(lambda: most_attempts() >= 6 or plant.status().get("dead"), "a sixth attempt")
    same(plant.until_status(state="retrying")["dead"], 0)


def forbidden_topic(stage, mosquitto):
    """A device keeps publishing to a topic that the remote's ACL forbids, between messages that it allows."""
    mosquitto.restart_with(f"acl_file {stage.file('acl', 'pattern readwrite site/devices/+/events')}")
    plant = Plant(stage)
    plant.apply(out=mosquitto.output())
    for payload in numbered(range(30)):
        plant.client().publish(b"forbidden", topic="$me/device/events/private")
        plant.client().publish(payload)
    plant.until_status(state="ok", waiting=0, sent=30, dead=30)
    same(len(check_arrivals(mosquitto, {"d1": list(range(30))})), 30)
    same(set(map(payload_of, plant.dead_letters())), {b"forbidden"})
