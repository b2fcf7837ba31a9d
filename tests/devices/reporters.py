"""A fleet with `silent_after`, its lifecycle events, and devices that report in the background."""

import contextlib
import json
import threading
import time

import raw_mqtt
from clients import PASSWORD
from fleet_calls import Fleet
from nodes import Node
from plant import REGISTRY, grouped
from raw_client import RawClient
from rest import YANDEX
from stage import HOST, same, until

EVENTS = "$me/device/events"
# With tiny thresholds, the grace period after a fault is 90 s. A stall of a busy machine counts as a fault too.
SETTINGS = {"ROOKERY_TEST_THRESHOLDS": "tiny", "ROOKERY_CLUSTER__LEASE_MS": "10000"}
# The longest time to a `silent` event: three grace periods, and the documented delay.
SILENT_WAIT_S = 3 * 90 + 60
ANSWER_WAIT_S = 5


class Reporter(threading.Thread):
    """Publishes every `period_s` until it is stopped. After a failure, it tries each of the other nodes once.

    One that `sleeps` disconnects after each report. One that `only_pings` sends PINGREQ instead of reports.
    """

    def __init__(self, nodes, login, period_s=1, *, sleeps=False, only_pings=False, version=4, is_kept=False):
        super().__init__(daemon=True)
        self.nodes, self.period_s, self.sleeps, self.only_pings = list(nodes), period_s, sleeps, only_pings
        self.login_packet = raw_mqtt.connect("reporter", login, PASSWORD, version=version, is_clean=not is_kept)
        self.report_packet = raw_mqtt.publish(EVENTS, b"21.5", properties=b"" if version == 5 else None)
        self.connection, self.stopping = None, threading.Event()
        # The reason code of the last PUBACK, or `None` if the last report got no PUBACK.
        self.reason = None
        until(self.exchange, f"{login} is served")
        self.start()
        nodes[0].stage.callback(self.stop)

    def exchange(self):
        """Returns whether the node has answered."""
        with contextlib.suppress(OSError):
            if not self.connection:
                self.connection = raw_mqtt.Connection(HOST, self.nodes[0].ports["mqtt"], ANSWER_WAIT_S)
                self.connection.send(self.login_packet)
                if self.connection.skip_to(raw_mqtt.CONNACK)[1] != 0:
                    raise ConnectionRefusedError
            if self.only_pings:
                self.connection.send(raw_mqtt.packet(raw_mqtt.PINGREQ))
                self.connection.skip_to(raw_mqtt.PINGRESP)
            else:
                self.connection.send(self.report_packet)
                self.reason = int.from_bytes(self.connection.skip_to(raw_mqtt.PUBACK)[2:3])
            if self.sleeps:
                self.disconnect()
            return True
        self.reason = None
        self.disconnect()
        return False

    def disconnect(self):
        """The next connection goes to the next node."""
        if self.connection:
            with contextlib.suppress(OSError), self.connection.socket:
                self.connection.send(raw_mqtt.packet(raw_mqtt.DISCONNECT))
        self.connection, self.nodes = None, self.nodes[1:] + self.nodes[:1]

    def run(self):
        while not self.stopping.wait(self.period_s):
            any(self.exchange() for _ in range(len(self.nodes)))
        self.disconnect()

    def stop(self):
        self.stopping.set()
        self.join()


def events_of(listener, *types):
    """The events of these types by device, without duplicates."""
    events = {(it["device_id"], it["sequence"]): it for it in map(json.loads, listener.payloads())}
    return grouped((it["device_id"], it) for it in events.values() if it["type"] in types)


def history_of(listener):
    events = events_of(listener, "silent", "resumed")
    return {device: [it["type"] for it in of_device] for device, of_device in events.items()}


def until_event(listener, device, kind):
    """Returns the device's first event of this type."""
    return until(lambda: events_of(listener, kind).get(device), f"{device} has the event {kind}")[0]


class WatchedFleet(Fleet):
    def __init__(self, stage, silent_after, node=None):
        super().__init__(stage, node or Node(stage, settings=SETTINGS).up())
        self.change(silent_after=silent_after)

    def restore(self, age_s=0):
        super().restore(age_s, SETTINGS)

    def set_threshold(self, silent_after):
        self.node.run("registry", "update", "plant", "--silent-after", silent_after)

    def subscriber(self, **options):
        topics = (f"$lifecycle/+/{it}" for it in ("silent", "resumed", "updated"))
        return self.connect(REGISTRY, **options).subscribe(*topics)

    def offline_subscriber(self):
        """Leaves a persistent session. Returns a function that resumes it."""
        options = {"is_kept": True, "client_id": "archive"}
        self.subscriber(**options).leave()
        return lambda: self.connect(REGISTRY, **options)

    def report_once(self, device):
        """Returns when the report is in the catalog, where a crash cannot lose it."""
        client = RawClient.connected(self.node, device)
        client.send(client.message(1, EVENTS))
        client.skip_to(raw_mqtt.PUBACK)
        client.send(raw_mqtt.packet(raw_mqtt.DISCONNECT))
        until(lambda: self.summary(device).get("lastReportTime"), f"the report of {device} is stored")

    def silent(self):
        return sorted(it["id"] for it in self.found(where="silent"))

    def until_silent(self, *devices):
        deadline = time.monotonic() + SILENT_WAIT_S
        while not set(devices) <= set(found := self.silent()):
            assert time.monotonic() < deadline, f"{devices} are not silent after {SILENT_WAIT_S} s, only {found}"
            time.sleep(1)
        same(found, list(devices))

    def complete_history(self, listener):
        """Updates each device, and waits for those events, which follow its earlier ones. Call it once per listener."""
        devices = [it["id"] for it in self.registry["devices"]]
        for device in devices:
            change = {"updateMask": "description", "description": f"checked {next(self.stage.numbers)}"}
            self.api.call("PATCH", f"{YANDEX}/devices/{device}", change)
        for device in devices:
            until_event(listener, device, "updated")
        return history_of(listener)
