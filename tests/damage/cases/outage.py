"""On three nodes with small disks and default settings, an output's target is down until the output is full."""

import os
import shutil

from isolation import Isolation
from nodes import cluster, until_whole
from peers import connected
from raw_client import RawClient
from receiver import Receiver
from stage import same, until
from teams import QUOTA_EXCEEDED, Bystander, Team

MIB = 1 << 20
DISK_MIB = 160
PAYLOAD_BYTES = 100_000


class Outage:
    """The output `archive` of the team red takes these topics, and its target answers 503."""

    def __init__(self, stage, topics):
        isolation = Isolation(stage)
        for name in ("n1", "n2", "n3"):
            isolation.disk(stage.folder / name, DISK_MIB)
        self.nodes, self.acknowledged = cluster(stage, long_lease=True), []
        self.red, self.target = Team(self.nodes[0], "red"), Receiver(stage, lambda _: 503)
        self.red.api.call(*self.red.output("archive", self.target.url, topics=topics, format="raw"))
        until_whole(self.nodes)
        self.backend = connected(self.nodes[1], "red", is_kept=True).subscribe("files/live")
        self.device = self.red.device(self.nodes[2])

    def status(self):
        return self.red.api.get("spaces/red/outputs/archive")["status"]

    def use_another_topic(self):
        payload = b"%d" % next(self.red.stage.numbers)
        self.device.publish(payload, topic="files/live")
        self.backend.message(payload)

    def fill(self, topic):
        """Publishes until the output is full. `status` must have failed well before the first rejection."""
        warned_at = None
        for _ in range(DISK_MIB):
            payloads = [os.urandom(PAYLOAD_BYTES) for _ in range(10)]
            sent = {self.device.send(payload, topic): payload for payload in payloads}
            until(lambda sent=sent: all(it in self.device.answers for it in sent), "all are answered")
            self.acknowledged += [payload for it, payload in sent.items() if self.device.is_acknowledged(it)]
            self.use_another_topic()
            if rejected := {self.device.answers[it].value for it in sent if not self.device.is_acknowledged(it)}:
                same(rejected, {QUOTA_EXCEEDED})
                break
            if warned_at is None and self.status()["complaints"]:
                # Near the threshold, the next measurement may be lower, because logs free disk space.
                shown = self.nodes[1].attempt("status")
                if shown.returncode == 1 and "will reject its messages in about" in shown.stdout + shown.stderr:
                    warned_at = len(self.acknowledged)
        backlog_mib, free_mib = len(self.acknowledged) * PAYLOAD_BYTES / MIB, self.free_mib()
        print(f"full with {backlog_mib:.0f} MiB, {free_mib} MiB free; warned at {warned_at} of {len(self.acknowledged)}")
        same(self.status()["fillPercent"], 100)
        assert warned_at and warned_at < 0.7 * len(self.acknowledged)
        assert backlog_mib > DISK_MIB / 8 and free_mib > DISK_MIB / 6
        for node in self.nodes:
            probe = self.red.device(node)
            until(lambda probe=probe: self.is_rejected(probe, topic), f"{node.name} rejects the topic")

    def is_rejected(self, device, topic):
        payload = os.urandom(100)
        if (code := device.verdict_on(payload, topic)) == 0:
            self.acknowledged.append(payload)
        return code == QUOTA_EXCEEDED

    def free_mib(self):
        return min(shutil.disk_usage(node.data).free for node in self.nodes) // MIB

    def end(self, topic):
        """Brings the target back. Every acknowledged message must arrive, and a waiting client is told to resend."""
        waiting = RawClient.connected(self.nodes[0], "red-0")
        waiting.send(waiting.message(1, topic, b"withheld"))
        waiting.subscribe("files/none")
        self.use_another_topic()
        self.target.judge = lambda _: 200
        same(waiting.acknowledged_until_closed(), [])
        until(lambda: self.status()["waiting"] == 0, self.status)
        arrived = {it.body for it in self.target.accepted()}
        same(sum(payload not in arrived for payload in self.acknowledged), 0)
        assert b"withheld" not in arrived
        until(lambda: not self.is_rejected(self.device, topic), "the output accepts messages again")
        for node in self.nodes:
            assert "No space left" not in node.log.read_text()


def events_beside_another_tenant(stage):
    topic = "$devices/red-0/events"
    outage = Outage(stage, ["$devices/+/events"])
    bystander = Bystander(Team(outage.nodes[1], "blue"))
    outage.fill(topic)
    bystander.check()
    outage.end(topic)
    bystander.check()
    same(outage.status()["dropped"], 0)


def states_and_lifecycle_events_of_a_single_registry(stage):
    """States went past the disk's reserve, until not even a credential could be deleted."""
    topic = "$devices/red-0/state"
    outage = Outage(stage, ["$devices/+/state", "$lifecycle/+/+"])
    outage.fill(topic)
    dropped = outage.status()["dropped"]
    for _ in range(10):
        outage.red.device().leave()
    until(lambda: outage.status()["dropped"] >= dropped + 20, "the lifecycle events are counted")
    node = outage.nodes[0]
    node.run("device", "password", "add", "--device-id", "red-0", "--generate-password")
    added = node.json("device", "password", "list", "--device-id", "red-0")[-1]["id"]
    node.run("device", "password", "delete", "--device-id", "red-0", "--password-id", added)
    same(len(node.json("device", "password", "list", "--device-id", "red-0")), 1)
    outage.end(topic)
