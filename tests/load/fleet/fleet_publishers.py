"""Meters that stay connected and publish at an even rate, and a backend that must receive each of their messages."""

import contextlib
import resource
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from fleet_clients import WAKE_TIMEOUT_S, Client, device_id
from raw_mqtt import PUBACK, PUBLISH, SUBACK, puback, publish, subscribe

READING = b'{"volts":231.5,"amperes":16}'


class Publishers:
    """Each device has a clean session beside its sleeping one, so the same device may also wake."""

    def __init__(self, ports: list[int], count: int, kind: str, backend_filter: str, is_persistent: bool) -> None:
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        self.port, self.topic = ports[0], f"$me/device/{kind}"
        with ThreadPoolExecutor(50) as logins:
            self.devices = list(logins.map(lambda it: Client(ports[it % len(ports)], device_id(it), "reporter"), range(count)))
        self.backend = Client(self.port, "meters", "reader", is_clean=not is_persistent)
        self.backend.socket.sendall(subscribe(backend_filter))
        self.backend.receive(SUBACK)

    def publish(self, count: int, rate: int) -> None:
        """A device reads its PUBACK before its next message, so that the group commit does not slow the others."""
        began, waiting = time.monotonic(), set[Client]()
        for number in range(count):
            time.sleep(max(0, began + number / rate - time.monotonic()))
            device = self.devices[number % len(self.devices)]
            if device in waiting:
                device.receive(PUBACK)
            device.socket.sendall(publish(self.topic, READING))
            waiting.add(device)
        for device in waiting:
            device.receive(PUBACK)

    def receive(self, count: int) -> None:
        for _ in range(count):
            self.backend.socket.sendall(puback(self.backend.receive(PUBLISH)))

    @contextlib.contextmanager
    def publishing(self, count: int, rate: int) -> Iterator[None]:
        """Publishes in the background. Ends once the backend has all messages."""
        with ThreadPoolExecutor(2) as threads:
            sides = [threads.submit(self.publish, count, rate), threads.submit(self.receive, count)]
            yield
            for side in sides:
                side.result(count / rate + WAKE_TIMEOUT_S)

    def close(self) -> None:
        for client in (*self.devices, self.backend):
            client.close()
        # Deletes the backend's persistent session.
        Client(self.port, "meters", "reader").close()
