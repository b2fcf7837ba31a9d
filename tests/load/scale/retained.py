"""100,000 retained messages reach a slow subscriber while they change."""

import asyncio
import random
import time

from client import Client
from nodes import started

TOPICS = [f"many/{number:06}" for number in range(100_000)]


async def publish(publisher, topics, version):
    await publisher.publish(topics, f"{version:0256}", retain=True)


async def measure(programs):
    async with started(programs, 1) as cluster:
        publisher, subscriber = await Client.connected("bystanders"), await Client.connected("bystanders")
        for first in range(0, len(TOPICS), 500):
            await publish(publisher, TOPICS[first : first + 500], 0)
        published, received = dict.fromkeys(TOPICS, 0), {}
        memory, began = [cluster.resident_mb()], time.monotonic()

        async def take():
            topic, payload, is_retained = await subscriber.message()
            assert int(payload) > received.get(topic, -1), f"{topic}: a value twice, or an old one after a new one"
            assert not (is_retained and topic in received), f"{topic} comes from storage after it has come"
            received[topic] = int(payload)

        await subscriber.subscribe("many/#")
        for version in range(1, len(TOPICS) // 100 + 1):
            changed = random.sample(TOPICS, 20)
            await publish(publisher, changed, version)
            published |= dict.fromkeys(changed, version)
            for _ in range(100):
                await take()
            memory.append(cluster.resident_mb())
            await asyncio.sleep(0.02)
        for topic, version in published.items():
            while received.get(topic) != version:
                await take()
        print(f"the last value of {len(received)} topics after {time.monotonic() - began:.0f} s")
        print(f"memory of the node: {memory[0]} MB before, {max(memory)} MB at most")
