"""Measures what calls of the API cost in several builds, side by side.

    tests/.venv/bin/python tests/load/api_cost.py OLD/rookery target/release/rookery

Each program runs as a single node on this machine. The official SDK calls them by turns, one call at a time. The
figures are medians of the turns: CPU µs of the node per call, and µs until the answer.
"""

import argparse
import contextlib
import itertools
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import grpc
from yandex.cloud.iot.devices.v1 import device_data_service_pb2 as data
from yandex.cloud.iot.devices.v1 import device_service_pb2 as devices
from yandex.cloud.iot.devices.v1 import registry_service_pb2 as registries
from yandex.cloud.iot.devices.v1.device_data_service_pb2_grpc import DeviceDataServiceStub
from yandex.cloud.iot.devices.v1.device_service_pb2_grpc import DeviceServiceStub
from yandex.cloud.iot.devices.v1.registry_service_pb2_grpc import RegistryServiceStub

CALLS_PER_TURN = 100
CALL_SECONDS_MAX = 30
LISTED = 100


class Node:
    def __init__(self, pid, address, folder):
        self.pid, self.numbers = pid, itertools.count()
        credentials = grpc.ssl_channel_credentials((folder / "pki/ca.pem").read_bytes())
        channel = grpc.secure_channel(address, credentials)
        token = (folder / "admin.token").read_text().strip()
        self.options = {"metadata": [("authorization", f"Bearer {token}")], "timeout": CALL_SECONDS_MAX}
        self.devices, self.data = DeviceServiceStub(channel), DeviceDataServiceStub(channel)
        request = registries.CreateRegistryRequest(folder_id="default", name="plant")
        created = registries.CreateRegistryMetadata()
        RegistryServiceStub(channel).Create(request, **self.options).metadata.Unpack(created)
        self.registry = created.registry_id
        self.device = [self.create() for _ in range(LISTED)][0]

    def create(self):
        request = devices.CreateDeviceRequest(registry_id=self.registry, name=f"pump-{next(self.numbers)}")
        created = devices.CreateDeviceMetadata()
        self.devices.Create(request, **self.options).metadata.Unpack(created)
        return created.device_id

    def get(self):
        self.devices.Get(devices.GetDeviceRequest(device_id=self.device), **self.options)

    def list(self):
        self.devices.List(devices.ListDevicesRequest(registry_id=self.registry, page_size=LISTED), **self.options)

    def publish(self):
        topic = f"$devices/{self.device}/events"
        self.data.Publish(data.PublishDeviceDataRequest(device_id=self.device, topic=topic, data=b"1"), **self.options)

    def cpu_ns(self):
        return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{self.pid}/task").glob("*/schedstat"))

    def turn(self, call):
        """CPU µs and elapsed µs per call."""
        cpu, begin = self.cpu_ns(), time.perf_counter_ns()
        for _ in range(CALLS_PER_TURN):
            call(self)
        elapsed = time.perf_counter_ns() - begin
        return [ns / 1000 / CALLS_PER_TURN for ns in (self.cpu_ns() - cpu, elapsed)]


CALLS = {call.__name__: call for call in (Node.get, Node.list, Node.publish, Node.create)}


@contextlib.contextmanager
def started(program):
    with tempfile.TemporaryDirectory(prefix="rookery-api-") as folder:
        words = [program, "serve", f"--data-dir={folder}/data"]
        words += [f"--{listener}=127.0.0.1:0" for listener in ("mqtts", "api", "ops")]
        with Path(folder, "log").open("wb") as log:
            process = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=log, text=True)
        try:
            lines = itertools.takewhile(lambda line: line != "ready\n", process.stdout)
            listeners = dict(line.split() for line in lines)
            if "api" not in listeners:
                raise ChildProcessError(f"{program} did not start: {Path(folder, 'log').read_text()}")
            yield Node(process.pid, listeners["api"], Path(folder, "data"))
        finally:
            process.kill()
            process.wait()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, nargs="+")
    parser.add_argument("--turns", type=int, default=30)
    parser.add_argument("--only", choices=CALLS)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(started(program.resolve())) for program in arguments.programs]
        for name in [arguments.only] if arguments.only else CALLS:
            turns = [[node.turn(CALLS[name]) for node in nodes] for _ in range(arguments.turns)]
            for index, program in enumerate(arguments.programs):
                cpu, elapsed = (statistics.median(turn[index][figure] for turn in turns) for figure in (0, 1))
                print(f"{name:8} {cpu:7.1f} µs CPU {elapsed:7.1f} µs  {program}", flush=True)


if __name__ == "__main__":
    main()
