"""Devices that are created, or get their certificate, as they first connect."""

import json
from concurrent.futures import ThreadPoolExecutor

from certificates import Certificate, authority
from clients import ACCEPTED, NOT_AUTHORIZED, UNAVAILABLE
from fleet_calls import AUTHORITIES, Fleet, with_quotas
from nodes import cluster
from peers import answered, connect_once
from plant import DEVICES, REGISTRY
from rest import (
    ALREADY_EXISTS,
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    NOT_FOUND,
    PERMISSION_DENIED,
    RESOURCE_EXHAUSTED,
    YANDEX,
)
from stage import same, until

UNBLOCK = ("POST", f"{AUTHORITIES}:unblock")


def factory(stage, node=None, **fields):
    fleet, ca = Fleet(stage, node), authority(stage)
    fleet.trust(ca, **{"admit": "any"} | fields)
    return fleet, ca


def refusal_of(fleet, certificate, code=None):
    def listed():
        clients = fleet.api.get("refusedClients").get("clients", [])
        return [it for it in clients if it.get("fingerprint") == certificate.fingerprint]

    return until(lambda: [it for it in listed() if code in (None, it["code"])], lambda: f"{code} in {listed()}")[0]


def check_refused(fleet, certificate, code=None):
    same((certificate, answered(fleet.node, certificate).connack), (certificate, NOT_AUTHORIZED))
    refusal = refusal_of(fleet, certificate, code)
    assert refusal["problem"] and refusal["remedy"], refusal
    return refusal


def check_unknown(fleet, certificate):
    """It fares as a certificate does that nobody has signed."""
    stranger = Certificate(fleet.stage, "stranger")
    same(answered(fleet.node, certificate).connack, answered(fleet.node, stranger).connack)
    same(refusal_of(fleet, certificate)["code"], refusal_of(fleet, stranger)["code"])
    same(fleet.names(search=certificate.name), [])


def created(stage):
    fleet, ca = factory(stage, labels={"batch": "2026"})
    backend = fleet.connect(REGISTRY).subscribe("$lifecycle/+/+", "$devices/+/events")
    certificate = ca.issue("meter-1")
    fleet.connect(certificate).publish(b"hello", topic="$me/device/events")
    [device] = fleet.search(search="meter-1")["devices"]
    same((device["name"], device["labels"], device["online"]), ("meter-1", {"batch": "2026"}, True))
    assert device["id"] != "meter-1"
    backend.until_heard(f"$devices/{device['id']}/events", b"hello")
    until(lambda: len(backend.heard()) == 3, backend.heard)
    events = [topic for topic, _ in backend.heard() if topic.startswith("$lifecycle")]
    same(events, [f"$lifecycle/{device['id']}/{it}" for it in ("created", "connected")])
    [listed] = fleet.certificates(entityId=device["id"])
    same((listed["fingerprint"], listed["onboarded"]), (certificate.fingerprint, True))
    same(len(fleet.api.get(f"{YANDEX}/devices/{device['id']}/certificates")["certificates"]), 1)
    same(fleet.api.get("refusedClients").get("clients", []), [])

    def records():
        found = fleet.api.get("auditRecords", eventType="CreateDevice").get("records", [])
        return [it for it in found if it.get("resourceId") == device["id"]]

    [record] = until(records, "the audit record")
    same((record["subjectName"], record["resourceName"]), ("authority:factory", "meter-1"))
    fleet.connect(certificate, version=5)
    same(fleet.names(search="meter"), ["meter-1"])


def listed(stage):
    fleet, ca = Fleet(stage), authority(stage)
    added = fleet.trust(ca)
    same((added["admit"], added["perMinute"], added["fingerprint"]), ("listed", 6000, ca.fingerprint))
    certificate = ca.issue("meter-1")
    refusal = check_refused(fleet, certificate, "refused-not-listed")
    same((refusal["commonName"], refusal["registryId"]), ("meter-1", REGISTRY))
    assert "Factory CA" in refusal["details"]["issuer"], refusal
    said = fleet.node.run("refused")
    assert "refused-not-listed" in said and "meter-1" in said and refusal["remedy"][:20] in said, said
    same(fleet.names(search="meter"), [])
    device = fleet.create("meter-1")
    fleet.connect(certificate)
    same(fleet.fingerprints(device), [certificate.fingerprint])


