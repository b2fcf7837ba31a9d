"""Users and services, label conditions, exceptions and client IDs. `random_permissions` compares the rules at large."""

import json
import os
from concurrent.futures import ThreadPoolExecutor, wait

from certificates import Certificate
from fleet_calls import Fleet, with_quotas
from nodes import Node, cluster, until_whole
from plant import OUTPUTS, REGISTRY
from raw_client import RawClient
from receiver import Receiver
from rest import (
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    PERMISSION_DENIED,
    RESOURCE_EXHAUSTED,
    YANDEX,
    encoded,
)
from stage import same, until

from cases.onboarding import check_refused, factory

RULES = f"registries/{REGISTRY}/rules"
USER, SERVICE = {"type": "user"}, {"type": "service"}
OWNERS = {
    "devices": USER,
    "subscribe": ["$devices/[owner={name}]/#", "$lifecycle/[owner={name}]/+", "$monitoring/[owner={name}]/json"],
    "publish": ["$devices/[owner={name}]/commands/app", "$devices/[owner={name}]/config/app"],
}
READER = {"devices": SERVICE, "subscribe": ["$devices/+/events/#", "{except}$devices/+/events/audio/#"]}


class Homes(Fleet):
    """The users `alice` and `bob` own `d1` and `d2`. `grafana` is a service."""

    def __init__(self, stage, node=None, rules=(OWNERS, READER), **settings):
        super().__init__(stage, node)
        for device, owner in zip(self.registry["devices"], ("alice", "bob")):
            device["labels"] = {"owner": owner}
        for name, kind in (("alice", USER), ("bob", USER), ("grafana", SERVICE)):
            self.registry["devices"].append({"id": name, "name": name, "passwords": self.registry["passwords"]} | kind)
        self.change(rules=list(rules), kept_labels=[], **settings)

    def open(self, login, client_id="", node=None, **options):
        client = RawClient.recording((node or self.node).ports["mqtt"], login, client_id, **options)
        self.stage.enter_context(client.socket)
        return client

    def sell(self, device, owner):
        self.node.run("device", "add-labels", device, "--labels", f"owner={owner}")

    def set_rules(self, *rules, code=None):
        body = {"rules": rules, "revision": self.api.get(RULES).get("revision", 0)}
        return self.api.refused(code, "PUT", RULES, body) if code else self.api.call("PUT", RULES, body)


def texts(messages):
    return [text for _, text in messages]


def nothing_without_a_rule(stage):
    homes = Homes(stage, rules=[])
    built_in = [f"$devices/{it}/{rest}" for it in ("alice", "d1") for rest in ("commands", "config", "events", "state")]
    built_in += [f"$registries/{REGISTRY}/{it}" for it in ("commands", "config", "events", "state")]
    built_in += ["$me/device/events", "$me/device/commands", "$me/registry/commands", "$monitoring/d1/json"]
    everything = {"publish": ["#"], "subscribe": ["#"]}
    for rules in ([], [everything], [everything | {"devices": USER}]):
        homes.set_rules(*rules)
        alice = homes.open("alice")
        same(set(alice.try_subscribe(*built_in, "$devices/#", "$lifecycle/#", "$monitoring/#")), {False})
        same(set(alice.publish_all([(it, "x") for it in built_in])), {False})
        same(alice.try_publish("custom"), "devices" in str(rules))
    assert alice.try_subscribe("#") == [True] and homes.open("d1").try_publish("$devices/d1/events")
    assert all(homes.open(REGISTRY).publish_all([(f"$registries/{REGISTRY}/commands", "all"), ("custom", "end")]))
    same(texts(alice.take_through("end")), ["end"])


