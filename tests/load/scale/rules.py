"""50,000 connected devices on five nodes, and a right of all of them that goes and comes back."""

import asyncio
import base64
import hashlib
import multiprocessing
import time

from client import Client
from nodes import PASSWORDS, started
from rolling import PASSWORD

# Three nodes are too few with a limit of 20,000 open files: a registry's fair share is then 15,900 connections per node.
DEVICES, NODES, WITNESSES = 50_000, 5, 30
ROUNDS, ROUND_S = 10, 3
STAYS = {"publish": ["dt/{name}/#"], "subscribe": ["cmd/{name}/#"]}
GOES = {"subscribe": ["update/{name}/#"]}


def fleet():
    # A hash as Mosquitto makes them: Argon2id would take 20 minutes for all logins.
    salt = bytes(12)
    parts = [salt, hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), salt, 101)]
    passwords = {"only": {"hash": "$7$101$" + "$".join(base64.b64encode(part).decode() for part in parts)}}
    devices = [{"id": f"d{number}", "name": f"d{number}", "passwords": passwords} for number in range(DEVICES)]
    return {"registries": [{"id": "plant", "passwords": PASSWORDS, "rules": [STAYS, GOES], "devices": devices}]}


async def device(number):
    client = await Client.connected(f"d{number}", number % NODES)
    await client.subscribe("cmd/#", "update/#")
    return client


def crowd(node, barrier):
    """The devices of one node, in a process with its own limit of open files."""

    async def run():
        numbers, clients = range(WITNESSES + node, DEVICES, NODES), []
        for first in range(0, len(numbers), 100):
            clients += await asyncio.gather(*map(device, numbers[first : first + 100]))
        barrier.wait()
        barrier.wait()
        await asyncio.gather(*(client.ping() for client in clients))

    asyncio.run(run())


async def reached(backend, witnesses):
    """How many witnesses get an update now. The command behind it must reach all."""
    await backend.publish([f"{kind}/d{number}/x" for kind in ("update", "cmd") for number in range(WITNESSES)], "x")
    count = 0
    for witness in witnesses:
        while (await witness.message())[0].startswith("update"):
            count += 1
    return count


async def change(cluster, witnesses):
    backend, call, path = await Client.connected("plant"), cluster.rest(), "/rookery/v1/registries/plant/rules"
    revision, waits = call("GET", path)["revision"], {0: [], WITNESSES: []}
    for rules, expected in [([STAYS], 0), ([STAYS, GOES], WITNESSES)] * ROUNDS:
        began = time.monotonic()
        revision = (await asyncio.to_thread(call, "PUT", path, {"rules": rules, "revision": revision}))["revision"]
        while await reached(backend, witnesses) != expected:
            await asyncio.sleep(0.01)
        waits[expected].append(time.monotonic() - began)
        await asyncio.sleep(began + ROUND_S / 2 - time.monotonic())
    print(f"from the call, at most: silence after {max(waits[0]):.3f} s, back after {max(waits[WITNESSES]):.3f} s")


async def measure(programs):
    async with started(programs, NODES) as cluster:
        await cluster.apply(cluster.file(fleet()))
        context = multiprocessing.get_context("spawn")
        barrier = context.Barrier(NODES + 1, timeout=120)
        crowds = [context.Process(target=crowd, args=(node, barrier), daemon=True) for node in range(NODES)]
        for process in crowds:
            process.start()
        began = time.monotonic()
        barrier.wait()
        print(f"{DEVICES} devices have subscribed after {time.monotonic() - began:.0f} s")
        witnesses = await asyncio.gather(*map(device, range(WITNESSES)))
        await cluster.bystanders("before", 10)
        await asyncio.gather(cluster.bystanders("meanwhile", ROUNDS * ROUND_S), change(cluster, witnesses))
        barrier.wait()
        for process in crowds:
            process.join(60)
            assert process.exitcode == 0, "devices have lost their connections"