def name_taken(stage):
    """By a device with a password, with a certificate, and one whose only certificate was removed."""
    fleet, ca = factory(stage)
    own, removed = Certificate(stage, "own"), Certificate(stage, "removed")
    fleet.create("certified", certificates=[{"certificateData": own.pem}])
    emptied = fleet.create("emptied", certificates=[{"certificateData": removed.pem}])
    fleet.api.call("DELETE", f"{YANDEX}/devices/{emptied}/certificates/{removed.fingerprint}")
    for name in ("pump-1", "certified", "emptied"):
        check_refused(fleet, ca.issue(name), "refused-name-taken")
    same([it["fingerprint"] for it in fleet.certificates()], [own.fingerprint])


def dates_and_names(stage):
    fleet, ca = factory(stage)
    for dates in ({"begins": -10, "ends": -1}, {"begins": 1}):
        check_refused(fleet, ca.issue("meter-1", **dates), "refused-certificate-dates")
    for name in (None, "with space", "a/b", "m" * 51):
        check_refused(fleet, ca.issue(name), "refused-certificate-name")
    same(fleet.names(), list(DEVICES.values()))


def forged_issuer_name(stage):
    fleet, ca = factory(stage)
    check_unknown(fleet, authority(stage, ca.name).issue("meter-1"))
    # Nor does a device become an authority.
    device = ca.issue("valve")
    fleet.connect(device)
    check_unknown(fleet, device.issue("meter-2"))


def kinds_of_certificates(stage):
    fleet, ca = factory(stage)
    # Of the same name, so that the signature alone tells them apart.
    rsa = authority(stage, ca.name, is_rsa=True)
    fleet.trust(rsa, "older", admit="any", unrelated=True, labels={"key": "rsa"})
    certificates = [ca.issue("m-old", version=1), ca.issue("m-rsa", is_rsa=True), rsa.issue("m-under-rsa")]
    for certificate in certificates:
        fleet.connect(certificate)
    same(fleet.names(where="online"), [it.name for it in certificates])
    same(fleet.names(search="key=rsa"), ["m-under-rsa"])


def intermediate(stage):
    fleet, root = factory(stage)
    line = root.issue("Line 1", is_ca=True)
    alone, chained = line.issue("meter-1"), line.issue("meter-2")
    chained.file.write_text(chained.pem + line.pem)
    for certificate in (alone, chained):
        check_unknown(fleet, certificate)
    fleet.trust(line, "line-1", admit="any")
    for certificate in (alone, chained):
        fleet.connect(certificate)
    same(fleet.names(search="meter"), ["meter-1", "meter-2"])


def renewal(stage):
    fleet, ca = factory(stage)
    first, second = ca.issue("meter-1", begins=-9), ca.issue("meter-1", begins=-5)
    fleet.connect(first)
    device = fleet.id_of("meter-1")
    for begins in (-10, -9):
        check_refused(fleet, ca.issue("meter-1", begins=begins), "refused-name-taken")
    fleet.api.call("POST", f"devices/{device}:disable", {})
    check_refused(fleet, second, "refused-device-disabled")
    same(fleet.fingerprints(device), [first.fingerprint])
    fleet.api.call("POST", f"devices/{device}:enable", {})
    old = fleet.connect(first)
    fleet.connect(second)
    same((fleet.id_of("meter-1"), fleet.fingerprints(device)), (device, [second.fingerprint]))
    old.until_ended()
    check_refused(fleet, first)
    check_refused(fleet, ca.issue("meter-1", begins=-7), "refused-name-taken")
    fleet.api.call("DELETE", f"{YANDEX}/devices/{device}/certificates/{second.fingerprint}")
    check_refused(fleet, second, "refused-credential-removed")
    third = ca.issue("meter-1", begins=-1)
    fleet.connect(third)
    same(fleet.fingerprints(device), [third.fingerprint])


