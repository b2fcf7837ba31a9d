"""Certificate revocation lists (CRLs)."""

import hashlib
import json
import ssl
import time
from concurrent.futures import ThreadPoolExecutor

from certificates import authority, day
from clients import ACCEPTED, NOT_AUTHORIZED, UNAVAILABLE
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from fleet_calls import AUTHORITIES, Fleet, without_seen
from nodes import Node, cluster
from peers import answered, connect_once
from plant import REGISTRY
from rest import (
    INVALID_ARGUMENT,
    PERMISSION_DENIED,
    RESOURCE_EXHAUSTED,
    Api,
    encoded,
    moment,
)
from stage import same, succeed, until

from cases.onboarding import check_refused, factory, refusal_of
from cases.status import until_affected

CA = ("factory", "--registry-name", "plant")
ADD = ("registry", "authority", "add", *CA, "--admit", "any")
REVOKE = ("registry", "authority", "revoke", *CA, "--crl-file")
REVOKE_PATH = f"{AUTHORITIES}/factory:revoke"
REVOKED = "refused-certificate-revoked"
# A log entry then has two serial numbers.
TINY = {"ROOKERY_TEST_THRESHOLDS": "tiny"}


def revoke(fleet, crl, *options, token=None):
    return fleet.node.json(*REVOKE, crl, *options, token=token)


def stored(fleet):
    return fleet.api.get(AUTHORITIES)["authorities"][0].get("revocations")


def is_connected(client):
    return client.try_publish()


def on_every_node_and_in_every_registry(stage):
    nodes = cluster(stage, long_lease=True, settings=TINY)
    fleet, ca = factory(stage, nodes[0])
    stolen, moved, backend, bystander, unused = (ca.issue(it) for it in ("stolen", "moved", "app", "bystander", "new"))
    elsewhere = ("--folder-id", "other")
    fleet.node.run("registry", "create", "depot", *elsewhere)
    fleet.node.run("device", "create", "moved", "--registry", "depot", "--certificate-file", moved.file, *elsewhere)
    fleet.node.run("broker", "create", "hub", "--certificate-file", backend.file)
    watcher = fleet.connect(REGISTRY).subscribe("$lifecycle/+/disconnected", "$devices/+/events")
    clients = [fleet.connect(it, node, version=5) for it, node in zip((moved, backend), nodes, strict=False)]
    clients += [fleet.connect(stolen, nodes[2], version=5, will="$me/device/events") for _ in range(3)]
    kept = fleet.connect(bystander, nodes[2])
    crl, editor = ca.crl(stolen, moved, backend, unused), fleet.node.token("--grant", "default=editor")

    planned = revoke(fleet, crl, "--dry-run")
    same([planned[it] for it in ("new_revocations", "affected_devices", "affected_backends")], [4, 2, 1])
    assert stored(fleet) is None and is_connected(clients[0])
    # The editor's list applies in the other folder too, but the result does not show that folder.
    result = revoke(fleet, crl, token=editor)
    same((result["new_revocations"], result["affected_devices"]), (4, 1))
    same(sorted(it["entity_name"] for it in result["affected_certificates"]), ["hub", "stolen"])
    for node in nodes:
        same([answered(node, it).connack for it in (stolen, moved, backend, unused)], [NOT_AUTHORIZED] * 4)
    same([it.until_ended() for it in clients], [NOT_AUTHORIZED] * 5)
    check_refused(fleet, unused, REVOKED)
    until(lambda: sum(b'"certificate-revoked"' in it for it in watcher.payloads()) == 3, watcher.heard)
    assert is_connected(kept) and b"offline" not in watcher.payloads()
    same(fleet.names(search="new"), [])

    assert "revoked the certificate" in fleet.node.attempt("device", "why", "stolen").stdout
    same({it["entityName"] for it in fleet.certificates() if it.get("revoked")}, {"stolen", "moved", "hub"})
    assert f"{stolen.serial_number:X}" in fleet.node.run("device", "certificate", "list", "stolen")
    [record] = until(lambda: fleet.api.get("auditRecords", eventType="Revoke").get("records"), "an audit record")
    same(record["resourceName"], "plant/factory")

    renewed = ca.issue("stolen", begins=-1)
    fleet.connect(renewed, nodes[1])
    same(fleet.fingerprints(fleet.id_of("stolen")), [renewed.fingerprint])


