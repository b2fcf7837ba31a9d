"""`device why` while the device's state changes."""

import threading
from concurrent.futures import ThreadPoolExecutor

from fleet_calls import Fleet
from raw_client import RawClient
from raw_mqtt import DISCONNECT, packet
from rest import Api
from stage import PATIENCE_S, same, until

ROUNDS, CALLERS = 40, 4


def a_disconnect_is_not_a_node_failure(stage):
    """A device that disconnected during the diagnosis had no session and no logged end, as if its node had failed."""
    fleet = Fleet(stage)
    fleet.change()
    callers = [Api(fleet.node) for _ in range(CALLERS)]
    polling = threading.Barrier(CALLERS + 1, timeout=PATIENCE_S)

    def first_offline_sentence(api):
        same(api.get("devices/d1/status")["reason"], "ONLINE")
        polling.wait()
        while (status := api.get("devices/d1/status"))["reason"] == "ONLINE":
            pass
        return status["sentence"]

    with ThreadPoolExecutor(CALLERS) as pool:
        for _ in range(ROUNDS):
            device = RawClient.connected(fleet.node, "d1")
            until(lambda: fleet.api.get("devices/d1/status")["reason"] == "ONLINE", "the device is online")
            sentences = pool.map(first_offline_sentence, callers, timeout=PATIENCE_S)
            polling.wait()
            device.send(packet(DISCONNECT))
            same([it for it in sentences if "disconnected normally" not in it], [])
