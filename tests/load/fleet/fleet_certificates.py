"""Certificates for the rows of a device table. This needs `openssl`."""

import datetime
import os
import random
import re
import ssl
import subprocess
import tempfile
from pathlib import Path
from typing import Any

KEY_OPTIONS = {
    "p256": ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"],
    "rsa2048": ["rsa:2048"],
    "rsa4096": ["rsa:4096"],
}
EXTENSIONS = [
    "basicConstraints=critical,CA:FALSE",
    "keyUsage=critical,digitalSignature",
    "extendedKeyUsage=clientAuth",
    "subjectKeyIdentifier=hash",
    "authorityKeyIdentifier=keyid",
]
YEAR_S = 365 * 24 * 3600
# Two UTCTime values: the start and the expiry.
VALIDITY = re.compile(rb"\x17\x0d(\d{12}Z)\x17\x0d(\d{12}Z)")
# The start of the subject key identifier, which has 20 more bytes.
KEY_IDENTIFIER = b"\x06\x03\x55\x1d\x0e\x04\x16\x04\x14"


def issue_template(key: str) -> bytes:
    """The DER of a client certificate from a new CA."""
    request = ["openssl", "req", "-x509", "-newkey", *KEY_OPTIONS[key], "-nodes"]
    authority = ["-subj", "/O=Meters/CN=Meters Device CA", "-keyout", "ca.key", "-out", "ca.pem"]
    device = ["-subj", "/O=Meters/CN=meter-0000000", "-keyout", os.devnull, "-CA", "ca.pem", "-CAkey", "ca.key"]
    device += ["-outform", "DER", *(f"-addext={extension}" for extension in EXTENSIONS)]
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(request + authority, cwd=folder, check=True, capture_output=True)
        return subprocess.run(request + device, cwd=folder, check=True, capture_output=True).stdout


def elements(der: bytes, within: range) -> list[range]:
    """The positions of the contents of consecutive DER elements."""
    found, position = [], within.start
    while position < within.stop:
        start, length = position + 2, der[position + 1]
        if length & 0x80:
            start += length & 0x7F
            length = int.from_bytes(der[position + 2 : start])
        position = start + length
        found.append(range(start, position))
    return found


def random_parts(der: bytes, is_rsa: bool) -> list[range]:
    """The key, signature, serial number and key identifier. Each keeps its first byte, which has its sign or format."""
    [certificate] = elements(der, range(len(der)))
    signed, _, signature = elements(der, certificate)
    _, serial_number, _, _, _, _, key_info, _ = elements(der, signed)
    # A bit string begins with its number of unused bits.
    key, signature = elements(der, key_info)[1][1:], signature[1:]
    if is_rsa:
        numbers = [elements(der, elements(der, key)[0])[0][1:], signature]
    else:
        numbers = [key, *elements(der, elements(der, signature)[0])]
        # An integer with a leading zero must keep its highest bit.
        numbers = [number[1:] if der[number.start] == 0 else number for number in numbers]
    identifier = der.index(KEY_IDENTIFIER) + len(KEY_IDENTIFIER)
    return [part[1:] for part in (*numbers, serial_number, range(identifier, identifier + 20))]


def private_key(number: int) -> Any:
    """The P-256 key of a device. Only a fleet that connects with its certificates needs `cryptography`."""
    from cryptography.hazmat.primitives.asymmetric import ec

    return ec.derive_private_key(random.Random(f"key {number}").getrandbits(255) + 1, ec.SECP256R1())


class FleetCertificates:
    """Certificates that differ from each other as much as a real CA's do, so that they compress no better.

    They are copies of a template with random bytes in place of keys and signatures, because a million RSA keys would
    take days. Registering a certificate checks neither. Connecting needs `has_real_keys`, which is only for P-256."""

    def __init__(self, key: str, has_real_keys: bool = False, template: bytes = b"") -> None:
        """The same template gives the same certificates."""
        self.template, self.has_real_keys = template or issue_template(key), has_real_keys
        self.parts = random_parts(self.template, key.startswith("rsa"))
        [(start, self.template_expiry)] = VALIDITY.findall(self.template)
        self.start = datetime.datetime.strptime(start.decode(), "%y%m%d%H%M%S%z")

    def pem(self, number: int) -> str:
        source = random.Random(number)
        expiry = self.start + datetime.timedelta(seconds=source.randrange(YEAR_S, 5 * YEAR_S))
        named = self.template.replace(b"meter-0000000", b"meter-%07d" % number)
        der = bytearray(named.replace(self.template_expiry, f"{expiry:%y%m%d%H%M%S}Z".encode()))
        for part in self.parts:
            der[part.start : part.stop] = source.randbytes(len(part))
        if self.has_real_keys:
            point, key = private_key(number).public_key().public_numbers(), self.parts[0]
            der[key.start : key.stop] = point.x.to_bytes(32) + point.y.to_bytes(32)
        return ssl.DER_cert_to_PEM_cert(bytes(der))

    def tls(self, number: int, ca_file: Path) -> ssl.SSLContext:
        """The TLS settings of one device."""
        from cryptography.hazmat.primitives.serialization import (
            Encoding,
            NoEncryption,
            PrivateFormat,
        )

        context = ssl.create_default_context(cafile=ca_file)
        with tempfile.NamedTemporaryFile(buffering=0) as file:
            key = private_key(number).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
            file.write(self.pem(number).encode() + key)
            context.load_cert_chain(file.name)
        return context