def blocked_and_unblocked(stage):
    fleet, ca = factory(stage)
    replaced, removed, new = (ca.issue("meter-1", begins=begins) for begins in (-9, -5, -1))
    for certificate in (replaced, removed):
        fleet.connect(certificate)
    deleted = fleet.id_of("meter-1")
    fleet.api.refused(NOT_FOUND, *UNBLOCK, {"name": "meter-1"})
    fleet.delete(deleted)
    assert "unblock" in check_refused(fleet, new, "refused-blocked")["remedy"]
    fleet.node.run("registry", "unblock", "meter-1", "--registry-name", "plant")
    check_refused(fleet, removed, "refused-credential-removed")
    check_refused(fleet, replaced)
    same(fleet.names(search="meter"), [])
    fleet.connect(new)
    assert fleet.id_of("meter-1") != deleted
    # A device that no authority has made blocks its name, too.
    fleet.delete("d1")
    check_refused(fleet, ca.issue("pump-1"), "refused-blocked")


def a_removed_certificate_does_not_return_elsewhere(stage):
    fleet, ca = factory(stage)
    certificate = ca.issue("meter-1")
    fleet.connect(certificate)
    fleet.delete(fleet.id_of("meter-1"))
    fleet.api.call("DELETE", f"{AUTHORITIES}/factory")
    fleet.node.run("apply", "-f", stage.file("annex.yaml", "registries: [{id: annex}]"))
    fleet.api.call("POST", "registries/annex/authorities", {"name": "factory", "certificate": ca.pem, "admit": "any"})
    check_refused(fleet, certificate, "refused-credential-removed")
    fleet.connect(ca.issue("meter-2"))
    same(fleet.names(registryId="annex"), ["meter-2"])


def rate(stage):
    fleet, ca = factory(stage, perMinute=2)
    known = ca.issue("meter-0")
    fleet.connect(known)
    # However slow the machine is, it tries more than two in a minute.
    certificates = (ca.issue(f"meter-{number}") for number in range(1, 10))
    late = next(it for it in certificates if connect_once(fleet.node, it).connack == UNAVAILABLE)
    refusal_of(fleet, late, "refused-onboarding-limit")
    assert late.name not in fleet.names()
    fleet.connect(known)


def quota(stage):
    fleet, ca = factory(stage, with_quotas(stage, devices_max=len(DEVICES) + 1))
    fleet.connect(ca.issue("meter-1"))
    late = ca.issue("meter-2")
    same(connect_once(fleet.node, late).connack, UNAVAILABLE)
    refusal_of(fleet, late, "refused-onboarding-limit")
    fleet.delete("d1")
    fleet.connect(late)
    same(fleet.names(search="meter"), ["meter-1", "meter-2"])


def two_nodes_at_once(stage):
    """One certificate gets in at both. Of two for one name that begin together, one does."""
    nodes = cluster(stage, long_lease=True)
    fleet, ca = factory(stage, nodes[0])
    with ThreadPoolExecutor(2) as threads:
        for number in range(4):
            twice, rivals = ca.issue(f"twice-{number}"), [ca.issue(f"rival-{number}") for _ in range(2)]
            same([it.connack for it in threads.map(answered, nodes[1:], [twice] * 2)], [ACCEPTED] * 2)
            verdicts = [it.connack for it in threads.map(answered, nodes[1:], rivals)]
            same(sorted(verdicts), [ACCEPTED, NOT_AUTHORIZED])
            for winner in (twice, rivals[verdicts.index(ACCEPTED)]):
                same(fleet.names(search=winner.name), [winner.name])
                same(fleet.fingerprints(fleet.id_of(winner.name)), [winner.fingerprint])


def fleet_file_and_prune(stage):
    fleet, ca = Fleet(stage), authority(stage)
    entry = {"name": "factory", "certificate": {"file": str(ca.file)}, "admit": "any", "labels": {"batch": "7"}}
    fleet.change(authorities=[entry | {"per_minute": 50}], devices=[*fleet.registry["devices"], {"name": "listed"}])
    [found] = fleet.api.get(AUTHORITIES)["authorities"]
    same((found["admit"], found["labels"], found["perMinute"]), ("any", {"batch": "7"}, 50))
    certificates = [ca.issue("listed"), ca.issue("onboarded")]
    for certificate in certificates:
        fleet.connect(certificate)
    fleet.create("stray")
    fleet.change("--prune")
    same(fleet.names(), ["listed", "onboarded", *DEVICES.values()])
    same({it["fingerprint"] for it in fleet.certificates()}, {it.fingerprint for it in certificates})
    [exported] = fleet.node.json("export")["registries"]
    assert "onboarded" in json.dumps(exported["devices"]) and exported["authorities"][0]["name"] == "factory"
    fleet.node.run("apply", "--dry-run", "-f", stage.file("export.yaml", fleet.node.attempt("export").stdout))
    fleet.change(authorities=[])
    same(fleet.api.get(AUTHORITIES).get("authorities", []), [])


