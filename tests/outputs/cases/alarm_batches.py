"""The alarm rules of a node start their batches together, and share read barriers and acknowledgements."""

import signal
import threading

from clients import PASSWORD
from nodes import Node, cluster, until_whole
from plant import DEVICES, REGISTRY
from stage import Stage

from cases.alarms import OFF, ON, RAISED, Site, rule

RULES = [f"hot-{number}" for number in range(4)]
# Shorter than an election timeout.
FREEZE_S = 0.4


def add_device(site: Site, node: Node, name: str) -> str:
    body = {"registryId": REGISTRY, "name": name, "password": PASSWORD}
    code, answer = node.rest("POST", "/iot-devices/v1/devices", body)
    assert code == 200, answer
    device: str = answer["response"]["id"]
    site.connect(device, node).publish(ON, topic=f"$devices/{device}/events/heat")
    return device


def first_message_of_a_device_from_another_node(stage: Stage) -> None:
    """A batch whose barrier began before its last message was read would skip that message as a deleted device's.

    A node that thaws gets the new device and its message at once, while barriers for earlier messages are under way.
    """
    nodes = cluster(stage, long_lease=True)
    site = Site(stage, nodes[0])
    site.set_rules(**{name: rule("heat") for name in RULES})
    until_whole(nodes)
    calm, created = [site.client(device) for device in DEVICES], []
    for number in range(9):
        frozen, serving = nodes[number % 3], nodes[(number + 1) % 3]
        for client in calm:
            client.send(OFF, f"$devices/{client.login}/events/heat")
        frozen.process.send_signal(signal.SIGSTOP)
        thaw = threading.Timer(FREEZE_S, frozen.process.send_signal, [signal.SIGCONT])
        thaw.start()
        created += [add_device(site, serving, f"new-{number}-{it}") for it in range(2)]
        thaw.join()
    for name in RULES:
        site.until_states(name, **dict.fromkeys(created, RAISED))
        site.until_status(name, waiting=0, dead=0)


def a_paused_or_lagging_rule_delays_no_other(stage: Stage) -> None:
    site = Site(stage)
    site.set_rules(paused=rule("heat"), lagging=rule("heat", batch={"wait": "1h"}), **{name: rule("heat") for name in RULES})
    site.node.run("output", "pause", "paused")
    # Enough batches for the rules to be rendered in short turns.
    for number in range(20):
        site.send("d1", "heat", OFF)
        site.until_status(RULES[0], skipped=number + 1)
    site.send("d1", "heat", OFF, OFF, ON)
    for name in RULES:
        site.until_states(name, d1=RAISED)
        site.until_status(name, waiting=0, sent=1, skipped=22)
    for name in ("paused", "lagging"):
        site.until_status(name, waiting=23, sent=0, skipped=0)
    site.node.run("output", "resume", "paused")
    site.until_states("paused", d1=RAISED)
