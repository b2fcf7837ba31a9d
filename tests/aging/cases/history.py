"""The operation history under memory pressure, and after its retention period."""

import json

import cycles
from aged import DAY_S, AgedNode, AgingClock, aged_cluster, apply, memory_parts
from certificates import authority
from exhaustion import warnings
from nodes import until_whole
from raw_client import RawClient
from rest import Api
from stage import same, until

DISCARDING = "discarding the oldest operations of updates"


def operation_count(node):
    with cycles.api_of(node) as api:
        return api.get("usage")["history"]["operations"]


def gives_way_to_live_data(stage):
    """Updates filled the memory until states were rejected, and `status` advised deleting devices."""
    clock = AgingClock(stage)
    nodes = aged_cluster(clock)
    first, small = nodes[0], nodes[2]
    cycles.set_up(first)
    apply(first, registries=[{"id": "plant", "devices": [{"name": "stolen"}]}])
    first.run("device", "delete", "stolen")

    def update_all():
        labels = {f"{key:k>63}": f"{next(stage.numbers):v>63}" for key in range(64)}
        devices = [{"name": f"meter-{number}", "labels": labels} for number in range(100)]
        apply(first, registries=[{"id": "plant", "devices": devices}])

    # The limit leaves room for about 30 MB of history.
    small.environment["ROOKERY_NODE__MEMORY_BYTES_MAX"] = str(int((small.metric("memory_used_bytes") + 50e6) / 0.75))
    small.stop()
    small.up()
    until_whole(nodes)
    while small.metric("memory_used_bytes") < 0.78 * small.metric("memory_limit_bytes"):
        update_all()
    warning = until(lambda: warnings(Api(first), "memory_pressure"), "a warning")
    assert "largest part: operation_history" in warning, warning
    assert "quotas.operations_max" in warning, warning

    full = operation_count(first)
    clock.skip(DAY_S, nodes)
    until(lambda: operation_count(first) < full, "operations are discarded")
    until(lambda: not warnings(Api(first), "memory_pressure"), lambda: f"memory is freed: {memory_parts(small)}")
    assert any(DISCARDING in node.log.read_text() for node in nodes)
    assert RawClient.connected(small, "pump", version=5).try_publish("$me/device/state", size=10_000)
    until(lambda: len({operation_count(node) for node in nodes}) == 1, "all nodes keep the same history")
    stale = stage.file("stale.json", json.dumps({"registries": [{"id": "plant", "devices": [{"name": "stolen"}]}]}))
    assert "was deleted at" in first.run("apply", "-f", stale, code=1)
    until_whole(nodes)


def expires_but_a_registry_can_be_rebuilt(stage):
    """After 30 days, `apply` skipped every certificate of a deleted registry as revoked."""
    clock, ca = AgingClock(stage), authority(stage)
    node = AgedNode(clock).up()
    devices = [{"name": name, "certificates": [{"pem": ca.issue(name).pem}]} for name in ("stolen", "seasonal")]
    authorities = [{"name": "factory", "certificate": {"pem": ca.pem}, "admit": "listed"}]
    site = {"name": "orchard", "authorities": authorities, "devices": devices}

    def let_history_expire():
        clock.skip(35 * DAY_S, [node])
        until(lambda: operation_count(node) == 0, "the history expires without a further change")

    apply(node, registries=[site])
    node.run("device", "delete", "stolen")
    let_history_expire()
    node.run("device", "delete", "seasonal")
    node.run("registry", "delete", "orchard")
    let_history_expire()
    Api(node).call("POST", "nodes/n1:createSnapshot", {})
    node.stop()
    printed = node.up().run("apply", "-f", stage.file("site.json", json.dumps({"registries": [site]})), code=1)
    assert 'skipping device "stolen"' in printed, printed
    same([it["name"] for it in node.json("export")["registries"][0]["devices"]], ["seasonal"])
    same(len(node.json("device", "certificate", "list", "seasonal")), 1)
