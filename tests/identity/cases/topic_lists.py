"""A token or an authenticator's response lists a client's topics, within the ceiling of the rules."""

from typing import Any

from cases.existing_credentials import ISSUER, SECRET, token
from cases.http_authentication import ALLOW, EXTERNAL, Service
from clients import NOT_AUTHORIZED, Client
from mqtt_fleet import AUDIENCE, PASSWORD, REGISTRY, MqttFleet, issuer
from nodes import Node
from provider import Provider
from stage import Stage, same, until

PATHS = {"publish": ["acl.pub", "acl.all"], "subscribe": ["acl.sub", "acl.all"]}
CEILING = {"publish": ["{listed}homes/#"], "subscribe": ["{listed}homes/#", "{except}homes/+/key", "end"]}
BINDING = {"audience": AUDIENCE, "registry": REGISTRY, "admit": "any", "adopt": True, "topics_from": PATHS}
LAMP, LOCK, KEY = "homes/ann/lamp", "homes/ann/lock", "homes/ann/key"
TOPICS = (LAMP, LOCK, KEY, "outside")


class Homes(MqttFleet):
    """Has an issuer with a shared secret, unless other sources are given."""

    def __init__(self, stage: Stage, rules: list[dict[str, Any]] | None = None, **sources: Any) -> None:
        self.issuer = {"name": "backend", "url": ISSUER, "shared_secret": stage.secret(SECRET), "mqtt": [BINDING]}
        super().__init__(stage, **(sources or {"issuers": [self.issuer]}))
        self.set_rules(rules or [CEILING])
        self.backend = self.connect(PASSWORD, REGISTRY)

    def set_rules(self, rules: list[dict[str, Any]]) -> None:
        self.apply(registries=[self.registry | {"rules": rules}])

    def listing(self, *filters: str, **options: Any) -> Client:
        return self.connect(token(SECRET, acl={"all": filters}), **options)

    def broadcast(self) -> None:
        for topic in TOPICS:
            assert self.backend.try_publish(topic, topic.encode())

    def drain(self, client: Client) -> list[str]:
        """What a client has received before a final message."""
        assert self.backend.try_publish("end", b"end")
        client.message(b"end")
        received = [payload.decode() for payload in client.payloads() if payload != b"end"]
        client.received.clear()
        return received

    def test_token(self, acl: object, code: int = 0) -> str:
        file = self.stage.secret(token(SECRET, acl=acl))["file"]
        return " ".join(self.node.run("issuer", "test", "backend", "--jwt-file", file, code=code).split())


def writable(client: Client) -> list[str]:
    return [topic for topic in TOPICS if client.try_publish(topic, b"written")]


def an_owner_shares_a_device_with_a_guest(stage: Stage) -> None:
    provider = Provider(stage)
    source = issuer(provider, {"as": "user", "topics_from": PATHS})
    homes = Homes(stage, [CEILING | {"devices": {"type": "user"}}], issuers=[source])

    def log_in(name: str, *filters: str) -> Client:
        return homes.connect(provider.token(name, AUDIENCE, acl={"all": filters}), session="phone")

    owner, guest = log_in("ann", "#"), log_in("bob", LAMP, "homes/bob/#")
    same([writable(owner), writable(guest)], [[LAMP, LOCK, KEY], [LAMP]])
    same([guest.try_subscribe(it) for it in (LOCK, "#")], [False, True])
    assert owner.try_subscribe("#")
    homes.broadcast()
    same([homes.drain(guest), homes.drain(owner)[:2]], [[LAMP], [LAMP, LOCK]])

    # Queued messages arrive while the lamp is shared, and are dropped once it is not.
    for filters, expected in (([LAMP, "homes/bob/#"], [LAMP]), (["homes/bob/#"], [])):
        guest.leave()
        homes.broadcast()
        guest = log_in("bob", *filters)
        homes.broadcast()
        same(homes.drain(guest), expected * 2)
        same(writable(guest), expected)


def each_connection_has_its_own_list(stage: Stage) -> None:
    homes = Homes(stage)
    clients = [homes.connect(token(SECRET, sub="local", acl={"pub": [it]})) for it in (LAMP, LOCK)]
    clients += [homes.connect(token(SECRET, sub="local")), homes.connect(PASSWORD, "local-id")]
    same([writable(it) for it in clients], [[LAMP], [LOCK], [], []])
    assert not clients[0].try_subscribe(LAMP)

    assert homes.backend.try_subscribe("homes/#")
    for will in (LOCK, LAMP):
        homes.listing(LAMP, will=will).drop()
    until(homes.backend.payloads, "a last will")
    assert homes.backend.try_subscribe("end")
    same(len(homes.drain(homes.backend)), 1)

    homes.set_rules([{"publish": [f"{{listed}}{LOCK}"]}])
    same([writable(it) for it in clients[:2]], [[], [LOCK]])
    homes.apply(issuers=[homes.issuer | {"mqtt": [BINDING | {"topics_from": {}}]}])
    clients[1].until_ended()
    same(writable(homes.listing("#")), [])


def shared_subscriptions(stage: Stage) -> None:
    homes = Homes(stage)
    first, second = (homes.listing(LAMP, LOCK, session=it) for it in ("first", "second"))
    for member in (first, second):
        assert member.try_subscribe("$share/tabs/#")
    first.leave()
    homes.broadcast()
    same(homes.drain(second), [LAMP, LOCK])
    # One member resumes with another list, so the members no longer agree.
    second.leave()
    homes.broadcast()
    second = homes.listing(LAMP, session="second")
    homes.broadcast()
    same(homes.drain(second), [])


