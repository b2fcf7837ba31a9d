"""Outputs borrow the memory that other outputs do not use."""

import json
import time

from nodes import Node
from plant import Plant
from receiver import Receiver
from stage import same, until

BACKLOG = [{"n": number, "text": "x" * 220} for number in range(3000)]


def webhook(receiver, device="d1", **keys):
    return receiver.output({"body": "array"}, topics=[f"$devices/{device}/events"], **keys)


def add_idle_outputs(plant, count):
    output = {"topics": ["idle"], "http": {"url": Receiver(plant.stage).url}}
    brokers = [{"name": f"tenant-{it}", "outputs": [output | {"name": f"idle-{it}"}]} for it in range(count)]
    for start in range(0, count, 200):
        fleet = json.dumps({"brokers": brokers[start : start + 200]})
        plant.node.run("apply", "-f", plant.stage.file("idle.yaml", fleet))


def drain(plant, receiver, backlog=BACKLOG):
    """The number of records in each request for a backlog, which must arrive once and in order."""
    receiver.requests.clear()
    with plant.paused():
        for start in range(0, len(backlog), 1000):
            plant.client().publish(*backlog[start : start + 1000])
    until(lambda: sum(len(it.json()) for it in receiver.requests) >= len(backlog), "the backlog")
    same([record["json"] for it in receiver.requests for record in it.json()], backlog)
    return [len(it.json()) for it in receiver.requests]


def beside_idle_outputs(stage):
    """The memory was divided equally, so these idle outputs cut a request to about 50 records."""
    plant, receiver = Plant(stage), Receiver(stage)
    keys = {"fields": {"json": "json"}}
    plant.apply(out=webhook(receiver, **keys))
    add_idle_outputs(plant, 40)
    sizes = drain(plant, receiver)
    assert len(sizes) <= 12 and max(sizes) <= 1000, sizes
    plant.apply(out=webhook(receiver, batch={"messages": 200}, **keys))
    same(max(drain(plant, receiver, BACKLOG[:1000])), 200)


def beside_999_idle_outputs(stage):
    """With a target that takes 100 ms for any request, the rate is the number of records per request."""
    plant, receiver = Plant(stage), Receiver(stage, lambda _: time.sleep(0.1) or 200)
    plant.apply(out=webhook(receiver, fields={"json": "json"}))
    alone = drain(plant, receiver, BACKLOG * 3)
    add_idle_outputs(plant, 999)
    beside = drain(plant, receiver, BACKLOG * 3)
    print(f"requests alone: {alone}; beside idle outputs: {beside}")
    assert len(alone) >= 0.8 * len(beside), (alone, beside)


def from_a_target_that_is_down(stage):
    """Each message becomes 50 kB of records, so the batches of two outputs borrow most of the memory."""
    plant = Plant(stage, Node(stage, settings={"ROOKERY_OUTPUTS__MEMORY_BYTES_MAX": str(4 << 20)}).up())
    down, busy = {name: Receiver(stage, lambda _: 503) for name in ("first", "second")}, Receiver(stage)
    keys = {"each": "json.items", "fields": {"n": "json.n", "copy": "text"}, "batch": {"bytes": "16MiB", "wait": "1s"}}
    greedy = {name: webhook(receiver, "d2", **keys) for name, receiver in down.items()}
    plant.apply(out=webhook(busy, fields={"json": "json"}), **greedy)
    add_idle_outputs(plant, 20)
    for name in down:
        plant.node.run("output", "pause", name)
    plant.client("d2").publish(*[{"n": it, "items": [0] * 50, "text": "x" * 800} for it in range(40)])
    for name in down:
        plant.node.run("output", "resume", name)

    def has_repaid(receiver):
        """Whether a request above the output's share was repeated within the share."""
        sizes = [len(it.body) for it in receiver.requests]
        return sizes and max(sizes) > (4 << 20) // 23 > sizes[-1]

    until(lambda: any(map(has_repaid, down.values())), "a loan is repaid")
    # Within its own share, a request has a few records.
    assert max(drain(plant, busy, BACKLOG[:1000])) >= 50
    for name, receiver in down.items():
        receiver.judge = lambda _: 200
        plant.until_status(name, waiting=0, sent=40, dead=0)
        accepted = [record["n"] for it in receiver.requests if it.status == 200 for record in it.json()]
        same(accepted, sorted([*range(40)] * 50))
