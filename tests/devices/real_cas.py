"""CAs that OpenSSL, Easy-RSA and cfssl manage. Each issues certificates, revokes them, and writes a CRL as PEM."""

import base64
import json
import os
import types

from cryptography import x509
from stage import installed, succeed

OPENSSL_CONFIGURATION = """
[ca]
default_ca = own
[own]
database = index.txt
serial = serial
crlnumber = crlnumber
new_certs_dir = .
certificate = ca.pem
private_key = ca.key
default_md = sha256
default_days = 30
default_crl_days = 30
crl_extensions = crl
policy = policy
[policy]
commonName = supplied
[client]
extendedKeyUsage = clientAuth
crlDistributionPoints = URI:urn:example:devices
[server]
extendedKeyUsage = serverAuth
crlDistributionPoints = URI:urn:example:devices
[crl]
authorityKeyIdentifier = keyid
issuingDistributionPoint = critical, @point
[point]
fullname = URI:urn:example:devices
"""


def issued(name, file, key_file):
    return types.SimpleNamespace(name=name, file=file, key_file=key_file)


class OpenSsl:
    """RSA, with sequential serial numbers from 7F on. Its lists have a number and an issuing distribution point."""

    def __init__(self, stage):
        self.folder = stage.file("openssl/ca.cnf", OPENSSL_CONFIGURATION).parent
        for name, text in (("index.txt", ""), ("serial", "7F\n"), ("crlnumber", "01\n")):
            stage.file(f"openssl/{name}", text)
        self.run("req -x509 -newkey rsa:2048 -nodes -subj /CN=OpenSSL -keyout ca.key -out ca.pem")
        self.file = self.folder / "ca.pem"

    def run(self, command):
        succeed(installed("openssl", "openssl"), *command.split(), cwd=self.folder)

    def issue(self, name, usage="client"):
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        self.run(f"req -new {key} -subj /CN={name} -out {name}.csr")
        self.run(f"ca -config ca.cnf -batch -extensions {usage} -in {name}.csr -out {name}.pem")
        return issued(name, self.folder / f"{name}.pem", self.folder / f"{name}.key")

    def crl(self, *revoked):
        for certificate in revoked:
            self.run(f"ca -config ca.cnf -revoke {certificate.name}.pem -crl_reason keyCompromise")
        self.run("ca -config ca.cnf -gencrl -out crl.pem")
        return self.folder / "crl.pem"


class EasyRsa:
    """ECDSA on P-384, with random serial numbers. Its lists have no number."""

    def __init__(self, stage):
        self.folder = stage.folder / "easy-rsa"
        self.run("init-pki")
        self.run("build-ca", "nopass")
        self.file = self.folder / "ca.crt"

    def run(self, *command):
        environment = os.environ | {"EASYRSA_PKI": str(self.folder), "EASYRSA_BATCH": "1", "EASYRSA_ALGO": "ec"}
        succeed("/usr/share/easy-rsa/easyrsa", *command, cwd=self.folder.parent, env=environment)

    def issue(self, name, usage="client"):
        self.run(f"build-{usage}-full", name, "nopass")
        return issued(name, self.folder / f"issued/{name}.crt", self.folder / f"private/{name}.key")

    def crl(self, *revoked):
        for certificate in revoked:
            # Easy-RSA moves the files of a revoked certificate.
            for field in ("file", "key_file"):
                path = getattr(certificate, field)
                setattr(certificate, field, self.folder / path.name)
                getattr(certificate, field).write_bytes(path.read_bytes())
            self.run("revoke", certificate.name)
        self.run("gen-crl")
        return self.folder / "crl.pem"


class Cfssl:
    """ECDSA on P-256, with serial numbers of 20 bytes."""

    def __init__(self, stage):
        self.stage = stage
        profiles = {it: {"expiry": "720h", "usages": ["signing", f"{it} auth"]} for it in ("client", "server")}
        signing = {"signing": {"default": {"expiry": "720h"}, "profiles": profiles}}
        self.configuration = stage.file("cfssl/config.json", json.dumps(signing))
        own = self.generate("cfssl", "-initca")
        self.file, self.key_file = own.file, own.key_file

    def generate(self, name, *options):
        request = self.stage.file("cfssl/request.json", json.dumps({"CN": name, "key": {"algo": "ecdsa", "size": 256}}))
        made = json.loads(succeed(installed("cfssl", "golang-cfssl"), "gencert", *options, request))
        return issued(name, *(self.stage.file(f"cfssl/{name}.{part}", made[part]) for part in ("cert", "key")))

    def issue(self, name, usage="client"):
        signer = ("-ca", self.file, "-ca-key", self.key_file, "-config", self.configuration)
        return self.generate(name, *signer, "-profile", usage)

    def crl(self, *revoked):
        numbers = [x509.load_pem_x509_certificate(it.file.read_bytes()).serial_number for it in revoked]
        listed = self.stage.file("cfssl/serials.txt", "".join(f"{it}\n" for it in numbers))
        der = base64.b64decode(succeed("cfssl", "gencrl", listed, self.file, self.key_file))
        text = f"-----BEGIN X509 CRL-----\n{base64.encodebytes(der).decode()}-----END X509 CRL-----\n"
        return self.stage.file("cfssl/crl.pem", text)
