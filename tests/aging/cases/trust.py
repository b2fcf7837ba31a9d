"""CAs that expire or change while a node runs."""

import signal

from certificates import authority, day
from nodes import Node
from plant import Plant
from receiver import Receiver
from stage import same, until


def chain_expiry_is_announced(stage):
    """An intermediate CA expired without any warning, and every client then refused the node."""
    old_root = authority(stage, "Old root", ends=-2)
    root = authority(stage, "Root", ends=900)
    cross_signed = old_root.issue("Root", is_ca=True, key=root.key, ends=-1)
    issuing = root.issue("Issuing", is_ca=True, ends=3)
    leaf = issuing.issue("server")
    chain = stage.file("chain.pem", leaf.pem + issuing.pem + cross_signed.pem + old_root.pem)
    stage.environment["SSL_CERT_FILE"] = str(stage.file("system.pem", root.pem))
    files = ["--tls-cert", chain, "--tls-key", leaf.key_file]
    node = Node(stage, arguments=files).up()

    def days_left(metric):
        return round((node.metric(f"tls_{metric}_expiry_timestamp_seconds") - day(0).timestamp()) / 86_400)

    def reports(days, code, *replacement):
        """Installs the CAs above the leaf. Returns the output of `status` and the line of `doctor`."""
        if replacement:
            chain.write_text("".join(it.pem for it in (leaf, *replacement)))
        until(lambda: days_left("chain") == days, lambda: f"{days} days, not {days_left('chain')}")
        same(days_left("certificate"), 365)
        status = node.run("status", "--strict", "--ca-file", leaf.file, code=code)
        return " ".join(status.split()), node.attempt("doctor", "--data-dir", node.data, *files).stdout

    status, doctor = reports(3, 1)
    assert f"chain expires on {day(3).date()}: O=Example, CN=Issuing" in status, status
    assert "until the CA certificate O=Example, CN=Issuing expires" in doctor, doctor

    renewed = root.issue("Issuing", is_ca=True, key=issuing.key, ends=800)
    _, doctor = reports(365, 0, renewed, cross_signed, old_root)
    assert "CA certificate" not in doctor, doctor

    # The subject alone does not make a certificate one of the system's CAs.
    status, doctor = reports(-1, 1, renewed, old_root.issue("Root", is_ca=True, ends=-1))
    assert "chain expired on" in status, status
    assert "a CA certificate has expired" in doctor, doctor


def system_cas_are_reloaded(stage):
    """An output trusted a newly installed CA only after a restart, and a withdrawn one until then."""
    receiver = Receiver(stage, lambda _: (200, {"connection": "close"}, b""), has_tls=True)
    unrelated = authority(stage).pem
    system = stage.file("system.pem", unrelated)
    stage.environment.pop("SSL_CERT_DIR", None)
    plant = Plant(stage, Node(stage, settings={"SSL_CERT_FILE": str(system)}).up())
    node = plant.node

    def reload(text, logged):
        before = node.log.read_text().count(logged)
        system.write_text(text)
        node.process.send_signal(signal.SIGHUP)
        until(lambda: node.log.read_text().count(logged) > before, logged)

    def publish():
        plant.client().confirm([plant.client().send(b"1")])

    reload(unrelated, "the system's CAs were reloaded")
    system.write_text(unrelated + receiver.ca.read_text())
    plant.apply(out=receiver.output(topics=["$devices/#"]))
    publish()
    receiver.until_accepted(1)

    reload("", "the previous ones stay trusted")
    publish()
    receiver.until_accepted(2)

    reload(unrelated, "the system's CAs were reloaded")
    publish()
    plant.until_problem("not signed by a trusted CA")
    reload(receiver.ca.read_text(), "the system's CAs were reloaded")
    receiver.until_accepted(3)
