"""Calls and commands for a device whose link is busy with a download."""

import random
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor

import raw_mqtt
from fleet_calls import Fleet
from plant import REGISTRY
from raw_client import RawClient
from rest import Api
from stage import PATIENCE_S, same

from cases.calls import FILTER, REPLIES, call

CHUNK, CHUNKS = 16 * 1024, 200


def slow_device(fleet, *, tls=False, **options):
    trust = ssl.create_default_context(cafile=fleet.node.data / "pki/ca.pem")
    trust.check_hostname = False
    device = RawClient.connected(fleet.node, "d1", "lock", tls=tls and trust, **options).subscribe(FILTER)
    device.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * 1024)
    return device


def download(backend, numbers):
    """Returns once the server has routed the chunks."""
    for number in numbers:
        backend.start_publish("$devices/d1/commands/firmware", f"chunk {number}", 1, qos=0, size=CHUNK)
    backend.send(raw_mqtt.packet(raw_mqtt.PINGREQ))
    backend.expect(raw_mqtt.PINGRESP)


def nothing_is_written_after_its_deadline(stage):
    """A call waited in the outbox behind a download, and opened the lock long after its caller had given up."""
    fleet = Fleet(stage)
    backend = RawClient.connected(fleet.node, REGISTRY)
    for options in ({}, {"tls": True, "is_kept": True}):
        device = slow_device(fleet, **options)
        download(backend, range(CHUNKS))
        expired, canceled = fleet.send(b"expired", expiresInS=1), fleet.send(b"canceled")
        download(backend, [CHUNKS])
        kept = fleet.send(b"kept")
        fleet.cancel(canceled)
        same([call(fleet.api, "late", timeoutS=2, noReply=it) for it in (False, True)], ["NOT_SENT not-written"] * 2)
        fleet.until_command(expired, status="expired")
        same(device.take(CHUNKS + 2), [f"chunk {it}" for it in range(CHUNKS + 1)] + ["kept"])
        fleet.until_command(kept, status="delivered")
        fleet.send(b"last")
        same(device.take(1), ["last"])
        device.leave()


def a_closing_connection_returns_its_commands(stage):
    """A QoS 0 command in the outbox counted as sent, although the connection ended before it was written."""
    fleet = Fleet(stage)
    device = slow_device(fleet).subscribe(FILTER, 0)
    backend = RawClient.connected(fleet.node, REGISTRY).subscribe("$devices/d1/events", 0)
    download(backend, range(CHUNKS))
    command = fleet.send(b"returned")
    # Once the device's thread has routed this event, it has also taken the command from its inbox.
    device.start_publish("$devices/d1/events", "alive", 1, qos=0)
    same(backend.take(1), ["alive"])
    device.socket.close()
    fleet.until_command(command, status="waiting")
    same(slow_device(fleet).take(1), ["returned"])


def neither_messages_nor_commands_starve(stage):
    """The backend keeps the outbox full, while calls of any size take the link too."""
    fleet, sizes = Fleet(stage), random.Random(1)
    device, backend = slow_device(fleet), RawClient.connected(fleet.node, REGISTRY)
    download(backend, range(800))
    payloads = ["call".ljust(sizes.choice([4, 5000, 60_000])) for _ in range(12)]
    numbers, deadline = [], time.monotonic() + PATIENCE_S
    with ThreadPoolExecutor(4) as threads:
        calls = [threads.submit(call, Api(fleet.node), it, timeoutS=25) for it in payloads]
        while not all(it.done() for it in calls):
            assert time.monotonic() < deadline
            # At this pace, the backlog takes longer than a call's timeout.
            time.sleep(0.05)
            if (packet := device.next()).text == "call":
                device.start_publish(f"{REPLIES}/{packet.topic.rpartition('/')[2]}", "done", 1, qos=0)
            else:
                numbers.append(int(packet.text.split()[1]))
                download(backend, [800 + len(numbers)])
    same([it.result() for it in calls], ["succeeded"] * len(payloads))
    same(numbers, list(range(len(numbers))))
    assert len(numbers) * CHUNK >= sum(map(len, payloads)), numbers

    stored = fleet.send(b"stored")
    while (packet := device.next()).text != "stored":
        download(backend, [0])
    device.answer(packet)
    fleet.until_command(stored, status="delivered")
