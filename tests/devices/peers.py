"""Connects clients to a node, with a password or a certificate. They use MQTT 3.1.1 by default, and never reconnect."""

import ssl

from clients import ACCEPTED, UNAVAILABLE, Client
from stage import until

VERSIONS = (3, 5)


def connect_once(node, login, *, version=3, client_id=None, **options):
    """`login` is a username or a certificate."""
    client_id = client_id or f"peer-{next(node.stage.numbers)}"
    options |= {"client_id": client_id, "version": version, "once": True, "retain_as_published": False}
    if isinstance(login, str):
        return Client(node.stage, node.ports["mqtt"], login, **options)
    tls = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
    tls.load_cert_chain(login.file, login.key_file)
    return Client(node.stage, node.ports["mqtts"], None, tls=tls, **options)


def answered(node, login, **options):
    """Retries until the client is accepted or rejected, because a starved node may be unavailable at first."""

    def attempt():
        client = connect_once(node, login, **options)
        return client.connack not in (None, UNAVAILABLE) and client

    return until(attempt, f"{login} is answered")


def connected(node, login, **options):
    client = answered(node, login, **options)
    assert client.connack == ACCEPTED, f"{login} gets CONNACK {client.connack:#x}"
    return client
