"""A cluster on a real Kubernetes is upgraded from 0.2.0, and then goes through its life while a gigabyte waits.

    tests/.venv/bin/python tests/load/backlog_on_kubernetes.py target/release/rookery CHECKOUT_OF_0.2.0

The checkout must have its own target/release/rookery. It needs what tests/deploy/lab needs, and 15 GB of disk.
"""

import argparse
import os
import pathlib
import subprocess
import sys
import threading
import time
from types import SimpleNamespace

DEPLOY = pathlib.Path(__file__).resolve().parents[1] / "deploy"
sys.path += [str(DEPLOY / "kubernetes"), str(DEPLOY)]

import lab as labs
import paho.mqtt.client as paho
import restoring
import routine
from fleet import Device, stored  # type: ignore[attr-defined]  # mypy takes it for the folder tests/fleet
from release import Release, is_ready
from traffic import PASSWORD, Traffic, client

MESSAGES, MESSAGE_BYTES = 62_500, 16_000
# As many as Paho sends before it waits.
IN_FLIGHT = 20


def upgrade(release: Release, old: pathlib.Path) -> None:
    """0.2.0 has no queues, so what it acknowledges meanwhile are stored messages."""
    packages = release.folder / "old"
    options = ["--quick", f"--binary={old / 'target/release/rookery'}", f"--output={packages}"]
    subprocess.run([sys.executable, "-B", str(old / "deploy/packages/build"), *options], check=True)
    release.lab.up(*packages.glob("*-image.tar.gz"))
    where = "--namespace iot --create-namespace --wait --timeout 6m --set voters.resources.requests.cpu=250m"
    release.run(f"helm install rookery {old}/deploy/helm/rookery {where}")
    release.settles(voters=3)
    release.type("base64 -d > ca.crt")
    address, authority = release.address("rookery"), release.folder / "ca.crt"
    registry = release.create("registry", "older", f"--password {PASSWORD}")
    login = release.create("device", "meter", f"--registry-id {registry} --password {PASSWORD}")
    device = Device(login, PASSWORD, SimpleNamespace(endpoints=lambda: [address]), authority, 0.05)
    device.start()
    release.say("upgrade")
    release.run(f"helm upgrade rookery deploy/helm/rookery {where}")
    release.kubectl("rollout status statefulset rookery")
    release.settles(voters=3)
    device.stops = True
    device.join()
    last = stored(registry, PASSWORD, [device], address, authority)[login]
    assert last >= device.acknowledged > 0, f"{device.acknowledged} was acknowledged, and {last} is stored"
    # 0.2.0 has kept no key of its CA, which the backup below wants.
    release.kubectl("delete secret rookery-tls")
    release.upgrade()
    routine.restart(release, None)
    release.type("base64 -d > ca.crt")


class Backlog:
    """One back end that sleeps, and random bytes that wait for it."""

    def __init__(self, release: Release) -> None:
        self.authority = release.folder / "ca.crt"
        self.registry = release.create("registry", "cameras", f"--password {PASSWORD}")
        back_end, subscribed = self.back_end(release), threading.Event()
        back_end.on_subscribe = lambda *_: subscribed.set()
        back_end.loop_start()
        labs.wait(back_end.is_connected, "the back end is connected")
        back_end.subscribe("$devices/+/events", qos=1)
        labs.wait(subscribed.is_set, "the back end is subscribed")
        back_end.disconnect()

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

    def back_end(self, release: Release) -> paho.Client:
        made: paho.Client = client(self.registry, release.address("rookery"), self.authority, is_clean=False)
        return made

    def fetch(self, release: Release) -> None:
        arrived: dict[int, None] = {}
        back_end = self.back_end(release)
        back_end.on_message = lambda _client, _data, it: arrived.setdefault(int.from_bytes(it.payload[:4]))
        back_end.loop_start()
        labs.wait(lambda: MESSAGES - 1 in arrived, "the last message has arrived")
        back_end.disconnect()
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
    parser.add_argument("checkout", type=pathlib.Path)
    arguments = parser.parse_args()
    if reason := labs.obstacle():
        sys.exit(reason)
    with labs.started(arguments.program.resolve()) as lab:
        release = Release(lab, "iot")
        try:
            upgrade(release, arguments.checkout.resolve())
            live(release)
        except Exception:
            print(release.describe())
            raise


if __name__ == "__main__":
    main()
