"""Checks that a 1 GB backlog survives routine operations and faults on a real Kubernetes.

    tests/.venv/bin/python tests/load/backlog_on_kubernetes.py target/release/rookery

It needs the tools of tests/deploy/lab, and 15 GB of disk.
"""

import argparse
import os
import pathlib
import sys
import threading
import time

DEPLOY = pathlib.Path(__file__).resolve().parents[1] / "deploy"
sys.path += [str(DEPLOY / "kubernetes"), str(DEPLOY)]

import lab as labs
import paho.mqtt.client as paho
import restoring
import routine
from release import Release, is_ready
from traffic import PASSWORD, Traffic, client

MESSAGES, MESSAGE_BYTES = 62_500, 16_000
# Paho's limit of messages in flight.
IN_FLIGHT = 20


class Backlog:
    """An offline backend, and a queue of random payloads for it."""

    def __init__(self, release: Release) -> None:
        self.authority = release.folder / "ca.crt"
        self.registry = release.create("registry", "cameras", f"--password {PASSWORD}")
        backend, subscribed = self.backend(release), threading.Event()
        backend.on_subscribe = lambda *_: subscribed.set()
        backend.loop_start()
        labs.wait(backend.is_connected, "the backend is connected")
        backend.subscribe("$devices/+/events", qos=1)
        labs.wait(subscribed.is_set, "the backend is subscribed")
        backend.disconnect()

        login = release.create("device", "camera", f"--registry-id {self.registry} --password {PASSWORD}")
        device = client(login, release.address("rookery"), self.authority, is_clean=True)
        room = threading.Semaphore(IN_FLIGHT)
        device.on_publish = lambda *_: room.release()
        device.loop_start()
        labs.wait(device.is_connected, "the device is connected")
        for number in range(MESSAGES + IN_FLIGHT):
            assert room.acquire(timeout=labs.PATIENCE_S), "a message is not acknowledged"
            if number < MESSAGES:
                device.publish("$me/device/events", number.to_bytes(4) + os.urandom(MESSAGE_BYTES - 4), qos=1)
        device.disconnect()

    def backend(self, release: Release) -> paho.Client:
        made: paho.Client = client(self.registry, release.address("rookery"), self.authority, is_clean=False)
        return made

    def fetch(self, release: Release) -> None:
        arrived: dict[int, None] = {}
        backend = self.backend(release)
        backend.on_message = lambda _client, _data, it: arrived.setdefault(int.from_bytes(it.payload[:4]))
        backend.loop_start()
        labs.wait(lambda: MESSAGES - 1 in arrived, "the last message has arrived")
        backend.disconnect()
        assert list(arrived) == list(range(MESSAGES)), f"{len(arrived)} have arrived, or not in their order"
        release.say(f"all {MESSAGES} messages of the backlog have arrived, in order")


def delete_pod(release: Release, _traffic: Traffic) -> None:
    begun = time.monotonic()
    release.kubectl("delete pod rookery-1")
    gone = time.monotonic()
    labs.wait(lambda: (pod := release.pods().get("rookery-1")) and is_ready(pod), "the pod is ready")
    release.say(f"it ended in {gone - begun:.1f} s, and was ready {time.monotonic() - gone:.1f} s later (goal: 10 s)")


def live(release: Release) -> None:
    traffic = Traffic(release)
    release.say("backlog")
    backlog = Backlog(release)
    for step in (routine.scale, routine.restart, routine.evict, delete_pod, routine.lose_volume, routine.cut_power):
        release.say(step.__name__)
        step(release, traffic)
        release.settles(voters=3)
        traffic.flows()
    release.say(f"{traffic.end()} live messages were acknowledged, and none is missing")
    release.upgrade("--set backup.queues=true")
    restoring.back_up(release)
    backlog.fetch(release)
    restored = Release(release.lab, "empty", helm=3)
    restoring.elsewhere(restored, release, traffic.devices[0].login)
    backlog.fetch(restored)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path)
    arguments = parser.parse_args()
    if reason := labs.obstacle():
        sys.exit(reason)
    with labs.started(arguments.program.resolve()) as lab:
        release = Release(lab, "iot")
        try:
            routine.install(release)
            live(release)
        except Exception:
            print(release.describe())
            raise


if __name__ == "__main__":
    main()