def an_application_is_no_target(stage):
    homes = Homes(stage, rules=[{"devices": SERVICE, "publish": ["$devices/#"]}], private_monitoring=False)
    other = {"name": "other", "devices": [{"id": "foreign", "name": "foreign"}]}
    homes.node.run("apply", "-f", stage.file("other.yaml", json.dumps({"registries": [other]})))
    grafana, backend = homes.open("grafana"), homes.open(REGISTRY)
    for client in (grafana, backend):
        targets = ["d1", "foreign", "alice", "absent"]
        same(client.publish_all([(f"$devices/{it}/commands", "x") for it in targets]), [True, False, False, False])
    same(homes.commands("foreign"), [])
    same(homes.open("d1").try_subscribe("$monitoring/d2/json", "$monitoring/alice/json"), [True, False])
    assert not backend.try_publish("custom"), "patterns for built-in topics do not turn on custom topics"

    homes.api.refused(FAILED_PRECONDITION, "POST", "devices/alice/commands", {"payload": encoded(b"x")})
    homes.api.refused(FAILED_PRECONDITION, "PATCH", "devices/alice/twin", {"config": {"a": 1}})
    aliases = {"updateMask": "topicAliases", "topicAliases": {"e": "$devices/{id}/events"}}
    homes.api.refused(FAILED_PRECONDITION, "PATCH", f"{YANDEX}/devices/alice", aliases)
    same(homes.names(where='device.type == "user"'), ["alice", "bob"])
    until(lambda: homes.node.metric("applications_online") == 1, "grafana is counted")
    same([homes.node.metric(it) for it in ("devices", "devices_online", "applications")], [5, 1, 3])
    sent = homes.node.run(
        "command", "send", "--registry-name", "plant", "--where", "true", "--message", "all", "--dry-run"
    )
    assert "pending: 4" in sent, sent


def forbidden_and_absent_devices_look_alike(stage):
    alice = Homes(stage).open("alice")
    for attempt in (
        lambda it: alice.try_subscribe(f"$devices/{it}/state")[0],
        lambda it: alice.try_subscribe(f"$devices/{it}/state/#")[0],
        lambda it: alice.try_subscribe(f"$lifecycle/{it}/+")[0],
        lambda it: alice.try_subscribe(f"$monitoring/{it}/json")[0],
        lambda it: alice.try_publish(f"$devices/{it}/commands/app"),
    ):
        assert attempt("d1")
        answers = []
        for target in ("d2", "d9"):
            assert not attempt(target)
            answers.append(alice.last_answers[0].replace(target.encode(), b"ID"))
        same(*answers)


def a_sale_on_three_nodes(stage):
    nodes = cluster(stage, long_lease=True)
    homes = Homes(stage, nodes[0], private_monitoring=False)
    lamps = {it: homes.open(it) for it in ("d1", "d2")}
    apps = {it: homes.open(it, node=nodes[1]) for it in ("alice", "bob")}
    for app in apps.values():
        same(app.try_subscribe("$devices/+/state", "$devices/+/events", "$lifecycle/+/updated"), [True] * 3)
    away = homes.open("alice", "tablet", nodes[2], is_kept=True)
    away.subscribe("$devices/+/events")
    away.leave()
    assert lamps["d1"].try_publish("$devices/d1/state", "on")
    assert lamps["d1"].try_publish("$devices/d1/events", "before")
    same(sorted(texts(apps["alice"].take_through("on", "before"))), ["before", "on"])
    assert apps["alice"].try_publish("$devices/d1/commands/app")

    homes.sell("d1", "bob")
    homes.sell("d2", "alice")
    for owner, device in (("bob", "d1"), ("alice", "d2")):
        while not apps[owner].received:
            apps[owner].step()
        same(apps[owner].received.pop()[0], f"$lifecycle/{device}/updated")
    same([app.try_publish("$devices/d1/commands/app") for app in apps.values()], [False, True])
    assert lamps["d1"].try_publish("$devices/d1/events", "after")
    assert lamps["d2"].try_publish("$devices/d2/events", "end")
    same(texts(apps["bob"].take_through("after")), ["after"])
    same([it for it in apps["alice"].take_through("end") if "d1" in it[0]], [])
    same(texts(homes.open("alice", "tablet", nodes[2], is_kept=True, resumes=True).take_through("end")), ["end"])
    apps["bob"].subscribe("$devices/+/state")
    same(apps["bob"].take_through("on"), [("$devices/d1/state", "on")])

    # The API must not respond while a lagging node still enforces the old permissions.
    for change in (
        lambda: homes.sell("d1", "alice"),
        lambda: homes.node.run("registry", "update", "plant", "--private-monitoring"),
    ):
        leader = until_whole(nodes)["leader"]
        with ThreadPoolExecutor() as threads:
            with next(it for it in nodes[1:] if it.name != leader).paused():
                call = threads.submit(change)
                assert not wait([call], timeout=1).done
            call.result()


