"""The commands with which an operator makes, watches and mends outputs."""

import json
import re

from plant import OUTPUTS, Plant, numbered
from receiver import Receiver
from stage import same, until


def numbers(receiver, count):
    return [it["payload"]["n"] for it in receiver.records(count)]


def create_and_list(stage):
    plant, receiver = Plant(stage), Receiver(stage)
    node = plant.node
    plant.client().publish({"n": "before"})
    node.run(
        "output", "create", "out", "--registry-name", "plant", "--topics", "$devices/+/events", "--http", receiver.url
    )
    plant.client().publish(*numbered([1, 2]))
    same(numbers(receiver, 2), [1, 2])
    plant.until_status(waiting=0, sent=2)
    [listed] = node.json("output", "list")
    same(node.json("output", "get", "out"), listed)
    same((listed["name"], listed["topics"], listed["http"]["url"]), ("out", ["$devices/+/events"], receiver.url))
    sent = rf'^rookery_output_messages_total\{{(?=.*"{listed["id"]}")(?=.*result="sent").*\}} 2$'
    until(lambda: re.search(sent, node.metrics(), re.MULTILINE), lambda: re.findall("rookery_output.*", node.metrics()))
    node.run("status")

    receiver.stop()
    plant.client().publish({"n": 3})
    plant.until_problem("refuses connections")
    table = node.attempt("output", "list").stdout
    assert re.search(rf"\bout\b.*\bretrying\b.*\b1\b.*{receiver.port} refuses connections", table), table
    assert "nothing" in node.run("output", "get", "nothing", code=1)


def preview(stage):
    plant, receiver = Plant(stage), Receiver(stage)
    fields = {"device": "device.name", "celsius": "json.t", "humidity": "json.wet"}
    plant.apply(out=receiver.output(topics=["$devices/+/events"], when="json.t > 0", fields=fields))

    def ask(payload, *more, topic="$devices/pump-1/events"):
        ended = plant.node.attempt("output", "preview", "out", "--topic", topic, "-m", payload, *more)
        return ended.stdout + ended.stderr

    said = ask('{"t": 21.5}')
    assert re.search(r'"celsius": ?21.5', said) and "pump-1" in said and "wet" in said, said
    for said, reason in [
        (ask('{"t": -1}'), "`when` is false"),
        (ask('{"t": 1}', topic="$devices/pump-1/state"), "does not take the topic"),
        (ask("warm"), "JSON"),
    ]:
        assert reason in said and "celsius" not in said, said
    draft = plant.fleet(out=receiver.output(fields={"kelvin": "json.t + 273"}))
    assert re.search(r'"kelvin": ?294', said := ask('{"t": 21}', "-f", draft)), said
    same(plant.node.json("output", "get", "out")["fields"], fields)
    same(receiver.connections, [])


def queues_of_sessions(stage):
    """A larger backlog of an output in the same partition does not hide them."""
    plant = Plant(stage)
    plant.apply(out=Receiver(stage, lambda _: 503).output())
    device = plant.connect("d1", client_id="sleeper", is_kept=True)
    device.subscribe("$devices/d1/commands")
    device.publish(b"large" * 100)
    device.paho.disconnect()
    plant.node.run("message", "publish", "plant", "-q", "1", "-t", "$devices/d1/commands", "-m", "small")
    same([it["client_id"] for it in plant.node.json("queue", "list", "--limit", "1")], ["sleeper"])


def mistakes_in_files(stage):
    """Each is named with its line, and nothing is changed."""
    plant, receiver = Plant(stage), Receiver(stage)
    start = f"registries:\n  - name: plant\n    outputs:\n      - name: out\n        http: {{url: '{receiver.url}'}}\n"
    for line, word in [
        ("when: json.t >", "when"),
        ("when: jsno.t > 1", "jsno"),
        ("when: json.list.all(it, it > 0)", "loop"),
        ("fields: {a: 'text.matches(\"a+\")'}", "regular expressions"),
        ("topics: ['$devices/+/evnets']", "selects nothing"),
        ("timeout: 30", "unit"),
        ("formt: raw", "formt"),
    ]:
        said = plant.node.run("apply", "-f", stage.file("wrong.yaml", f"{start}        {line}\n"), code=1)
        assert re.search(r"wrong\.yaml:6:\d+", said) and word in said.lower(), f"{line}: {said}"
    same(plant.node.json("output", "list"), [])


def pause_and_resume(stage):
    """What waits is sent as the output is then, even to another target."""
    plant, old, new = Plant(stage), Receiver(stage), Receiver(stage)
    plant.apply(out=old.output())
    plant.node.run("output", "pause", "out")
    plant.client().publish(*numbered(range(5)))
    plant.until_status(state="paused", waiting=5)
    plant.node.stop()
    plant.node.up()
    plant.apply(out=new.output(fields={"double": "json.n * 2"}))
    plant.until_status(state="paused", waiting=5, sent=0)
    same(new.requests, [])
    plant.node.run("output", "resume", "out")
    same(new.records(5), [{"double": 2 * it} for it in range(5)])
    plant.until_status(state="ok", waiting=0)
    same(old.requests, [])


