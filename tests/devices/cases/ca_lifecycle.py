"""Revocations through the life of a CA: a revoked CA, a change of keys, delta lists, and the CA's schedule."""

import json
import os
import pathlib
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

from certificates import authority, day
from clients import NOT_AUTHORIZED
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from fleet_calls import AUTHORITIES, Fleet, without_seen
from format_10 import node_of_format_10, upgrade
from nodes import Node, cluster
from plant import REGISTRY
from real_cas import issued
from rest import INVALID_ARGUMENT, PERMISSION_DENIED, Api
from stage import PATIENCE_S, same, until

from cases.onboarding import check_refused, factory
from cases.revocation import REVOKED, TINY, is_connected
from cases.status import until_affected

CA_REVOKED = "refused-authority-revoked"
DELTA = [(x509.DeltaCRLIndicator(1), True)]
DELTA_URL = x509.UniformResourceIdentifier("urn:example:delta")
POINTS_TO_DELTA = [(x509.FreshestCRL([x509.DistributionPoint([DELTA_URL], None, None, None)]), False)]
HOUR = 1 / 24
PEM = serialization.Encoding.PEM


def run(fleet, verb, name, *options, **how):
    return fleet.node.run("registry", "authority", verb, name, "--registry-name", "plant", *options, **how)


def add(fleet, name, ca, *options, **how):
    return run(fleet, "add", name, "--admit", "any", "--certificate-file", ca.file, *options, **how)


def store(fleet, name, crl, **how):
    return run(fleet, "revoke", name, "--crl-file", crl, **how)


def having(fleet, field):
    """The CAs that have a value in this field, with that value."""
    return {it["name"]: it[field] for it in fleet.api.get(AUTHORITIES)["authorities"] if it.get(field)}


def move(fleet):
    """Applies an export to a new cluster, which must then export the same."""
    exported = fleet.node.attempt("export").stdout
    fleet.node.stop()
    fleet.node = Node(fleet.stage, "new").up()
    fleet.api = Api(fleet.node)
    file = fleet.stage.file("export.yaml", exported)
    fleet.node.run("apply", "-f", file)
    same(without_seen(fleet.node.attempt("export").stdout), without_seen(exported))
    assert "nothing changes" in fleet.node.run("apply", "-f", file)


def a_stolen_key(stage):
    """A CA that its root had revoked created devices, and replaced the certificates of another factory's."""
    fleet, root = Fleet(stage), authority(stage, "Root")
    one, two = (root.issue(name, is_ca=True) for name in ("Factory One", "Factory Two"))
    fleet.trust(one, "one", admit="any")
    fleet.trust(two, "two", admit="any")
    honest, forged = one.issue("charger-1"), two.issue("charger-2")
    bystander, thief = fleet.connect(honest), fleet.connect(forged, version=5)

    assert 'revokes CA "two"' in add(fleet, "root", root, "--crl-file", root.crl(two))
    for certificate in (two.issue("charger-3"), two.issue("charger-1", begins=-1)):
        check_refused(fleet, certificate, CA_REVOKED)
    assert '"two"' in until_affected(fleet, "authority_revoked", REGISTRY)[0]["detail"]
    same((having(fleet, "revoked"), fleet.gauge("authorities_revoked")), ({"two": True}, 1))

    fleet.caller(role="EDITOR").refused(PERMISSION_DENIED, "POST", f"{AUTHORITIES}/two:lockOut", {})
    assert "1 device and 0 backends" in run(fleet, "lock-out", "two", "--dry-run")
    assert is_connected(thief)
    run(fleet, "lock-out", "two")
    same(thief.until_ended(), NOT_AUTHORIZED)
    check_refused(fleet, forged, REVOKED)
    assert is_connected(bystander) and "locked out" in fleet.node.run("registry", "authority", "list", "plant")
    until_affected(fleet, "authority_revoked")
    fleet.connect(one.issue("charger-2", begins=-1))


