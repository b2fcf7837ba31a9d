"""Faults of networks, processes and disks. ROOKERY_OUTPUTS_SEED repeats the order of a run."""

import contextlib
import json
import os
import random
import re
import shutil

from isolation import Isolation
from nodes import cluster, until_serving, until_whole
from plant import Plant, check_arrivals, numbered, without_repeats
from stage import HOST, until
from targets import clickhouse, influx, kafka, mosquitto, postgres, web
from traffic import Traffic


@contextlib.contextmanager
def stopped(server):
    server.stop()
    yield
    server.start()


def paused(server):
    return server.paused()


def all_targets_at_once(stage):
    """Each target is stopped, paused and cut off, while a node is. A node that is cut off still reaches the targets."""
    kafka.libraries()
    isolation = Isolation(stage)
    seed = int(os.environ.get("ROOKERY_OUTPUTS_SEED", os.environ.get("ROOKERY_TEST_SEED", "1")))
    print(f"ROOKERY_OUTPUTS_SEED={seed}")
    chance = random.Random(seed)
    targets = {it.__name__.split(".")[1]: it.Target(stage) for it in (web, postgres, mosquitto, influx, clickhouse)}
    targets["kafka"] = kafka.Target(stage, size_max=1 << 20)
    nodes = cluster(stage, ["127.0.0.2", "127.0.0.3", "127.0.0.4"])
    plant = Plant(stage, nodes[0])
    check_wrong_hosts(plant, nodes, targets)
    plant.apply(**{name: target.output() | {"timeout": "5s"} for name, target in targets.items()})
    traffic = Traffic(plant, nodes)

    def without_peers(node):
        return isolation.dropping(f"--source {node.peer_host}", f"--destination {node.peer_host}")

    def without_answers(target):
        """It still takes what it is sent, so that is sent twice."""
        return isolation.dropping(f"--protocol tcp --source-port {target.port}")

    of_targets = {it: chance.sample([stopped, paused, without_answers], 3) for it in targets.values()}
    for node, fault in zip(chance.sample(nodes, 3), chance.sample([stopped, paused, without_peers], 3), strict=True):
        others = [it for it in nodes if it is not node]
        traffic.until_more()
        with contextlib.ExitStack() as failing_targets:
            for target, faults in of_targets.items():
                failing_targets.enter_context(faults.pop()(target))
            traffic.until_more()
            with fault(node):
                until(lambda node=node: not node.is_ready(), f"{node.name} does not serve")
                until_serving(others)
                traffic.move_to(others)
                traffic.until_more()
                failing_targets.close()
                until_arrived(traffic.acknowledged(), targets)
        until_whole(nodes)
        traffic.move_to(nodes)

    traffic.until_more()
    traffic.stop()
    for name in targets:
        plant.until_status(name, state="ok", waiting=0, dead=0, dropped=0)
    until_arrived(traffic.acknowledged(), targets)
    for name, target in targets.items():
        arrivals = target.arrivals()
        print(f"{name} has {len(arrivals)} of {len(set(arrivals))} messages")
        traffic.check(arrivals if target.is_exactly_once else without_repeats(arrivals))


def until_arrived(wanted, targets):
    for name, target in targets.items():
        until(lambda target=target: wanted <= set(target.arrivals()), f"{name} has all that was acknowledged")


def check_wrong_hosts(plant, nodes, targets):
    """Here, where no name server can be asked."""
    outputs = json.dumps({name: target.output() for name, target in targets.items()})
    plant.apply(**json.loads(outputs.replace(HOST, "nowhere.invalid")))
    until_whole(nodes)
    for name in targets:
        said = plant.node.run("output", "test", name, code=1)
        assert re.search(r"\bresolve\b.*nowhere\.invalid", said), said


def full_disk(stage):
    """New messages are refused, and those that wait are still sent."""
    Isolation(stage).disk(stage.folder / "n1", 1024)
    plant, target = Plant(stage), web.Target(stage)
    plant.apply(out=target.output())
    plant.node.run("output", "pause", "out")
    device, taken = plant.client(), list(range(50))
    device.publish(*numbered(taken))

    def takes_another():
        number = 50 + next(stage.numbers)
        packet = device.send({"n": number})
        until(lambda: packet in device.answers, "the message is answered")
        taken.extend([number] * device.is_acknowledged(packet))
        return device.is_acknowledged(packet)

    target.stop()
    plant.node.run("output", "resume", "out")
    ballast = plant.node.data / "ballast"
    with ballast.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(ballast).free - (120 << 20))
    until(lambda: not takes_another(), "a message is refused")
    target.start()
    plant.until_status(state="ok", waiting=0, dead=0, dropped=0)
    check_arrivals(target, {"d1": taken})
    ballast.unlink()
    until(takes_another, "a message is taken again")
    check_arrivals(target, {"d1": taken})