def clients_that_connect_meanwhile(stage):
    """Wherever a CONNECT is when the list arrives, its client is rejected or disconnected."""
    fleet, ca = factory(stage)
    certificates = [ca.issue(f"meter-{number}") for number in range(40)]
    body = {"crl": encoded(ca.crl(*certificates).read_bytes())}
    with ThreadPoolExecutor(8) as threads:
        attempts = [threads.submit(connect_once, fleet.node, it) for it in certificates]
        attempts[8].result()
        fleet.api.call("POST", REVOKE_PATH, body)
    accepted = [client for it in attempts if (client := it.result()).connack == ACCEPTED]
    assert accepted
    for client in accepted:
        client.until_ended()
    fleet.until_online()


def a_list_that_arrives_in_a_snapshot(stage):
    """The lease outlasts the node's pause, so nothing but the list closes a connection."""
    nodes = cluster(stage, settings=TINY | {"ROOKERY_CLUSTER__LEASE_MS": "60000"})
    leader = nodes[0].json("cluster", "status")["leader"]
    *others, lagging = sorted(nodes, key=lambda it: it.name != leader)
    fleet, ca = factory(stage, others[0])
    bystander = fleet.connect(ca.issue("bystander"), lagging)

    def closes_after_a_snapshot():
        last = 1000 * next(stage.numbers)
        client = fleet.connect(ca.issue(f"stolen-{last}", serial_number=last), lagging, version=5)
        with lagging.paused():
            # The certificate is in the last of 150 entries, far beyond those that wait in the paused node's socket.
            revoke(fleet, ca.crl(*range(last - 299, last + 1)))
            for node in others:
                node.run("node", "snapshot")
            # Nothing shows when the leader has purged its log. An attempt that comes too early is repeated.
            time.sleep(1)
        same(client.until_ended(), NOT_AUTHORIZED)
        return "received a snapshot from the leader" in lagging.log.read_text()

    until(closes_after_a_snapshot, "the node installs a snapshot")
    assert is_connected(bystander)


def a_registered_certificate_whose_signature_cannot_be_verified(stage):
    """With unusual PSS parameters, the certificate counted as another CA's, and silently stayed valid."""
    key = rsa.generate_private_key(65537, 2048)
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    fleet, ca = Fleet(stage), authority(stage, key=key, extensions=[(identifier, False)])
    fleet.trust(ca)
    names_key = [(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier), False)]

    def registered(name, extensions, algorithm, mask, salt_length):
        pss = padding.PSS(padding.MGF1(mask), salt_length)
        certificate = ca.issue(name, extensions=extensions, algorithm=algorithm, rsa_padding=pss)
        fleet.node.run("device", "create", name, "--registry", "plant", "--certificate-file", certificate.file)
        return certificate

    sha_256, sha_384 = hashes.SHA256(), hashes.SHA384()
    revoked = [
        registered("usual", [], sha_384, sha_384, 48),
        registered("long-salt", names_key, sha_256, sha_256, 222),
        registered("short-salt", names_key, sha_384, sha_384, 32),
        registered("other-mask", names_key, sha_256, sha_384, 32),
    ]
    result = revoke(fleet, ca.crl(*revoked, registered("unidentified", [], sha_384, sha_384, 32)))
    same(result["affected_devices"], len(revoked))
    assert "stay valid until you delete them" in result["warnings"][0]
    for certificate in revoked:
        check_refused(fleet, certificate, REVOKED)


