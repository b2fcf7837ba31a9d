"""A new subscription gets every stored state and monitoring message, at the client's pace."""

import json
import os

from fleet_calls import Fleet
from nodes import Node
from plant import REGISTRY
from raw_client import RawClient
from raw_mqtt import PUBLISH
from stage import same, until
from swarm import cheap_password

STATES = "$devices/+/state"
CREATED_AT_ONCE = 20_000
REPORTED_AT_ONCE = 250
MESSAGES_AT_ONCE = 20


def fleet_with_states(stage, count, **settings):
    """The gateway d1 reports the state 0 for each of its meters."""
    fleet, meters = Fleet(stage, Node(stage, settings=settings).up()), [f"m{it:06}" for it in range(count)]
    child = {"name": "item", "topic": "state", "via": "hub={id}", "payload": "json.state"}
    for first in range(0, count, CREATED_AT_ONCE):
        rows = "".join(f"{it},{it},d1\n" for it in meters[first : first + CREATED_AT_ONCE])
        table = stage.file("meters.csv", "id,name,label.hub\n" + rows)
        fleet.registry |= {"devices_from": [str(table)], "rules": [{"publish": ["up"]}]}
        fleet.apply(out={"topics": ["up"], "each": "json.meters", "child": child})
    report(fleet, meters, 0)
    return fleet, meters


def report(fleet, meters, state):
    starts = range(0, len(meters), REPORTED_AT_ONCE)
    messages = [{"meters": meters[it : it + REPORTED_AT_ONCE], "state": state} for it in starts]
    for first in range(0, len(messages), MESSAGES_AT_ONCE):
        sent, batch = fleet.status()["sent"], messages[first : first + MESSAGES_AT_ONCE]
        fleet.client().publish(*batch, topic="up")
        fleet.until_status(sent=sent + len(batch), dead=0)


def receive(client, count):
    packets = []
    while len(packets) < count:
        client.answer(packet := client.next())
        if packet.kind == PUBLISH:
            packets.append(packet)
    return packets


def check_all_states(fleet, meters, qos):
    backend = RawClient.connected(fleet.node, REGISTRY).subscribe(STATES, qos)
    topics = [it.topic for it in receive(backend, len(meters))]
    assert topics == [f"$devices/{it}/state" for it in meters], topics[:10]
    fleet.report(b"live", "d2")
    same(backend.take(1), ["live"])
    fleet.report(b"", "d2")


def states_exceed_the_queue(stage):
    """A subscriber got only the states that fitted into half of its queue, or 10,000, and no error."""
    fleet, meters = fleet_with_states(stage, 400, ROOKERY_LIMITS__QUEUE_MESSAGES_MAX="100")
    for qos in (0, 1):
        check_all_states(fleet, meters, qos)

    # These are few enough to be sent with the SUBACK, but do not fit into the queue.
    backend, filters = RawClient.connected(fleet.node, REGISTRY), [f"$devices/{it}/state" for it in meters[:80]]
    backend.try_subscribe(*filters)
    same([it.topic for it in receive(backend, 80)], filters)

    # Meters on both sides of the cursor change while the subscriber does not acknowledge.
    backend, changed = RawClient.connected(fleet.node, REGISTRY).subscribe(STATES), meters[:5] + meters[-5:]
    report(fleet, changed, 1)
    states = {it.topic.split("/")[1]: it.text for it in receive(backend, len(meters) + 5)}
    same(states, dict.fromkeys(meters, "0") | dict.fromkeys(changed, "1"))
    same(fleet.node.metric("stored_messages_left_out_total"), 0)


def monitoring_of_many_devices(stage):
    """An application and a backend get one message for each device, also beyond those that a SUBACK brings."""
    fleet, meters = Fleet(stage), [f"m{it:03}" for it in range(300)]
    login = {"passwords": cheap_password()}
    devices = [{"id": it, "labels": {"owner": "ann"}} | login for it in meters] + [{"id": "ann", "type": "user"} | login]
    rule = {"devices": {"type": "user"}, "subscribe": ["$monitoring/[owner={id}]/json"]}
    fleet.change(devices=fleet.registry["devices"] + devices, rules=[rule])
    statuses = receive(RawClient.connected(fleet.node, "ann").subscribe("$monitoring/+/json", 0), len(meters))
    same([(it.topic, json.loads(it.text)["online"]) for it in statuses], [(f"$monitoring/{it}/json", False) for it in meters])

    # The newest activity is not in the catalog yet when the backend subscribes.
    for meter in (meters[0], meters[-1]):
        RawClient.connected(fleet.node, meter).leave()
    backend = RawClient.connected(fleet.node, REGISTRY, auto_ack=True).subscribe("$monitoring/+/json", 0)

    def seen():
        backend.poll()
        return {topic.split("/")[1] for topic, _ in backend.received}

    until(lambda: seen() == {meters[0], meters[-1]}, lambda: f"the two meters in {seen()}")


def states_of_a_large_fleet(stage):
    fleet, meters = fleet_with_states(stage, int(os.environ.get("ROOKERY_TEST_STATES", "200000")))
    for qos in (0, 1):
        check_all_states(fleet, meters, qos)
    same(fleet.node.metric("stored_messages_left_out_total"), 0)
