"""Certificates for the rows of a device table. This needs `openssl`."""

import datetime
import itertools
import os
import random
import re
import ssl
import subprocess
import tempfile
from collections.abc import Iterator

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
# Two UTCTime values, of which the second is the expiry.
VALIDITY = re.compile(rb"\x17\x0d\d{12}Z\x17\x0d(\d{12}Z)")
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
    """The serial number, key, key identifier and signature. Each keeps its first byte, which has its sign or format."""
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
    return [part[1:] for part in (serial_number, range(identifier, identifier + 20), *numbers)]


def certificates(key: str) -> Iterator[str]:
    """Certificates that differ from each other as much as a real CA's do, so that they compress no better.

    They are copies of one certificate with random bytes in place of keys and signatures, because a million RSA keys
    would take days. Registering a certificate checks neither."""
    template = issue_template(key)
    parts = random_parts(template, key.startswith("rsa"))
    [template_expiry] = VALIDITY.findall(template)
    now, source = datetime.datetime.now(datetime.UTC), random.Random(1)
    for number in itertools.count():
        expiry = now + datetime.timedelta(seconds=source.randrange(YEAR_S, 5 * YEAR_S))
        named = template.replace(b"meter-0000000", b"meter-%07d" % number)
        der = bytearray(named.replace(template_expiry, f"{expiry:%y%m%d%H%M%S}Z".encode()))
        for part in parts:
            der[part.start : part.stop] = source.randbytes(len(part))
        yield ssl.DER_cert_to_PEM_cert(bytes(der))
