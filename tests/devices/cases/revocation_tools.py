"""Certificates and CRLs of real CAs, and the same clients on Mosquitto and on Rookery."""

import ssl

from certificates import authority
from clients import ACCEPTED, NOT_AUTHORIZED, Client
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage
from fleet_calls import Fleet
from real_cas import Cfssl, EasyRsa, OpenSsl, Vault
from stage import HOST, Server, installed, listens, same, succeed

from cases.ca_lifecycle import CA_REVOKED, add, having, run, store
from cases.onboarding import check_refused
from cases.revocation import ADD, REVOKED, is_connected, revoke

VERSIONS = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)


def mosquitto(stage, ca_file, crl_file=None):
    """Starts a listener that requires client certificates. Returns its port, and the CA of its own certificate."""
    port, (server_ca, certificate, key) = stage.port(), stage.certificate()
    lines = ["user root", f"listener {port} {HOST}", f"cafile {ca_file}", f"certfile {certificate}", f"keyfile {key}"]
    lines += ["require_certificate true", "use_identity_as_username true", f"crlfile {crl_file}" if crl_file else ""]
    configuration = stage.file(f"mosquitto-{port}.conf", "\n".join([*lines, ""]))
    server = Server(stage, f"mosquitto-{port}", [installed("mosquitto", "mosquitto"), "-c", configuration])
    server.start()
    server.wait_until(lambda: listens(port))
    return port, server_ca


def rookery(fleet):
    return fleet.node.ports["mqtts"], fleet.node.data / "pki/ca.pem"


def accepts(stage, listener, certificate):
    """The result must be the same with both TLS versions."""
    results = set()
    for version in VERSIONS:
        tls = ssl.create_default_context(cafile=listener[1])
        tls.minimum_version = tls.maximum_version = version
        tls.load_cert_chain(certificate.file, certificate.key_file)
        try:
            results.add(Client(stage, listener[0], None, version=3, once=True, tls=tls).connack == ACCEPTED)
        except OSError:
            results.add(False)
    [result] = results
    return result


def check_tool(stage, tool):
    fleet, ca = Fleet(stage), tool(stage)
    good, stolen, unused = (ca.issue(name) for name in ("good", "stolen", "unused"))
    web, ca_der, crl_der = ca.issue("web", "server"), stage.folder / "ca.der", stage.folder / "crl.der"
    succeed("openssl", "x509", "-in", ca.file, "-outform", "DER", "-out", ca_der)
    fleet.node.run(*ADD, "--certificate-file", ca_der, "--strict", "--crl-file", ca.crl())
    thief = fleet.connect(stolen, version=5)

    crl = ca.crl(stolen, unused)
    succeed("openssl", "crl", "-in", crl, "-outform", "DER", "-out", crl_der)
    result = revoke(fleet, crl_der)
    same((result["new_revocations"], result["affected_devices"]), (2, 1))
    printed = succeed("openssl", "x509", "-in", stolen.file, "-noout", "-serial")
    same(printed.strip(), "serial=" + result["affected_certificates"][0]["serial_number"])
    same(thief.until_ended(), NOT_AUTHORIZED)
    same(revoke(fleet, crl)["new_revocations"], 0)
    for listener in (mosquitto(stage, ca.file, crl), rookery(fleet)):
        same([accepts(stage, listener, it) for it in (good, stolen, unused, web)], [True, False, False, False])
    same(fleet.names(where="!device.name.startsWith('pump')"), ["good", "stolen"])


def openssl(stage):
    check_tool(stage, OpenSsl)


def easy_rsa(stage):
    check_tool(stage, EasyRsa)


def cfssl(stage):
    check_tool(stage, Cfssl)


def vault_revokes_an_intermediate(stage):
    fleet, vault = Fleet(stage), Vault(stage)
    for path in ("root", "line"):
        vault.mount(path)
    root, line = vault.root("root", "Root"), vault.intermediate("line", "Line 3", "root")
    add(fleet, "root", root, "--crl-file", vault.crl("root/crl"))
    add(fleet, "line", line, "--crl-file", vault.crl("line/crl"))
    client = fleet.connect(vault.issue("line", "meter-1"), version=5)
    vault.revoke("root", line)
    assert 'revokes CA "line"' in store(fleet, "root", vault.crl("root/crl"))
    check_refused(fleet, vault.issue("line", "meter-2"), CA_REVOKED)
    assert is_connected(client)
    assert "1 device" in run(fleet, "lock-out", "line")
    same(client.until_ended(), NOT_AUTHORIZED)