def retained_messages_and_backups(stage: Stage) -> None:
    homes = Homes(stage)
    writer = homes.listing("homes/+/lamp", LOCK, "homes/unrelated/#")
    for topic in (LAMP, LOCK):
        assert writer.try_publish(topic, topic.encode(), retain=True)
    writer.leave()
    sleeper = homes.listing(LOCK, session="sleeper")
    assert sleeper.try_subscribe("#")
    sleeper.message(LOCK.encode())
    same(homes.drain(sleeper), [LOCK])
    sleeper.leave()

    exported, old = homes.node.run("export"), homes.node
    assert "acl.pub" in exported and "{listed}homes/#" in exported, exported
    old.run("backup", "create", stage.folder / "backup")
    old.stop()
    homes.node = Node(stage, "restored")
    old.run("backup", "restore", stage.folder / "backup", "--to", homes.node.data)
    homes.node.up()
    # A backup lacks the key of the stored secrets.
    homes.apply(issuers=[homes.issuer])
    homes.backend = homes.connect(PASSWORD, REGISTRY)
    # The publisher's permission is checked again, with the filter that it had.
    homes.set_rules([CEILING | {"publish": ["{listed}homes/+/lamp"]}])
    reader = homes.listing("#")
    assert reader.try_subscribe("#")
    reader.message(LAMP.encode())
    same(homes.drain(reader), [LAMP])


def doubtful_lists_are_rejected(stage: Stage) -> None:
    homes = Homes(stage)
    homes.listing(*(f"homes/{it}" for it in range(128)))
    for acl, cause in [
        ([{"permission": "deny", "action": "all", "topic": "#"}], "acl is not an object"),
        ({"pub": LAMP}, "acl.pub must be an array of strings"),
        ({"sub": ["homes/#/lamp"]}, "invalid filter"),
        ({"sub": ["homes/${username}"]}, "plain MQTT filters"),
        ({"sub": ["eq homes/#"]}, "plain MQTT filters"),
        ({"all": [f"homes/{it}" for it in range(129)]}, "at most 256 filters"),
        ({"all": ["x" * 4097]}, "at most 8192 bytes"),
    ]:
        homes.check_rejected("identity-topics", NOT_AUTHORIZED, token(SECRET, acl=acl))
        assert cause in homes.test_token(acl, code=1), cause
    homes.until_diagnosed("app", "the topic list in the token")


def commands_explain_lists(stage: Stage) -> None:
    homes = Homes(stage)
    acl = {"pub": [LAMP, "outside", "$SYS/#"], "sub": ["+/ann/#"]}
    printed = homes.test_token(acl)
    for part in ("listed: $SYS/#", f"{LAMP} (rule 1)", "homes/ann/# except homes/+/key (rule 1); end (rule 1)"):
        assert part in printed, printed
    assert not any(it in printed for it in ("outside", "ignored", "warning")), printed

    same(writable(homes.connect(token(SECRET, acl=acl))), [LAMP])
    same(homes.test_token(acl).replace("connect as", "create").split("topics:")[1], printed.split("topics:")[1])
    assert "depends on the topic list" in homes.node.run("device", "rights", "app")
    assert "depends on the topic list" in homes.node.run("device", "rights", "app", "--publish", LAMP, code=1)
    assert not homes.listing(LAMP).try_publish(LOCK)
    homes.until_diagnosed("app", "depends on the topic list")

    homes.set_rules([{"publish": ["homes/#"]}])
    assert "no rule for this client has {listed}" in homes.test_token(acl)


def an_authenticator_lists_topics(stage: Stage) -> None:
    service = Service(stage)
    homes = Homes(stage, authenticators=[service.authenticator(topics_from=PATHS)])
    login = ["--username", "meter", "--password-file", stage.secret(EXTERNAL)["file"]]
    service.response = 200, ALLOW | {"acl": {"pub": ["homes/${username}"]}}
    homes.check_rejected("identity-topics", NOT_AUTHORIZED, EXTERNAL, "meter")
    assert "plain MQTT filters" in homes.node.run("authenticator", "test", "legacy", *login, code=1)

    service.response = 200, ALLOW | {"acl": {"pub": [LAMP]}}
    printed = homes.node.run("authenticator", "test", "legacy", *login)
    assert f"{LAMP} (rule 1)" in printed and "ignored" not in printed, printed
    service.requests.clear()
    # The second login comes from the cache, and no publish calls the service.
    same([writable(homes.connect(EXTERNAL, "meter")) for _ in range(2)], [[LAMP], [LAMP]])
    same(len(service.requests), 1)


def invalid_settings(stage: Stage) -> None:
    node = MqttFleet(stage).node
    source = {"url": ISSUER, "sharedSecret": {"value": SECRET}}
    backend = {"audience": AUDIENCE, "require": {"a": "b"}, "topicsFrom": PATHS}
    broker = node.json("broker", "create", "lobby")["id"]
    service = {"url": Service(stage).authenticator()["url"], "registry": REGISTRY, "topicsFrom": PATHS}
    for path, settings, expected in [
        ("issuers/a", source | {"mqtt": [backend | {"registry": REGISTRY, "as": "registry"}]}, "topics_from"),
        ("issuers/a", source | {"mqtt": [backend | {"broker": broker}]}, "topics_from"),
        ("authenticators/a", service | {"statusOnly": True}, "topics_from"),
        ("authenticators/a", service | {"topicsFrom": {"publish": [""]}}, "topics_from.publish[0]"),
    ]:
        status, body = node.rest("PUT", f"/rookery/v1/{path}", settings)
        assert status == 400 and expected in body["message"], body
