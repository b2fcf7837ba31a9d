"""Workloads that use new names each time, and leave a cluster as it was once all retention periods have passed.

Each takes two different nodes and an unused name.
"""

import contextlib
import socket

import raw_mqtt
from aged import apply
from clients import PASSWORD
from raw_client import RawClient
from rest import Api, encoded
from stage import HOST, PATIENCE_S, same, until
from swarm import cheap_password

DEVICES = "/iot-devices/v1/devices"


def set_up(node):
    login = {"passwords": cheap_password()}
    plant = {"id": "plant", "name": "plant", "devices": [{"id": "pump", "name": "pump", **login}]}
    apply(node, brokers=[{"id": "home", "name": "home", "retained": True, **login}], registries=[plant])


@contextlib.contextmanager
def api_of(node, **options):
    api = Api(node, **options)
    with contextlib.closing(api.connection):
        yield api


def clients(node, other, name):
    """A client with a last will subscribes to new topics, receives from another node, and vanishes."""
    reader = RawClient.connected(node, "home", name, will=(f"gone/{name}", "1"))
    assert all(reader.try_subscribe(f"{name}/+", f"{name}/deep/#", f"exact/{name}"))
    writer = RawClient.connected(other, "home", f"{name}-writer")
    assert all(writer.publish_all([(f"{name}/{it}", "1") for it in range(20)]))
    reader.take(20)
    reader.drop()
    writer.leave()


def retained(node, _other, name):
    writer = RawClient.connected(node, "home", name)
    for text in ("1", ""):
        assert all(writer.publish_all([(f"kept/{name}/{it}", text) for it in range(10)], retain=True))
    writer.leave()


def sessions(node, _other, name):
    """A persistent session publishes with QoS 2, and leaves the message in its own queue."""
    client = RawClient.connected(node, "home", name, is_kept=True).subscribe(f"to/{name}", 2)
    client.publish(f"to/{name}", ["1"], 2)
    client.drop()


def shared_subscriptions(node, other, name):
    members = [RawClient.connected(node, "home", name), RawClient.connected(other, "home", f"{name}p", is_kept=True)]
    for member in members:
        member.subscribe(f"$share/{name}/jobs/{name}")
    members[0].publish(f"jobs/{name}", ["1", "2"])
    for member in members:
        member.drop()


def devices(node, other, name):
    """A device is created, updated, configured and commanded, reports, and is deleted while it is connected."""
    with api_of(node) as api:
        body = {"registryId": "plant", "name": name, "password": PASSWORD}
        device = api.call("POST", DEVICES, body, {"idempotency-key": name})["response"]["id"]
        api.call("PATCH", f"{DEVICES}/{device}", {"updateMask": "labels", "labels": {"batch": name}})
        api.call("PATCH", f"devices/{device}/twin", {"config": {"on": True}})
        api.call("POST", f"devices/{device}/commands", {"payload": encoded(b"go")})
        client = RawClient.connected(other, device, name, is_kept=True).subscribe("$me/device/config")
        client.publish("$me/device/state", ['{"on": true}'])
        api.call("DELETE", f"{DEVICES}/{device}")
        client.socket.close()


def commands(node, _other, name):
    with api_of(node) as api:
        api.call("POST", "devices/pump/commands", {"payload": encoded(b"go"), "key": name, "subtopic": name})


def registries(node, other, name):
    """A registry in a new folder gets a rollout, and an output whose target is down."""
    with api_of(node) as api:
        body = {"folderId": name, "name": name, "password": PASSWORD}
        registry = api.call("POST", "/iot-devices/v1/registries", body)["response"]["id"]
        output = f"spaces/{registry}/outputs/out"
        api.call("PUT", output, {"topics": ["$registries/#"], "http": {"url": f"http://{HOST}:{node.stage.port()}/"}})
        spec = {"where": "true", "config": {"a": 1}, "keepOpen": True}
        api.call("POST", f"registries/{registry}/rollouts", {"name": name, "spec": spec})
        client = RawClient.connected(other, registry)
        client.publish(f"$registries/{registry}/commands", ["1"])
        client.leave()
        api.call("DELETE", output, discard="true")
        api.call("DELETE", f"/iot-devices/v1/registries/{registry}")


def operators(node, other, name):
    """A new token reads what the console shows. A live view and a trace are abandoned."""
    with api_of(node) as api:
        created = api.call("POST", "tokens", {"role": "VIEWER", "name": name})
        with api_of(other, token=created["secret"]) as viewer:
            for path in ("cluster", "warnings", "sessions", "usage", "devices/pump/status"):
                viewer.get(path)
        api.call("DELETE", f"tokens/{created['token']['id']}")
    for path in (f"messages:follow?spaceId=home&filter={name}", f"messages:trace?entityId=home&clientId={name}"):
        with api_of(node) as api:
            same(api.open("GET", path).status, 200)


def failed_handshakes(node, _other, name):
    with socket.create_connection((HOST, node.ports["mqtts"]), PATIENCE_S) as connection:
        connection.sendall(raw_mqtt.connect(name))
        with contextlib.suppress(ConnectionResetError):
            connection.recv(100)


def visit(guest, nodes):
    """A new node joins, gets a burst of messages from each connection thread of the others, and is removed."""
    reader = RawClient.connected(guest.up(), "home").subscribe("bursts")
    for node in nodes * 2:
        writer = RawClient.connected(node, "home")
        writer.publish("bursts", ["1"] * 4, size=60_000)
        reader.take(4)
        writer.leave()
    reader.leave()
    guest.process.terminate()
    guest.process.wait(PATIENCE_S)
    until(lambda: nodes[0].rest("DELETE", f"/rookery/v1/members/{guest.name}")[0] in (200, 404), "the node is removed")
