"""Users and services that issuers and authenticators admit."""

import json

from cases.http_authentication import EXTERNAL, Service
from clients import NOT_AUTHORIZED, UNAVAILABLE
from mqtt_fleet import AUDIENCE, PASSWORD, REGISTRY, MqttFleet, issuer
from provider import Provider
from stage import same

USERS = {"audience": "app", "as": "user", "labels_from": {"home": "home"}, "adopt": True}
DEVICES = {"labels_from": {"home": "home"}, "adopt": True}
BY_HOME = {"devices": {"type": "user"}, "subscribe": ["$devices/[home={label.home}]/#"]}


def a_source_admits_only_its_own_type(stage):
    provider = Provider(stage)
    fleet = MqttFleet(stage, issuers=[issuer(provider, USERS, DEVICES)])
    fleet.node.run("device", "create", "grafana", "--registry-name", REGISTRY, "--type", "service")
    alice = fleet.connect(provider.token("alice", "app"))
    same((fleet.devices()["alice"]["type"], alice.try_publish()), ("user", False))
    for subject, audience in (("grafana", "app"), ("grafana", AUDIENCE), ("alice", AUDIENCE), ("listed", "app")):
        fleet.attempt(NOT_AUTHORIZED, provider.token(subject, audience))

    changed = {"issuers": [issuer(provider, USERS | {"as": "device"})]}
    assert "`as` changes from user to device" in fleet.node.run(
        "apply", "-f", stage.file("changed.yaml", json.dumps(changed))
    )
    alice.until_ended()
    fleet.attempt(NOT_AUTHORIZED, provider.token("alice", "app"))
    changed = {"issuers": [issuer(provider, {"as": "service"})]}
    assert "require" in fleet.node.run("apply", "-f", stage.file("changed.yaml", json.dumps(changed)), code=1)


def only_labels_of_the_operator_meet_a_condition(stage):
    provider = Provider(stage)
    fleet = MqttFleet(stage, issuers=[issuer(provider, USERS, DEVICES)])
    fleet.registry |= {"rules": [BY_HOME], "kept_labels": []}
    fleet.registry["devices"][1]["labels"] = {"home": "riga"}
    fleet.apply(registries=[fleet.registry])
    riga, oslo, homeless = (fleet.connect(provider.token("alice", "app", home=it)) for it in ("riga", "oslo", None))
    same([it.try_subscribe("$devices/+/events") for it in (riga, oslo, homeless)], [True, True, False])

    # Neither device reaches Oslo with its own claim, and the operator's label stays.
    for name in ("claimant", "listed"):
        assert fleet.connect(provider.token(name, AUDIENCE, home="oslo")).try_publish(payload=name.encode())
    same(fleet.devices()["listed"]["labels"], {"home": "riga"})
    fleet.node.run("device", "add-labels", "local", "--labels", "home=oslo")
    assert fleet.connect(PASSWORD, "local-id").try_publish(payload=b"local")
    riga.message(b"listed")
    oslo.message(b"local")
    same([riga.payloads(), oslo.payloads()], [[b"listed"], [b"local"]])

    # Stored messages follow each connection's own claims too.
    assert fleet.connect(PASSWORD, "local-id").try_publish("$me/device/state", b"state of oslo")
    assert fleet.connect(provider.token("listed", AUDIENCE)).try_publish("$me/device/state", b"state of riga")
    for home, session in (("riga", None), ("oslo", "phone")):
        app = fleet.connect(provider.token("alice", "app", home=home), session=session)
        fleet.connect(provider.token("alice", "app", home="elsewhere"))
        assert app.try_subscribe("$devices/+/state")
        app.message(f"state of {home}".encode())
        same(app.payloads(), [f"state of {home}".encode()])

    fleet.registry["rules"] = [BY_HOME | {"subscribe": ["$devices/[home=oslo]/#"]}]
    fleet.apply(registries=[fleet.registry])
    topic = f"$devices/{fleet.devices()['claimant']['id']}/events"
    assert "own claim" in fleet.node.run("device", "rights", "alice", "--subscribe", topic, code=1)


def new_users_do_not_use_up_the_rate_of_devices(stage):
    provider, rate = Provider(stage), {"per_minute": 2}
    fleet = MqttFleet(stage, issuers=[issuer(provider, USERS | rate, DEVICES | rate)])
    for name in ("alice", "bob"):
        fleet.connect(provider.token(name, "app"))
    fleet.attempt(UNAVAILABLE, provider.token("carol", "app"))
    fleet.connect(provider.token("lamp", AUDIENCE))


def an_authenticator_keeps_its_type(stage):
    service = Service(stage)
    fleet = MqttFleet(stage, authenticators=[service.authenticator(**{"as": "user"})])
    fleet.apply(authenticators=[service.authenticator(timeout="5s")])
    fleet.connect(EXTERNAL, "alice")
    same(fleet.devices()["alice"]["type"], "user")
    assert "as: user" in fleet.node.run("export")
