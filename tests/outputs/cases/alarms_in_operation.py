"""Alarms with wrong clocks, restores and exhausted limits."""

import pathlib
import struct

from nodes import Node
from plant import REGISTRY
from stage import same, succeed, until

from cases.alarms import OFF, ON, PENDING, RAISED, Site, rule, seconds
from cases.children import Site as GatewaySite
from cases.children import child

HOUR_S = 3600


class SteppedNode(Node):
    """A node whose clock the case sets."""

    def __init__(self, stage):
        library, self.clock = stage.folder / "machine.so", stage.folder / "clock"
        source = pathlib.Path(__file__).parents[2] / "harness/src/machine.c"
        succeed("cc", "-std=gnu23", "-shared", "-fPIC", source, "-ldl", "-o", library)
        self.clock.write_bytes(bytes(88))
        super().__init__(stage, settings={"LD_PRELOAD": str(library), "MACHINE_CONTROL_FILE": str(self.clock)})

    def set_clock(self, offset_s):
        with self.clock.open("r+b") as file:
            file.write(struct.pack("q", offset_s))


def clock_steps_and_downtime(stage):
    node = SteppedNode(stage)
    site = Site(stage, node.up())
    site.set_rules(slow=rule("slow", {"for": "1h"}), quick=rule("quick", {"for": "1s"}))
    site.evaluate("d1", "slow", ON)
    began = seconds(site.alarms("slow")["d1"]["startTime"])

    def until_timers_ran(offset_s):
        """Raises an alarm by a timer, once the node's time has the offset."""

        def has_stepped():
            site.evaluate("d2", "quick", OFF, ON)
            return abs(seconds(site.alarms("quick")["d2"]["startTime"]) - began - offset_s) < HOUR_S / 2

        until(has_stepped, f"the node's time has moved by {offset_s} s")
        site.until_states("quick", d2=RAISED)
        same(site.states("slow"), {"d1": PENDING})

    node.set_clock(2 * HOUR_S)
    until_timers_ran(2 * HOUR_S)
    node.stop()
    node.set_clock(5 * HOUR_S)
    node.up()
    site.clients = {}
    until_timers_ran(5 * HOUR_S)

    # The alarm's start is now a day ahead.
    node.set_clock(-24 * HOUR_S)
    until_timers_ran(-24 * HOUR_S)
    site.set_rules(slow=rule("slow", {"for": "1s"}))
    site.until_states("slow", d1=RAISED)


def restore(stage):
    site = Site(stage)
    site.set_rules(hot=rule("hot", fields={"on": "json.on"}), door=rule("door", {"for": "1h"}))
    for device, name in ("d1", "hot"), ("d2", "hot"), ("d1", "door"):
        site.evaluate(device, name, ON)
    site.change("acknowledge", "hot", "d2")
    active, pending = site.alarms("hot"), site.alarms("door")["d1"]
    site.node.run("backup", "create", "nightly.backup")
    copy = Node(stage, "copy")
    site.node.run("backup", "restore", "nightly.backup", "--to", copy.data)
    site.node.stop()

    site.node, site.clients = copy.up(), {}
    site.listen()
    same(site.alarms("hot"), active)
    restarted = until(lambda: site.alarms("door")["d1"].get("startTime"), "the timer restarts")
    assert seconds(restarted) > seconds(pending["startTime"]), (restarted, pending)
    site.evaluate("d1", "hot", OFF)
    site.events("hot", "d1", "condition")
    site.set_rules(door=rule("door", {"for": "1s"}))
    site.events("door", "d1", RAISED)


def limits(stage):
    site = Site(stage).listen()
    node = site.node
    site.set_rules(hot=rule("hot", fields={"note": "json.note"}), door=rule("door", {"for": "1h"}, queue={"age": "1s"}))

    def stored_bytes():
        return node.json("usage")["folders"][0]["used"]["stored_bytes"]

    before = stored_bytes()
    site.evaluate("d1", "hot", ON | {"note": "x" * 500})
    same(stored_bytes() - before, 450 + len('{"note":""}') + 500)
    node.run("quota", "set", "default", "--stored-bytes", "1")
    site.evaluate("d2", "hot", ON | {"note": "x" * 500})
    same(site.events("hot", "d2", RAISED)[0]["fields"], {})

    # The door closes, but that message is dropped.
    site.evaluate("d1", "door", ON)
    node.run("output", "pause", "door")
    site.send("d1", "door", OFF)
    site.until_status("door", waiting=0, dropped=1)
    site.set_rules(door=rule("door", {"for": "1s"}))
    node.run("output", "resume", "door")
    site.events("door", "d1", RAISED)
    assert "has dropped messages" in node.run("status", code=1)


def children_and_stored_states(stage):
    """A new rule reviews the stored state, and the events of alarms raise no alarm."""
    site = GatewaySite(stage)
    site.apply(out=child())
    site.client().publish(ON, topic="up/lamp")
    site.until_status(waiting=0, sent=1)
    backend = site.connect(REGISTRY).subscribe("$lifecycle/+/alarm")
    site.apply(
        out=child(),
        lit=rule("", topics=["$devices/+/state"]),
        echo=rule("", {"raise": "json.type == 'alarm'"}, topics=["$lifecycle/#"]),
    )
    until(backend.heard, "the child's alarm")
    site.client("d2")
    until(lambda: site.status("echo").get("skipped"), "the next lifecycle event is processed")
    site.until_status("echo", waiting=0)
    same([(it["name"], it["device_name"]) for it in site.node.json("alarm", "list")], [("lit", "lamp")])
