"""What every target must pass."""

import json
import re

from plant import DEVICES, Plant, check_arrivals, numbered, payload_of
from stage import same
from targets import BAD_PAYLOAD, WRONG_PASSWORD


def from_all(count):
    return {device: list(range(count)) for device in DEVICES}


def order(stage, target):
    plant = Plant(stage)
    # Small batches, so that many are under way at a time.
    plant.apply(out=target.output() | {"batch": {"messages": 20}})
    plant.publish_from_all(range(150))
    plant.until_status(state="ok", waiting=0, sent=600, dead=0, dropped=0)
    check_arrivals(target, from_all(150))
    same(len(target.arrivals()), 600)


def outage(stage, target):
    """Messages are acknowledged while the target is down, and outlive the node's process."""
    plant = Plant(stage)
    plant.apply(out=target.output())
    plant.publish_from_all(range(10))
    plant.until_status(waiting=0, sent=40)
    check_arrivals(target, from_all(10))
    target.stop()
    plant.publish_from_all(range(10, 60))
    plant.until_status(state="retrying", waiting=200, dead=0)
    target.start()
    plant.until_status(state="ok", waiting=0, dead=0)
    check_arrivals(target, from_all(60))

    target.stop()
    plant.publish_from_all(range(60, 80))
    plant.node.stop()
    target.start()
    plant.node.up()
    plant.until_status(state="ok", waiting=0, dead=0, dropped=0)
    check_arrivals(target, from_all(80))


def wrong_password(stage, target):
    plant = Plant(stage)
    plant.apply(out=target.output(password=WRONG_PASSWORD))
    plant.publish_from_all(range(25))
    status = plant.until_status(state="retrying", waiting=100, sent=0, dead=0)
    assert status["problem"] and WRONG_PASSWORD not in status["problem"], status
    same(target.arrivals(), [])
    plant.apply(out=target.output())
    plant.until_status(state="ok", waiting=0, dead=0, dropped=0)
    check_arrivals(target, from_all(25))


def one_bad_message(stage, target):
    plant = Plant(stage)
    plant.apply(out=target.output())
    # So that they are one batch.
    plant.node.run("output", "pause", "out")
    plant.client().publish(*numbered(range(617)), BAD_PAYLOAD, *numbered(range(617, 999)))
    plant.node.run("output", "resume", "out")
    plant.until_status(state="ok", waiting=0, sent=999, dead=1)
    check_arrivals(target, {"d1": list(range(999))})
    [letter] = plant.dead_letters()
    same(json.loads(payload_of(letter)), BAD_PAYLOAD)
    same(letter["message"]["topic"], "$devices/d1/events")
    assert letter["error"] and letter["time"], letter


def mistakes(stage, target):
    """`output test` names node, step and cause, and sends nothing."""
    plant, closed = Plant(stage), stage.port()
    for step, cause, keys in [("connect", str(closed), target.output(port=closed)), *target.mistakes()]:
        plant.apply(out=keys)
        said = plant.node.run("output", "test", "out", code=1)
        assert re.search(rf"\bn1\b.*\b{step}\b", said) and cause in said, f"{step} and {cause} in {said}"
        assert WRONG_PASSWORD not in said, said
    plant.apply(out=target.output())
    plant.node.run("output", "test", "out")
    same(target.arrivals(), [])
