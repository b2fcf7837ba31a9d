"""The nodes of one measurement, and the resources that they use."""

import contextlib
import json
import os
import signal
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import nodes
from stage import HOST, Stage

# As in the manual's production setup. The default is too short for the shutdown snapshot of a large fleet.
GRACE_PERIOD_S = 60


def wait_for(condition: Callable[[], object], seconds: float, what: str) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(0.2)


class Node:
    """A node of the test harness, and the resources that it has used."""

    def __init__(self, stage: Stage, name: str, flags: list[str], peer_port: int, votes: bool) -> None:
        settings = {} if votes else {"ROOKERY_CLUSTER__VOTE": "false"}
        self.server = nodes.Node(stage, name, ports={"peer": peer_port}, arguments=flags, settings=settings)
        self.ports: dict[str, int] = self.server.ports
        self.earlier_cpu_s = 0.0

    def start(self) -> None:
        self.server.start()

    def runs(self) -> bool:
        """Does not reap the process, so that `shut_down` can still read its CPU clock."""
        if (process := self.server.process) is None:
            return False
        with contextlib.suppress(ChildProcessError):
            return process.returncode is None and not os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT | os.WNOHANG)
        return False

    def kill(self) -> None:
        self.earlier_cpu_s = self.cpu_s()
        self.server.stop()

    def shut_down(self) -> None:
        """Sends SIGTERM, and waits for a successful exit."""
        process = self.server.process
        process.send_signal(signal.SIGTERM)
        wait_for(lambda: not self.runs(), 600, "the node has shut down")
        self.earlier_cpu_s += self.server.cpu_s()
        if code := process.wait():
            raise ChildProcessError(f"{self.server.name} has shut down with exit code {code}")

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Enters once every thread has stopped."""
        with self.server.paused():
            os.waitid(os.P_PID, self.server.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            yield

    def snapshot_files(self) -> set[str]:
        """Includes the temporary file of a snapshot that is being written."""
        return set(os.listdir(self.server.data / "raft/snapshots"))

    def cpu_s(self) -> float:
        """CPU seconds over all starts."""
        if not self.runs():
            return self.earlier_cpu_s
        return self.earlier_cpu_s + self.server.cpu_s()

    def thread_cpu_us(self) -> Counter[str]:
        """The CPU time of the running threads, by thread name."""
        times: Counter[str] = Counter()
        for thread in Path(f"/proc/{self.server.process.pid}/task").iterdir():
            with contextlib.suppress(OSError):
                name, _, fields = (thread / "stat").read_text().partition("(")[2].rpartition(")")
                user_ticks, kernel_ticks = map(int, fields.split()[11:13])
                times[name] += (user_ticks + kernel_ticks) * 1_000_000 // os.sysconf("SC_CLK_TCK")
        return times

    def memory_bytes(self) -> int:
        with contextlib.suppress(OSError, IndexError):
            status = Path(f"/proc/{self.server.process.pid}/status").read_text()
            return int(status.split("RssAnon:")[1].split()[0]) * 1024
        return 0

    def is_ready(self, query: str = "") -> bool:
        if not self.runs():
            raise ChildProcessError(f"{self.server.name} has ended: {self.server.log.read_text(errors='replace')[-500:]}")
        return self.server.is_ready(query)

    def metric(self, name: str) -> float:
        """The sum over all labels."""
        prefixes = (f"rookery_{name} ", f"rookery_{name}{{")
        return sum(float(line.split()[-1]) for line in self.server.metrics().splitlines() if line.startswith(prefixes))

    def api(self, path: str) -> Any:
        status, body = self.server.rest("GET", f"/rookery/v1/{path}")
        if status != 200:
            raise ConnectionError(f"GET {path}: {status} {body}")
        return body


class Cluster:
    def __init__(self, stage: Stage, memory: str, label: str = "") -> None:
        # Starts each row, to tell the clusters of one run apart.
        self.label = label
        self.stage, self.folder = stage, Path(stage.folder)
        stage.environment = {name: value for name, value in stage.environment.items() if not name.startswith("OTEL_")}
        self.nodes: list[Node] = []
        self.config = self.folder / "rookery.toml"
        node = f'[node]\nmemory_bytes_max = "{memory}"\ngrace_period_s = {GRACE_PERIOD_S}\n'
        # Enough for five million devices.
        self.config.write_text(f'{node}[quotas]\ncommand_bytes_max = "3GiB"\npermanent_bytes_max = "4GiB"\n')
        # The peak memory of the last command.
        self.cli_bytes = 0
        # Maps a node's peer port to the port that other nodes connect to.
        self.relay: Callable[[int], int] = lambda port: port

    def add_node(self, votes: bool = True, restore: Callable[[Path], None] | None = None) -> None:
        """`restore` fills the data directory before the first start."""
        peer_port = self.stage.port()
        flags = [f"--config={self.config}", f"--advertise-peer={HOST}:{self.relay(peer_port)}"]
        if self.nodes:
            first = self.nodes[0].server
            flags += [f"--join={HOST}:{first.ports['peer']}", f"--join-secret-file={first.data}/join.secret"]
        self.nodes.append(Node(self.stage, f"n{len(self.nodes) + 1}", flags, peer_port, votes))
        if restore:
            restore(self.nodes[-1].server.data)
        self.nodes[-1].start()
        wait_for(self.nodes[-1].is_ready, 900, "the node is ready")

    def grow(self, voters: int, edges: int = 0) -> None:
        """Adds nodes up to these numbers, and waits until the replicas have moved."""
        while len(self.nodes) < voters + edges:
            self.add_node(votes=len(self.nodes) < voters)
        self.cli("cluster", "wait", "--timeout", "300")
        self.settle()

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
        variables = self.nodes[0].server.variables()
        with tempfile.TemporaryFile(dir=self.folder) as output:
            command = [str(self.stage.program), *words]
            process = subprocess.Popen(command, env=variables, cwd=self.folder, stdout=output, stderr=output)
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