def a_certificate_that_is_known_only_by_its_digest(stage):
    fleet, ca = factory(stage)
    imported = ca.issue("imported")
    digest = hashlib.sha256(ssl.PEM_cert_to_DER_cert(imported.pem)).hexdigest()
    entry = {"sha256": digest, "fingerprint": imported.fingerprint}
    fleet.change(devices=[{"name": "imported", "certificates": [entry]}])
    client = fleet.connect(imported, version=5)
    assert "stored only as a digest" in fleet.node.run(*REVOKE, ca.crl(imported))
    same(client.until_ended(), NOT_AUTHORIZED)
    check_refused(fleet, imported, REVOKED)


def in_a_protected_context(stage):
    """Only a list that changes several certificates needs `--yes`, so a job that renews the deadline keeps running."""
    fleet, ca = factory(stage)
    node, one, two, three = fleet.node, ca.issue("one"), ca.issue("two"), ca.issue("three")
    stage.environment["XDG_CONFIG_HOME"] = str(stage.folder / "configuration")
    access = ["--endpoint", node.variables()["ROOKERY_ENDPOINT"], "--data-dir", node.data]
    node.run("context", "add", "production", *access, "--token-file", node.token_file, "--protected")
    protected = "--context", "production"
    node.run(*REVOKE, ca.crl(one, begins=-3), *protected)
    several = ca.crl(one, two, three, begins=-2)
    assert "would revoke 2 certificates" in node.run(*REVOKE, several, *protected, code=1)
    same(revoke(fleet, several, *protected, "--yes")["new_revocations"], 2)
    node.run(*REVOKE, ca.crl(one, two, three), *protected)


def old_lists_and_holds(stage):
    fleet, ca = factory(stage)
    gone, held, later = ca.issue("gone"), ca.issue("held"), ca.issue("later")
    client, first = fleet.connect(held, version=5), ca.crl(gone, held=[held], begins=-3)
    assert "1 new revocation, 1 new hold, 0 released holds; 1 device" in fleet.node.run(*REVOKE, first)
    same(client.until_ended(), NOT_AUTHORIZED)
    assert "CA revoked its certificate" in until(
        lambda: "revoked" in (text := fleet.node.attempt("device", "why", "held").stdout) and text, "the diagnosis"
    )
    check_refused(fleet, held, REVOKED)

    # The CA drops an expired certificate from its list, and releases the hold.
    result = revoke(fleet, ca.crl(later, begins=-2, ends=40))
    same((result["new_revocations"], result["released_holds"]), (1, 1))
    assert "a newer list is already stored" in fleet.node.run(*REVOKE, first)
    same(moment(stored(fleet)["nextUpdateTime"]), day(40))
    for recover in (fleet.restart, fleet.restore):
        recover()
        fleet.connect(held)
        check_refused(fleet, gone, REVOKED)
        check_refused(fleet, later, REVOKED)


def an_export_carries_revocations(stage):
    """A meter that a CRL had revoked connected to the cluster that the fleet had moved to."""
    fleet, ca = factory(stage)
    names = ("honest", "revoked", "held", "deleted", "stripped", "paused")
    honest, revoked, held, deleted, stripped, paused = (ca.issue(it) for it in names)
    replaced = [ca.issue(it, begins=-900) for it in ("deleted", "stripped")]
    for certificate in (*replaced, honest, revoked, deleted, stripped, paused):
        fleet.connect(certificate)
    revoke(fleet, ca.crl(revoked, held=[held], begins=-3))
    fleet.delete(fleet.id_of("deleted"))
    fleet.node.run("device", "certificate", "delete", "stripped", "--fingerprint", stripped.fingerprint)
    # Disabling retires the certificate, but the device keeps it.
    for command in ("disable", "enable"):
        fleet.node.run("device", command, "paused")
    summary, exported = stored(fleet), fleet.node.attempt("export").stdout
    export = stage.file("export.yaml", exported)

    fleet.node.stop()
    fleet.node = node = Node(stage, "new").up()
    fleet.api = Api(node)
    damaged = stage.file("damaged.yaml", exported.replace("this_update: ", "this_update: 1 #"))
    assert "revocations: this_update" in node.run("apply", "-f", damaged, code=1)
    unsigned = {"registries": [{"name": "own", "revocations": [{"blocked_names": ["a"]}]}]}
    editor = node.token("--role", "editor")
    assert "all folders" in node.run("apply", "-f", stage.file("own.json", json.dumps(unsigned)), code=1, token=editor)
    assert "revoked serial numbers: 2" in node.run("apply", "-f", export, "--dry-run", code=3)
    node.run("apply", "-f", export)
    same((stored(fleet), without_seen(node.attempt("export").stdout)), (summary, without_seen(exported)))
    fleet.connect(honest)
    fleet.connect(paused)
    for certificate, code in ((revoked, REVOKED), (held, REVOKED), (stripped, None)):
        check_refused(fleet, certificate, code)
    repaired = ca.issue("deleted", begins=-1)
    check_refused(fleet, repaired, "refused-blocked")

    # Applying the file again undoes neither an unblock nor the release of a hold.
    node.run("registry", "unblock", "deleted", "--registry-name", "plant")
    revoke(fleet, ca.crl(revoked, begins=-2))
    assert "nothing changes" in node.run("apply", "-f", export)
    for certificate in replaced:
        check_refused(fleet, certificate)
    fleet.connect(repaired)
    fleet.connect(held)


