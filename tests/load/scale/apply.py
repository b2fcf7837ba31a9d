"""50,000 devices with certificates: applied beside traffic, again, and by runs that are killed."""

import asyncio
import contextlib
import datetime
import random
import time

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from nodes import started

DEVICES = 50_000


def device(number):
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    name = x509.Name.from_rfc4514_string(f"CN=pump-{number}")
    builder = x509.CertificateBuilder(name, name, key.public_key(), number + 1, now, now + datetime.timedelta(days=1))
    pem = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
    return {"name": f"pump-{number}", "certificates": [{"pem": pem}]}


async def timed(cluster, path):
    began = time.monotonic()
    result = await cluster.apply(path)
    seconds = time.monotonic() - began
    print(f"{seconds:.1f} s: {result}")
    return seconds, result


async def measure(programs):
    fleet = {"registries": [{"name": "plant", "devices": [device(number) for number in range(DEVICES)]}]}
    async with started(programs, 3) as cluster:
        path = cluster.file(fleet)
        await cluster.bystanders("before", 5)
        _, (seconds, result) = await asyncio.gather(cluster.bystanders("meanwhile", 15), timed(cluster, path))
        assert result["created"] == DEVICES + 1
        assert (await timed(cluster, path))[1]["unchanged"] == DEVICES + 1
    async with started(programs, 3) as cluster:
        path = cluster.file(fleet)
        for _ in range(3):
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(cluster.apply(path), random.uniform(0.2, 0.5) * seconds)
        print("after three runs that were killed:")
        await timed(cluster, path)
        # Exit code 0: nothing is missing, different or too much.
        await cluster.rookery("apply", "-f", path, "--prune", "--dry-run")
