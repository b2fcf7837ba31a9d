"""Strict CAs, and closing connections when their certificates expire."""

import datetime

from certificates import TODAY, authority
from clients import MAXIMUM_CONNECT_TIME
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage
from fleet_calls import AUTHORITIES, Fleet
from plant import REGISTRY
from rest import now
from stage import same, until

from cases.onboarding import check_refused, factory
from cases.revocation import ADD
from cases.revocation_tools import key_usage
from cases.status import until_affected

FOR_SERVERS = [(x509.ExtendedKeyUsage([Usage.SERVER_AUTH]), False)]
DISCONNECT, REJECT = "--disconnect-expired-certificates", "--reject-expired-certificates"


def is_strict(fleet):
    return fleet.api.get(AUTHORITIES)["authorities"][0].get("strict", False)


def a_rejected_certificate_replaces_nothing(stage):
    """A gateway's server certificate counted as a renewal, and locked the gateway out."""
    fleet, ca = factory(stage, strict=False)
    earlier = ca.issue("earlier", extensions=FOR_SERVERS)
    fleet.connect(earlier)
    fleet.node.run("registry", "authority", "remove", "factory", "--registry-name", "plant")
    fleet.node.run(*ADD, "--certificate-file", ca.file)
    fleet.connect(earlier)

    own = ca.issue("gateway")
    client = fleet.connect(own)
    for extensions in (FOR_SERVERS, [(key_usage("key_encipherment"), True)]):
        refusal = check_refused(fleet, ca.issue("gateway", begins=-1, extensions=extensions))
        assert refusal["code"] == "refused-certificate-usage" and "clientAuth" in refusal["remedy"], refusal
    assert client.try_publish()
    same(fleet.fingerprints(fleet.id_of("gateway")), [own.fingerprint])


def warnings_about_the_ca(stage):
    fleet = Fleet(stage)
    constraints = [(x509.NameConstraints([x509.DNSName("example.com")], None), True)]

    def add(name, *flags, **options):
        file = authority(stage, name, **options).file
        return fleet.node.attempt(
            "registry", "authority", "add", name, "--registry", "plant", *flags, "--certificate-file", file
        )

    same(add("healthy", "--strict").stderr, "")
    assert "name_pattern" in add("constrained", extensions=constraints).stderr
    assert "lacks clientAuth" in add("for-servers", extensions=FOR_SERVERS).stderr
    assert "provisions certificates anyway" in add("expired", "--strict=false", ends=-1).stderr
    until_affected(fleet, "authority_expiring")
    same(add("soon", ends=29).stderr, "")
    assert '"soon" expires at' in until_affected(fleet, "authority_expiring", REGISTRY)[0]["detail"]
    same(fleet.gauge("authorities_expiring"), 1)


def strict_fleet(stage):
    fleet, ca = Fleet(stage), authority(stage)
    entry = {"name": "factory", "certificate": {"file": str(ca.file)}}
    expiry = {"reject_expired_certificates": True, "disconnect_expired_certificates": True}
    fleet.change(authorities=[entry | {"strict": True}], **expiry)
    return fleet, entry


def in_fleet_files(stage):
    fleet, entry = strict_fleet(stage)
    [exported] = fleet.node.json("export")["registries"]
    same((exported["authorities"][0]["strict"], exported["disconnect_expired_certificates"]), (True, True))
    fleet.change(authorities=[entry | {"per_minute": 50}])
    assert is_strict(fleet)
    fleet.registry["authorities"] = [entry | {"strict": False}]
    assert fleet.node.attempt("apply", "-f", fleet.fleet(), token=fleet.node.token("--role", "editor")).returncode
    fleet.change()
    assert not is_strict(fleet)
    fleet.registry["reject_expired_certificates"] = False
    assert "needs reject_expired_certificates" in fleet.node.run("apply", "-f", fleet.fleet(), code=1)


def the_previous_cli_keeps_both_settings(stage):
    fleet, _ = strict_fleet(stage)
    exported = fleet.previous_cli("export")
    assert "strict: true" in exported
    fleet.previous_cli("apply", "-f", stage.file("exported.yaml", exported.replace("6000", "50")), "--prune")
    same(fleet.api.get(AUTHORITIES)["authorities"][0]["perMinute"], 50)
    assert is_strict(fleet) and fleet.node.json("registry", "get", "plant")["disconnect_expired_certificates"]


def connections_close_at_expiry(stage):
    fleet, ca = factory(stage)
    fleet.node.run("registry", "update", "plant", f"{REJECT}=false")
    assert "needs reject_expired_certificates" in fleet.node.run("registry", "update", "plant", DISCONNECT, code=1)
    assert "needs --reject" in fleet.node.run("registry", "create", "depot", f"{REJECT}=false", DISCONNECT, code=1)
    fleet.node.run("registry", "update", "plant", REJECT)
    fleet.node.run("registry", "create", "depot")
    watcher = fleet.connect(REGISTRY).subscribe("$lifecycle/+/disconnected", "$devices/+/events")
    end = now().replace(microsecond=0) + datetime.timedelta(seconds=10)
    earlier, spared, closed = (ca.issue(it, ends=(end - TODAY) / datetime.timedelta(days=1)) for it in "abc")

    fleet.node.run("device", "create", "spared", "--registry", "depot", "--certificate-file", spared.file)
    kept = [fleet.connect(earlier), fleet.connect(spared)]
    fleet.node.run("registry", "update", "depot", f"{DISCONNECT}=false")
    assert "connect from now on" in fleet.node.run("registry", "update", "plant", DISCONNECT)
    kept.append(fleet.connect(ca.issue("lasting")))
    client = fleet.connect(closed, version=5, client_id="c", is_kept=True, will="$me/device/events")

    same(client.until_ended(), MAXIMUM_CONNECT_TIME)
    assert now() >= end
    check_refused(fleet, closed, "refused-certificate-dates")
    watcher.message(b"offline")
    until(lambda: any(b'"certificate-expired"' in it for it in watcher.payloads()), watcher.heard)
    assert all(it.try_publish() for it in kept)
    assert fleet.connect(ca.issue("c", begins=-1), version=5, client_id="c", is_kept=True).is_resumed
