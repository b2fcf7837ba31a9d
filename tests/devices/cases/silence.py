"""Silent devices in real time. A device is marked about 25 s after its threshold, so the cases mostly wait.

The catalog's unit tests cover the deadlines. A case that expects no event for a healthy device also has a dead device,
whose event shows that the case has waited long enough.
"""

import datetime
import os
import re
import shutil
import signal
import time

from fleet_calls import Fleet
from isolation import Isolation
from nodes import cluster, until_whole
from plant import REGISTRY
from raw_client import RawClient
from reporters import (
    EVENTS,
    SETTINGS,
    Reporter,
    WatchedFleet,
    events_of,
    history_of,
    until_event,
)
from rest import moment, now
from stage import same, until
from teams import QUOTA_EXCEEDED

from cases.owners import MONITOR, until_shown

# Nodes read the time of an activity from a coarse clock.
TOLERANCE = datetime.timedelta(seconds=2)
# More than two rounds, in each of which a cluster with a threshold writes an entry.
QUIET_S = 12


def timed_report(client):
    """Returns a function that checks whether a timestamp is the time of this report."""
    before = now()
    client.publish(b"21.5", topic=EVENTS)
    after = now()

    def check(text):
        assert before - TOLERANCE <= moment(text) <= after + TOLERANCE, f"{text} is not within {before} to {after}"

    return check


def check_status_of_two_silent_devices(fleet, last_report_time):
    """`d1` is online, and `d2` is the other silent device."""
    same(sorted(it["id"] for it in fleet.node.json("device", "find", "--where", "silent")), ["d1", "d2"])
    same(fleet.names(where="silent && online && last_report_s >= 30"), ["pump-1"])
    for found in (fleet.summary("d1"), fleet.api.get("devices/d1/status")):
        same((found["silent"], int(found["silentAfterS"])), (True, 30))
        assert abs(moment(found["lastReportTime"]) - moment(last_report_time)) < TOLERANCE, found
    why = " ".join(fleet.node.run("device", "why", "pump-1").split())
    assert "published nothing since" in why and "silent after 30" in why, why
    assert "published nothing" not in fleet.node.run("device", "why", "pump-3")
    # A few dead devices are counted, but are no reason for a warning.
    status = fleet.node.run("status", "--strict")
    assert any("silent" in line.lower() and "2" in line for line in status.splitlines()), status
    same(fleet.gauge("devices_silent"), 2)


def a_device_that_only_pings_is_silent_until_it_reports(stage):
    """`d1` stops publishing, `d2` connects once and never publishes, `d3` reports, and `d4` never connects."""
    fleet = WatchedFleet(stage, "30s, role=button:never")
    passwords = fleet.registry["passwords"]
    for device, keys in (("button", {"labels": {"role": "button"}}), ("grafana", {"type": "service"})):
        fleet.registry["devices"].append({"id": device, "name": device, "passwords": passwords} | keys)
    fleet.change(rules=[MONITOR])
    app = RawClient.recording(fleet.node.ports["mqtt"], "grafana")
    app.subscribe("$monitoring/d2/json")
    live, resume_archive = fleet.subscriber(), fleet.offline_subscriber()
    Reporter([fleet.node], "d3")
    for login in ("button", "grafana", "d2"):
        fleet.connect(login).leave()
    client = fleet.connect("d1")
    check_report_time = timed_report(client)
    client.leave()
    pinger = Reporter([fleet.node], "d1", only_pings=True)

    fleet.until_silent("d1", "d2")
    event = until_event(live, "d1", "silent")
    varying = {key: event[key] for key in ("time", "sequence", "last_report_time")}
    constant = {"type": "silent", "device_id": "d1", "device_name": "pump-1", "online": True, "silent_after_s": 30}
    same(event, constant | varying)
    assert "$lifecycle/d1/silent" in dict(live.heard())
    check_report_time(event["last_report_time"])
    assert moment(event["time"]) - moment(event["last_report_time"]) >= datetime.timedelta(seconds=30), event
    unreported = until_event(live, "d2", "silent")
    same((unreported["online"], "last_report_time" in unreported), (False, False))
    until_shown(app, "d2", silent=True)
    check_status_of_two_silent_devices(fleet, event["last_report_time"])

    pinger.only_pings = False
    resumed = until_event(live, "d1", "resumed")
    same(resumed["reported"], True)
    assert resumed["sequence"] > event["sequence"] and moment(resumed["last_report_time"]) > moment(event["time"])
    same(fleet.silent(), ["d2"])

    fleet.set_threshold("never")
    until_shown(app, "d2", silent=False)
    unwatched = until_event(live, "d2", "resumed")
    same((unwatched["reported"], "last_report_time" in unwatched), (False, False))
    same((fleet.silent(), fleet.gauge("devices_silent")), ([], 0))
    expected = {"d1": ["silent", "resumed"], "d2": ["silent", "resumed"]}
    same(fleet.complete_history(live), expected)
    archive = resume_archive()
    for device in fleet.registry["devices"]:
        until_event(archive, device["id"], "updated")
    same(history_of(archive), expected)
    same(events_of(archive, "silent")["d1"][0]["sequence"], event["sequence"])


