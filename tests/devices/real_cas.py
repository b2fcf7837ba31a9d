"""CAs that OpenSSL, Easy-RSA, cfssl and Vault manage. Each issues certificates, revokes them, and writes CRLs."""

import base64
import json
import os
import shutil
import types
import urllib.request

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from stage import HOST, PATIENCE_S, Server, installed, listens, succeed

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


class Vault:
    """A development server. Each CA is a PKI secrets engine, which the methods name by its path."""

    TOKEN = "root"
    # The part of a PKI engine's API that manages a root CA.
    ROOT_API = "root"

    def __init__(self, stage):
        self.stage, port, program = stage, stage.port(), shutil.which("vault")
        assert program, "vault is missing: install it from conda-forge or from HashiCorp"
        self.url = f"http://{HOST}:{port}/v1"
        options = [f"-dev-listen-address={HOST}:{port}", f"-dev-root-token-id={self.TOKEN}", "-dev-no-store-token"]
        # Without a cluster address, Vault also listens on the next port.
        cluster = stage.file("vault.hcl", "disable_clustering = true\n")
        server = Server(stage, "vault", [program, "server", "-dev", f"-config={cluster}", *options])
        server.start()
        server.wait_until(lambda: listens(port) and "Root Token" in server.log.read_text())

    def request(self, method, path, **body):
        data = json.dumps(body).encode() if method == "POST" else None
        request = urllib.request.Request(f"{self.url}/{path}", data, {"X-Vault-Token": self.TOKEN}, method=method)
        with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
            return response.read()

    def post(self, path, **body):
        return json.loads(self.request("POST", path, **body) or "{}").get("data")

    def saved(self, name, made):
        number = next(self.stage.numbers)
        file = self.stage.file(f"vault/{number}.pem", made["certificate"])
        found = issued(name, file, self.stage.file(f"vault/{number}.key", made.get("private_key", "")))
        found.serial_number, found.issuer_id = made["serial_number"], made.get("issuer_id")
        found.fingerprint = x509.load_pem_x509_certificate(file.read_bytes()).fingerprint(hashes.SHA1()).hex()
        return found

    def mount(self, path):
        self.post(f"sys/mounts/{path}", type="pki", config={"max_lease_ttl": "8760h"})
        role = {"allow_any_name": True, "key_type": "ec", "server_flag": False, "ttl": "24h"}
        self.post(f"{path}/roles/device", **role)

    def root(self, path, name):
        """Makes a new key, which signs from now on."""
        made = self.post(f"{path}/{self.ROOT_API}/generate/internal", common_name=name, key_type="ec", ttl="8760h")
        self.post(f"{path}/config/issuers", default=made["issuer_id"])
        return self.saved(name, made)

    def intermediate(self, path, name, parent):
        request = self.post(f"{path}/intermediate/generate/internal", common_name=name, key_type="ec")["csr"]
        made = self.post(f"{parent}/{self.ROOT_API}/sign-intermediate", csr=request, ttl="4380h", common_name=name)
        self.post(f"{path}/intermediate/set-signed", certificate=made["certificate"])
        return self.saved(name, made)

    def issue(self, path, name):
        return self.saved(name, self.post(f"{path}/issue/device", common_name=name))

    def revoke(self, path, certificate):
        self.post(f"{path}/revoke", serial_number=certificate.serial_number)

    def crl(self, *paths):
        """A file with the DER lists at these paths, as `curl` writes it."""
        file = self.stage.folder / f"vault/{next(self.stage.numbers)}.crl"
        file.write_bytes(b"".join(self.request("GET", path) for path in paths))
        return file
