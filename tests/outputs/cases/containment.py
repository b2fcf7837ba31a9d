"""An output can harm only itself."""

import contextlib
import pathlib
import re
import struct

from nodes import Node
from plant import DEVICES, Plant
from proxies import Proxy
from receiver import Receiver
from stage import HOST, same


class Babbler(Proxy):
    """Answers any request with `first`, followed by 64 MiB of zeros."""

    def __init__(self, stage, first):
        self.first = first
        self.was_read_to_the_end = False
        super().__init__(stage, None)
        self.address = f"{HOST}:{self.port}"

    def serve(self, node):
        with node, contextlib.suppress(OSError):
            node.recv(65536)
            node.sendall(self.first)
            for _ in range(1024):
                node.sendall(bytes(65536))
            self.was_read_to_the_end = True


def invalid_answers(stage):
    """A SQLSTATE that was not ASCII used to fail the health checks of every node."""
    error = "SFATAL\0C错误\0Mno\0\0".encode()
    huge = struct.pack("!I", 2**30)
    servers = {
        "code": Babbler(stage, b"E" + struct.pack("!I", len(error) + 4) + error + b"N" + huge),
        "postgres": Babbler(stage, b"E" + huge),
        "kafka": Babbler(stage, huge),
        "http": Babbler(stage, b"HTTP/1.1 503 Busy\r\n\r\n"),
        "mqtt": Babbler(stage, b"\x20\xff\xff\xff\x7f"),
    }
    outputs = {name: {name: {"url": f"{name}://{servers[name].address}"}} for name in ("http", "mqtt")}
    outputs["kafka"] = {"kafka": {"brokers": [servers["kafka"].address], "topic": "t", "tls": False}}
    for name in ("code", "postgres"):
        postgres = {"url": f"postgres://u@{servers[name].address}/db", "table": "t", "tls": False}
        outputs[name] = {"fields": {"n": "1"}, "postgres": postgres}
    plant = Plant(stage)
    plant.apply(healthy=Receiver(stage).output(), **outputs)
    plant.client().publish({"n": 1})
    problems = ["invalid SQLSTATE", "too long", "invalid Kafka response", "503", "breaks the protocol"]
    for (name, server), problem in zip(servers.items(), problems, strict=True):
        plant.until_problem(problem, name)
        plant.until_status(name, waiting=1, dead=0)
        assert not server.was_read_to_the_end, name
    plant.until_status("healthy", sent=1)
    plant.node.wait_until(plant.node.is_ready)


def peak_mib(node):
    return int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{node.process.pid}/status").read_text())[1]) // 1024


def records_count_as_memory(stage):
    """Each message of 9 kB becomes 900 kB of records. A batch used to hold 32 MiB of them, whatever the limit."""
    plant = Plant(stage, Node(stage, settings={"ROOKERY_OUTPUTS__MEMORY_BYTES_MAX": str(8 << 20)}).up())
    receiver = Receiver(stage, lambda _: 503)
    keys = {"each": "json.items", "fields": {"copy": "text"}, "batch": {"bytes": "16MiB"}}
    plant.apply(out=receiver.output({"body": "lines"}, **keys))
    with plant.paused():
        for device in DEVICES:
            plant.client(device).publish(*[{"items": [0] * 100, "padding": "x" * 8500}] * 10)
        before = peak_mib(plant.node)
    plant.until_status(state="retrying")
    receiver.judge = lambda _: 200
    plant.until_status(waiting=0, sent=40)
    assert max(len(request.body) for request in receiver.requests) < 4 << 20
    assert peak_mib(plant.node) - before < 64


def large_messages_of_many_outputs_fit_a_small_node(stage):
    """Each failing output kept two messages and a record beyond the pool, so 64 of them exceeded the node's limit."""
    plant = Plant(stage, Node(stage, settings={"ROOKERY_NODE__MEMORY_BYTES_MAX": "128 MiB"}).up())
    failing, healthy = Receiver(stage, lambda _: 503), Receiver(stage)
    names = [f"hook-{it}" for it in range(60)]
    plant.apply(healthy=healthy.output(), **{name: failing.output() for name in names})
    for device in DEVICES:
        plant.client(device).publish(bytes(100_000))
    plant.until_status("healthy", sent=len(DEVICES))
    plant.until_status(names[-1], state="retrying")
    failing.judge = lambda _: 200
    for name in names:
        plant.until_status(name, waiting=0, dead=0)
    status = pathlib.Path(f"/proc/{plant.node.process.pid}/status").read_text()
    assert peak_mib(plant.node) - int(re.search(r"RssFile:\s*(\d+)", status)[1]) // 1024 < 128


def outputs_take_turns(stage):
    """Ten alarms, one after the other, overtake the backlog of an output with expensive expressions."""
    plant = Plant(stage)
    alarms = Receiver(stage)
    fields = {f"f{number}": "item * 2 + 1" for number in range(20)}
    plant.apply(
        out=Receiver(stage).output({"body": "lines"}, topics=["$devices/d1/events"], each="json", fields=fields),
        alarms=alarms.output(topics=["$devices/d2/events"]),
    )
    sender = plant.client("d2")
    with plant.paused():
        plant.client().publish(*[[1] * 1000] * 1000)
    for count in range(1, 11):
        sender.publish(b"fire")
        alarms.until_accepted(count)
    status = plant.until_status(state="ok")
    same(status["dead"], 0)
    assert status["waiting"] > 0, status
