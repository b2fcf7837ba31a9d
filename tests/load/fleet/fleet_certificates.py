"""Certificates for the rows of a device table. This needs `openssl`."""

import datetime
import itertools
import os
import random
import re
import ssl
import subprocess
from collections.abc import Iterator

KEY_OPTIONS = {
    "p256": ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"],
    "rsa2048": ["rsa:2048"],
    "rsa4096": ["rsa:4096"],
}
YEAR_S = 365 * 24 * 3600
# Two UTCTime values, of which the second is the expiry.
VALIDITY = re.compile(rb"\x17\x0d\d{12}Z\x17\x0d(\d{12}Z)")


def certificates(key: str) -> Iterator[str]:
    """Copies of one certificate, each with its own name and expiry, because a million RSA keys would take days.

    The signatures are therefore invalid, which registering a certificate does not check."""
    command = ["openssl", "req", "-x509", "-newkey", *KEY_OPTIONS[key], "-nodes", "-keyout", os.devnull]
    command += ["-subj", "/O=Meters/CN=meter-0000000", "-outform", "DER"]
    template = subprocess.run(command, check=True, capture_output=True).stdout
    [template_expiry] = VALIDITY.findall(template)
    now, lifetimes = datetime.datetime.now(datetime.UTC), random.Random(1)
    for number in itertools.count():
        expiry = now + datetime.timedelta(seconds=lifetimes.randrange(YEAR_S, 5 * YEAR_S))
        named = template.replace(b"meter-0000000", b"meter-%07d" % number)
        yield ssl.DER_cert_to_PEM_cert(named.replace(template_expiry, f"{expiry:%y%m%d%H%M%S}Z".encode()))
