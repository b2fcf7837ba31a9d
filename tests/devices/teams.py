"""Teams that share a cluster. Each has a folder and a registry of the same name."""

import concurrent.futures
import contextlib
import json
import os
import socket
import threading
import time

from clients import ACCEPTED, PASSWORD, Client
from peers import connected
from raw_mqtt import connect, subscribe
from rest import OK, RESOURCE_EXHAUSTED, Api, encoded
from stage import HOST, PATIENCE_S, same, until

QUOTA_EXCEEDED = 0x97
PAYLOAD_BYTES = 250_000


class Team:
    """The devices are NAME-0, NAME-1 and so on. Only the first has a password."""

    def __init__(self, node, name, devices=1):
        self.node, self.name, self.stage, self.api = node, name, node.stage, Api(node)
        self.devices = [f"{name}-{number}" for number in range(devices)]
        login = {"passwords": self.stage.passwords(PASSWORD)}
        listed = [{"id": it, "name": it} | (login if it == self.devices[0] else {}) for it in self.devices]
        rules = [{"publish": ["files/#"], "subscribe": ["files/#"]}]
        registry = {"id": name, "name": name, "folder": name, "devices": listed, "rules": rules} | login
        node.run("apply", "-f", self.stage.file(f"{name}.json", json.dumps({"registries": [registry]})))

    def device(self, node=None, **options):
        return connected(node or self.node, self.devices[0], **{"version": 5} | options)

    def usage(self):
        return self.api.get("usage", folderId=self.name)["folders"][0]

    def abandon_session(self, *topics):
        connected(self.node, self.name, is_kept=True, client_id="abandoned").subscribe(*topics).leave()

    def fill(self, topic, count_max, size=PAYLOAD_BYTES, **options):
        """Publishes to `topic(number)` until a message is refused. Returns the bytes that were accepted."""
        device, accepted = self.device(), 0
        for first in range(0, count_max, 8):
            sent = [device.send(os.urandom(size), topic(number), **options) for number in range(first, first + 8)]
            deadline = time.monotonic() + PATIENCE_S
            while not all(it in device.answers for it in sent):
                assert not device.has_ended and time.monotonic() < deadline, "a message is not answered"
                time.sleep(0.002)
            accepted += sum(map(device.is_acknowledged, sent))
            if refusals := {device.answers[it].value for it in sent if not device.is_acknowledged(it)}:
                same(refusals, {QUOTA_EXCEEDED})
                break
        device.leave()
        return accepted * size

    def fill_stored(self):
        """Ends with small messages, so that no gap is left."""
        steps = ((PAYLOAD_BYTES, 4800), (10_000, 400), (200, 400))
        return sum(self.fill(f"files/{size}/{{}}".format, count, size, retain=True) for size, count in steps)

    def command(self, size, number=0):
        return "POST", f"devices/{self.devices[number % len(self.devices)]}/commands", {"payload": encoded(bytes(size))}

    def output(self, name, url, **keys):
        return "PUT", f"spaces/{self.name}/outputs/{name}", {"http": {"url": url}} | keys

    def call_until_refused(self, request, count_max):
        """Makes the calls `request(number)`. Returns how many succeeded, and the error."""
        for number in range(count_max):
            code, text = self.api.attempt(*request(number))
            if code != OK:
                assert code == RESOURCE_EXHAUSTED, text
                return number, text
        raise AssertionError("no call is refused")

    def idle_connection(self, topic=None):
        """A connection that never reads its messages, or `None` if it is refused."""
        connection = self.stage.enter_context(socket.create_connection((HOST, self.node.ports["mqtt"]), PATIENCE_S))
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.sendall(connect("", self.devices[0], PASSWORD))
        if connection.recv(4) != b"\x20\x02\0\0":
            connection.close()
            return None
        if topic:
            connection.sendall(subscribe(topic))
            same(connection.recv(5), b"\x90\x03\0\x01\x01")
        return connection


class Bystander:
    """Keeps a team working in the background. It retries nothing, so any refusal fails the test."""

    def __init__(self, team):
        self.team, self.api, self.rounds, self.stopping = team, Api(team.node), 0, threading.Event()
        self.backend = connected(team.node, team.name, is_kept=True).subscribe("$devices/+/events")
        self.work = team.stage.enter_context(concurrent.futures.ThreadPoolExecutor(1)).submit(self.run)
        team.stage.callback(self.stopping.set)

    def run(self):
        while not self.stopping.wait(0.2):
            # The stage would disconnect the device in the middle of the last round, which then waits for its timeout.
            with contextlib.ExitStack() as cleanup:
                self.round(cleanup, self.team.devices[0], f"{self.rounds:01000}".encode())
            self.rounds += 1

    def round(self, cleanup, name, payload):
        device = Client(cleanup, self.team.node.ports["mqtt"], name, client_id=f"bystander-{self.rounds}", once=True)
        same(device.connack, ACCEPTED)
        device.subscribe(f"$devices/{name}/commands")
        device.publish(payload)
        device.publish(payload, topic=f"$devices/{name}/state/{self.rounds % 900}")
        answer = self.api.once("POST", f"devices/{name}/commands", {"payload": encoded(payload)})
        assert answer and answer[0] == OK, self.api.trouble
        device.message(payload)
        self.backend.message(payload)
        until(lambda: self.api.get(f"devices/{name}/commands/{json.loads(answer[1])['id']}")["done"], "the PUBACK")
        device.leave()
        # Paho keeps a socket pair open for each client, and cannot use more than 1,024 descriptors.
        device.paho._reset_sockets()

    def check(self):
        """Waits for a whole round that begins after this call."""
        goal = self.rounds + 2
        until(lambda: self.work.done() or self.rounds >= goal, "the other team completes a round")
        if self.work.done():
            self.work.result()
