"""Certificates of a factory, with any name, key and dates."""

import datetime
import hashlib
import ssl

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import NameOID
from rest import now

VERSION_3 = bytes.fromhex("a003020102")
ECDSA_WITH_SHA_256 = bytes.fromhex("300a06082a8648ce3d040302")
SEQUENCE, BIT_STRING = 0x30, 0x03
# All dates count from here, so that two certificates can begin at the same time.
TODAY = now().replace(microsecond=0)


def day(number):
    return TODAY + datetime.timedelta(days=number)


def element(tag, content):
    """In DER."""
    size = len(content).to_bytes((len(content).bit_length() + 7) // 8)
    return bytes([tag]) + (size if len(content) < 128 else bytes([128 + len(size)]) + size) + content


def as_version_1(certificate, signing_key):
    """The library writes version 3 only. Without extensions, the two differ in one field."""
    signed = element(SEQUENCE, certificate.tbs_certificate_bytes.split(VERSION_3, 1)[1])
    signature = element(BIT_STRING, b"\0" + signing_key.sign(signed, ec.ECDSA(hashes.SHA256())))
    old = element(SEQUENCE, signed + ECDSA_WITH_SHA_256 + signature)
    assert x509.load_der_x509_certificate(old).version == x509.Version.v1
    return old


class Certificate:
    """Without an `issuer` it signs itself. `begins` and `ends` are days from today.

    `subject` replaces the one that is made from `name`. `signing` has arguments of `CertificateBuilder.sign`.
    `extensions` are pairs of an extension and whether it is critical.
    """

    def __init__(
        self,
        stage,
        name,
        issuer=None,
        *,
        is_ca=False,
        is_rsa=False,
        version=3,
        begins=-10,
        ends=365,
        subject=None,
        alternative_names=(),
        extensions=(),
        serial_number=None,
        key=None,
        **signing,
    ):
        self.stage, self.name, issuer = stage, name, issuer or self
        self.key = key or (rsa.generate_private_key(65537, 2048) if is_rsa else ec.generate_private_key(ec.SECP256R1()))
        parts = [(NameOID.ORGANIZATION_NAME, "Example"), (NameOID.COMMON_NAME, name)]
        self.subject = x509.Name([x509.NameAttribute(kind, value) for kind, value in parts if value])
        if subject is not None:
            self.subject = subject
        self.serial_number = serial_number or x509.random_serial_number()
        draft = x509.CertificateBuilder(issuer.subject, self.subject, self.key.public_key(), self.serial_number)
        draft = draft.not_valid_before(day(begins)).not_valid_after(day(ends))
        if version == 3:
            draft = draft.add_extension(x509.BasicConstraints(is_ca, None), critical=True)
        if alternative_names:
            draft = draft.add_extension(x509.SubjectAlternativeName(alternative_names), critical=False)
        for extension, is_critical in extensions:
            draft = draft.add_extension(extension, is_critical)
        signed = draft.sign(issuer.key, **{"algorithm": hashes.SHA256()} | signing)
        der = signed.public_bytes(serialization.Encoding.DER) if version == 3 else as_version_1(signed, issuer.key)
        self.pem, self.fingerprint = ssl.DER_cert_to_PEM_cert(der), hashlib.sha1(der).hexdigest()
        key = self.key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        self.file = stage.file(f"{self.fingerprint}.pem", self.pem)
        self.key_file = stage.file(f"{self.fingerprint}.key", key.decode())

    def issue(self, name, **options):
        return Certificate(self.stage, name, self, **options)

    def crl(self, *revoked, held=(), removed=(), begins=-1, ends=30, extensions=()):
        """The PEM file of a list that this CA signs. An entry is a certificate or a serial number."""
        hold, removal = (
            x509.Extension(x509.CRLReason.oid, False, x509.CRLReason(reason))
            for reason in (x509.ReasonFlags.certificate_hold, x509.ReasonFlags.remove_from_crl)
        )
        entries = [
            x509.RevokedCertificateBuilder(getattr(it, "serial_number", it), day(begins), reason).build()
            for listed, reason in ((revoked, []), (held, [hold]), (removed, [removal]))
            for it in listed
        ]
        draft = x509.CertificateRevocationListBuilder(self.subject, day(begins), day(ends), [], entries)
        for extension, is_critical in extensions:
            draft = draft.add_extension(extension, is_critical)
        text = draft.sign(self.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
        return self.stage.file(f"list-{next(self.stage.numbers)}.crl", text)

    def __repr__(self):
        return f"the certificate of {self.name}"


def authority(stage, name="Factory CA", **options):
    return Certificate(stage, name, is_ca=True, **options)
