"""A claim grants permissions only to the connection that proved it.

Claims used to be stored on the device, so all connections had those of the token that connected last."""

from typing import Any

from cases.http_authentication import ALLOW, EXTERNAL, Service
from clients import Client
from mqtt_fleet import AUDIENCE, PASSWORD, REGISTRY, MqttFleet, issuer
from nodes import Node
from provider import Provider
from stage import Stage, same, until

BINDING = {"labels_from": {"site": "site"}, "adopt": True}
SITES = ("riga", "oslo")


class App:
    """One user, whose tokens name different sites."""

    def __init__(self, stage: Stage, **options: Any) -> None:
        self.provider = Provider(stage)
        self.fleet = MqttFleet(stage, issuers=[issuer(self.provider, BINDING)], **options)
        self.backend = self.fleet.connect(PASSWORD, REGISTRY)

    def connect(self, site: str | None, subject: str = "user", **options: Any) -> Client:
        return self.fleet.connect(self.provider.token(subject, AUDIENCE, site=site), **options)

    def broadcast(self) -> None:
        for site in SITES:
            assert self.backend.try_publish(f"sites/{site}/news", site.encode())

    def drain(self, *clients: Client) -> list[list[str]]:
        """What each client has received before a final message on the user's own topic."""
        assert self.backend.try_publish("users/user/end", b"end")
        for client in clients:
            client.message(b"end")
        received = [[payload.decode() for payload in client.payloads() if payload != b"end"] for client in clients]
        for client in clients:
            client.received.clear()
        return received


def writable_sites(client: Client) -> list[str]:
    return [site for site in SITES if client.try_publish(f"sites/{site}/door")]


def live_and_retained_messages(stage: Stage) -> None:
    app = App(stage)
    tabs = [app.connect(site) for site in ("riga", None, "oslo")]
    same([writable_sites(tab) for tab in tabs], [["riga"], [], ["oslo"]])
    same(app.fleet.devices()["user"]["labels"], {"site": "oslo"})
    same([tab.try_subscribe("sites/oslo/door") for tab in tabs], [False, False, True])
    assert tabs[0].try_publish("sites/riga/state", b"riga retained", retain=True)
    assert tabs[2].try_publish("sites/oslo/state", b"oslo retained", retain=True)
    assert all(tab.try_subscribe("#") for tab in tabs)
    app.broadcast()
    same(app.drain(*tabs), [["riga retained", "riga"], [], ["oslo retained", "oslo"]])

    # A backup is a snapshot, which must keep the claims of the retained message's publisher.
    backup, old = stage.folder / "backup", app.fleet.node
    old.run("backup", "create", backup)
    old.stop()
    app.fleet.node = Node(stage, "restored")
    old.run("backup", "restore", backup, "--to", app.fleet.node.data)
    app.fleet.node.up()
    reader = app.connect("riga", session="phone")
    app.connect("oslo")
    assert reader.try_subscribe("#")
    reader.message(b"riga retained")
    same(reader.payloads(), [b"riga retained"])


def queues_and_last_wills(stage: Stage) -> None:
    app = App(stage)
    phone = app.connect("riga", session="phone")
    assert phone.try_subscribe("#")
    for site, queued in (("riga", ["riga"]), ("oslo", [])):
        phone.leave()
        app.connect("oslo")
        app.broadcast()
        phone = app.connect(site, session="phone")
        same(app.drain(phone), [queued])
    app.connect("riga")
    app.broadcast()
    same(app.drain(phone), [["oslo"]])

    assert app.backend.try_subscribe("sites/+/status")
    topics: list[str] = []
    app.backend.paho.on_message = lambda _client, _data, message: topics.append(message.topic)
    clients = [app.connect("riga", will=f"sites/{site}/status") for site in ("oslo", "riga")]
    app.connect("oslo")
    for client in clients:
        client.drop()
    same(until(lambda: topics, "a last will"), ["sites/riga/status"])


def shared_subscriptions(stage: Stage) -> None:
    app = App(stage)
    for sessions in ((None, None), ("first", "second")):
        riga, oslo = (app.connect(site, session=session) for site, session in zip(SITES, sessions, strict=True))
        assert riga.try_subscribe("$share/tabs/#")
        app.broadcast()
        same(app.drain(riga), [["riga"]])
        # Members with different sites share only what both may read.
        assert oslo.try_subscribe("$share/tabs/#")
        app.broadcast()
        assert app.backend.try_publish("users/user/inbox", b"common")
        same(until(lambda a=riga, b=oslo: a.payloads() + b.payloads(), "the common message"), [b"common"])
        oslo.received.clear()
        riga.paho.unsubscribe("$share/tabs/#")
        assert riga.try_subscribe("users/user/unused")
        app.broadcast()
        same([it for it in app.drain(oslo)[0] if it != "common"], ["oslo"])
        oslo.paho.unsubscribe("$share/tabs/#")
        assert oslo.try_subscribe("users/user/unused")


def reassigned_messages(stage: Stage) -> None:
    """A member that joined later got the unacknowledged messages of a member with other claims."""
    app = App(stage)
    riga, oslo = (app.connect(site) for site in SITES)
    riga.paho.manual_ack_set(True)
    assert riga.try_subscribe("$share/tabs/#")
    app.broadcast()
    assert app.backend.try_publish("users/user/inbox", b"common")
    for payload in (b"riga", b"common"):
        riga.message(payload)
    assert oslo.try_subscribe("$share/tabs/#")
    riga.leave()
    oslo.message(b"common")
    same(set(app.drain(oslo)[0]), {"common"})


def other_credentials(stage: Stage) -> None:
    app, service = App(stage), Service(stage)
    fleet, local = app.fleet, app.fleet.connect(PASSWORD, "local-id")
    token = app.connect("riga", "local")
    same((writable_sites(token), writable_sites(local)), (["riga"], []))
    # An operator's label applies to the password, even after a token has repeated it.
    fleet.node.run("device", "add-labels", "local", "--labels", "site=oslo")
    app.connect("oslo", "local")
    same((writable_sites(token), writable_sites(local)), (["riga"], ["oslo"]))

    app.connect("riga")
    fleet.apply(issuers=[issuer(app.provider)], authenticators=[service.authenticator(cache="0s")])
    same((writable_sites(app.connect("riga")), fleet.devices()["user"]["labels"]), ([], {}))

    meters = []
    for labels in ({"site": "riga"}, {}, {"site": "oslo"}):
        service.response = 200, ALLOW | {"labels": labels}
        meters.append(fleet.connect(EXTERNAL, "meter"))
    same([writable_sites(meter) for meter in meters], [["riga"], [], ["oslo"]])