def a_graceful_stop_keeps_the_last_report(stage):
    """A node stored activity every five seconds, and lost the rest when it stopped."""
    fleet = Fleet(stage)
    fleet.node.ending = signal.SIGTERM
    # The periodic write can coincide with one report, but hardly with both.
    for device in ("d1", "d2"):
        check_report_time = timed_report(fleet.connect(device))
        fleet.restart()
        check_report_time(fleet.api.get(f"devices/{device}/status")["lastReportTime"])
    assert not fleet.api.get("devices/d3/status").get("lastReportTime")


def until_log_is_quiet(node):
    """Waits until the log has not grown for `QUIET_S`, and returns its last index."""
    first_seen = {}

    def quiet_index():
        asked_at, index = time.monotonic(), node.metric("raft_log_index")
        if asked_at - first_seen.setdefault(index, time.monotonic()) >= QUIET_S:
            return index
        time.sleep(1)
        return None

    return until(quiet_index, lambda: f"the log stops growing, but it had the indexes {list(first_seen)}")


def an_idle_node_writes_only_while_a_threshold_is_set(stage):
    fleet = Fleet(stage)
    device = fleet.connect("d1")
    device.publish(b"21.5")
    device.leave()
    idle_index = until_log_is_quiet(fleet.node)
    fleet.node.run("registry", "update", "plant", "--silent-after", "1h")
    until(lambda: fleet.node.metric("raft_log_index") >= idle_index + 4, "the rounds write entries")
    fleet.node.run("registry", "update", "plant", "--silent-after", "never")
    until_log_is_quiet(fleet.node)


def full_queues_mark_no_healthy_device(stage):
    """Reports get a reason code (`d1`), close the connection (`d2`), or stay unacknowledged (`d3`)."""
    fleet = WatchedFleet(stage, "30s")
    nodes, live = [fleet.node], fleet.subscriber()
    rejected = Reporter(nodes, "d1", version=5)
    unanswered = [Reporter(nodes, "d2"), Reporter(nodes, "d3", is_kept=True)]

    def are_all_rejected():
        return rejected.reason == QUOTA_EXCEEDED and all(it.reason is None for it in unanswered)

    fleet.connect(REGISTRY, is_kept=True, client_id="abandoned").subscribe("$devices/+/events").leave()
    fleet.connect("d1").publish(bytes(200_000))
    fleet.node.run("quota", "set", "default", "--queue-bytes=100KiB")
    until(are_all_rejected, "the quota is enforced")
    # The last accepted reports are now more than a round older than that of the dead device.
    time.sleep(10)
    fleet.connect("d4").leave()
    fleet.until_silent("d4")
    until(are_all_rejected, "the quota is still enforced")
    same(fleet.complete_history(live), {"d4": ["silent"]})