def events_about_devices_reach_their_owner(stage):
    homes = Homes(stage, rules=[OWNERS, {"devices": SERVICE, "subscribe": ["$lifecycle/#"]}])
    alice, grafana = homes.open("alice"), homes.open("grafana")

    def next_on(client, topic):
        while topic not in dict(client.received):
            client.step()
        return json.loads(dict(client.received)[topic])

    same(alice.try_subscribe("$monitoring/+/json", "$lifecycle/#") + grafana.try_subscribe("$lifecycle/#"), [True] * 3)
    for login in ("d2", "bob", "d1"):
        homes.open(login)
    next_on(alice, "$monitoring/d1/json")
    assert "device_type" not in next_on(alice, "$lifecycle/d1/connected")
    same(next_on(grafana, "$lifecycle/bob/connected")["device_type"], "user")
    homes.delete("d1")
    next_on(grafana, "$lifecycle/d1/deleted")
    homes.sell("d3", "alice")
    next_on(alice, "$lifecycle/d3/updated")
    assert "$lifecycle/d1/deleted" not in dict(alice.received)
    same({topic.split("/")[1] for topic, _ in alice.received}, {"d1", "d3"})


def permissions_apply_before_the_limit_of_stored_messages(stage):
    homes = Homes(stage, Node(stage, settings={"ROOKERY_LIMITS__STORED_MESSAGES_PER_SUBSCRIBE_MAX": "2"}).up())
    for device in ("pump", "pump-1"):
        homes.registry["devices"].append({"id": device, "name": f"new-{device}", "labels": {"owner": "bob"}})
    homes.registry["devices"][1]["labels"] = {}
    homes.change()
    for device in ("d1", "d2", "d3", "d4", "pump", "pump-1"):
        homes.publish(f"$devices/{device}/state", device.encode(), device)
    for is_kept in (False, True):
        bob = homes.open("bob", "phone", is_kept=is_kept)
        bob.subscribe("$devices/+/state")
        same(sorted(texts(bob.take_through("pump", "pump-1"))), ["pump", "pump-1"])


def limits_of_users_and_services(stage):
    homes = Homes(stage, with_quotas(stage, sessions_per_device_max=2))
    phones = [homes.open("alice", f"phone-{it}") for it in range(3)]
    same([it.connack == 0 for it in phones], [True, True, False])
    same([homes.open("alice", "phone-1").connack, homes.open("bob").connack], [0, 0])
    workers = [homes.open("grafana", f"worker-{it}", is_kept=True) for it in range(3)]
    same([it.connack for it in workers], [0] * 3)
    same([it.try_subscribe("$share/g/$devices/+/events")[0] for it in (phones[0], workers[0])], [False, True])


def what_an_application_publishes(stage):
    rules = [OWNERS, {"devices": USER, "publish": ["notes"]}]
    homes = Homes(stage, with_quotas(stage, commands_per_device_max=1), rules=rules, mailbox="1h")
    homes.apply(out=Receiver(stage, lambda _: 400).output(topics=["notes"]))
    alice = homes.open("alice")
    for topic in ("$devices/d1/commands/app", "$devices/d1/config/app", "notes"):
        assert alice.try_publish(topic, "{}"), topic
    # The command and the config belong to the device: they use its quota, and stay after a sale.
    homes.sell("d1", "bob")
    homes.api.refused(RESOURCE_EXHAUSTED, "POST", "devices/d1/commands", {"payload": encoded(b"x")})
    same([(it["payload"], it["done"]) for it in homes.commands()], [(b"{}", False)])
    same([it["topic"] for it in homes.api.get("messages", spaceId=REGISTRY)["messages"]], ["$devices/d1/config/app"])
    homes.until_status(dead=1)
    (letter,) = homes.api.get(f"{OUTPUTS}/out/deadLetters")["deadLetters"]
    same(letter["message"]["publisherId"], "alice")


