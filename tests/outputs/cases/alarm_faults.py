"""Alarm rules with timers, under pauses, backlogs, failures and storms."""

import datetime
import time

from nodes import cluster, start_all, until_serving, until_whole
from plant import Plant, grouped
from receiver import Receiver
from stage import IS_STRICT, same, until

FOR_S = 20
# On a busy machine, a message of the last second could miss the deadline.
CLOSED_AT_S = FOR_S - (1 if IS_STRICT else 4)
OPEN, CLOSED = {"open": True}, {"open": False}
KINDS = ("events", "state")


def door(kind="events", for_s=FOR_S, **keys):
    return {"topics": [f"$devices/+/{kind}"], "alarm": {"raise": "json.open", "for": f"{for_s}s"}, **keys}


def seconds(text):
    return datetime.datetime.fromisoformat(text).timestamp()


def wait_until_second(began, second):
    time.sleep(max(0, began + second - time.time()))


class Building(Plant):
    """A plant with these rules, and a webhook for their events."""

    def __init__(self, stage, node=None):
        super().__init__(stage, node)
        self.receiver, self.by_sequence = Receiver(stage), {}

    def watch(self, **rules):
        topics = ["$lifecycle/+/alarm", "$lifecycle/+/deleted"]
        self.apply(out=self.receiver.output({"body": "array"}, topics=topics), **rules)

    def events(self):
        """In order, and without the webhook's repeats."""
        while self.receiver.requests:
            self.by_sequence |= {it["payload"]["sequence"]: it["payload"] for it in self.receiver.requests.pop(0).json()}
        return [self.by_sequence[sequence] for sequence in sorted(self.by_sequence)]

    def until_events(self, count):
        until(lambda: len(self.events()) >= count, lambda: f"{count} events, not {self.events()[-20:]}")
        return self.events()

    def complete_history(self, device):
        """Deletes the device, whose events arrive in order. Returns the rule and the state of each earlier one."""
        self.node.run("device", "delete", device)

        def own():
            return [(it.get("alarm"), it.get("state")) for it in self.events() if it["device_id"] == device]

        until(lambda: (None, None) in own(), f"{device} is deleted")
        return own()[:-1]


def report(client, payload):
    for kind in KINDS:
        client.publish(payload, topic=f"$devices/{client.login}/{kind}")


def rules_that_lag():
    """For events and for states: a rule that keeps up, one to pause, and one that holds each message for 15 s."""
    variants = {"live": {}, "paused": {}, "lagging": {"batch": {"wait": "15s"}}}
    return {f"{name}-{kind}": door(kind, **keys) for name, keys in variants.items() for kind in KINDS}


def close_just_in_time(building, connect, after_closing):
    """The door d1 closes before its deadline. The door d2 stays open, which shows that the timers have run."""
    rules = rules_that_lag()
    closing, staying = connect("d1"), connect("d2")
    began = time.time()
    for client in (closing, staying):
        report(client, OPEN)
    for kind in KINDS:
        building.until_status(f"paused-{kind}", sent=2, waiting=0)
        building.node.run("output", "pause", f"paused-{kind}")
    wait_until_second(began, CLOSED_AT_S)
    report(closing, CLOSED)
    assert time.time() < began + FOR_S, "the machine is too slow to close the door in time"
    after_closing()
    early = building.until_events(len(rules) - len(KINDS))
    assert not any(it["alarm"].startswith("paused") for it in early), early
    for kind in KINDS:
        building.node.run("output", "resume", f"paused-{kind}")
    building.until_events(len(rules))
    for name in rules:
        building.until_status(name, waiting=0, dead=0)
    same(building.complete_history("d1"), [])
    same(grouped(building.complete_history("d2")), {name: ["raised", "cleared"] for name in rules})
    raised = [it for it in building.events() if it.get("state") == "raised"]
    assert all(began + FOR_S - 0.01 <= seconds(it["raised_time"]) <= seconds(it["time"]) for it in raised), raised


def closed_before_the_deadline(stage):
    building = Building(stage)
    building.watch(**rules_that_lag())
    close_just_in_time(building, building.connect, lambda: None)


