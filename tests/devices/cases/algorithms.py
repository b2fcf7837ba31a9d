"""Key types, signature algorithms and key exchange groups, with OpenSSL on the other side."""

import ipaddress
import itertools
import json
import math
import random
import socket
import ssl

import jwt
from certificates import Certificate, authority
from clients import ACCEPTED, Client
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from fleet_calls import Fleet
from nodes import HOST, Node
from peers import answered
from plant import REGISTRY
from receiver import Receiver
from stage import same, succeed

from cases.onboarding import check_refused

TLS_12, TLS_13 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
HYBRID = "X25519MLKEM768"
CLIENT_HELLO = 1


def short_rsa():
    """A key of 2047 bits from two primes of 1024 bits, as some chips generate it. OpenSSL never does."""
    numbers, small_factors = random.Random(1), math.factorial(2000)

    def prime():
        odd = itertools.count(2**1023 + numbers.getrandbits(1020) | 1, 2)
        return next(it for it in odd if math.gcd(it, small_factors) == 1 and pow(2, it - 1, it) == 1)

    p, q = prime(), prime()
    d = pow(65537, -1, math.lcm(p - 1, q - 1))
    public = rsa.RSAPublicNumbers(65537, p * q)
    key = rsa.RSAPrivateNumbers(p, q, d, d % (p - 1), d % (q - 1), pow(q, -1, p), public).private_key()
    same(key.key_size, 2047)
    return key


def client_context(version):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.minimum_version = context.maximum_version = version
    return context


def record_hellos(context):
    """The list gets the size of each ClientHello that the context sends or receives."""
    sizes = []

    def on_message(_connection, _direction, _version, content_type, kind, data):
        if (content_type, kind) == (ssl._TLSContentType.HANDSHAKE, CLIENT_HELLO):
            sizes.append(len(data))

    context._msg_callback = on_message
    return sizes


def check_connects(fleet, certificate):
    same((certificate, answered(fleet.node, certificate).connack), (certificate, ACCEPTED))
    for version in (TLS_12, TLS_13):
        tls = client_context(version)
        tls.load_cert_chain(certificate.file, certificate.key_file)
        client = Client(fleet.stage, fleet.node.ports["mqtts"], None, tls=tls)
        assert client.try_publish(topic="$me/device/events"), (certificate, version)


def provisioning_and_revocation(stage):
    """P-521 and ECDSA with SHA-512 were rejected, and a CA with a compressed point verified nothing."""
    fleet, digests = Fleet(stage), [hashes.SHA256(), hashes.SHA384(), hashes.SHA512()]
    pss = [{"algorithm": it, "rsa_padding": padding.PSS(padding.MGF1(it), it.digest_size)} for it in digests]
    keys = [ec.generate_private_key(curve()) for curve in (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1) * 2]
    for number, key in enumerate([short_rsa(), *keys]):
        name = f"ca-{number}"
        ca, forger = authority(stage, name, key=key), authority(stage, name, is_rsa=number == 0)
        if number > 3:
            compressed = stage.file(f"{name}.key", succeed("openssl", "ec", "-in", ca.key_file, "-conv_form", "compressed"))
            ca.pem = succeed("openssl", "req", "-x509", "-key", compressed, "-subj", f"/O=Example/CN={name}")
        fleet.trust(ca, name, admit="any")
        for index, signing in enumerate([{"algorithm": it} for it in digests] + (pss if number == 0 else [])):
            device = ca.issue(f"{name}-{index}", **signing)
            fleet.connect(device)
            check_refused(fleet, forger.issue(f"forged-{number}-{index}", **signing))
        revoke = ("registry", "authority", "revoke", name, "--registry-name", "plant", "--crl-file")
        fleet.node.run(*revoke, forger.crl(device), code=1)
        fleet.node.run(*revoke, ca.crl(device))
        check_refused(fleet, device, "refused-certificate-revoked")


def device_keys(stage):
    fleet = Fleet(stage)
    for name, key in {"rsa": short_rsa(), "p521": ec.generate_private_key(ec.SECP521R1())}.items():
        certificate = Certificate(stage, name, key=key)
        fleet.create(name, certificates=[{"certificateData": certificate.pem}])
        check_connects(fleet, certificate)