def last_wills_and_retained_messages_with_client_ids(stage):
    homes = Homes(stage, rules=[OWNERS, {"publish": ["dt/{client_id}/#"]}])
    backend = homes.open(REGISTRY)
    backend.subscribe("dt/#")
    first, second = (homes.open("d1", it, will=(f"dt/{it}/will", f"will of {it}")) for it in ("esp-1", "esp-2"))
    same([it.try_publish("dt/esp-1/t", "kept", retain=True) for it in (first, second)], [True, False])
    first.socket.close()
    same(texts(backend.take_through("will of esp-1")), ["kept", "will of esp-1"])
    homes.restart()
    backend = homes.open(REGISTRY)
    backend.subscribe("dt/+/t")
    backend.take_through("kept")

    lamp = homes.open("d1")
    lamp.subscribe("$devices/d1/commands/#")
    alice = homes.open("alice", will=("$devices/d1/commands/app", "former owner"))
    homes.sell("d1", "bob")
    bob = homes.open("bob", will=("$devices/d1/commands/app", "new owner"))
    alice.socket.close()
    until(lambda: "alice" not in homes.names(where="online"), "alice is offline")
    bob.socket.close()
    same(texts(lamp.take_through("new owner")), ["new owner"])


def nobody_takes_the_place_of_a_service(stage):
    fleet, ca = factory(stage)
    fleet.node.run("device", "create", "grafana", "--registry-name", "plant", "--type", "service")
    check_refused(fleet, Certificate(stage, "grafana", ca), "refused-name-taken")
    fleet.change(rules=[{"devices": SERVICE, "publish": ["$devices/+/commands"]}])
    message = {"topic": "$devices/d1/commands", "payload": encoded(b"x")}
    service = fleet.id_of("grafana")
    calls = [
        ("POST", "messages:publish", {"entityId": service, "message": message}),
        ("POST", f"{YANDEX}/devices/{service}/publish", {"topic": message["topic"], "data": message["payload"]}),
    ]
    for call in calls:
        fleet.caller(name=f"t{next(stage.numbers)}", role="DEVICE_WRITER").refused(PERMISSION_DENIED, *call)
        fleet.caller(name=f"t{next(stage.numbers)}", role="REGISTRY_WRITER").call(*call)


def invalid_rules_and_warnings(stage):
    homes = Homes(stage)
    for rule in (
        {"subscribe": ["$devices/+/events"]},
        {"subscribe": ["{except}a"]},
        {"subscribe": ["#", "{except}{client_id}"]},
        {"devices": {"type": "robot"}, "subscribe": ["a"]},
        {"devices": USER, "publish": ["$devices/+/events"]},
        {"devices": USER, "subscribe": ["$devices/{client_id}/events"]},
        {"devices": USER, "subscribe": ["$devices/#", "{except}$devices/[a=b]/#"]},
        {"devices": USER, "subscribe": [f"$devices/[key{it}=a]/#" for it in range(9)]},
    ):
        homes.set_rules(rule, code=INVALID_ARGUMENT)
    for rule, warning in (
        ({"publish": ["{client_id}"]}, "any client ID"),
        ({"publish": ["a", "{except}b"]}, "overlaps no pattern"),
        ({"publish": ["a/[b=c]"]}, "literal text"),
        ({"devices": {"name": "alice"}, "publish": ["a"]}, "type"),
    ):
        assert warning in str(homes.set_rules(rule)["warnings"]), rule


