"""Looking after certificates and tokens, and keeping a device out for a while."""

from certificates import authority, day
from clients import BANNED, NOT_AUTHORIZED
from fleet_calls import Fleet
from peers import answered
from plant import REGISTRY
from rest import NOT_FOUND, OK, UNAUTHENTICATED, YANDEX, Api, moment, now
from stage import same, until

from cases.commands import DAY_S, standing


def add(fleet, entity, certificate):
    fleet.api.call("POST", f"{YANDEX}/{entity}/certificates", {"certificateData": certificate.pem})
    return certificate


def details_and_last_use(stage):
    fleet, ca = Fleet(stage), authority(stage)
    used, unused = (add(fleet, "devices/d1", ca.issue("pump-1", begins=-3, ends=ends)) for ends in (40, 50))
    first, _ = fleet.certificates()
    owner = [first[it] for it in ("fingerprint", "entityId", "entityName", "entityType", "spaceId")]
    same(owner, [used.fingerprint, "d1", "pump-1", "device", REGISTRY])
    details = first["details"]
    same((details["subject"], details["issuer"]), ("O=Example, CN=pump-1", "O=Example, CN=Factory CA"))
    same((moment(details["beginsTime"]), moment(details["endsTime"])), (day(-3), day(40)))
    assert not first.get("lastUsedTime") and not first.get("onboarded"), first

    def uses():
        return {it["fingerprint"]: it.get("lastUsedTime") for it in fleet.certificates()}

    before = now().replace(microsecond=0)
    fleet.connect(used)
    assert before <= moment(until(lambda: uses()[used.fingerprint], "the use")) <= now(), uses()
    known = uses()
    same(known[unused.fingerprint], None)
    fleet.restart()
    same(uses(), known)


def which_end_soon(stage):
    fleet, ca = Fleet(stage), authority(stage)
    owners = {"devices/d1": 300, f"registries/{REGISTRY}": 20, "devices/d2": -1, "devices/d3": 5, "devices/d4": 31}
    made = {ends: add(fleet, owner, ca.issue("any", ends=ends)) for owner, ends in owners.items()}

    def ends(**query):
        pages = fleet.api.pages("certificates", "certificates", pageSize=2, **query)
        return [(moment(it["details"]["endsTime"]) - day(0)).days for page in pages for it in page]

    same(ends(), [-1, 5, 20, 31, 300])
    same(ends(endsWithinS=30 * DAY_S), [-1, 5, 20])
    same(ends(endsWithinS=0), [-1])
    same((ends(entityId=REGISTRY), ends(spaceId=REGISTRY)), ([20], ends()))
    same(int(fleet.api.get("certificates", endsWithinS=30 * DAY_S, pageSize=1)["total"]), 3)
    # The end is shown even where it is not enforced.
    fleet.change(reject_expired_certificates=False)
    fleet.connect(made[-1])


def disable_and_enable(stage):
    fleet = Fleet(stage)
    certificate = add(fleet, "devices/d1", authority(stage).issue("pump-1"))
    kept = {"is_kept": True, "client_id": "pump"}
    connections, bystander = [fleet.listener(**kept), fleet.connect(certificate)], fleet.connect("d2")
    for _ in range(2):
        same(fleet.api.call("POST", "devices/d1:disable", {})["disabled"], True)
    for connection in connections:
        connection.until_ended()
    bystander.publish(b"still here")
    for version, login, code in ((3, "d1", NOT_AUTHORIZED), (5, certificate, BANNED)):
        same(answered(fleet.node, login, version=version).connack, code)
    until(lambda: "refused-device-disabled" in fleet.api.text("GET", "refusedClients"), "the refusal is listed")
    same(fleet.api.get("devices/d1/status")["reason"], "DEVICE_DISABLED")
    same([it["id"] for it in fleet.search()["devices"] if it.get("disabled")], ["d1"])
    command = fleet.send(b"later")
    fleet.restart()
    same(answered(fleet.node, "d1").connack, NOT_AUTHORIZED)
    same(standing(fleet.command(command)), ("waiting", False, 0))
    assert not fleet.api.call("POST", "devices/d1:enable", {}).get("disabled")
    device = fleet.connect(**kept)
    assert device.is_resumed
    device.until_got(b"later")
    fleet.connect(certificate)
    fleet.api.refused(NOT_FOUND, "POST", "devices/nobody:disable", {})


def disabled_in_a_fleet_file(stage):
    fleet = Fleet(stage)
    device, entry = fleet.connect(), fleet.registry["devices"][0]
    entry["disabled"] = True
    fleet.change()
    device.until_ended()
    exported = fleet.node.json("export")["registries"][0]["devices"]
    same([it["id"] for it in exported if it.get("disabled")], ["d1"])
    # What the file does not mention stays.
    del entry["disabled"]
    fleet.change()
    same(answered(fleet.node, "d1").connack, NOT_AUTHORIZED)
    entry["disabled"] = False
    fleet.change()
    fleet.connect()


def tokens(stage):
    fleet = Fleet(stage)

    def listed():
        return {it.get("name"): it for it in fleet.api.get("tokens")["tokens"]}

    secrets = {
        name: fleet.api.call("POST", "tokens", {"name": name, "role": "ADMIN", "expiresInS": seconds})["secret"]
        for name, seconds in (("short", 1), ("long", 90 * DAY_S), ("idle", 90 * DAY_S))
    }
    long, short = Api(fleet.node, secrets["long"]), Api(fleet.node, secrets["short"])
    same(
        round((moment(listed()["long"]["expiresAt"]) - moment(listed()["long"]["createdAt"])).total_seconds() / DAY_S),
        90,
    )
    long.get("devices")
    assert moment(until(lambda: listed()["long"].get("lastUsedAt"), "the use")) <= now()
    until(lambda: short.attempt("GET", "devices")[0] == UNAUTHENTICATED, "the token ends")
    [endless] = [it for it in listed().values() if not it.get("expiresAt")]
    assert long.attempt("DELETE", f"tokens/{endless['id']}")[0] != OK, "the last administrator without an end is gone"
    fleet.restart()
    short.refused(UNAUTHENTICATED, "GET", "devices")
    same([bool(listed()[name].get("lastUsedAt")) for name in ("long", "idle")], [True, False])
    fleet.api.call("DELETE", f"tokens/{listed()['short']['id']}")
    assert "short" not in listed()
