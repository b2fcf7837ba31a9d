"""The team red exhausts each shared resource in turn, while the team blue must work without an error."""

import shutil
import time

from receiver import Receiver
from stage import IS_STRICT, same, until
from teams import Bystander, Team

EVENTS = "$devices/red-0/events"
# Applies to the stalled subscribers because their keep-alive is 0.
TCP_USER_TIMEOUT_S = 420


def warnings(api, kind="quota_nearly_full"):
    found = [it for it in api.get("warnings", limit=100)["warnings"] if it["kind"] == kind]
    return "\n".join(f"{case['subject']} {case['detail']}" for it in found for case in it["cases"])


def exhaust_each_resource(node, stalled_subscribers):
    red, blue = Team(node, "red", devices=50), Team(node, "blue")
    bystander, url = Bystander(blue), Receiver(node.stage).url
    limits, begun = red.api.get("usage")["limits"], time.monotonic()

    def check(resource, taken, limit=None):
        bystander.check()
        print(f"{time.monotonic() - begun:.0f} s, {resource}: {taken:,}; memory: {node.check_memory()}", flush=True)
        if limit:
            assert 0.8 * limit < taken < 0.95 * limit, f"the limit is {limit}"
            assert resource in red.usage()["spaces"][0]["atFairShare"]
            same(blue.usage()["spaces"][0]["atFairShare"], [])

    check("stored_bytes", red.fill_stored(), limits["storedBytes"])
    assert "largest: folder red (" in warnings(red.api), warnings(red.api)
    assert "registry red is at its fair share of stored_bytes" in node.run("usage")

    for size in (60_000, 500):
        _, error = red.call_until_refused(lambda number, size=size: red.command(size, number), 5000)
        assert "fair share exceeded" in error, error
    check("command_bytes", red.usage()["used"]["commandBytes"], limits["commandBytes"])

    count, _ = red.call_until_refused(lambda number: red.output(f"out-{number}", url, topics=["files/none"]), 1001)
    blue.api.call(*blue.output("alarms", url))
    check("outputs", count, limits["outputs"])

    connections = [it for _ in range(limits["connections"]) if (it := red.idle_connection())]
    check("connections", len(connections), limits["connections"])
    for connection in connections:
        connection.close()
    until(lambda: red.usage()["used"]["connections"] == 0, "the connections have ended")

    check("queue_bytes", fill_queue_disk(red))

    stalled_at = time.monotonic()
    for number in range(stalled_subscribers):
        assert red.idle_connection(f"files/live/{number}")
    # Each subscriber stays below its own limit of 16 MiB.
    check("buffers", red.fill(lambda number: f"files/live/{number % stalled_subscribers}", 60 * stalled_subscribers))
    until(lambda: red.usage()["used"]["connections"] < stalled_subscribers, "stalled subscribers are closed")
    # On a slow machine, the kernel closes them before memory runs low.
    if IS_STRICT or time.monotonic() - stalled_at <= TCP_USER_TIMEOUT_S:
        assert node.metric("sessions_closed_slow_total") > 0


def fill_queue_disk(red):
    red.node.run("registry", "update", "--id", "red", "--backend-queue", "bytes=1TiB")
    red.abandon_session(EVENTS)
    queued = 0
    # A checkpoint or compaction frees space, so the first refusal is not the last.
    for _ in range(4):
        queued += red.fill(lambda _: EVENTS, 30_000)
        time.sleep(1)
    disk = shutil.disk_usage(red.node.data)
    # The catalog has two snapshots on this disk, and a large user must leave room for the next.
    used = red.usage()["used"]
    available = disk.total - 3 * (used["storedBytes"] + used["commandBytes"])
    assert queued > available / 4, f"only {queued} bytes were queued on {disk}"
    return queued