def partition_of(device, count):
    """As `home_of_message` computes it."""
    digest = 0xCBF29CE484222325
    for byte in device.encode() + b"\0":
        digest = (digest ^ byte) * 0x100000001B3 % (1 << 64)
    return (digest ^ digest >> 32) % count


def closed_before_the_leader_is_killed(stage):
    nodes = cluster(stage)
    building = Building(stage, nodes[0])
    building.watch(**rules_that_lag())
    until_whole(nodes)

    def kill_leader():
        partitions = nodes[0].rest("GET", "/rookery/v1/partitions")[1]["partitions"]
        name = partitions[partition_of("d1", len(partitions))]["leader"]
        (victim,) = (node for node in nodes if node.name == name)
        victim.stop()
        until_serving([node for node in nodes if node is not victim])
        victim.up()
        until_whole(nodes)

    close_just_in_time(building, building.connect, kill_leader)


def all_nodes_are_killed(stage):
    """One message raises one alarm, and the downtime does not count toward `for`."""
    nodes, downtime_s = cluster(stage), 15
    building = Building(stage, nodes[0])
    building.watch(door=door())
    until_whole(nodes)
    client, began = building.connect("d1"), time.time()
    client.publish(OPEN)
    wait_until_second(began, FOR_S / 2)
    for node in nodes:
        node.stop()
    time.sleep(downtime_s)
    start_all(nodes)
    (raised,) = building.until_events(1)
    assert seconds(raised["raised_time"]) >= began + FOR_S + downtime_s - 1, (began, raised)
    until_whole(nodes)
    building.connect("d1").publish(CLOSED)
    same(building.until_events(2)[1]["reason"], "condition")
    same(building.complete_history("d1"), [("door", "raised"), ("door", "cleared")])


def unchanging_messages_write_nothing(stage):
    building, batches = Building(stage), 30
    building.watch(door=door(for_s=0, batch={"wait": "0s"}))
    doors = building.client("d1"), building.client("d2")
    doors[0].publish(OPEN)
    building.until_events(1)
    before = building.node.metric("raft_applied_index")
    for batch in range(1, batches + 1):
        for client, payload in zip(doors, (OPEN, CLOSED), strict=True):
            client.publish(payload, payload)
        building.until_status("door", sent=1, skipped=4 * batch)
    # The devices' activity is still stored every few seconds.
    assert building.node.metric("raft_applied_index") - before < batches / 2


def a_storm_while_leaders_die(stage):
    """Each device behind a gateway is raised by its timer, and cleared by a message or with its rule, exactly once."""
    nodes, names = cluster(stage), [f"door-{number}" for number in range(1000)]
    building = Building(stage, nodes[0])
    building.registry["rules"] = [{"publish": ["up/+"]}]
    building.registry["devices"] += [{"id": name, "name": name, "labels": {"hub": "d1"}} for name in names]
    children = {"topics": ["up/+"], "child": {"name": "levels[1]", "topic": "state", "via": "hub={id}"}}
    # Small batches stretch each phase over seconds, so that a node dies in its middle.
    building.watch(children=children, door=door("state", for_s=1, batch={"messages": 5}))
    phases = [(OPEN, names), (CLOSED, names[::2]), (None, names[1::2])]
    for victim, (payload, changed) in zip(nodes, phases, strict=True):
        until_whole(nodes)
        before = len(building.events())
        if payload:
            building.node.run("output", "pause", "door")
            hub = building.connect("d1")
            hub.confirm([hub.send(payload, f"up/{name}") for name in changed])
            building.until_status("children", waiting=0)
            building.node.run("output", "resume", "door")
        else:
            building.node.run("output", "delete", "door")
        building.until_events(before + 1)
        victim.stop()
        until_serving([node for node in nodes if node is not victim])
        victim.up()
        building.until_events(before + len(changed))
    building.until_status("out", waiting=0)
    found = grouped((it["device_id"], it.get("reason", it["state"])) for it in building.events())
    reasons = ["condition", "rule-deleted"] * (len(names) // 2)
    same(found, {name: ["raised", reason] for name, reason in zip(names, reasons, strict=True)})