def removing_an_authority(stage):
    fleet, ca = factory(stage)
    known = ca.issue("valve")
    fleet.connect(known)
    fleet.api.call("DELETE", f"{AUTHORITIES}/factory")
    fleet.api.refused(NOT_FOUND, "DELETE", f"{AUTHORITIES}/factory")
    check_unknown(fleet, ca.issue("meter-1"))
    fleet.connect(known)


def who_may_add(stage):
    fleet, ca = Fleet(stage), authority(stage)
    body = {"name": "factory", "certificate": ca.pem}
    fleet.registry["authorities"] = [{"name": "factory", "certificate": {"file": str(ca.file)}}]
    for rights in (["--role", "editor"], ["--grant", "default=admin"]):
        token = fleet.node.token(*rights)
        same(fleet.node.rest("POST", f"/rookery/v1/{AUTHORITIES}", body, token)[1]["code"], PERMISSION_DENIED)
        assert fleet.node.attempt("apply", "-f", fleet.fleet(), token=token).returncode != 0
    same(fleet.api.get(AUTHORITIES).get("authorities", []), [])
    fleet.change()
    # A file that leaves the authority as it is needs no more than before.
    fleet.node.run("apply", "-f", fleet.fleet(), token=token)
    viewer = fleet.caller(role="VIEWER")
    same([it["name"] for it in viewer.get(AUTHORITIES)["authorities"]], ["factory"])
    viewer.refused(PERMISSION_DENIED, "DELETE", f"{AUTHORITIES}/factory")
    viewer.refused(PERMISSION_DENIED, *UNBLOCK, {"name": "pump-1"})
    fleet.caller(role="EDITOR").call("DELETE", f"{AUTHORITIES}/factory")


def what_may_be_added(stage):
    fleet, ca = factory(stage)
    other, taken = authority(stage, "Other CA"), (ALREADY_EXISTS, FAILED_PRECONDITION)
    body = {"name": "other", "certificate": other.pem}
    for mistake in ({"certificate": "text"}, {"certificate": ca.issue("leaf").pem}, {"admit": "all"}):
        fleet.api.refused(INVALID_ARGUMENT, "POST", AUTHORITIES, body | mistake)
    fleet.api.refused(taken, "POST", AUTHORITIES, body | {"name": "factory"})
    fleet.node.run("apply", "-f", stage.file("annex.yaml", "registries: [{id: annex}]"))
    fleet.api.refused(taken, "POST", "registries/annex/authorities", body | {"certificate": ca.pem})
    for number in range(9):
        fleet.trust(authority(stage, f"CA {number}"), f"ca-{number}")
    fleet.api.refused(RESOURCE_EXHAUSTED, "POST", AUTHORITIES, body)
    # A registry that is deleted gives its authorities up.
    fleet.api.call("POST", "registries/annex/authorities", body)
    fleet.api.call("DELETE", f"{YANDEX}/registries/annex")
    fleet.api.call("DELETE", f"{AUTHORITIES}/ca-0")
    fleet.api.call("POST", AUTHORITIES, body)


def restart_and_restore(stage):
    fleet, ca = factory(stage)
    replaced, current = ca.issue("renewed", begins=-9), ca.issue("renewed", begins=-5)
    for certificate in (replaced, current, ca.issue("deleted")):
        fleet.connect(certificate)
    fleet.delete(fleet.id_of("deleted"))
    authorities = fleet.api.get(AUTHORITIES)
    for event in (fleet.restart, fleet.restore):
        event()
        same(fleet.api.get(AUTHORITIES), authorities)
        fleet.connect(current)
        check_refused(fleet, replaced, "refused-name-taken")
        check_refused(fleet, ca.issue("deleted", begins=-1), "refused-blocked")
        fleet.connect(ca.issue(f"after-{event.__name__}"))
    fleet.connect(ca.issue("renewed", begins=-1))
    fleet.change("--prune")
    same(fleet.names(), ["after-restart", "after-restore", *DEVICES.values(), "renewed"])
