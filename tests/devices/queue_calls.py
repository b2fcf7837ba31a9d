"""A fleet with the calls for queues."""

import struct

from fleet_calls import Fleet
from plant import REGISTRY
from raw_client import SESSION_EXPIRY, RawClient
from stage import same, until

EVENTS = "$devices/d1/events"


def persistent_client(node, login, client_id, version, *, window=65535, packet_max=1 << 20):
    """`window` and `packet_max` are the Receive Maximum and Maximum Packet Size of MQTT 5."""
    properties = SESSION_EXPIRY + struct.pack(">BHBI", 0x21, window, 0x27, packet_max)
    return RawClient.connected(node, login, client_id, version=max(version, 4), is_kept=True, properties=properties)


class QueueFleet(Fleet):
    """`limits` apply to all queues, and are written as for `--device-queue`."""

    def __init__(self, stage, limits=None, node=None):
        super().__init__(stage, node)
        if limits:
            self.limit(limits)

    def limit(self, limits):
        flags = ("--device-queue", limits, "--backend-queue", limits, "--discard")
        self.node.run("registry", "update", "--id", REGISTRY, *flags)

    def backend(self, client_id, version=3, node=None, **limits):
        return persistent_client(node or self.node, REGISTRY, client_id, version, **limits)

    def meter(self, client_id="meter", version=3, node=None):
        return persistent_client(node or self.node, "d1", client_id, version)

    def session_path(self, client):
        """The REST path of a connected client's persistent session."""
        (session,) = (it for it in self.api.get("sessions")["sessions"] if it["clientId"] == client.client_id)
        return f"sessions/{session['persistence']['sessionId']}"

    def group_path(self):
        (group,) = self.api.get("groups")["groups"]
        return f"groups/{group['id']}"

    def go_offline(self, client):
        """Closes the connection, and returns the path of its session."""
        path = self.session_path(client)
        client.drop()
        until(lambda: self.api.get(path)["session"]["persistence"].get("offlineSince"), "the session is offline")
        return path

    def queue(self, path):
        """The counters of a session or group, which must always balance."""

        def read():
            found = self.api.get(path)
            queue = (found.get("group") or found["session"]["persistence"]).get("queue", {})
            return not found.get("silentPartitions") and "accepted" in queue and queue

        queue = until(read, f"the partitions of {path} answer")
        queue |= {key: int(queue.get(key, 0)) for key in ("accepted", "delivered", "messages", "dropped")}
        queue["drops"] = {reason: int(count) for reason, count in queue.get("drops", {}).items()}
        same(queue["accepted"], queue["delivered"] + queue["messages"] + sum(queue["drops"].values()))
        return queue

    def until_queue(self, path, **expected):
        until(lambda: expected.items() <= self.queue(path).items(), lambda: f"{expected} in {self.queue(path)}")


def id_in(path):
    return path.split("/")[1]