def a_revoked_ca_in_any_order_and_registry(stage):
    # The root's serial number equals that of the first certificate that it has issued.
    fleet, root = Fleet(stage), authority(stage, "Root", serial_number=1)
    policy = root.issue("Policy", is_ca=True, serial_number=1)
    line, held = policy.issue("Line", is_ca=True), root.issue("Held", is_ca=True)
    fleet.node.run("registry", "create", "pki", "--folder-id", "other")
    of_root = ("root", "--registry-name", "pki", "--folder-id", "other")
    crl = root.crl(policy, held=[held], begins=-2)
    fleet.node.run("registry", "authority", "add", *of_root, "--certificate-file", root.file, "--crl-file", crl)
    assert "the CA is revoked" in add(fleet, "policy", policy)
    # A namesake of the root, with the same serial number for its CA.
    foreign = authority(stage, "Root").issue("Foreign", is_ca=True, serial_number=1)
    cas = {"line": line, "held": held, "foreign": foreign, "policy": policy}
    fleet.change(authorities=[{"name": name, "certificate": it.pem, "admit": "any"} for name, it in cas.items()])
    same(sorted(having(fleet, "revoked")), ["held", "line", "policy"])
    check_refused(fleet, line.issue("meter-1"), CA_REVOKED)
    fleet.connect(foreign.issue("meter-2"))
    [own] = fleet.node.json("registry", "authority", "list", *of_root[1:])
    assert not own["revoked"]

    fleet.node.run("registry", "authority", "revoke", *of_root, "--crl-file", root.crl(policy))
    fleet.connect(held.issue("meter-3"))
    run(fleet, "remove", "policy")
    add(fleet, "policy", root.issue("Policy", is_ca=True, key=policy.key))
    fleet.connect(line.issue("meter-1"))


def a_lock_out_on_every_node_spares_the_next_key(stage):
    nodes = cluster(stage, long_lease=True, settings=TINY)
    (fleet, old), new = factory(stage, nodes[0]), authority(stage)
    add(fleet, "next", new, "--continues", "factory")
    # A thief can name any key in a certificate.
    lying = [(x509.AuthorityKeyIdentifier.from_issuer_public_key(new.key.public_key()), False)]
    forged = [old.issue(f"forged-{number}", extensions=lying) for number in range(3)]
    thieves = [fleet.connect(it, node, version=5) for it, node in zip(forged, nodes, strict=True)]
    early, late = new.issue("early"), new.issue("late")
    kept = [fleet.connect(early, nodes[1], version=5)]
    assert "3 devices" in run(fleet, "lock-out", "factory")
    same([it.until_ended() for it in thieves], [NOT_AUTHORIZED] * 3)
    kept.append(fleet.connect(late, nodes[2], version=5))
    store(fleet, "next", new.crl(begins=-2))
    assert all(is_connected(it) for it in kept)
    # Both connections have been checked against the old key, which must not hide a later revocation.
    store(fleet, "next", new.crl(early, late))
    same([it.until_ended() for it in kept], [NOT_AUTHORIZED] * 2)


def links_and_lock_outs_outlast_their_cas(stage):
    (fleet, old), new, stolen = factory(stage), authority(stage), authority(stage, "Stolen CA")
    add(fleet, "next", new, "--continues", "factory")
    add(fleet, "stolen", stolen)
    first, second, forged = old.issue("first"), old.issue("second"), stolen.issue("forged")
    for certificate in (first, second, forged):
        fleet.connect(certificate)
    run(fleet, "lock-out", "stolen")
    run(fleet, "clear-revocations", "factory")
    for name in ("factory", "stolen"):
        run(fleet, "remove", name)
    store(fleet, "next", new.crl(first, begins=-2, extensions=DELTA))
    for recover in (fleet.restart, fleet.restore, lambda: move(fleet)):
        recover()
        check_refused(fleet, first, REVOKED)
        check_refused(fleet, forged, REVOKED)
        fleet.connect(second)
    assert "1 device" in store(fleet, "next", new.crl(second))
    add(fleet, "stolen", stolen)
    run(fleet, "lock-out", "stolen", "--undo")
    fleet.connect(forged)


