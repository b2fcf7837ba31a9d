"""Certificates as real factories issue them: other name fields, string types and signature algorithms."""

import json

from certificates import SEQUENCE, Certificate, authority, element
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding
from cryptography.x509.name import _ASN1Type as StringType
from cryptography.x509.oid import NameOID
from fleet_calls import AUTHORITIES, Fleet
from peers import VERSIONS
from plant import REGISTRY
from rest import INVALID_ARGUMENT, YANDEX
from stage import same

from cases.onboarding import check_refused, factory

SETTINGS = f"spaces/{REGISTRY}/settings"


def subject(name=None, serial=None, string_type=None, organization="Example"):
    parts = {NameOID.ORGANIZATION_NAME: organization, NameOID.COMMON_NAME: name, NameOID.SERIAL_NUMBER: serial}
    return x509.Name([x509.NameAttribute(oid, value, string_type) for oid, value in parts.items() if value])


def hardware_module(serial):
    """The hardwareModuleName of an 802.1AR certificate."""
    value = element(SEQUENCE, element(0x06, bytes([0x2A, 0x03])) + element(0x04, serial))
    return x509.OtherName(x509.ObjectIdentifier("1.3.6.1.5.5.7.8.4"), value)


def machine(ca, serial, begins, **attributes):
    """The common name is the model, which all machines share."""
    return ca.issue("TX-100", subject=subject("TX-100", serial, **attributes), begins=begins)


def name_fields_and_patterns(stage):
    fleet = Fleet(stage)
    alternatives = [
        x509.DNSName("setup.local"),
        x509.DNSName("dns-1.plant.example"),
        x509.UniformResourceIdentifier("urn:dev:uri-1"),
        x509.RFC822Name("mail-1@example.com"),
        hardware_module(b"\x00\xab\x17"),
    ]
    rules = {
        "0123EE": ("cn", "([0-9A-F]+) ATECC", subject("0123EE ATECC")),
        "7" * 32: ("cn", "(.{32}).*", subject("7" * 64)),
        "FOC42": ("serial_number", r"PID:\S+ SN:(\w+)", subject(serial="PID:TX-100 SN:FOC42")),
        "dns-1": ("san_dns", r"(.+)\.plant\.example", subject()),
        "uri-1": ("san_uri", "urn:dev:(.+)", subject()),
        "mail-1@example.com": ("san_email", "", subject()),
        "00ab17": ("san_hardware_serial", "", x509.Name([])),
    }
    cas = {name: authority(stage, f"CA {name}") for name in rules}
    for name, (field, pattern, _) in rules.items():
        flags = ["--certificate-file", cas[name].file, "--admit=any", "--name-from", field]
        flags += ["--name-pattern", pattern] if pattern else []
        fleet.node.run("registry", "authority", "add", name, "--registry-name", "plant", *flags)
    assert "([0-9A-F]+) ATECC" in fleet.node.run("registry", "authority", "list", "plant")

    # The rules survive an export and a backup.
    export = stage.file("export.yaml", fleet.node.attempt("export").stdout)
    fleet.change(authorities=[])
    fleet.node.run("apply", "-f", export)
    fleet.restore()
    fleet.node.run("apply", "--dry-run", "-f", export)
    for name, (_, _, given) in rules.items():
        fleet.connect(cas[name].issue(name, subject=given, alternative_names=alternatives))
        check_refused(fleet, cas[name].issue("plain"), "refused-certificate-name")
    same(fleet.names(where="online"), sorted(rules))
    check_refused(fleet, cas["7" * 32].issue("7" * 63 + "8", begins=-1), "refused-other-machine")


def invalid_and_changed_rules(stage):
    fleet, ca = Fleet(stage), authority(stage)
    entry = {"name": "factory", "certificate": ca.pem}
    for key, value in (("name_from", "subject"), ("name_pattern", "("), ("name_pattern", "(a)(b)")):
        assert key in fleet.api.refused(INVALID_ARGUMENT, "POST", AUTHORITIES, entry | {key: value})
        fleet.registry["authorities"] = [entry | {key: value}]
        assert f"{key}: must" in fleet.node.run("apply", "-f", fleet.fleet(), code=1)
    fleet.change(authorities=[entry])
    fleet.registry["authorities"] = [entry | {"name_from": "serial_number"}]
    fleet.node.run("apply", "-f", fleet.fleet(), code=1, token=fleet.node.token("--role", "editor"))
    fleet.change()
    refusal = check_refused(fleet, machine(ca, "SN-1", -1), "refused-not-listed")
    same((refusal["commonName"], refusal["deviceName"]), ("TX-100", "SN-1"))
    assert "SN-1" in fleet.node.run("refused")


def another_machine_is_no_renewal(stage):
    """A second machine with the same common name took over the device, and locked the first machine out."""
    fleet, ca = factory(stage)
    first, other = machine(ca, "1", -9), machine(ca, "2", -5)
    fleet.connect(first)
    device = fleet.id_of("TX-100")
    check_refused(fleet, other, "refused-other-machine")
    fleet.connect(first)
    fleet.api.call("DELETE", f"{YANDEX}/devices/{device}/certificates/{first.fingerprint}")
    fleet.restore()
    check_refused(fleet, other, "refused-other-machine")
    renewed = machine(ca, "1", -1, organization="Renamed")
    fleet.connect(renewed)
    same(fleet.fingerprints(device), [renewed.fingerprint])


