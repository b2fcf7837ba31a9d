"""Certificates that were registered manually or imported: renewal by their CA, and chains in any order."""

import itertools

from certificates import authority
from cryptography import x509
from cryptography.x509.oid import NameOID
from fleet_calls import AUTHORITIES, Fleet
from plant import REGISTRY
from rest import INVALID_ARGUMENT, YANDEX
from stage import same

from cases.onboarding import check_refused, factory

TAKEN = "refused-name-taken"


def register(fleet, name, certificate):
    return fleet.create(name, certificates=[{"certificateData": certificate.pem}])


def renews(fleet):
    [found] = fleet.api.get(AUTHORITIES)["authorities"]
    return found.get("renewRegistered", False)


def advice_without_the_option(stage):
    """The advice was to issue a later certificate, which was rejected too."""
    fleet, ca = factory(stage)
    register(fleet, "gate", ca.issue("gate", begins=-9))
    renewed = ca.issue("gate", begins=-5)
    remedy = check_refused(fleet, renewed, TAKEN)["remedy"]
    assert "device certificate add" in remedy and "renew_registered" in remedy, remedy
    fleet.node.run("device", "certificate", "add", "gate", "--certificate-file", renewed.file)
    fleet.connect(renewed)


def renewal(stage):
    fleet, ca = Fleet(stage), authority(stage)
    first, second, third = (ca.issue("gate", begins=begins) for begins in (-9, -5, -1))
    fleet.change(devices=[{"name": "gate", "certificates": [{"file": str(first.file)}]}])
    device = fleet.id_of("gate")
    flags = ["--registry-name", "plant", "--certificate-file", ca.file, "--renew-registered"]
    fleet.node.run("registry", "authority", "add", "factory", *flags)
    check_refused(fleet, ca.issue("gate", begins=-9), TAKEN)
    fleet.api.call("POST", f"devices/{device}:disable", {})
    check_refused(fleet, second, "refused-device-disabled")
    fleet.api.call("POST", f"devices/{device}:enable", {})
    old = fleet.connect(first)
    fleet.connect(second)
    old.until_ended()
    # Neither the outdated fleet file nor a restart brings the replaced certificate back.
    fleet.change()
    fleet.restart()
    same((renews(fleet), fleet.fingerprints(device)), (True, [second.fingerprint]))
    check_refused(fleet, first)
    fleet.connect(third)
    same(fleet.fingerprints(device), [third.fingerprint])


def what_is_not_a_renewal(stage):
    fleet, ca = factory(stage, renewRegistered=True)
    # This CA has the same subject and another key.
    register(fleet, "namesake", authority(stage, ca.name).issue("namesake"))
    register(fleet, "misnamed", ca.issue("another-name"))
    deleted = ca.issue("revoked")
    fleet.api.call(
        "DELETE", f"{YANDEX}/devices/{register(fleet, 'revoked', deleted)}/certificates/{deleted.fingerprint}"
    )
    flags = ["--registry-name", "plant", "--type", "service", "--certificate-file", ca.issue("billing").file]
    fleet.node.run("device", "create", "billing", *flags)
    for name in ("namesake", "misnamed", "revoked", "billing", "pump-1"):
        check_refused(fleet, ca.issue(name, begins=-1), TAKEN)

    def machine(serial, begins):
        parts = [(NameOID.COMMON_NAME, "gate"), (NameOID.SERIAL_NUMBER, serial)]
        return ca.issue("gate", begins=begins, subject=x509.Name([x509.NameAttribute(*it) for it in parts]))

    register(fleet, "gate", machine("1", -9))
    check_refused(fleet, machine("2", -5), "refused-other-machine")
    fleet.connect(machine("1", -5))


def option_in_fleet_files(stage):
    fleet, ca = Fleet(stage), authority(stage)
    entry = {"name": "factory", "certificate": {"file": str(ca.file)}}
    fleet.change(authorities=[entry])
    assert "renew_registered" not in fleet.node.run("export")
    editor = fleet.node.token("--role", "editor")
    fleet.registry["authorities"] = [entry | {"renew_registered": True}]
    assert fleet.node.attempt("apply", "-f", fleet.fleet(), token=editor).returncode != 0
    assert "renews registered certificates" in fleet.node.run("apply", "--dry-run", "-f", fleet.fleet(), code=3)
    same(renews(fleet), False)
    fleet.change()
    same(fleet.node.json("export")["registries"][0]["authorities"][0]["renew_registered"], True)
    # An older CLI sends the CA without the setting.
    fleet.change(authorities=[entry | {"per_minute": 50}])
    fleet.node.run("apply", "-f", fleet.fleet(), token=editor)
    same(renews(fleet), True)
    fleet.change(authorities=[entry | {"renew_registered": False}])
    same(renews(fleet), False)


def chain_in_any_order(stage):
    """A chain that started with its CA registered the CA, and the device could not connect."""
    fleet, root = Fleet(stage), authority(stage)
    line = root.issue("Line 1", is_ca=True)
    for number, order in enumerate(itertools.permutations(range(3))):
        leaf = line.issue(f"api-{number}")
        text = "".join([leaf, line, root][it].pem for it in order)
        device = fleet.create(leaf.name, certificates=[{"certificateData": text}])
        same(fleet.fingerprints(device), [leaf.fingerprint])
    leaves = [line.issue(name) for name in ("by-cli", "by-file", "by-import")]
    by_cli, by_file, by_import = (stage.file(f"{it.name}.pem", root.pem + line.pem + it.pem) for it in leaves)
    fleet.node.run("device", "create", "by-cli", "--registry-name", "plant", "--certificate-file", by_cli)
    fleet.change(devices=[{"name": "by-file", "certificates": [{"file": str(by_file)}]}])
    table = stage.file("devices.csv", f"name,certificate_file\nby-import,{by_import.name}\n")
    fleet.node.run("import", "csv", table, "--registry-name", "imported", "--out", "imported")
    fleet.node.run("apply", "-f", "imported/fleet.yaml")
    for leaf in leaves:
        fleet.connect(leaf)


def chain_without_one_leaf(stage):
    fleet, ca = Fleet(stage), authority(stage)
    text = ca.pem + ca.issue("one").pem + ca.issue("other").pem
    body = {"registryId": REGISTRY, "name": "both", "certificates": [{"certificateData": text}]}
    assert "one leaf certificate (got 2)" in fleet.api.refused(INVALID_ARGUMENT, "POST", f"{YANDEX}/devices", body)
    # The choice of a leaf must not decide which CA a registry trusts.
    chain = {"name": "factory", "certificate": ca.pem + ca.issue("Line 1", is_ca=True).pem}
    assert "one certificate" in fleet.api.refused(INVALID_ARGUMENT, "POST", AUTHORITIES, chain)
    # A self-signed certificate with CA:TRUE remains a client's certificate, whatever unrelated certificate follows.
    own = authority(stage, "own")
    file = stage.file("own.pem", own.pem + ca.issue("unrelated").pem)
    said = fleet.node.run("device", "create", "own", "--registry-name", "plant", "--certificate-file", file)
    assert "the first certificate is a CA" in said, said
    fleet.connect(own)
