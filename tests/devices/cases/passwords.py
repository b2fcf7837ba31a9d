"""Which passwords get a fast hash, and how a node behaves when it cannot keep up with slow hashes."""

import csv
import json
import os
import socket

from nodes import Node
from raw_mqtt import connect
from rest import INVALID_ARGUMENT, YANDEX, Api
from stage import HOST, PATIENCE_S, same, until

FAST, SLOW = "$rookery-sha256$", "$argon2id$"
CHOSEN = "Passw0rdForDevice"
# A chosen password that the generator could have produced.
LOOKALIKE = "Summer-2345-Summer-2345."
ACCEPTED, BAD_LOGIN = b"\x20\2\0\0", b"\x20\2\0\4"
PINGREQ, PINGRESP = b"\xc0\0", b"\xd0\0"


def sends_connect(node, username, password):
    client = node.stage.enter_context(socket.create_connection((HOST, node.ports["mqtt"]), PATIENCE_S))
    client.sendall(connect("", username, password))
    return client


def receives(client, expected):
    found = b""
    while len(found) < len(expected) and (more := client.recv(len(expected) - len(found))):
        found += more
    same(found, expected)


def slow_hashes_for(node, username, password, connack):
    before = node.metric("password_hashes_total")
    with sends_connect(node, username, password) as client:
        receives(client, connack)
    return node.metric("password_hashes_total") - before


def fleet_file(stage, **passwords):
    devices = [{"id": name, "name": name, "passwords": {"main": source}} for name, source in passwords.items()]
    return stage.file("fleet.json", json.dumps({"registries": [{"id": "r", "name": "plant", "devices": devices}]}))


def create_with_generated_passwords(node):
    """Generates passwords in each way that the CLI offers. Returns pairs of username and password."""
    stage = node.stage
    file = fleet_file(stage, applied={"generate": True}, chosen=stage.secret(LOOKALIKE))
    node.run("apply", "-f", file, "--secrets-out", "secrets.csv")
    rows = csv.DictReader((stage.folder / "secrets.csv").read_text().splitlines())
    logins = [(row["login"], row["password"]) for row in rows]
    for kind, name, *more in (("registry", "hall"), ("broker", "home"), ("device", "pump", "--registry-id", "r")):
        logins.append((name, node.json(kind, "create", name, "--id", name, *more, "--generate-password")["password"]))
    added = node.json("device", "password", "add", "--device-id", "pump", "--generate-password")
    return [*logins, ("pump", added["password"])]


def hash_counts(node):
    exported = node.run("export")
    return exported.count(FAST), exported.count(SLOW)


def only_generated_passwords_get_a_fast_hash(stage):
    """Generated passwords cost an Argon2id hash at almost every connect of a large fleet."""
    node = Node(stage).up()
    logins = create_with_generated_passwords(node)
    node.run("device", "password", "add", "--device-id", "chosen", "--password", LOOKALIKE[::-1])
    path = f"{YANDEX}/devices/chosen/passwords"
    Api(node).call("POST", path, {"password": CHOSEN}, {"generated-password": "true"})
    Api(node).refused(INVALID_ARGUMENT, "POST", path, {"password": "weak"}, {"generated-password": "true"})
    same(hash_counts(node), (5, 3))
    same([slow_hashes_for(node, "chosen", LOOKALIKE, ACCEPTED) for _ in range(2)], [1, 0])

    # A wrong password costs as much as an unknown username.
    same([slow_hashes_for(node, it, LOOKALIKE, BAD_LOGIN) for it in ("pump", "nobody")], [1, 1])

    node.run("export", "--out", "exported.yaml")
    same(node.json("backup", "create", "all.backup"), node.json("backup", "verify", "all.backup"))
    applied, restored = Node(stage, "n2").up(), Node(stage, "n3")
    applied.run("apply", "-f", "exported.yaml")
    node.run("backup", "restore", "all.backup", "--to", restored.data)
    for each in (node, applied, restored.up()):
        same([slow_hashes_for(each, *login, ACCEPTED) for login in logins], [0] * 5)


def overload(stage):
    """Hashes were spent on clients that had left, and `status` reported no problem."""
    # On one core, the node has one hashing thread.
    os.sched_setaffinity(0, [max(os.sched_getaffinity(0))])
    node = Node(stage, settings={"ROOKERY_LIMITS__CONNECT_TIMEOUT_S": "600"}).up()
    costly = f"{SLOW}v=19$m=65536,t=16,p=1${'A' * 22}${'A' * 43}"
    node.run("apply", "-f", fleet_file(stage, costly={"hash": costly}, patient=stage.secret(CHOSEN)))
    generated = node.json("device", "create", "pump", "--id", "pump", "--registry-id", "r", "--generate-password")

    def problems():
        return [it["kind"] for it in node.json("cluster", "status")["nodes"][0]["problems"]]

    assert "password_overload" not in problems()
    crowd = [sends_connect(node, "costly", CHOSEN) for _ in range(5)]
    patient = sends_connect(node, "patient", CHOSEN)
    crowd += [sends_connect(node, "costly", CHOSEN) for _ in range(95)]
    until(lambda: "password_overload" in problems(), "the overload is reported")
    assert "password checks are overloaded" in node.run("status")
    receives(sends_connect(node, "pump", generated["password"]), ACCEPTED)

    patient.sendall(PINGREQ)
    for client in crowd:
        client.close()
    receives(patient, ACCEPTED + PINGRESP)
    until(lambda: node.metric("password_checks_waiting") == 0, "the queue is empty")
    assert node.metric("password_checks_abandoned_total") > 0
    assert "password_overload" not in problems()
