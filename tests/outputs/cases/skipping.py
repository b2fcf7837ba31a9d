"""`output skip` against a target that asks for a long pause."""

import threading

from plant import Plant, numbered
from receiver import Receiver
from stage import same, until

AN_HOUR = {"retry-after": "3600"}
NOT_READY = 503
# The cause may be the target or the message, so the message is in doubt.
UNCLEAR = 500


def start(stage, answer_stuck, **keys):
    """Publishes a failing message between two good ones."""
    plant = Plant(stage)
    receiver = Receiver(stage, lambda request: answer_stuck() if b"stuck" in request.body else 200)
    plant.apply(out=receiver.output(**keys))
    plant.client().publish(*numbered([1, "stuck", 2]))
    return plant, receiver


def expect_skipped(plant, receiver, statuses):
    plant.until_status(state="ok", waiting=0, dead=1)
    same([it["payload"]["n"] for it in receiver.records(2)], [1, 2])
    same([it.status for it in receiver.requests], [200, *statuses, 200])
    assert str(statuses[0]) in plant.dead_letters()[0]["error"]


def during_a_pause(stage, status=NOT_READY):
    # The skipped message was sent once more, and the response paused the output for another hour.
    plant, receiver = start(stage, lambda: (status, AN_HOUR, b""))
    plant.until_status(state="retrying", waiting=2)
    until(lambda: plant.status().get("oldestAgeS", 0) >= 3, "the first backoff has ended, so only the pause is left")
    plant.node.run("output", "skip", "out")
    expect_skipped(plant, receiver, [status])


def during_a_request(stage, status=NOT_READY):
    # The response to a skipped request paused the output for an hour.
    has_failed, is_retrying, is_skipped = threading.Event(), threading.Event(), threading.Event()
    stage.callback(is_skipped.set)

    def answer():
        if not has_failed.is_set():
            has_failed.set()
            return status
        is_retrying.set()
        is_skipped.wait()
        return status, AN_HOUR, b""

    plant, receiver = start(stage, answer, timeout="2m")
    until(is_retrying.is_set, "the retry has arrived")
    plant.node.run("output", "skip", "out")
    is_skipped.set()
    expect_skipped(plant, receiver, [status, status])


def in_doubt_during_a_pause(stage):
    during_a_pause(stage, UNCLEAR)


def in_doubt_during_a_request(stage):
    during_a_request(stage, UNCLEAR)


def after_the_last_attempt(stage):
    # The status was `ok` while the output waited for an hour.
    plant, receiver = start(stage, lambda: (NOT_READY, AN_HOUR, b""), retry={"attempts": 0})
    plant.until_status(state="retrying", problem="the target has asked for a pause", waiting=1, dead=1)
    plant.node.run("output", "skip", "out")
    expect_skipped(plant, receiver, [NOT_READY])