def two_cas_with_one_subject(stage):
    """Otherwise the editor of one registry could disconnect the devices of another."""
    (fleet, ca), namesake = factory(stage), authority(stage)
    fleet.node.run("registry", "create", "depot")
    other = ("factory", "--registry-name", "depot")
    fleet.node.run("registry", "authority", "add", *other, "--admit", "any", "--certificate-file", namesake.file)
    own, foreign = ca.issue("own", serial_number=7), namesake.issue("foreign", serial_number=7)
    bystander, client = fleet.connect(own), fleet.connect(foreign, version=5)
    crl = namesake.crl(7)
    assert "another signature" in fleet.node.run(*REVOKE, crl, code=1)
    same(fleet.node.json("registry", "authority", "revoke", *other, "--crl-file", crl)["affected_devices"], 1)
    same(client.until_ended(), NOT_AUTHORIZED)
    assert is_connected(bystander) and is_connected(fleet.connect(own))
    same([it["entityName"] for it in fleet.certificates() if it.get("revoked")], ["foreign"])


def only_a_global_admin_undoes_a_revocation(stage):
    fleet, ca = Fleet(stage), authority(stage)
    stolen, imported, depot = ca.issue("stolen"), ca.issue("imported"), ("factory", "--registry-name", "depot")
    fleet.node.run("registry", "create", "depot")
    add = ("registry", "authority", "add", *depot, "--admit", "any", "--certificate-file", ca.file)
    fleet.node.run(*add, "--crl-file", ca.crl(stolen, imported))
    fleet.node.run("registry", "delete", "depot")

    # An editor could not apply an export with a removed CA's CRLs, although the cluster still had them.
    parts, editor = fleet.node.json("export")["registries"][0]["revocations"], fleet.node.token("--role", "editor")
    for further, code in (({"revoked_serial_numbers": ["07"]}, 1), ({"locked_out": True}, 1), ({}, 0)):
        rebuilt = json.dumps({"registries": [{"name": "rebuilt", "revocations": [parts[0] | further]}]})
        said = fleet.node.run("apply", "-f", stage.file("rebuilt.json", rebuilt), code=code, token=editor)
        same("all folders" in said, code == 1)

    fleet.registry["devices"].append({"name": "imported", "certificates": [{"pem": imported.pem}]})
    fleet.change("--restore-revoked")
    check_refused(fleet, imported, REVOKED)
    fleet.node.run("registry", "create", "depot")
    fleet.node.run(*add)
    check_refused(fleet, stolen, REVOKED)

    clear = ("registry", "authority", "clear-revocations", *depot)
    for rights in (("--role", "editor"), ("--grant", "default=admin")):
        assert "PERMISSION_DENIED" in fleet.node.run(*clear, code=1, token=fleet.node.token(*rights))
    fleet.node.run(*clear)
    fleet.connect(stolen)
    fleet.connect(imported)
    same(fleet.node.attempt("export").stderr, "")