def vault_changes_its_key(stage):
    """Vault publishes a list for each key. Without the old key, the new key's list has the old certificates."""
    fleet, vault = Fleet(stage), Vault(stage)
    vault.mount("pki")
    old = vault.root("pki", "Factory CA")
    add(fleet, "old", old, "--crl-file", vault.crl("pki/crl"))
    first, second, honest = (vault.issue("pki", name) for name in ("first", "second", "honest"))
    clients = [fleet.connect(it, version=5) for it in (first, second, honest)]
    new = vault.root("pki", "Factory CA")
    assert "--continues old" in add(fleet, "new", new, code=1)
    add(fleet, "new", new, "--continues", "old", "--crl-file", vault.crl("pki/crl"))
    fleet.connect(vault.issue("pki", "third"))

    vault.revoke("pki", first)
    assert "1 device" in store(fleet, "old", vault.crl(f"pki/issuer/{old.issuer_id}/crl/der"))
    vault.revoke("pki", second)
    vault.request("DELETE", f"pki/issuer/{old.issuer_id}")
    vault.request("GET", "pki/crl/rotate")
    assert "1 device" in store(fleet, "new", vault.crl("pki/crl"))
    same([it.until_ended() for it in clients[:2]], [NOT_AUTHORIZED] * 2)
    check_refused(fleet, second, REVOKED)
    assert is_connected(clients[2])


def vault_publishes_a_delta_list(stage):
    fleet, vault = Fleet(stage), Vault(stage)
    vault.mount("pki")
    ca = vault.root("pki", "Factory CA")
    vault.post("pki/config/crl", auto_rebuild=True, enable_delta=True)
    add(fleet, "factory", ca, "--crl-file", vault.crl("pki/crl"))
    client = fleet.connect(stolen := vault.issue("pki", "stolen"), version=5)
    deadline = having(fleet, "revocations")["factory"]["nextUpdateTime"]
    vault.revoke("pki", stolen)
    vault.request("GET", "pki/crl/rotate-delta")
    assert "0 new revocations" in store(fleet, "factory", vault.crl("pki/crl"))
    said = store(fleet, "factory", vault.crl("pki/crl", "pki/crl/delta"))
    assert "1 new revocation" in said and "warning" not in said, said
    same(client.until_ended(), NOT_AUTHORIZED)
    same(having(fleet, "revocations")["factory"]["nextUpdateTime"], deadline)


def key_usage(*allowed):
    names = "digital_signature content_commitment key_encipherment data_encipherment key_agreement key_cert_sign"
    return x509.KeyUsage(**{it: it in allowed for it in [*names.split(), "crl_sign", "encipher_only", "decipher_only"]})


def raw(oid, value):
    return x509.UnrecognizedExtension(x509.ObjectIdentifier(oid), bytes.fromhex(value))


def a_strict_ca_admits_what_mosquitto_admits(stage):
    """A web server's certificate from the company's CA became a device."""
    fleet, ca, expired = Fleet(stage), authority(stage), authority(stage, "Old CA", begins=-100, ends=-1)
    fleet.trust(ca, admit="any")
    fleet.trust(expired, "old", admit="any")
    other = mosquitto(stage, stage.file("both.pem", ca.pem + expired.pem))

    def with_extension(name, extension, is_critical=False):
        return ca.issue(name, extensions=[(extension, is_critical)])

    for certificate in (
        ca.issue("no-usage"),
        ca.issue("version-1", version=1),
        ca.issue("is-ca", is_ca=True),
        with_extension("client", x509.ExtendedKeyUsage([Usage.SERVER_AUTH, Usage.CLIENT_AUTH]), True),
        with_extension("signs", key_usage("digital_signature"), True),
        with_extension("agrees", key_usage("key_agreement"), True),
        with_extension("no-check", x509.OCSPNoCheck(), True),
        with_extension("unknown", raw("1.2.3.4", "0500")),
    ):
        same(
            (certificate, [accepts(stage, it, certificate) for it in (other, rookery(fleet))]),
            (certificate, [True] * 2),
        )
    for certificate in (
        with_extension("server", x509.ExtendedKeyUsage([Usage.SERVER_AUTH])),
        with_extension("code", x509.ExtendedKeyUsage([Usage.CODE_SIGNING])),
        with_extension("any", x509.ExtendedKeyUsage([Usage.ANY_EXTENDED_KEY_USAGE])),
        with_extension("netscape-server", raw("2.16.840.1.113730.1.1", "03020640")),
        with_extension("critical", raw("1.2.3.4", "0500"), True),
        expired.issue("late"),
    ):
        same(
            (certificate, [accepts(stage, it, certificate) for it in (other, rookery(fleet))]),
            (certificate, [False] * 2),
        )
        code = "refused-authority-dates" if certificate.name == "late" else "refused-certificate-usage"
        check_refused(fleet, certificate, code)
