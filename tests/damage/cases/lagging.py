"""A node that falls so far behind that it needs a snapshot, but keeps its lease and its clients."""

import contextlib
import time

import raw_mqtt
from nodes import cluster, until_whole
from stage import HOST, PATIENCE_S

PASSWORD = "A-password-of-the-tests-1"
# Longer than the timeout of an append, and than the delay of a log purge.
SETTLE_S = 6


def connect(node, username, client_id, *, is_clean=True, timeout_s=PATIENCE_S):
    client = raw_mqtt.Connection(HOST, node.ports["mqtt"], timeout_s)
    node.stage.callback(client.socket.close)
    client.send(raw_mqtt.connect(client_id, username, PASSWORD, is_clean=is_clean))
    return client


def extend_log(node):
    for number in range(75):
        with contextlib.suppress(TimeoutError):
            client = connect(node, "app", f"filler-{number}", timeout_s=0.05)
            with client.socket:
                client.receive()


def a_snapshot_hides_no_presence_change(stage):
    """An application with a persistent session stayed connected, and kept showing a disconnected device as online."""
    nodes = cluster(stage, settings={"ROOKERY_CLUSTER__LEASE_MS": "60000", "ROOKERY_TEST_THRESHOLDS": "tiny"})
    name = until_whole(nodes)["leader"]
    leader, _, follower = sorted(nodes, key=lambda node: node.name != name)
    for line in (
        "registry create plant --session-expiry 1d",
        f"device create lamp --id lamp --registry plant --password {PASSWORD}",
        f"device create app --id app --registry plant --password {PASSWORD} --type service",
        "registry rule add plant --devices type=service --subscribe $monitoring/+/json",
    ):
        leader.run(*line.split())
    lamp = connect(leader, "lamp", "lamp")
    lamp.skip_to(raw_mqtt.CONNACK)
    apps = [connect(follower, "app", str(is_clean), is_clean=is_clean, timeout_s=30) for is_clean in (True, False)]
    for app in apps:
        app.send(raw_mqtt.subscribe("$monitoring/+/json"))
        app.skip_to(raw_mqtt.SUBACK)

    with follower.paused():
        extend_log(leader)
        time.sleep(SETTLE_S)
        lamp.socket.close()
        extend_log(leader)
        leader.run("node", "snapshot")
        time.sleep(SETTLE_S)
    follower.wait_until(lambda: "received a snapshot" in follower.log.read_text())
    # A disconnected application subscribes again, and so gets the current status.
    for app in apps:
        while app.receive() is not None:
            pass
    follower.wait_until(lambda: follower.log.read_text().count("server was behind its cluster") == len(apps))
