"""More sessions end at once than one log entry removes."""

import collections
import resource

from nodes import Node
from raw_mqtt import (
    CONNACK,
    PUBACK,
    PUBLISH,
    SUBACK,
    Connection,
    connect,
    puback,
    publish,
    subscribe,
)
from stage import HOST, PATIENCE_S, same

CLIENTS, BATCH = 1600, 100
RETURNING = range(CLIENTS - BATCH, CLIENTS)
PASSWORD, OTHER_PASSWORD = "Correct-Horse-9", "Another-Horse-10"


class Crowd:
    """Clients of one broker namespace with last wills, and an offline backend whose queue collects the wills."""

    def __init__(self, stage):
        resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
        self.node = Node(stage, settings={"ROOKERY_CLUSTER__LEASE_MS": "10000"}).up()
        self.node.run("broker", "create", "lab", "--id", "lab")
        self.password_id, _ = (
            self.node.json("broker", "password", "add", "lab", "--password", it)["id"]
            for it in (PASSWORD, OTHER_PASSWORD)
        )
        backend = self.backend()
        backend.send(subscribe("status/+"))
        backend.skip_to(SUBACK)
        backend.socket.close()
        self.clients = [it for first in range(0, CLIENTS, BATCH) for it in self.connect(range(first, first + BATCH))]

    def open(self, *packets):
        connection = Connection(HOST, self.node.ports["mqtt"], PATIENCE_S)
        connection.send(*packets)
        return connection

    def backend(self):
        backend = self.open(connect("backend", "lab", OTHER_PASSWORD, is_clean=False))
        same(backend.skip_to(CONNACK)[1], 0)
        return backend

    def connect(self, numbers, password=PASSWORD):
        # One login fills the password cache for the others.
        same(self.open(connect("", "lab", password)).skip_to(CONNACK)[1], 0)
        logins = (connect(f"c{it}", "lab", password, will=(f"status/{it}", f"{it} offline"), will_qos=1) for it in numbers)
        clients = [self.open(login) for login in logins]
        same({client.skip_to(CONNACK)[1] for client in clients}, {0})
        return clients

    def check_statuses(self, wills):
        """Some clients return and report `online`. Each client's `wills` must precede that, and nothing may follow."""
        returned = self.connect(RETURNING, OTHER_PASSWORD)
        for number, client in zip(RETURNING, returned):
            client.send(publish(f"status/{number}", f"{number} online".encode()))
        for client in returned:
            client.skip_to(PUBACK)
        backend, seen = self.backend(), collections.defaultdict(list)
        for _ in range(CLIENTS * len(wills) + len(RETURNING)):
            body = backend.skip_to(PUBLISH)
            backend.send(puback(body))
            number, status = body[4 + body[1] :].decode().split()
            seen[int(number)].append(status)
        same({it: seen[it] for it in range(CLIENTS) if seen[it] != wills + ["online"] * (it in RETURNING)}, {})
        returned[0].send(publish("status/last", b"the end"))
        assert backend.skip_to(PUBLISH).endswith(b"the end")


def reset_connections(stage):
    crowd = Crowd(stage)
    with crowd.node.paused():
        for client in crowd.clients:
            client.socket.close()
    # A clean session of a namespace loses its will if its successor connects before the node has reported the close.
    crowd.node.wait_until(lambda: not crowd.node.rest("GET", "/rookery/v1/sessions?clientIdPrefix=c")[1]["sessions"])
    crowd.check_statuses(["offline"])


def a_killed_node(stage):
    crowd = Crowd(stage)
    crowd.node.stop()
    crowd.node.up()
    crowd.check_statuses(["offline"])


def a_revoked_password(stage):
    crowd = Crowd(stage)
    crowd.node.run("broker", "password", "delete", "lab", "--password-id", crowd.password_id)
    same({client.receive() for client in crowd.clients}, {None})
    crowd.check_statuses([])
