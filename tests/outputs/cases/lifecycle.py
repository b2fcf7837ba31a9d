"""The events of `$lifecycle`."""

import json

from nodes import cluster, until_serving, until_whole
from plant import DEVICES, REGISTRY, Plant, grouped
from receiver import Receiver
from stage import HOST, same, until

EVERY_EVENT = ["$lifecycle/+/+"]


def events(receiver, count=0):
    """Without repeats."""
    return list({it["id"]: it["payload"] for it in receiver.records(count)}.values())


def of_one_device(stage):
    plant, receiver = Plant(stage), Receiver(stage)
    plant.apply(out=receiver.output(topics=EVERY_EVENT))
    plant.connect("d1", client_id="pump")
    second = plant.connect("d1", client_id="pump")
    second.paho.disconnect()
    found = events(receiver, 4)
    expected = [("connected", True), ("disconnected", True), ("connected", True), ("disconnected", False)]
    same([(it["type"], it["online"]) for it in found], expected)
    same(found[1]["reason"], "taken-over")
    assert found[3]["reason"] not in ("taken-over", "node-lost"), found[3]
    same(
        {(it["device_id"], it["device_name"], it["client_id"], it["address"]) for it in found},
        {("d1", "pump-1", "pump", HOST)},
    )
    same([it["sequence"] for it in found], sorted({it["sequence"] for it in found}))
    same((receiver.records()[0]["topic"], receiver.records()[0]["device_id"]), ("$lifecycle/d1/connected", "d1"))

    made = plant.node.json("device", "create", "valve", "--registry-name", "plant")["id"]
    plant.node.run("device", "update", made, "--description", "at the gate")
    plant.node.run("device", "delete", made)
    same(
        [(it["type"], it["device_id"]) for it in events(receiver, 7)[4:]],
        [(it, made) for it in ("created", "updated", "deleted")],
    )


def who_hears(stage):
    """The registry's login does if it asks by name; devices do not, nor outputs that take everything."""
    plant, receiver = Plant(stage), Receiver(stage)
    plant.apply(out=receiver.output())
    asking, other = plant.connect(REGISTRY).subscribe(*EVERY_EVENT), plant.connect(REGISTRY).subscribe("$devices/#")
    device = plant.client()
    until(asking.heard, "the event")
    [(topic, payload)] = asking.heard()
    same((topic, json.loads(payload)["online"], asking.received[0].qos), ("$lifecycle/d1/connected", True, 1))
    assert not device.try_subscribe("$lifecycle/d1/+")
    forged = asking.send({}, "$lifecycle/d1/disconnected")
    until(lambda: forged in asking.answers or not asking.paho.is_connected(), "the refusal")
    assert not asking.is_acknowledged(forged)
    plant.connect("d2").publish(b"last")
    other.until_heard("$devices/d2/events", b"last")
    plant.until_status(waiting=0, sent=1)
    same([it["topic"] for it in receiver.records()] + [topic for topic, _ in other.heard()], ["$devices/d2/events"] * 2)


def node_lost(stage):
    """Every `connected` gets its `disconnected`, in order, although the leader dies amid reconnecting devices."""
    nodes, receiver = cluster(stage), Receiver(stage)
    plant = Plant(stage, nodes[0])
    plant.apply(out=receiver.output(topics=EVERY_EVENT))
    leader = until_whole(nodes)["leader"]
    others = [it for it in nodes if it.name != leader]
    [dying] = [it for it in nodes if it.name == leader]
    plant.node = others[0]
    for node in (*others, dying):
        for device in DEVICES:
            plant.connect(device, node, client_id=device)
    dying.stop()
    until_serving(others)
    # d1 and d2 stay away.
    for device in ("d3", "d4"):
        plant.connect(device, others[0], client_id=device)
    connections = {"d1": 3, "d2": 3, "d3": 4, "d4": 4}
    expected = {
        it: (["connected", "disconnected"] * count)[: 6 if count == 3 else 7] for it, count in connections.items()
    }

    def histories():
        return grouped((it["device_id"], it) for it in events(receiver))

    def types():
        return {device: [it["type"] for it in history] for device, history in histories().items()}

    until(lambda: types() == expected, types)
    dying.up()
    plant.until_status(state="ok", waiting=0)
    same(types(), expected)
    for history in histories().values():
        same([it["sequence"] for it in history], sorted({it["sequence"] for it in history}))
    same([histories()[it][-1]["reason"] for it in ("d1", "d2")], ["node-lost"] * 2)
    online = {device for device, history in histories().items() if history[-1]["online"]}
    same(online, {"d3", "d4"})
    same({it["id"] for it in plant.node.json("device", "find", "pump", "--online")}, online)
