"""The keys `merge`, `payload` and `source_properties` of the target `child`, and its ignored names."""

import json
import shlex

from nodes import cluster, until_serving, until_whole
from plant import OUTPUTS, REGISTRY
from stage import same, until

from cases.children import Site, child, device, with_keys


def merging(**keys):
    return with_keys(child(**keys), merge=True)


def partial_reports(stage):
    """A battery report used to erase the temperature."""
    site = Site(stage, ROOKERY_LIMITS__PAYLOAD_BYTES_MAX="4096")
    site.apply(
        out=with_keys(merging(), source_properties=True),
        fields=merging(topics=["fields/+"], fields={"a": "json.a", "b": "json.?b", "c": "json.c"}),
        replaced=with_keys(child(topics=["whole/+"]), payload="json.value"),
        sources={"topics": ["up/lamp"], "republish": {"topic": "'sources'", "payload": "[time, id]"}},
    )
    hub, reader = site.client(), site.connect(REGISTRY).subscribe("$devices/+/state")
    sources = site.connect(REGISTRY).subscribe("sources")

    def expect(*states):
        until(lambda: len(reader.received) >= len(states), reader.heard)
        same(reader.payloads(), list(states))
        received, reader.received = reader.received, []
        return [getattr(message.properties, "UserProperty", []) for message in received]

    hub.publish({"value": {"a": 1}}, {"value": None}, {}, {"value": {"b": 2}}, {"value": "text"}, topic="whole/lamp")
    same(expect(b'{"a":1}', b'{"b":2}', b"text"), [[]] * 3)

    with site.paused():
        reports = [b'{"t":1.50}', {"door": {"open": 1}}, [7], {"door": {"open": 0}}, {"door": {"volts": 3}}]
        hub.publish(*reports, topic="up/lamp")
    properties = expect(b'{"door":{"open":1},"t":1.50}', b'{"door":{"open":0,"volts":3},"t":1.50}')
    until(lambda: len(sources.received) == len(reports), "the times and IDs of the reports")
    last_records = [json.loads(sources.payloads()[index]) for index in (1, 4)]
    same(properties, [[("rookery-source-time", at), ("rookery-source-id", it)] for at, it in last_records])
    site.until_status(waiting=0, sent=4, dead=1)
    error = "child lamp: child.merge: the record must be a JSON object"
    same([site.dead_letters()[0]["error"], site.preview("d1", "up/lamp", "[7]")["error"]], [error] * 2)

    for topic, report, state in [
        ("up", {"door": None}, b'{"t":1.50}'),
        ("fields", {"a": 1, "b": 2}, b'{"a":1,"b":2,"t":1.50}'),
        ("fields", {"c": 3}, b'{"a":1,"b":2,"c":3,"t":1.50}'),
        ("fields", {"a": None}, b'{"b":2,"c":3,"t":1.50}'),
        ("fields", {}, b'{"b":2,"c":3,"t":1.50}'),
    ]:
        hub.publish(report, topic=f"{topic}/lamp")
        expect(state)

    # Only the record that makes the state too large is rejected, and a neighbour's record shares no write.
    with site.paused():
        hub.publish({"a": "x" * 3000}, {"b": "x" * 3000}, {"c": 1}, topic="up/fan")
        site.client("d2").publish({"foreign": 1}, topic="up/fan")
        site.node.run("registry", "disable", "plant")
    site.until_problem("the registry is disabled")
    site.node.run("registry", "enable", "plant")
    site.until_status(waiting=0, sent=7, dead=2, ignored=1)
    same(list(json.loads(site.states()["fan-id/state"])), ["a", "c"])
    [error] = [it["error"] for it in site.dead_letters() if it["error"].startswith("child fan")]
    assert "merged state must have at most 4096 bytes" in error, error
    site.node.run(*shlex.split(error.split("`")[1])[1:], "--yes")
    assert "fan-id/state" not in site.states()
    until(lambda: site.node.json("device", "why", "fan")["reason"] == "VIA_GATEWAY", "the report is recorded")