def a_new_host_name_is_a_renewal(stage):
    """A machine with the same serial number was locked out when its next certificate had another DNS name."""
    fleet, ca = factory(stage)

    def issue(serial, host, begins):
        names = [x509.DNSName(f"{host}.plant.example")]
        return ca.issue("TX-100", subject=subject("TX-100", serial), alternative_names=names, begins=begins)

    fleet.connect(issue("1", "hall-1", -9))
    moved = issue("1", "hall-2", -5)
    fleet.connect(moved)
    check_refused(fleet, issue("2", "hall-2", -1), "refused-other-machine")
    fleet.restart()
    same(fleet.fingerprints(fleet.id_of("TX-100")), [moved.fingerprint])


def the_same_key_is_a_renewal(stage):
    """A machine that kept its key was locked out because its new certificate had another URI."""
    fleet, ca = factory(stage)

    def issue(site, begins, key=None):
        names = [x509.UniformResourceIdentifier(f"urn:example:site:{site}")]
        return ca.issue("TX-100", alternative_names=names, begins=begins, key=key)

    first = issue("north", -9)
    fleet.connect(first)
    moved = issue("south", -5, first.key)
    check_refused(fleet, issue("south", -5), "refused-other-machine")
    fleet.connect(moved)
    fleet.restart()
    same(fleet.fingerprints(fleet.id_of("TX-100")), [moved.fingerprint])


def string_types(stage):
    """A T61String had "no common name", and an issuer in another string type than the CA's subject was unknown."""
    fleet, ca = factory(stage)
    for string_type in (StringType.T61String, StringType.BMPString, StringType.UniversalString, StringType.IA5String):
        name = f"meter_{string_type.name}"
        ca.subject = subject("FACTORY  ca", string_type=string_type)
        fleet.connect(ca.issue(name, subject=subject(name, string_type=string_type)))
        same(fleet.certificates(entityId=fleet.id_of(name))[0]["details"]["subject"], f"O=Example, CN={name}")


def the_cause_of_a_refusal_is_named(stage):
    """All of these were only "not registered"."""
    fleet, ca = factory(stage)
    rsa = authority(stage, "RSA", is_rsa=True)
    fleet.trust(rsa, "rsa", admit="any")

    def pss(salt_length):
        return {"rsa_padding": padding.PSS(padding.MGF1(hashes.SHA256()), salt_length)}

    fleet.connect(rsa.issue("rsa-sha512", algorithm=hashes.SHA512()))
    fleet.connect(rsa.issue("pss", **pss(32)))
    for certificate in (
        ca.issue("sha224", algorithm=hashes.SHA224()),
        rsa.issue("long-salt", **pss(222)),
    ):
        assert "signature algorithm" in check_refused(fleet, certificate, "refused-certificate-signature")["problem"]
        fleet.create(certificate.name, certificates=[{"certificateData": certificate.pem}])
        fleet.connect(certificate)
    assert "intermediate" in check_refused(fleet, ca.issue("Line", is_ca=True).issue("meter"))["remedy"]


def an_older_export_does_not_undo_a_renewal(stage):
    """Applying it let the replaced certificate in again."""
    fleet, ca = factory(stage)
    old, new, spare = ca.issue("meter", begins=-9), ca.issue("meter", begins=-5), Certificate(stage, "meter")
    fleet.connect(old)
    export = stage.file("export.yaml", fleet.node.attempt("export").stdout)
    fleet.connect(new)
    for flags in ([], ["--dry-run"], ["--prune"]):
        assert f"skipping certificate {old.fingerprint}" in fleet.node.run("apply", "-f", export, *flags)
    check_refused(fleet, old)
    fleet.change(devices=[{"name": "meter", "certificates": [{"pem": it.pem} for it in (old, spare)]}])
    same(fleet.fingerprints(fleet.id_of("meter")), sorted([new.fingerprint, spare.fingerprint]))


def expired_certificates(stage):
    fleet = Fleet(stage)
    expired, backend, valid = (Certificate(stage, "client", ends=ends) for ends in (-1, -1, 1))
    fleet.registry["devices"][0]["certificates"] = [{"pem": it.pem} for it in (expired, valid)]
    fleet.change(certificates=[{"pem": backend.pem}], reject_expired_certificates=False)
    connected = fleet.connect(expired)
    assert "reject_expired_certificates: false" in fleet.node.run("export")
    assert fleet.node.json("registry", "update", "plant", "--reject-expired-certificates")[
        "reject_expired_certificates"
    ]
    connected.publish(b"still here", topic="$me/device/events")
    export = stage.file("export.yaml", fleet.node.attempt("export").stdout)
    fleet.restore()
    for certificate in (expired, backend):
        check_refused(fleet, certificate, "refused-certificate-dates")
    assert "expired" in fleet.api.get("devices/d1/status")["sentence"]
    for version in VERSIONS:
        fleet.connect(valid, version=version)
    fleet.node.run("registry", "update", "plant", "--reject-expired-certificates=false")
    fleet.connect(expired)
    apply = ("apply", "-f", export, "--overwrite")
    assert "reject_expired_certificates: false -> true" in fleet.node.run(*apply, "--dry-run", code=3)
    fleet.node.run(*apply)
    check_refused(fleet, expired, "refused-certificate-dates")
    fleet.node.run("apply", "-f", stage.file("broker.yaml", json.dumps({"brokers": [{"id": "hub"}]})))
    fleet.api.refused(INVALID_ARGUMENT, "PATCH", "spaces/hub/settings", {"rejectExpiredCertificates": True})