def explanations(stage):
    legacy = {"publish": ["dt/{client_id}/#"]}
    homes = Homes(stage, rules=[OWNERS, READER, legacy])
    for code, question, expected in (
        (0, "alice --subscribe $devices/d1/state", "rule 1"),
        (1, "alice --subscribe $devices/d2/state", "owner=alice"),
        (1, "alice --subscribe $devices/d9/state", "d9"),
        (1, "grafana --subscribe $devices/d1/events/audio", "$devices/+/events/audio/#"),
        (0, "grafana", "$devices/+/events/audio/#"),
        (1, "d1 --publish dt/esp/t", "client"),
        (0, "d1 --publish dt/esp/t --client-id esp", "rule 3"),
    ):
        printed = homes.node.run("device", "rights", *question.split(), code=code)
        assert expected in printed, f"{question}: {printed}"


def fleet_files_exports_and_backups(stage):
    homes = Homes(stage)
    homes.sell("d1", "bob")
    del homes.registry["kept_labels"]
    for options, code in ((["--dry-run"], 3), ([], 1)):
        printed = homes.node.run("apply", "-f", homes.fleet(), *options, code=code)
        assert "owner" in printed and "warning" in printed.lower(), printed
    # An outdated file restored a removed owner.
    homes.node.run("device", "remove-labels", "d1", "--labels", "owner")
    assert "changed outside" in homes.node.run("apply", "-f", homes.fleet(), code=1)
    same(homes.open("alice").try_subscribe("$devices/d1/state"), [False])
    homes.change("--overwrite", kept_labels=[])
    # A user who had signed up under the name of a future device got its labels.
    homes.registry["devices"].append({"name": "mallory", "type": "user"})
    homes.change()
    homes.registry["devices"][-1] = {"name": "mallory", "labels": {"owner": "alice"}}
    assert "is a user" in homes.node.run("apply", "-f", homes.fleet(), code=1)
    homes.registry["devices"].pop()
    exported = homes.node.run("export")
    assert "type: service" in exported and "{except}" in exported, exported
    homes.registry["devices"][-1]["type"] = "user"
    assert "type" in homes.node.run("apply", "-f", homes.fleet(), code=1)
    del homes.registry["devices"][-1]["type"]
    homes.change()
    homes.restore()
    same(homes.node.run("export"), exported)
    same(homes.open("alice").try_subscribe("$devices/d1/state", "$devices/d2/state"), [True, False])


def no_change_in_an_older_format(stage):
    """An old server would ignore the type, and create a device."""
    current = stage.program
    stage.program = os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"]
    fleet = Fleet(stage, Node(stage, settings={"ROOKERY_CLUSTER__HOLD_FORMAT": "10"}).up())
    node, before = fleet.node, fleet.names()
    stage.program = current
    create = ("device", "create", "app", "--registry-name", "plant", "--type", "user")
    for change in (create, ("apply", "-f", fleet.fleet())):
        assert "need data format 11" in node.run(*change, code=1)
    same(fleet.names(), before)
    for exempt in (("device", "list"), ("node", "snapshot"), ("backup", "create", "old.backup")):
        node.run(*exempt)
    del node.environment["ROOKERY_CLUSTER__HOLD_FORMAT"]
    fleet.restart()
    node.run(*create)


def the_previous_cli_keeps_restrictions(stage):
    homes = Homes(stage, rules=[OWNERS, READER, {"publish": ["dt/{client_id}/#", "{except}dt/+/secret"]}])
    before = homes.api.get(RULES)["rules"]
    homes.previous_cli("registry", "rule", "add", "plant", "--publish", "more/#")
    same(homes.api.get(RULES)["rules"][:3], before)
    homes.previous_cli("registry", "rule", "remove", "4", "--registry-name", "plant")
    same(homes.api.get(RULES)["rules"], before)
    homes.node.run("apply", "-f", stage.file("exported.yaml", homes.previous_cli("export")))
    same(homes.api.get(RULES)["rules"], before)
    same(homes.names(where='device.type != "device"'), ["alice", "bob", "grafana"])
