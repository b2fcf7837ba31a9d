"""Nodes for which days pass at once, and whose heap can be counted. See preload.c."""

import json
import pathlib
import platform
import re
import struct
import sys

from nodes import Node, start_all, until_whole
from proxies import let_time_pass
from stage import HOST, succeed, until

DAY_S = 86_400
SETTINGS = {"ROOKERY_CLUSTER__LEASE_MS": "10000"}


class AgingClock:
    """The time that a group of nodes has skipped."""

    def __init__(self, stage):
        if platform.machine() != "x86_64":
            print("not checked, because the preloaded library needs x86-64")
            sys.exit()
        self.stage, self.skipped_s = stage, 0
        self.file, self.library = stage.file("skipped", "\0" * 8), stage.folder / "preload.so"
        source = pathlib.Path(__file__).with_name("preload.c")
        succeed("cc", "-std=gnu23", "-O1", "-shared", "-fPIC", source, "-o", self.library, "-ldl")

    def skip(self, seconds, nodes):
        """Returns when the nodes have new leases."""
        self.skipped_s += seconds
        with self.file.open("r+b") as file:
            file.write(struct.pack("q", self.skipped_s))

        def stay_ready():
            return all(let_time_pass(0.4) or all(node.is_ready() for node in nodes) for _ in range(5))

        until(stay_ready, "the nodes serve again")


def allocator_offsets(program):
    symbols = re.findall(r"^(\w+) [tT] (_?mi_\w+)$", succeed("nm", "--no-sort", program), re.MULTILINE)
    assert symbols, f"{program} has no symbols"
    return {f"OFFSET_{name}": offset for offset, name in symbols} | {"OFFSET_OF_ALLOCATOR": min(symbols)[0]}


class AgedNode(Node):
    def __init__(self, clock, name="n1", *, counts_heap=False, settings=None, **options):
        stage = clock.stage
        super().__init__(stage, name, settings=SETTINGS | (settings or {}), **options)
        self.environment["SKIPPED_FILE"] = str(clock.file)
        if counts_heap:
            self.heap_file = stage.file(f"{name}.heap", "\0" * 8)
            self.environment |= allocator_offsets(stage.program) | {"HEAP_FILE": str(self.heap_file)}
        # Only the node may load the library, not the launcher before it.
        at = self.command.index(stage.program)
        self.command[at:at] = ["env", f"LD_PRELOAD={clock.library}"]

    def heap_bytes(self):
        """The bytes that are allocated and not freed: the lowest of several samples, to leave out work in progress."""
        samples = [let_time_pass(0.03) or struct.unpack("q", self.heap_file.read_bytes())[0] for _ in range(20)]
        assert min(samples) > 100_000, "the heap is not counted; build with the flags of .cargo/config.toml"
        return min(samples)


def join_arguments(stage, ports):
    secret = stage.file("join.secret", "a-join-secret-of-the-tests")
    return ["--join", ",".join(f"{HOST}:{port}" for port in ports), "--join-secret-file", secret]


def aged_cluster(clock, **options):
    ports = [clock.stage.port() for _ in range(3)]
    arguments = [*join_arguments(clock.stage, ports), "--expect-voters", "3"]
    nodes = [
        AgedNode(clock, f"n{number}", ports={"peer": port}, arguments=arguments, **options)
        for number, port in enumerate(ports, 1)
    ]
    start_all(nodes)
    until_whole(nodes)
    return nodes


def apply(node, **fleet):
    return node.run("apply", "-f", node.stage.file("fleet.json", json.dumps(fleet)))


def memory_parts(node):
    series = re.findall(r'^rookery_memory_part_bytes{part="(\w+)"} (\S+)$', node.metrics(), re.MULTILINE)
    return {part: int(float(value)) for part, value in series}
