"""The nodes of one measurement, and the resources that they use."""

import contextlib
import json
import os
import ssl
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

# Below the ports that systems take for outgoing connections.
PORTS = {"mqtts": 20110, "mqtt": 20210, "api": 20310, "ops": 20410, "peer": 20510}
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("ROOKERY_", "OTEL_"))}


def wait_for(condition: Callable[[], object], seconds: float, what: str) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(0.5)


def get(url: str, token: str = "", trust: ssl.SSLContext | None = None) -> bytes:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust))
    with opener.open(urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"}), timeout=60) as answer:
        return bytes(answer.read())


class Node:
    def __init__(self, program: Path, data: Path, number: int, flags: list[str]) -> None:
        self.data, self.log = data, data.with_suffix(".log")
        self.ports = {listener: port + number for listener, port in PORTS.items()}
        self.command = [str(program), "serve", f"--data-dir={data}", f"--node-name={data.name}", *flags]
        self.command += [f"--{listener}=127.0.0.1:{port}" for listener, port in self.ports.items()]
        self.earlier_cpu_s = 0.0
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, env=ENVIRONMENT, stdout=log, stderr=log)

    def runs(self) -> bool:
        return self.process.poll() is None

    def kill(self) -> None:
        self.earlier_cpu_s = self.cpu_s()
        self.process.kill()
        self.process.wait()

    def cpu_s(self) -> float:
        """CPU seconds over all starts."""
        if not self.runs():
            return self.earlier_cpu_s
        # The clock that clock_getcpuclockid(3) returns.
        return self.earlier_cpu_s + time.clock_gettime(~self.process.pid << 3 | 2)

    def memory_bytes(self) -> int:
        with contextlib.suppress(OSError, IndexError):
            status = Path(f"/proc/{self.process.pid}/status").read_text()
            return int(status.split("RssAnon:")[1].split()[0]) * 1024
        return 0

    def is_ready(self, query: str = "") -> bool:
        if not self.runs():
            raise ChildProcessError(f"{self.data.name} has ended: {self.log.read_text(errors='replace')[-500:]}")
        with contextlib.suppress(OSError):
            get(f"http://127.0.0.1:{self.ports['ops']}/readyz{query}")
            return True
        return False

    def metric(self, name: str) -> float:
        lines = get(f"http://127.0.0.1:{self.ports['ops']}/metrics").decode().splitlines()
        prefixes = (f"rookery_{name} ", f"rookery_{name}{{")
        return sum(float(line.split()[-1]) for line in lines if line.startswith(prefixes))

    def api(self, path: str) -> Any:
        token = (self.data / "admin.token").read_text().strip()
        trust = ssl.create_default_context(cafile=self.data / "pki/ca.pem")
        return json.loads(get(f"https://127.0.0.1:{self.ports['api']}/rookery/v1/{path}", token, trust))


class Cluster:
    def __init__(self, program: Path, folder: Path, memory: str) -> None:
        self.program, self.folder = program, folder
        self.nodes: list[Node] = []
        self.config = folder / "rookery.toml"
        self.config.write_text(f'[node]\nmemory_bytes_max = "{memory}"\n[quotas]\ncommand_bytes_max = "512MiB"\n')
        # The peak memory of the last command.
        self.cli_bytes = 0

    def close(self) -> None:
        for node in self.nodes:
            node.kill()

    def add_node(self) -> None:
        flags = [f"--config={self.config}"]
        if self.nodes:
            first = self.nodes[0]
            flags += [f"--join=127.0.0.1:{first.ports['peer']}", f"--join-secret-file={first.data}/join.secret"]
        number = len(self.nodes)
        self.nodes.append(Node(self.program, self.folder / f"n{number + 1}", number, flags))
        wait_for(self.nodes[-1].is_ready, 900, "the node is ready")

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.runs()]

    def total(self, metric: str) -> float:
        return sum(node.metric(metric) for node in self.running())

    def settle(self) -> None:
        """Waits up to two minutes for background work to end, so that the right row is charged for it."""
        for _ in range(120):
            before = [node.cpu_s() for node in self.nodes]
            time.sleep(1)
            if all(node.cpu_s() - earlier < 0.08 for node, earlier in zip(self.nodes, before)):
                return

    def file(self, name: str, content: object) -> str:
        (self.folder / name).write_text(json.dumps(content))
        return name

    def cli(self, *words: str) -> str:
        """Runs a command against the first node, and returns the end of its output."""
        first = self.nodes[0]
        own = {"ROOKERY_DATA_DIR": str(first.data), "ROOKERY_ENDPOINT": f"127.0.0.1:{first.ports['api']}"}
        with tempfile.TemporaryFile(dir=self.folder) as output:
            command = [str(self.program), *words]
            process = subprocess.Popen(command, env=ENVIRONMENT | own, cwd=self.folder, stdout=output, stderr=output)
            try:
                _, process.returncode, usage = os.wait4(process.pid, 0)
            finally:
                process.kill()
            output.seek(max(0, output.tell() - 20_000))
            printed = output.read().decode(errors="replace")
        self.cli_bytes = usage.ru_maxrss * 1024
        if process.returncode:
            raise ChildProcessError(f"{' '.join(words[:2])}: {printed[-500:]}")
        return printed
