"""Nodes for one measurement, with a broker whose clients stand by."""

import asyncio
import contextlib
import http.client
import json
import re
import ssl
import subprocess
import tempfile
from pathlib import Path

from rolling import PASSWORD

# Below those that systems take for outgoing connections.
PORTS = {"mqtts": 20100, "mqtt": 20200, "api": 20300, "ops": 20400, "peer": 20500}
PASSWORDS = {"only": {"file": "password"}}


@contextlib.asynccontextmanager
async def started(programs, nodes, first=0):
    """`first` is added to all ports."""
    with tempfile.TemporaryDirectory(prefix="rookery-scale-") as folder:
        cluster = Cluster(programs, Path(folder), first)
        try:
            await cluster.start(nodes)
            yield cluster
        finally:
            for process in cluster.nodes:
                process.kill()
                process.wait()


async def output(*words):
    """What a program prints. It is killed if the caller is cancelled."""
    process = await asyncio.create_subprocess_exec(*map(str, words), stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    try:
        printed, errors = await process.communicate()
    except asyncio.CancelledError:
        process.kill()
        await process.wait()
        raise
    if process.returncode != 0:
        raise ChildProcessError(f"{words[1]}: {errors.decode()[-2000:]}{printed.decode()[-2000:]}")
    return printed


class Cluster:
    def __init__(self, programs, folder, first):
        self.programs, self.folder, self.nodes = programs, folder, []
        self.data, self.first = folder / "n0", first

    def address(self, listener, node=0):
        return f"127.0.0.1:{PORTS[listener] + self.first + node}"

    async def start(self, nodes):
        secret = self.folder / "password"
        secret.touch(0o600)
        secret.write_text(PASSWORD)
        for node in range(nodes):
            words = ["serve", f"--node-name=n{node}", f"--data-dir={self.folder}/n{node}"]
            words += [f"--{listener}={self.address(listener, node)}" for listener in PORTS]
            if nodes > 1:
                peers = ",".join(self.address("peer", other) for other in range(nodes))
                words += [f"--join={peers}", f"--expect-voters={nodes}", f"--join-secret-file={secret}"]
            self.serve(words, self.folder / f"n{node}.log")
        fleet = self.file({"brokers": [{"id": "bystanders", "passwords": PASSWORDS}]})
        for attempts_left in reversed(range(60)):
            await asyncio.sleep(1)
            try:
                await self.rookery("cluster", "status")
                return await self.apply(fleet)
            except ChildProcessError:
                if not attempts_left:
                    raise

    def serve(self, words, log):
        with log.open("wb") as file:
            self.nodes.append(subprocess.Popen([self.programs / "rookery", *words], stdout=file, stderr=file))

    def file(self, fleet):
        path = self.folder / "fleet.json"
        path.write_text(json.dumps(fleet, indent=0))
        return path

    async def rookery(self, *words):
        here = ["--endpoint", self.address("api"), "--data-dir", self.data]
        return await output(self.programs / "rookery", *words, *here)

    async def apply(self, path):
        return json.loads(await self.rookery("apply", "-f", path, "--format=json"))

    def rest(self):
        """A function that makes calls over one connection."""
        context = ssl.create_default_context(cafile=self.data / "pki/ca.pem")
        connection = http.client.HTTPSConnection("localhost", PORTS["api"] + self.first, context=context, timeout=30)
        headers = {"Authorization": "Bearer " + (self.data / "admin.token").read_text().strip()}

        def call(verb, path, body=None):
            connection.request(verb, path, body and json.dumps(body), headers)
            answer = connection.getresponse()
            text = answer.read()
            assert answer.status == 200, text
            return json.loads(text)

        return call

    async def traffic(self, scenario, seconds, *options):
        """What `rookery-load` measures at the first node. It fails if a message is lost."""
        words = ["run", scenario, "--json", "--warmup=0.5", f"--measure={seconds}", *options]
        words += [f"--address={self.address('mqtt')}", f"--broker-pid={self.nodes[0].pid}"]
        words += ["--username=bystanders", f"--password-file={self.folder}/password"]
        return json.loads(await output(self.programs / "rookery-load", *words))["measured"][0]

    async def bystanders(self, when, seconds):
        latency = (await self.traffic("rate1", seconds, "--rate=2000"))["latency"]
        figures = ", ".join(f"{name} {latency[name + '_us'] / 1000:.1f} ms" for name in ("p50", "p99", "max"))
        print(f"2000 messages per second of others, {when}: {figures}")

    def resident_mb(self):
        return int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{self.nodes[0].pid}/status").read_text())[1]) // 1024
