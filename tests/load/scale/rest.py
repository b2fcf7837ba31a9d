"""Saturated traffic with and without 200 REST calls per second.

The traffic runs without a break while the calls come and go in short turns, so that a machine whose speed drifts treats
all turns alike. Calls take processor time wherever they go: sent to an unrelated node, they show how much of a loss is
only that.
"""

import asyncio
import itertools
import os
import re
import statistics
import time
import urllib.request
from pathlib import Path

from nodes import started

CALLS_PER_S, CONNECTIONS, TURN_S, ROUNDS = 200, 4, 0.4, 60
DEVICES = "/iot-devices/v1/devices"


def call_evenly(call):
    """Of ten calls one changes a device, one lists some, and the others read one. Returns how many were made."""
    began, rate = time.monotonic(), CALLS_PER_S // CONNECTIONS
    count = round(rate * TURN_S)
    for number in range(count):
        if number % 10 == 0:
            call("PATCH", f"{DEVICES}/d{number}", {"updateMask": "description", "description": str(began)})
        elif number % 10 == 5:
            call("GET", f"{DEVICES}?registryId=plant&pageSize=50")
        else:
            call("GET", f"{DEVICES}/d{number}")
        time.sleep(max(0, began + (number + 1) / rate - time.monotonic()))
    return count


def messages_sent(cluster):
    with urllib.request.urlopen(f"http://{cluster.address('ops')}/metrics", timeout=30) as answer:
        return int(re.search(rb"^rookery_messages_sent_total (\d+)", answer.read(), re.MULTILINE)[1])


async def turn(cluster, connections):
    """Messages and calls per second."""
    before, began = messages_sent(cluster), time.monotonic()
    callers = [asyncio.to_thread(call_evenly, call) for call in connections]
    _, *calls = await asyncio.gather(asyncio.sleep(TURN_S), *callers)
    messages, seconds = messages_sent(cluster) - before, time.monotonic() - began
    return messages / seconds, sum(calls) / seconds


def pin(pid, cores, name=""):
    """Keeps the threads of a process whose names begin with `name` on these cores."""
    threads = [it for it in Path(f"/proc/{pid}/task").iterdir() if (it / "comm").read_text().startswith(name)]
    assert threads, f"no thread is called {name}"
    for thread in threads:
        os.sched_setaffinity(int(thread.name), cores)


async def series(cluster, unrelated, message_cores, other_cores):
    targets = {"nobody": [], "an unrelated node": [unrelated], "the same node": [cluster]}
    for each in (cluster, unrelated):
        pin(each.nodes[0].pid, other_cores)
    pin(cluster.nodes[0].pid, message_cores, "actix")
    # The load generator inherits this.
    pin(os.getpid(), message_cores)
    traffic = asyncio.create_task(cluster.traffic("pairs-qos1", ROUNDS * len(targets) * TURN_S * 1.1 + 3))
    await asyncio.sleep(3)
    pin(os.getpid(), other_cores)
    connections = {name: [node.rest() for node in nodes * CONNECTIONS] for name, nodes in targets.items()}
    orders = itertools.islice(itertools.cycle(itertools.permutations(targets)), ROUNDS)
    rounds = [{name: await turn(cluster, connections[name]) for name in order} for order in orders]
    assert not traffic.done(), "the traffic has ended before the last turn"
    await traffic
    alone = statistics.mean(each["nobody"][0] for each in rounds)
    print(f"  no calls: {alone:,.0f} messages per second")
    for name in list(targets)[1:]:
        changes = [100 * (each[name][0] - each["nobody"][0]) / alone for each in rounds]
        margin = 2 * statistics.stdev(changes) / len(changes) ** 0.5
        calls = statistics.mean(each[name][1] for each in rounds)
        print(f"  {calls:.0f} calls per second to {name}: {statistics.mean(changes):+.1f} % ± {margin:.1f}")


async def measure(programs):
    async with started(programs, 1) as cluster, started(programs, 1, first=1) as unrelated:
        fleet = {"registries": [{"id": "plant", "devices": [{"id": f"d{number}"} for number in range(1000)]}]}
        for each in (cluster, unrelated):
            await each.apply(each.file(fleet))
        cores = sorted(os.sched_getaffinity(0))
        print("with the last core left to all but messages (± two standard errors):")
        await series(cluster, unrelated, cores[:-1], cores[-1:])
        print("with messages and their generator on all cores:")
        await series(cluster, unrelated, cores, cores)