def tokens_of_a_short_rsa_key(stage):
    fleet, signer = Fleet(stage), Certificate(stage, "issuer", key=short_rsa())
    issuer = {"name": "own", "url": "urn:own", "jwks": {"pem": signer.pem}}
    issuer["mqtt"] = [{"audience": "mqtt", "registry": REGISTRY, "admit": "any"}]
    fleet.node.run("apply", "-f", stage.file("issuer.yaml", json.dumps({"issuers": [issuer]})))
    claims = {"iss": "urn:own", "aud": "mqtt", "sub": "app", "exp": 2**32}
    other = rsa.generate_private_key(65537, 2048)
    for algorithm in ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"):
        for key in (signer.key, other):
            token, tls = jwt.encode(claims, key, algorithm), client_context(TLS_13)
            client = Client(stage, fleet.node.ports["mqtts"], "app", password=token, tls=tls, once=True)
            same((algorithm, client.connack == ACCEPTED), (algorithm, key is signer.key))


def server_keys(stage):
    for number, key in enumerate([short_rsa(), ec.generate_private_key(ec.SECP521R1())]):
        own = Certificate(stage, "server", key=key)
        files = {"ROOKERY_SECURITY__TLS_CERT": str(own.file), "ROOKERY_SECURITY__TLS_KEY": str(own.key_file)}
        node = Node(stage, f"n{number}", settings=files).up()
        for version in (TLS_12, TLS_13):
            with client_context(version).wrap_socket(socket.create_connection((HOST, node.ports["mqtts"]))) as tls:
                same(ssl.DER_cert_to_PEM_cert(tls.getpeercert(binary_form=True)), own.pem)


def webhook_certificates(stage):
    """A webhook whose CA signs with ECDSA and SHA-512 got nothing."""
    fleet, names = Fleet(stage), [x509.IPAddress(ipaddress.ip_address(HOST))]
    keys = [short_rsa(), ec.generate_private_key(ec.SECP521R1())]
    for number, (key, version) in enumerate(itertools.product(keys, (TLS_12, TLS_13))):
        ca, receiver = authority(stage, key=key), Receiver(stage, has_tls=True)
        # In TLS 1.2 the curve of the server's own key must be a key exchange group, and rustls has none for P-521.
        own_key = None if (key.key_size, version) == (521, TLS_12) else key
        own = ca.issue("webhook", key=own_key, alternative_names=names, algorithm=hashes.SHA512())
        receiver.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        receiver.tls.maximum_version = version
        receiver.tls.load_cert_chain(own.file, own.key_file)
        hellos = record_hellos(receiver.tls)
        fleet.apply(**{f"out-{number}": receiver.output({"tls": {"ca": {"file": str(ca.file)}}})})
        fleet.client().publish({"n": number})
        same(receiver.records(1)[0]["payload"], {"n": number})
        assert hellos[0] < 1000, f"a hybrid key share was sent unasked: {hellos}"

    ca, receiver = authority(stage), Receiver(stage, has_tls=True)
    weak = ca.issue("webhook", alternative_names=names, algorithm=hashes.SHA224())
    receiver.tls.load_cert_chain(weak.file, weak.key_file)
    fleet.apply(out=receiver.output({"tls": {"ca": {"file": str(ca.file)}}}))
    fleet.client().publish({"n": -1})
    problem = fleet.until_status(state="retrying")["problem"]
    assert "unsupported signature algorithm" in problem and "[" not in problem, problem


def key_exchange(stage):
    """Whatever a client lists, the first of its key shares is used. A second ClientHello would fail an invalid name."""
    if ssl.OPENSSL_VERSION_INFO < (3, 5):
        print(f"not checked, because Python's {ssl.OPENSSL_VERSION} has no hybrid key exchange")
        return
    node = Node(stage).up()

    def handshake(listener, version, groups, name):
        context = client_context(version)
        context.set_groups(":".join(groups))
        hellos, connection = record_hellos(context), socket.create_connection((HOST, node.ports[listener]))
        with context.wrap_socket(connection, server_hostname=name) as tls:
            return (tls.group() or "").lower(), len(hellos)

    for listed in itertools.permutations([HYBRID, "x25519", "secp256r1", "secp384r1"], 3):
        for shared in [*itertools.combinations(listed, 1), *itertools.combinations(listed, 2)]:
            # OpenSSL sends a key share for the groups with a star.
            groups = [f"*{it}" if it in shared else it for it in listed]
            same((groups, handshake("mqtts", TLS_13, groups, "host:8883")), (groups, (shared[0].lower(), 1)))
        # In TLS 1.2 the list must also have the curve of the server's certificate.
        if "secp256r1" in listed:
            same((listed, handshake("mqtts", TLS_12, listed, "host:8883")[1]), (listed, 1))
    for listener in ("mqtts", "api"):
        same(handshake(listener, TLS_13, [HYBRID], "localhost"), (HYBRID.lower(), 1))
        same(handshake(listener, TLS_13, ["*x448", HYBRID], "localhost"), (HYBRID.lower(), 2))