def a_change_of_keys(stage):
    """The new key's list named a certificate of the old key, which still connected."""
    (fleet, old), new, foreign = factory(stage), authority(stage), authority(stage)
    stolen, unused = old.issue("stolen", serial_number=7), old.issue("unused")
    client = fleet.connect(stolen, version=5)
    store(fleet, "factory", old.crl(begins=-3, ends=-1))
    error = add(fleet, "next", new, code=1)
    assert "--continues factory" in error and "--unrelated" in error, error
    add(fleet, "next", new, "--continues", "factory")
    add(fleet, "foreign", foreign, "--unrelated")
    bystander = fleet.connect(foreign.issue("bystander", serial_number=7))

    # The job still names the old CA.
    assert "1 device" in store(fleet, "factory", new.crl(stolen, unused))
    same(client.until_ended(), NOT_AUTHORIZED)
    check_refused(fleet, unused, REVOKED)
    assert is_connected(bystander) and is_connected(fleet.connect(old.issue("honest")))
    until_affected(fleet, "crl_expiring")
    run(fleet, "link", "next", "--unrelated")
    fleet.connect(stolen)


def namesakes_from_format_10(stage):
    """Format 10 has no place for a decision, a lock-out or a delta list, but a revoked CA provisions nothing."""
    current, node = stage.program, node_of_format_10(stage)
    (fleet, old), new = factory(stage, node), authority(stage)
    line, stolen = old.issue("Line", is_ca=True), old.issue("stolen")
    assert "--unrelated" in add(fleet, "next", new)
    add(fleet, "line", line)
    fleet.connect(stolen)
    store(fleet, "factory", old.crl(line, begins=-23 * HOUR, ends=HOUR))
    check_refused(fleet, line.issue("meter"), CA_REVOKED)
    assert "format 11" in store(fleet, "factory", old.crl(stolen, extensions=DELTA), code=1)
    assert "format 11" in run(fleet, "lock-out", "line", code=1)

    crl = new.crl(stolen)
    for _ in range(2):
        error = store(fleet, "next", crl, code=1)
        assert "link next" in error and "--continues factory" in error and "--unrelated" in error, error
    same(having(fleet, "revocations")["next"]["revokedCount"], 1)
    assert "CAs with the same subject" in node.attempt("status", "--warnings").stdout

    upgrade(node, current)
    client = fleet.connect(stolen, version=5)
    assert "1 device" in run(fleet, "link", "next", "--continues", "factory", "--dry-run")
    assert is_connected(client)
    run(fleet, "link", "next", "--continues", "factory")
    same(client.until_ended(), NOT_AUTHORIZED)
    store(fleet, "next", crl)
    same(having(fleet, "undecidedNamesakes"), {})


def decisions_in_fleet_files_and_requests(stage):
    fleet, old, new, other = Fleet(stage), authority(stage), authority(stage), authority(stage, "Other CA")

    def apply(*options, code=0, token=None, **decision):
        cas = [{"name": "new", "certificate": new.pem, **decision}]
        cas += [{"name": name, "certificate": it.pem} for name, it in (("old", old), ("other", other))]
        file = stage.file("cas.json", json.dumps({"registries": [{"id": REGISTRY, "authorities": cas}]}))
        return fleet.node.run("apply", "-f", file, *options, code=code, token=token)

    assert "unrelated: true" in apply(code=1)
    assert "the same subject" in apply(code=1, continues="other")
    for name in ("new", "missing"):
        assert "another CA of the registry" in apply(code=1, continues=name)
    assert "combined" in apply(code=1, continues="old", unrelated=True)
    assert "new continues old" in apply("--dry-run", code=3, continues="old")
    same(having(fleet, "name"), {})
    apply(continues="old")
    editor = fleet.node.token("--role", "editor")
    assert "nothing changes" in apply(token=editor, continues="old") and "nothing changes" in apply()
    assert "all folders" in apply(code=1, token=editor, unrelated=True)
    same(having(fleet, "continues"), {"new": "old"})
    assert "new is unrelated" in apply("--dry-run", code=3, unrelated=True)
    apply(unrelated=True)
    same((having(fleet, "continues"), having(fleet, "unrelated")), ({}, {"new": True}))

    path = f"{AUTHORITIES}/new:link"
    fleet.api.refused(INVALID_ARGUMENT, "POST", path, {})
    fleet.caller(role="EDITOR").refused(PERMISSION_DENIED, "POST", path, {"continues": "old"})
    fleet.api.call("POST", path, {"continues": "old"})
    move(fleet)
    same(having(fleet, "continues"), {"new": "old"})


