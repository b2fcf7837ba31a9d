"""Scripts read whole lists."""

import json
import os
import subprocess

from nodes import Node
from stage import same

FORMATS = ("text", "yaml", "json", "json-rest")


def add_devices(node, count):
    """Brings the registry to this many devices, of which the last in the order of names is disabled."""
    rows = "".join(f"pump-{number:06},pump-{number:06},{number < count - 1}\n" for number in range(count))
    node.stage.file("devices.csv", f"id,name,enabled\n{rows}")
    fleet = node.stage.file("fleet.json", json.dumps({"registries": [{"name": "plant", "devices_from": ["devices.csv"]}]}))
    # `node.run` would time out for a large fleet.
    subprocess.run([node.stage.program, "apply", "-f", fleet], env=node.variables(), check=True)


def listed(node, *arguments):
    """The output of `device`, and the peak memory of the command in KiB."""
    command = [node.stage.program, "device", *arguments]
    with subprocess.Popen(command, env=node.variables(), stdout=subprocess.PIPE, text=True) as process:
        # `ru_maxrss` would include this interpreter, from which the command was forked.
        parts, peak_kib = [], 0
        while part := os.read(process.stdout.fileno(), 1 << 16):
            parts.append(part)
            with open(f"/proc/{process.pid}/status") as status:
                peak_kib = max([peak_kib, *(int(it.split()[1]) for it in status if it.startswith("VmHWM"))])
    same(process.returncode, 0)
    return b"".join(parts).decode(), peak_kib


def count_of(form, printed):
    if form.startswith("json"):
        return len({it["id"] for it in json.loads(printed)})
    return printed.count("\n| pump-") if form == "text" else printed.count("- id: pump-")


def complete(stage):
    """`device list` printed 1,000 of 1,200 devices, and exited with 0."""
    node = Node(stage).up()
    add_devices(node, 1200)
    for form in FORMATS:
        same(count_of(form, listed(node, "list", "--format", form)[0]), 1200)
    table = listed(node, "list", "plant", "--status")[0]
    same((count_of("text", table), table.count("DISABLED"), table.count("| true ")), (1200, 1, 1))
    for limit, expected in (1000, 1000), (1001, 1001), (1200, 1200), (5000, 1200):
        ended = node.attempt("device", "find", "pump", "--limit", str(limit), "--format", "json")
        same((count_of("json", ended.stdout), "higher --limit" in ended.stderr), (expected, expected < 1200))


def bounded_memory(stage):
    node = Node(stage).up()
    add_devices(node, 3000)
    small_kib = {form: listed(node, "list", "--format", form)[1] for form in FORMATS}
    add_devices(node, 200_000)
    for form in FORMATS:
        printed, large_kib = listed(node, "list", "--format", form)
        print(f"{form}: {small_kib[form]} KiB for 3,000 devices, {large_kib} KiB for 200,000")
        same(count_of(form, printed), 200_000)
        assert large_kib < small_kib[form] + 4096