def ignored_names(stage):
    site = Site(stage, device("moved", hub="pump-2"))
    node = site.node
    site.apply(out=child(name="item", each="json"))
    names = [*(f"stranger-{number}" for number in range(30)), "€" * 5000, "\x1b[2J", "moved", "moved", "lamp"]
    site.client().publish(names, topic="up/all")
    site.until_status(sent=1, ignoredRows=34)
    shown = node.json("output", "get", "out")["status"]["ignored_names"]
    same([it["name"] for it in shown], ["moved", "\x1b[2J", "€" * 42, *names[29:22:-1]])
    same((shown[0]["reason"], shown[0]["publisher_id"]), ('the child\'s label hub is "pump-2", not "pump-1"', "d1"))
    text = node.run("output", "get", "out")
    assert "stranger-29" in text and "no device with this name" in text and "\x1b" not in text, text

    for permissions, may_read in [
        (["--grant", "default=reader"], True),
        (["--role", "viewer", "--grant", "other=reader"], False),
    ]:
        token = node.token(*permissions)
        for path, has_names in [(f"{OUTPUTS}/out", may_read), (OUTPUTS, False)]:
            code, answer = node.rest("GET", path, token=token)
            same((code, "stranger" in json.dumps(answer)), (200, has_names))
    assert "stranger" not in node.metrics() + node.log.read_text()


def renamed_child(stage):
    """A rename stopped a child's reports, and the command succeeded."""
    site = Site(stage)
    node = site.node
    site.apply(out=child())
    site.client().publish({}, topic="up/lamp")
    until(lambda: node.json("device", "why", "lamp")["reason"] == "VIA_GATEWAY", "the report is recorded")

    def names():
        return {it["name"] for it in node.json("device", "list")} & {"lamp", "light", "fan", "blower"}

    node.run("device", "update", "lamp", "--new-name", "lamp")
    node.run("device", "update", "fan", "--new-name", "blower")
    assert "add --discard" in node.run("device", "update", "lamp", "--new-name", "light", code=1)
    same(names(), {"lamp", "blower"})
    node.run("device", "update", "lamp", "--new-name", "light", "--discard")
    # The file restores both names, but the child's only with the flag that the error names.
    apply = ["apply", "-f", site.fleet(out=child()), "--overwrite"]
    printed = node.run(*apply, code=1)
    assert "reports will stop" in printed, printed
    same(names(), {"light", "fan"})
    node.run(*apply, "--discard=fan", code=1)
    node.run(*apply, next(word for word in printed.split() if word.startswith("--discard=")))
    same(names(), {"lamp", "fan"})


def two_gateways_while_leaders_die(stage):
    nodes = cluster(stage)
    site = Site(stage, device("meter", site="north"), node=nodes[0])
    site.apply(out=merging(via="site={label.hall}"), other=merging(via="site={label.hall}", topics=["other/+"]))
    gateways, expected = {"d1": "up/meter", "d2": "up/meter", "d3": "other/meter"}, {}
    for victim in nodes:
        until_whole(nodes)
        clients = [site.connect(login, node) for login, node in zip(gateways, nodes, strict=True)]
        packets = {client: [] for client in clients}
        for number in range(100):
            for client in clients:
                # The counter gives each report a write of its own.
                report = {f"{client.login}-{victim.name}-{number}": 1, client.login: len(expected)}
                packets[client].append(client.send(report, gateways[client.login]))
                expected |= report
        for client, sent in packets.items():
            client.confirm(sent)
        victim.stop()
        until_serving([node for node in nodes if node is not victim])
        victim.up()
    until_whole(nodes)
    for name in ("out", "other"):
        site.until_status(name, waiting=0, dead=0)
    same(json.loads(site.states()["meter-id/state"]), expected)


def merged_states_share_commits(stage):
    """A child's second report must not hold up the children behind it."""
    names = [f"door-{number}" for number in range(2000)]
    site = Site(stage, *(device(name, hub="pump-1") for name in names))
    site.apply(out=merging())
    hub, reader = site.client(), site.connect(REGISTRY).subscribe("$devices/+/state")
    with site.paused():
        hub.confirm([hub.send({"open": value}, f"up/{name}") for name in names for value in (1, 0)])
        before = site.node.metric("raft_applied_index")
    until(lambda: len(reader.received) >= 2 * len(names), "all states")
    assert site.node.metric("raft_applied_index") - before < 400
    same(dict(reader.heard()), {f"$devices/{name}-id/state": b'{"open":0}' for name in names})