def delta_lists_and_schedules(stage):
    """A delta list was rejected, and nothing said that the complete list lacked the recent revocations."""
    fleet, ca = factory(stage)
    stolen, held = ca.issue("stolen"), ca.issue("held")
    client = fleet.connect(stolen, version=5)
    # As AD CS: the list is in the last tenth of its validity, and its successor is due in three hours.
    due = b"\x17\x0d" + day(3 * HOUR).strftime("%y%m%d%H%M%SZ").encode()
    next_publish = (x509.UnrecognizedExtension(x509.ObjectIdentifier("1.3.6.1.4.1.311.21.4"), due), False)
    complete = ca.crl(held=[held], begins=-7, ends=15 * HOUR, extensions=[*POINTS_TO_DELTA, next_publish])
    assert "delta CRL" in store(fleet, "factory", complete)
    assert "warning" not in store(fleet, "factory", complete)
    deadline = having(fleet, "revocations")["factory"]["nextUpdateTime"]

    delta = ca.crl(stolen, removed=[held], ends=2, extensions=DELTA)
    said = store(fleet, "factory", stage.file("both.crl", complete.read_text() + delta.read_text()))
    assert "1 new revocation, 0 new holds, 1 released hold" in said and "warning" not in said, said
    same(client.until_ended(), NOT_AUTHORIZED)
    assert "0 new holds" in store(fleet, "factory", complete)
    fleet.connect(held)
    same(having(fleet, "revocations")["factory"]["nextUpdateTime"], deadline)

    # As EJBCA, an hour before the deadline.
    daily = authority(stage, "Daily CA")
    add(fleet, "daily", daily, "--crl-file", daily.crl(begins=-23 * HOUR, ends=HOUR))
    same(fleet.gauge("crls_expiring"), 0)
    until_affected(fleet, "crl_expiring")


def the_manuals_signer(stage):
    page = (pathlib.Path(__file__).resolve().parents[3] / "docs/devices/provisioning.md").read_text()
    script = re.search(r"### Renew with a signer\n.*?```\n(.*?)```", page, re.DOTALL)[1].replace("meters", "plant")
    fleet, ca = factory(stage)
    stage.file("factory.pem", ca.pem)
    stage.file("factory.key", ca.key_file.read_text())
    fleet.connect(ca.issue("victim"))
    device = fleet.connect(ca.issue("meter", ends=10)).subscribe("$me/device/commands/#")
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "victim")])
    request = x509.CertificateSigningRequestBuilder(subject).sign(key, hashes.SHA256())

    (stage.folder / "bin").mkdir()
    (stage.folder / "bin/rookery").symlink_to(stage.program)
    environment = fleet.node.variables(fleet.node.token("--role", "operator"))
    environment["PATH"] = f"{stage.folder / 'bin'}:{os.environ['PATH']}"
    with ThreadPoolExecutor() as threads:
        options = {"cwd": stage.folder, "env": environment, "timeout": PATIENCE_S, "check": True}
        job = threads.submit(subprocess.run, ["sh", "-c", script], **options)
        [(topic, _)] = until(device.heard, "the call")
        device.publish(request.public_bytes(PEM), topic=f"$me/device/events/replies/{topic.split('/')[-1]}")
        job.result()
    [_, pem] = until(lambda: len(device.payloads()) == 2 and device.payloads(), "the certificate")
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    fleet.connect(issued("meter", stage.file("new.pem", pem.decode()), stage.file("new.key", private.decode())))
    same(fleet.names(where="certificate_expires_in_s < 30 * 86400"), [])
    fingerprint = x509.load_pem_x509_certificate(pem).fingerprint(hashes.SHA1()).hex()
    same(fleet.fingerprints(fleet.id_of("meter")), [fingerprint])
