"""The registry key `mailbox`, which makes commands of what existing back ends publish."""

from clients import properties
from fleet_calls import COMMANDS, Fleet, with_quotas
from plant import REGISTRY
from rest import INVALID_ARGUMENT, RESOURCE_EXHAUSTED, YANDEX, encoded
from stage import same

from cases.commands import DAY_S, KIB, lifetime_s, standing

SETTINGS = f"spaces/{REGISTRY}/settings"
QUOTA_EXCEEDED = 0x97


def by_mqtt_and_api(stage):
    fleet = Fleet(stage)
    fleet.change(mailbox="24h")
    same(fleet.api.get(SETTINGS)["mailboxS"], DAY_S)
    old, new = fleet.connect(REGISTRY), fleet.connect(REGISTRY, version=5)
    old.publish(b"plain", topic=COMMANDS)
    new.publish(b"short", topic=f"{COMMANDS}/a/b", properties=properties(MessageExpiryInterval=600))
    new.publish(b"long", topic=COMMANDS, properties=properties(MessageExpiryInterval=2 * DAY_S))
    fleet.publish(COMMANDS, b"api", expiresInS=900)
    fleet.api.call("POST", f"{YANDEX}/registries/{REGISTRY}/publish", {"topic": COMMANDS, "data": encoded(b"yandex")})
    expected = {b"plain": DAY_S, b"short": 600, b"long": DAY_S, b"api": 900, b"yandex": DAY_S}
    commands = fleet.commands()[::-1]
    same([(it["payload"], round(lifetime_s(it), -1)) for it in commands], list(expected.items()))
    same({standing(it) for it in commands}, {("waiting", False, 0)})
    device = fleet.listener()
    device.until_got(*expected)
    same(device.message(b"short").topic, f"{COMMANDS}/a/b")
    # A device that is online gets it once, too.
    old.publish(b"online", b"marker", topic=COMMANDS)
    device.until_got(*expected, b"online", b"marker")
    fleet.until_command(fleet.commands()[0], payload=b"marker", status="delivered")


def what_passes_as_before(stage):
    """All without the key; with it, QoS 0 and 2. The key applies at once to clients that are connected."""
    fleet = Fleet(stage)
    backend = fleet.connect(REGISTRY)
    backend.publish(b"lost", topic=COMMANDS)
    device = fleet.listener()
    fleet.api.call("PATCH", SETTINGS, {"mailboxS": 3600})
    for qos in (0, 2):
        backend.paho.publish(COMMANDS, b"%d" % qos, qos)
    device.until_got(b"0", b"2")
    backend.publish(b"kept", topic=COMMANDS)
    device.message(b"kept")
    fleet.api.call("PATCH", SETTINGS, {"mailboxS": 0})
    backend.publish(b"after", topic=COMMANDS)
    device.until_got(b"0", b"2", b"kept", b"after")
    same([it["payload"] for it in fleet.commands()], [b"kept"])
    fleet.api.refused(INVALID_ARGUMENT, "PATCH", SETTINGS, {"mailboxS": 30 * DAY_S + 1})


def full(stage):
    fleet = Fleet(stage, with_quotas(stage, commands_per_device_max=2))
    fleet.change(mailbox="1h")
    backend = fleet.connect(REGISTRY, version=5)
    assert backend.verdict_on(b"x" * (64 * KIB + 1), COMMANDS) not in (0, 0x10)
    backend = fleet.connect(REGISTRY, version=5)
    backend.publish(b"1", b"2", topic=COMMANDS)
    same(backend.verdict_on(b"3", COMMANDS), QUOTA_EXCEEDED)
    same(fleet.connect(REGISTRY).verdict_on(b"4", COMMANDS), None)
    message = {"topic": COMMANDS, "payload": encoded(b"5"), "qos": 1}
    fleet.api.refused(RESOURCE_EXHAUSTED, "POST", "messages:publish", {"entityId": REGISTRY, "message": message})
    device = fleet.listener()
    fleet.until_command(fleet.commands()[0], done=True)
    backend.publish(b"6", topic=COMMANDS)
    device.until_got(b"1", b"2", b"6")
