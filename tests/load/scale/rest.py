"""Saturated traffic with and without 200 REST calls per second, by turns.

The calls take processor time wherever they go. Sent to an unrelated node on the same machine, they show how much of a
loss is only that.
"""

import asyncio
import statistics
import time

from nodes import started

CALLS_PER_S, CONNECTIONS, SECONDS, ROUNDS = 200, 4, 2, 9
DEVICES = "/iot-devices/v1/devices"


def call_evenly(call):
    """Of ten calls one changes a device, one lists some, and the others read one. Returns calls per second."""
    began, rate = time.monotonic(), CALLS_PER_S // CONNECTIONS
    count = rate * (SECONDS + 1)
    for number in range(count):
        if number % 10 == 0:
            call("PATCH", f"{DEVICES}/d{number}", {"updateMask": "description", "description": str(began)})
        elif number % 10 == 5:
            call("GET", f"{DEVICES}?registryId=plant&pageSize=50")
        else:
            call("GET", f"{DEVICES}/d{number}")
        time.sleep(max(0, began + (number + 1) / rate - time.monotonic()))
    return count / (time.monotonic() - began)


async def measure(programs):
    async with started(programs, 1) as cluster, started(programs, 1, first=1) as unrelated:
        fleet = {"registries": [{"id": "plant", "devices": [{"id": f"d{number}"} for number in range(1000)]}]}
        for each in (cluster, unrelated):
            await each.apply(each.file(fleet))
        targets = {"nobody": [], "an unrelated node": [unrelated], "the same node": [cluster]}
        runs = {name: [] for name in targets}
        for name in list(targets) * ROUNDS:
            callers = [asyncio.to_thread(call_evenly, target.rest()) for target in targets[name] * CONNECTIONS]
            run, *rates = await asyncio.gather(cluster.traffic("pairs-qos1", SECONDS), *callers)
            runs[name].append((sum(rates), run["delivered_per_s"]))
        for name, figures in runs.items():
            calls, messages = zip(*figures, strict=True)
            print(
                f"{min(calls):.0f} calls per second to {name}: {statistics.median(messages):,.0f} messages per second "
                f"({min(messages):,.0f} to {max(messages):,.0f})"
            )
