"""How many commands, patches and first connections a node takes in a second."""

import base64
import itertools
import json
import socket
import ssl
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from certificates import authority
from fleet_calls import Fleet, with_quotas
from plant import REGISTRY
from publishers import payload
from raw_mqtt import DISCONNECT, connect, packet
from stage import HOST, Stage, until

from .bench import Figures, Options, Rate, measured, populate
from .flows import (
    Caller,
    Flow,
    Publisher,
    Taker,
    for_seconds,
    logged_in,
    message,
    pump,
    request,
    subscribe,
)

SECONDS = 4
CONNECTIONS = 50
PAYLOAD = payload().encode()


def api_publish(device: str, content: bytes) -> bytes:
    sent = {"topic": f"$devices/{device}/config", "payload": base64.b64encode(content).decode(), "qos": 1}
    return request("POST", "messages:publish", {"entityId": REGISTRY, "message": sent})


class Online:
    """Devices that take their commands and config, each from a sender of its own."""

    def __init__(self, fleet: Fleet, options: Options) -> None:
        count = min(CONNECTIONS, options.scaled(CONNECTIONS))
        self.fleet, self.seconds = fleet, SECONDS * min(1, max(options.scale, 0.1))
        self.ids = populate(fleet, count, count)
        self.takers = [Taker(logged_in(fleet.node, it)) for it in self.ids]
        for taker in self.takers:
            for topic in ("commands", "config"):
                subscribe(taker.connection, f"$me/device/{topic}")

    def rate(self, senders: Sequence[Flow], item: Callable[[str, int], bytes]) -> Rate:
        """From the first item until the devices have all, and no command is open."""
        # Made beforehand. Each differs from the one before, and their numbers outlast a window.
        items = [[item(device, number) for number in range(256)] for device in self.ids]

        def work() -> int:
            count = pump(senders, lambda at: for_seconds(self.seconds, itertools.cycle(items[at])), self.takers)
            while not all(it["done"] for it in self.fleet.commands(self.ids[-1])):
                pass
            return count

        return measured(self.fleet.node, work)


def commands(stage: Stage, options: Options) -> Figures:
    # A publisher does not wait for the PUBACKs of its device, so it may be further ahead than the default allows.
    fleet = Fleet(stage, with_quotas(stage, commands_per_device_max=1000))
    fleet.change(mailbox="1h")
    online, goal = Online(fleet, options), "a third"
    publishers = [Publisher(logged_in(fleet.node, REGISTRY)) for _ in online.ids]
    stored = online.rate(publishers, lambda it, number: message(f"$devices/{it}/config", PAYLOAD, number))
    sent = online.rate(publishers, lambda it, number: message(f"$devices/{it}/commands", PAYLOAD, number))
    yield f"by MQTT and mailbox {sent.beside(stored, 'stored messages')}", goal
    callers, body = [Caller(fleet.node) for _ in online.ids], {"payload": base64.b64encode(PAYLOAD).decode()}
    stored = online.rate(callers, lambda it, _: api_publish(it, PAYLOAD))
    sent = online.rate(callers, lambda it, _: request("POST", f"devices/{it}/commands", body))
    yield f"by REST {sent.beside(stored, 'stored messages')}", goal


def twins(stage: Stage, options: Options) -> Figures:
    online = Online(Fleet(stage), options)
    callers = [Caller(online.fleet.node) for _ in online.ids]
    config = {f"setting-{number}": 1000 + number for number in range(14)}
    published = online.rate(callers, lambda it, number: api_publish(it, json.dumps(config | {"n": number}).encode()))
    patched = online.rate(callers, lambda it, n: request("PATCH", f"devices/{it}/twin", {"config": {"n": -1 - n}}))
    yield f"patches {patched.beside(published, 'publishes to config')}", "half"


def onboarding(stage: Stage, options: Options) -> Figures:
    fleet, ca, count = Fleet(stage), authority(stage), options.scaled(3000)
    fleet.trust(ca, admit="any", perMinute=max(6000, 2 * count))

    def contexts() -> Iterator[ssl.SSLContext]:
        for number in range(count):
            certificate, context = ca.issue(f"meter-{number}"), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.load_verify_locations(fleet.node.data / "pki/ca.pem")
            context.load_cert_chain(certificate.file, certificate.key_file)
            yield context

    def visit(context: ssl.SSLContext) -> int:
        plain = socket.create_connection((HOST, fleet.node.ports["mqtts"]))
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with context.wrap_socket(plain, server_hostname=HOST) as connection:
            connection.sendall(connect("meter"))
            assert connection.recv(4) == b"\x20\2\0\0", "the certificate is refused"
            connection.sendall(packet(DISCONNECT))
        return 1

    def visits() -> int:
        with ThreadPoolExecutor(CONNECTIONS) as threads:
            visited = sum(threads.map(visit, devices))
        until(lambda: not fleet.names(presence="ONLINE"), "all have left")
        return visited

    devices = list(contexts())
    first, known = measured(fleet.node, visits), measured(fleet.node, visits)
    yield f"{count:,} first connections {first.beside(known, 'known certificates')}", "half"