def dead_letters(stage):
    plant, receiver = Plant(stage), Receiver(stage, lambda _: (422, {}, b"no such pump"))
    node = plant.node
    plant.apply(out=receiver.output())
    plant.client().publish(*numbered(range(5)))
    plant.until_status(waiting=0, dead=5)
    node.stop()
    node.up()
    plant.until_status(waiting=0, dead=5)
    letters = plant.dead_letters()
    ids = [it["id"] for it in letters]
    same(ids, [it.json()["id"] for it in receiver.requests])
    assert all("422" in it["error"] and "no such pump" in it["error"] for it in letters), letters
    assert ids[0] in node.run("output", "dead", "list", "out")
    assert "dead letters" in node.run("status", code=1)

    receiver.judge = lambda _: 200
    node.run("output", "dead", "retry", "out", "--id", ids[3])
    node.run("output", "dead", "delete", "out", "--id", ids[0])
    node.run("output", "dead", "retry", "out", "--id", ids[0], code=1)
    plant.until_status(waiting=0, dead=3)
    same([it["id"] for it in plant.dead_letters()], [ids[1], ids[2], ids[4]])
    node.run("output", "dead", "retry", "out")
    plant.until_status(waiting=0, dead=0)
    same([(it["id"], it["payload"]["n"]) for it in receiver.records(4)], [(ids[n], n) for n in (3, 1, 2, 4)])

    receiver.judge = lambda _: 400
    plant.connect("d1").publish(*numbered(range(2)))
    plant.until_status(waiting=0, dead=2)
    node.run("output", "dead", "delete", "out")
    same(plant.dead_letters(), [])
    node.run("status")


def delete_and_prune(stage):
    """Neither loses a message unless it is told to."""
    plant, receiver = Plant(stage), Receiver(stage)
    node, kept = plant.node, receiver.output(topics=["$devices/+/state"])

    def names():
        return sorted(it["name"] for it in node.json("output", "list"))

    plant.apply(kept=kept, full=receiver.output(), drained=receiver.output(), empty=kept)
    for name in ("full", "drained"):
        node.run("output", "pause", name)
    plant.client().publish(*numbered(range(3)))
    node.run("output", "delete", "empty")
    assert "--discard" in node.run("output", "delete", "full", code=1)
    status, answer = node.rest("DELETE", f"{OUTPUTS}/full")
    same((status, answer["code"]), (400, 9))
    plant.apply(kept=kept)
    assert "drained" in node.run("apply", "--prune", "-f", plant.fleet(kept=kept), code=1)
    same(names(), ["drained", "full", "kept"])

    node.run("output", "delete", "full", "--discard")
    node.run("output", "resume", "drained")
    plant.until_status("drained", waiting=0, sent=3)
    same(node.json("apply", "--prune", "-f", plant.fleet(kept=kept))["deleted"], 1)
    same(names(), ["kept"])
    # A new output does not inherit the messages of its name.
    again = plant.fleet(full=receiver.output())
    assert "--restore-revoked" in node.run("apply", "-f", again, code=1)
    node.run("apply", "-f", again, "--restore-revoked=plant/full")
    plant.client().publish({"n": 3})
    same(numbers(receiver, 4), [0, 1, 2, 3])


def full_queue(stage):
    """The oldest are dropped, and it is said."""
    plant, receiver = Plant(stage), Receiver(stage)
    plant.apply(out=receiver.output(queue={"bytes": "16KiB"}))
    plant.node.run("output", "pause", "out")
    plant.client().publish(*({"n": it, "padding": "x" * 1000} for it in range(50)))
    plant.node.run("output", "resume", "out")
    status = plant.until_status(waiting=0)
    assert 34 <= status["dropped"] < 50, status
    same(numbers(receiver, 50 - status["dropped"]), list(range(status["dropped"], 50)))
    assert "dropped" in plant.node.run("status", code=1)
    shown = plant.node.json("output", "get", "out")["status"]
    same((shown["accepted"], shown["processed"]), (50, 50 - status["dropped"]))
    same((shown["drops"], shown["dead_letter_drops"]), ({"full": status["dropped"]}, {}))


def export_and_apply(stage):
    plant, receiver = Plant(stage), Receiver(stage, has_tls=True)
    http = {
        "headers": {"X-Key": stage.secret("sesame-0123"), "X-Site": "riga"},
        "tls": {"ca": {"file": str(receiver.ca)}},
    }
    keys = {"topics": ["$devices/+/events/#"], "when": "has(json.n)", "fields": {"n": "json.n", "unit": "'°C'"}}
    keys |= {"batch": {"messages": 10, "bytes": 65536, "wait": "5ms"}, "parallel": 3, "timeout": "1m"}
    keys |= {"retry": {"attempts": 0}, "queue": {"bytes": "1MiB", "age": "1d"}}
    fleet = plant.fleet(out=receiver.output(http, **keys), plain=Receiver(stage).output())
    node = plant.node
    node.run("apply", "--dry-run", "-f", fleet, code=3)
    same(node.json("output", "list"), [])
    node.run("apply", "-f", fleet)
    node.run("apply", "--dry-run", "-f", fleet)
    exported = node.json("export")
    [out] = [it for it in exported["registries"][0]["outputs"] if it["name"] == "out"]
    same(out["http"]["headers"], {"X-Key": {"keep": True}, "X-Site": "riga"})
    for path in (
        stage.file("export.json", json.dumps(exported)),
        stage.file("export.yaml", node.attempt("export").stdout),
    ):
        report = node.json("apply", "--prune", "-f", path)
        same((report["created"], report["changed"], report["deleted"]), (0, 0, 0))
    plant.client().publish({"n": 1})
    [request] = receiver.until_accepted(1)
    same((request.json(), request.headers["x-key"]), ({"n": 1, "unit": "°C"}, "sesame-0123"))
