"""What an owner's app learns about its devices, and what operators are told about such an app."""

import hashlib
import json

from fleet_calls import with_quotas
from nodes import cluster
from peers import connect_once
from plant import REGISTRY
from stage import same, until

from cases.applications import OWNERS, READER, SERVICE, USER, Homes, texts
from cases.status import until_affected

PRESENCE_FIELDS = {"device_name", "online", "silent", "via_gateway"}
MONITOR = {"devices": SERVICE, "subscribe": ["$monitoring/#"]}
SETTINGS = {"devices": USER, "subscribe": ["$devices/[owner={name}]/config/app"]}


def until_shown(client, device, *keys, **expected):
    """Waits until the latest monitoring message about the device has these keys and values."""

    def is_shown():
        client.poll()
        latest = json.loads(dict(client.received).get(f"$monitoring/{device}/json", "{}"))
        return expected.items() <= latest.items() and set(keys) <= latest.keys()

    until(is_shown, lambda: f"{keys} and {expected} of {device} in {client.received}")


def presence_fields(client):
    return {frozenset(PRESENCE_FIELDS & json.loads(text).keys()) for text in texts(client.received)}


def presence_on_three_nodes(stage):
    """Monitoring messages had only times, which were misleading after a takeover or the loss of a node."""
    nodes = cluster(stage, long_lease=True)
    homes = Homes(stage, nodes[0], rules=[OWNERS, MONITOR])
    alice, backend, worker = homes.open("alice"), homes.open(REGISTRY), homes.open("grafana", node=nodes[1])
    assert all(alice.try_subscribe("$monitoring/#") + backend.try_subscribe("$monitoring/#"))
    assert all(worker.try_subscribe("$share/workers/$monitoring/+/json"))
    until_shown(alice, "d1", device_name="pump-1", online=False, silent=False)

    homes.open("d1", "lamp")
    assert homes.open("d1", "lamp", nodes[2]).try_publish("$me/device/events")
    until_shown(backend, "d1", "last_pub_activity_time")
    for app in (alice, worker):
        until_shown(app, "d1", "last_pub_activity_time", "last_disconnect_time", online=True)

    homes.sell("d3", "alice")
    new = homes.create("new", labels={"owner": "alice"})
    for device in ("d3", new):
        until_shown(alice, device, online=False)

    nodes[2].process.kill()
    nodes[2].stop()
    nodes[2].up()
    for app in (alice, worker):
        until_shown(app, "d1", online=False)
        same(presence_fields(app), {frozenset(PRESENCE_FIELDS)})
    same({topic.split("/")[1] for topic, _ in alice.received}, {"d1", "d3", new})
    same(presence_fields(backend), {frozenset()})


def pending_settings_need_a_rule(stage):
    """No rule could let a second phone see what the first had set."""
    homes = Homes(stage)
    for topic in ("d1/config/app", "d1/config/wifi", "d2/config/app"):
        homes.publish(f"$devices/{topic}", topic.encode())
    homes.report(b"end")
    for rules, configs in (([OWNERS], []), ([OWNERS, SETTINGS], ["d1/config/app"])):
        homes.set_rules(*rules)
        phone = homes.open("alice")
        same(phone.try_subscribe("$devices/#", "$devices/+/config/#"), [True, bool(configs)])
        same(texts(phone.take_through("end")), [*configs, "end"])


def why_gives_the_reason_for_a_denial(stage):
    """`why` advised a rule that gave a seller the buyer's lamp, and `$me` topics, which applications lack."""
    homes = Homes(stage, rules=[OWNERS, READER, {"publish": ["dt/{id}/#", "{except}dt/+/key"]}])

    def check(login, reason):
        def status(**query):
            return homes.api.get(f"devices/{login}/status", **query)

        until(lambda: reason in status().get("advice", ""), lambda: f"{reason} in {status()}")
        for found in (status(), status(language="ru")):
            assert not found.get("missingRule") and "$me" not in found["advice"], found

    for login, action, topic, reason in (
        ("alice", "publish", "$devices/d2/commands/app", "lacks the label owner=alice"),
        ("alice", "publish", "$devices/d1/commands/reset", "No topic rule grants"),
        ("d1", "publish", "dt/d1/key", "excepts dt/+/key"),
        ("grafana", "subscribe", "$devices/d1/events/audio", "excepts $devices/+/events/audio/#"),
        ("bob", "subscribe", "$share/g/$devices/+/state", "cannot join shared subscriptions"),
        ("bob", "subscribe", "$devices/d1/state", "lacks the label owner=bob"),
    ):
        assert getattr(homes.open(login), f"try_{action}")(topic) in (False, [False])
        check(login, reason)
    homes.sell("d1", "bob")
    check("bob", "now allowed")


def a_customer_raises_no_warning(stage):
    """A user's rejected subscription, or one browser tab too many, failed `status --strict`."""
    homes = Homes(stage, with_quotas(stage, sessions_per_device_max=1))
    same(homes.open("alice", "first").try_subscribe("$devices/d2/state"), [False])
    assert homes.open("alice", "second").connack != 0
    until(lambda: "sessions_per_device_max" in homes.node.run("refused"), "the second tab is listed")
    homes.node.run("status", "--warnings", "--strict")

    same(homes.open("grafana").try_subscribe("$devices/d2/state"), [False])
    same([connect_once(homes.node, "d1", is_kept=True).connack == 0 for _ in range(2)], [True, False])
    until_affected(homes, "subscription_rejected", "grafana")
    until_affected(homes, "limit_reached", "d1")


def search_by_subject(stage):
    """A search for a provider's subject did not find the user whose name was derived from it."""
    homes = Homes(stage)
    starts = {"auth0|Ab7": "auth0_Ab7", "s" * 55: "s" * 16, "QWI=": "QWI_", "cn=A B,o=c": "cn_A_B_o_c"}
    names = {it: f"{start}--{hashlib.sha256(it.encode()).hexdigest()[:32]}" for it, start in starts.items()}
    homes.change(devices=[*homes.registry["devices"], *({"name": it} | USER for it in names.values())])
    for subject, name in names.items():
        same(homes.names(search=f'"{subject}"' if " " in subject else subject), [name])
    homes.sell("d1", names["auth0|Ab7"])
    same(homes.names(search="pump owner=auth0|Ab7"), ["pump-1"])
    same(homes.names(search="auth0|ab7"), [])