def an_old_backup_marks_no_healthy_device(stage):
    fleet = WatchedFleet(stage, "30s")
    for device in ("d1", "d2", "d3"):
        fleet.report_once(device)
    # By the time of day, all three devices are overdue when the backup is restored.
    fleet.restore(age_s=70)
    live = fleet.subscriber()
    # The devices need several scans to find the new node.
    time.sleep(15)
    same(fleet.silent(), [])
    Reporter([fleet.node], "d1")
    Reporter([fleet.node], "d2", 10, sleeps=True)
    fleet.until_silent("d3")
    same(fleet.complete_history(live), {"d3": ["silent"]})


def a_mark_survives_a_restart_and_a_backup(stage):
    fleet = WatchedFleet(stage, "10s")
    resume_archive = fleet.offline_subscriber()
    fleet.report_once("d1")
    fleet.until_silent("d1")
    last_report_time = fleet.summary("d1")["lastReportTime"]

    def check_mark():
        same((fleet.silent(), fleet.gauge("devices_silent")), (["d1"], 1))
        same(fleet.summary("d1")["lastReportTime"], last_report_time)

    # The first restart replays the log, and the second one loads a snapshot.
    fleet.restart()
    check_mark()
    fleet.node.run("node", "snapshot")
    fleet.restart()
    check_mark()
    time.sleep(QUIET_S)
    same(fleet.complete_history(resume_archive()), {"d1": ["silent"]})

    fleet.restore()
    live = fleet.subscriber()
    time.sleep(QUIET_S)
    check_mark()
    Reporter([fleet.node], "d1")
    same(until_event(live, "d1", "resumed")["reported"], True)
    same((fleet.complete_history(live), fleet.gauge("devices_silent")), ({"d1": ["resumed"]}, 0))


def a_rolling_restart_marks_only_the_dead_device(stage):
    nodes = cluster(stage, settings=SETTINGS)
    fleet = WatchedFleet(stage, "30s", nodes[0])
    resume_archive = fleet.offline_subscriber()
    until_whole(nodes)
    Reporter(nodes, "d1")
    Reporter(nodes[1:] + nodes[:1], "d2", is_kept=True)
    Reporter(nodes, "d3", 10, sleeps=True)
    fleet.report_once("d4")
    # The second pass must not repeat the event.
    for _ in range(2):
        for node in nodes:
            node.ending = signal.SIGTERM
            node.stop()
            node.start()
            until_whole(nodes)
        fleet.until_silent("d4")
    time.sleep(QUIET_S)
    same(fleet.complete_history(resume_archive()), {"d4": ["silent"]})
    for node in nodes:
        node.ending = signal.SIGKILL


def a_node_that_cannot_flush_stops_the_clock(stage):
    """Just below its disk reserve, a node stays registered and serves clients, but stores no activity."""
    Isolation(stage).disk(stage.folder / "n3", 256)
    nodes = cluster(stage, settings=SETTINGS)
    fleet, crowded = WatchedFleet(stage, "30s", nodes[0]), nodes[2]
    live = fleet.subscriber()
    Reporter([crowded], "d1")
    until(lambda: fleet.summary("d1").get("lastReportTime"), "the first report is stored")

    def is_unchecked():
        return any(it["kind"] == "silence_unchecked" for it in fleet.api.get("warnings")["warnings"])

    assert not is_unchecked()
    ballast = crowded.data / "ballast"
    ballast_bytes = shutil.disk_usage(crowded.data).free - int(crowded.metric("disk_reserve_bytes") * 0.9)
    with ballast.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, ballast_bytes)
    until(lambda: re.search(r"disk_full\S* 1$", crowded.metrics(), re.MULTILINE), "the disk is full")
    fleet.report_once("d2")
    until(is_unchecked, "the warning silence_unchecked")
    assert "silence_unchecked" in fleet.node.attempt("status", "--format", "json").stdout
    # Both devices would be overdue by now if the clock were running.
    time.sleep(QUIET_S)
    same(fleet.silent(), [])

    ballast.unlink()
    until(lambda: not is_unchecked(), "the warning ends")
    fleet.until_silent("d2")
    same(fleet.complete_history(live), {"d2": ["silent"]})