def an_outdated_list_locks_out_no_registered_device(stage):
    fleet, ca = factory(stage)
    registered, new = ca.issue("registered"), ca.issue("new")
    client = fleet.connect(registered)
    same(revoke(fleet, ca.crl(begins=-30, ends=10))["warnings"], [])
    until_affected(fleet, "crl_expiring")
    same(fleet.gauge("crl_next_update_timestamp_seconds"), day(10).timestamp())
    revoke(fleet, ca.crl(begins=-29, ends=1))
    assert "expires at" in until_affected(fleet, "crl_expiring", REGISTRY)[0]["detail"]
    same(fleet.gauge("crls_expiring"), 1)

    outdated = ca.crl(begins=-28, ends=-1)
    assert "warning: the nextUpdate of a CRL passed" in fleet.node.run(*REVOKE, outdated)
    assert "Expiring revocation list" in fleet.node.run("status", "--strict", code=1)
    same(connect_once(fleet.node, new).connack, UNAVAILABLE)
    assert "--no-deadline" in refusal_of(fleet, new, "refused-crl-outdated")["remedy"]
    assert is_connected(client) and is_connected(fleet.connect(registered))

    body = {"crl": encoded(outdated.read_bytes()), "noDeadline": True}
    fleet.caller(role="EDITOR").refused(PERMISSION_DENIED, "POST", REVOKE_PATH, body)
    fleet.api.call("POST", REVOKE_PATH, body)
    fleet.connect(new)
    until_affected(fleet, "crl_expiring")
    same((fleet.gauge("crls_expiring"), fleet.gauge("crl_next_update_timestamp_seconds")), (0, 0))


def rejected_files_store_nothing(stage):
    fleet, ca, other = Fleet(stage), authority(stage), authority(stage, "Office CA")
    add, huge = (*ADD, "--certificate-file", ca.file, "--crl-file"), stage.file("huge.crl", "0" * (3 * 2**20 + 1))
    error = fleet.node.run(*add, other.crl(), code=1)
    assert "Factory CA" in error and "Office CA" in error and "INVALID_ARGUMENT" in error, error
    assert "X509 CRL" in fleet.node.run(*add, stage.file("empty.crl", ""), code=1)
    assert "at most 3 MiB" in fleet.node.run(*add, huge, code=1)
    same(fleet.api.get(AUTHORITIES).get("authorities", []), [])

    fleet.node.run(*add, ca.crl(1))
    assert 'already has a CA named "factory"' in fleet.node.run(*add, ca.crl(2), code=1)
    for code, content in (
        (RESOURCE_EXHAUSTED, huge.read_bytes()),
        (INVALID_ARGUMENT, b""),
        (INVALID_ARGUMENT, ca.crl(3).read_bytes() + other.crl(4).read_bytes()),
    ):
        assert "crl" in fleet.api.refused(code, "POST", REVOKE_PATH, {"crl": encoded(content)})
    # A DER list beside a PEM list was taken for a comment.
    pem, der = ca.crl(5).read_bytes(), stage.folder / "list.der"
    succeed("openssl", "crl", "-in", ca.crl(6), "-outform", "DER", "-out", der)
    for content in (der.read_bytes() + pem, pem + der.read_bytes(), pem + der.read_bytes()[:40]):
        assert "DER and PEM" in fleet.api.refused(INVALID_ARGUMENT, "POST", REVOKE_PATH, {"crl": encoded(content)})
    same(stored(fleet)["revokedCount"], 1)


def a_large_list(stage):
    fleet, ca = factory(stage)
    last = ca.issue("last", serial_number=2**159 - 1)
    client, crl = fleet.connect(last, version=5), ca.crl(*range(2**120, 2**120 + 49_999), last)
    result = revoke(fleet, crl)
    same((result["new_revocations"], result["affected_devices"]), (50_000, 1))
    same(client.until_ended(), NOT_AUTHORIZED)
    same(revoke(fleet, crl)["new_revocations"], 0)
    fleet.restore()
    assert "50000" in fleet.node.run("registry", "authority", "list", "plant")
    check_refused(fleet, last, REVOKED)
