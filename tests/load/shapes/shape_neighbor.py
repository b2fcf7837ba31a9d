"""A second tenant beside a workload, in its own process so that the workload's clients cannot delay it."""

import contextlib
import multiprocessing
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection
from typing import Any

import raw_mqtt
from raw_client import RawClient
from shape_brokers import PASSWORD, Rookery

INTERVAL_S = 0.2


def report_states(ports: list[int], pipe: Connection) -> None:
    """A device connects and publishes a state, which a backend receives through its persistent session."""
    longest_s, number = 0.0, 0
    try:
        backend = RawClient(ports[0], "neighbor", "archive", password=PASSWORD, is_clean=False)
        backend.subscribe("$devices/+/state")
        # Cache the password, because a hash waits for the workload's logins.
        for port in ports:
            RawClient(port, "neighbor-pump", "pump", password=PASSWORD).leave()
        pipe.send("ready")
        while not pipe.poll(INTERVAL_S):
            started, number = time.monotonic(), number + 1
            device = RawClient(ports[number % len(ports)], "neighbor-pump", "pump", password=PASSWORD)
            assert device.connack == 0, f"rejected with CONNACK {device.connack}"
            device.publish("$me/device/state", [str(number)])
            assert backend.take(1) == [str(number)]
            longest_s = max(longest_s, time.monotonic() - started)
            device.leave()
        pipe.send((longest_s, ""))
    except (AssertionError, OSError, raw_mqtt.ClosedError) as error:
        pipe.send((longest_s, f"the neighbor failed: {error!r}"))


class Neighbor:
    """The longest time from the device's CONNECT to the backend's message, and any failure."""

    longest_s, error = 0.0, ""


@contextlib.contextmanager
def neighbor(broker: Rookery) -> Iterator[Neighbor]:
    """The result is complete after the block."""
    passwords: dict[str, Any] = {"passwords": broker.login["passwords"]}
    device = {"id": "neighbor-pump", "name": "pump"} | passwords
    broker.apply({"registries": [{"id": "neighbor", "name": "neighbor", "devices": [device]} | passwords]})
    result, (pipe, far_end) = Neighbor(), multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(target=report_states, args=(broker.ports, far_end), daemon=True)
    process.start()
    far_end.close()
    try:
        assert (first := pipe.recv()) == "ready", first
        yield result
        # A neighbor that has failed has sent its result and ended.
        with contextlib.suppress(BrokenPipeError):
            pipe.send("stop")
        result.longest_s, result.error = pipe.recv()
    finally:
        process.kill()
        process.join()
