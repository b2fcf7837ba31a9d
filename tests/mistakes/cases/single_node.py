"""Mistakes with the settings and the data of one node."""

import signal
import socket
import ssl
import time

import raw_mqtt
from operated import (
    QUOTA,
    QUOTA_VARIABLE,
    SESSIONS,
    TOPIC,
    USERNAME,
    Machine,
    create_sessions,
)
from raw_client import RawClient
from stage import HOST, Stage, same, until


def quota_record(stage):
    """Removing a key restores its default, also on a member that an earlier release left without a record."""
    node = Machine(stage)
    for has_record in True, False:
        node.environment[QUOTA_VARIABLE] = QUOTA
        assert node.up().has_quota()
        node.stop()
        del node.environment[QUOTA_VARIABLE]
        if not has_record:
            (node.data / "raft/quota-keys.json").unlink()
        assert not node.up().has_quota()
        node.until_logged(f"quotas.permanent_bytes_max from {QUOTA} to")
        node.stop()


def held_format(stage):
    """A node whose `hold_format` was older than its data advised `node rejoin`, and did not name the setting."""
    node = Machine(stage)
    for step in ("registry", "create", "plant"), ("node", "snapshot"):
        node.up().run(*step)
        node.shut_down()
        node.environment["ROOKERY_CLUSTER__HOLD_FORMAT"] = "11"
        node.start()
        assert until(node.process.poll, "the node refuses to start") > 0
        error = node.log.read_text().splitlines()[-1]
        assert "remove that setting" in error and "rejoin" not in error, error
        del node.environment["ROOKERY_CLUSTER__HOLD_FORMAT"]


def recovered_partitions(stage):
    """`cluster recover` did not show that the chosen survivor held no queues."""
    node = Machine(stage, settings={"ROOKERY_QUEUES__PARTITIONS": "2"}).up()
    recover = "cluster", "recover", "--unsafe-new-cluster", "--from"
    node.stop()
    assert "holds 0 partitions" in node.run(*recover, node.data)
    create_sessions(node.up())
    node.run("cluster", "wait", "--allow-no-redundancy")
    node.run("backup", "create", "backup", "--queues")
    node.stop()
    # A crashed node has its replicas in the log, and a restored one only in the tree.
    node.run("backup", "restore", "backup", "--to", "restored")
    for directory in node.data, "restored":
        assert "holds at most 2 partitions" in node.run(*recover, directory)


def interrupted_starts(stage: Stage) -> None:
    """Partitions must not act on a half-replayed catalog, whose queue limit is lower, however often a start ends."""
    node = Machine(stage, settings={"ROOKERY_QUEUES__PARTITIONS": "2"}).up()
    create_sessions(node)
    node.run("broker", "update", USERNAME, "--device-queue", "messages=1")
    node.run("node", "snapshot")
    publisher, orders = RawClient.connected(node, USERNAME), [f"order-{number}" for number in range(20)]
    # The limit is raised only at the end of a long replay.
    publisher.publish_all([(f"stock/{number}", "full") for number in range(3000)], window=500, retain=True)
    node.run("broker", "update", USERNAME, "--device-queue", "messages=100")
    publisher.publish_all([(TOPIC, order) for order in orders])
    node.stop()
    began = time.monotonic()
    node.up().stop()
    start_s = time.monotonic() - began
    # Any moment must be safe, so the test does not depend on which moments these are.
    for share, ending in (0.3, signal.SIGTERM), (0.5, signal.SIGKILL), (0.7, signal.SIGTERM), (0.9, signal.SIGKILL):
        node.start()
        time.sleep(share * start_s)
        node.process.send_signal(ending)
        until(lambda: not node.is_running(), "the node ends")
    node.up()
    for client_id in SESSIONS:
        same(RawClient.connected(node, USERNAME, client_id, is_kept=True).take(len(orders)), orders)
    # The replay has delivered nothing, but later stored messages reach their subscribers.
    subscriber = RawClient.connected(node, USERNAME).subscribe("stock/new")
    RawClient.connected(node, USERNAME).publish_all([("stock/new", "empty")], retain=True)
    same(subscriber.take(1), ["empty"])


def deleted_certificate_in_use(stage):
    """A renewal job silently deleted the only certificate that a sleeping device had installed."""
    node = Machine(stage).up()
    node.run("registry", "create", "plant")
    node.run("device", "create", "meter", "--id", "meter", "--registry", "plant")
    certificate, owner = ("device", "certificate"), ("--device-id", "meter")
    old, new = (node.json(*certificate, "add", *owner, "--generate-certificate", it) for it in ("old", "new"))
    trust = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
    trust.load_cert_chain(stage.file("both.pem", "".join(it.read_text() for it in (stage.folder / "old").iterdir())))
    with trust.wrap_socket(socket.create_connection((HOST, node.ports["mqtts"])), server_hostname=HOST) as device:
        device.sendall(raw_mqtt.connect("meter", None, None))
        until(lambda: "lastUsedTime" in str(node.get("certificates")), "the use is recorded")
    assert "locked out" not in node.run(*certificate, "delete", *owner, "--fingerprint", new["fingerprint"])
    assert "locked out" in node.run(*certificate, "delete", *owner, "--fingerprint", old["fingerprint"])
