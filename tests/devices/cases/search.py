"""Finding and counting devices by expressions."""

from fleet_calls import Fleet
from nodes import Node
from plant import REGISTRY
from rest import INVALID_ARGUMENT, PERMISSION_DENIED
from stage import same, until


def pumps(*numbers):
    return [f"pump-{number}" for number in numbers]


def reporting(stage, node=None):
    """d1 is in sync, d2 is not, the state of d3 is no object, and d4 has nothing."""
    fleet = Fleet(stage, node)
    fleet.registry["devices"][1]["labels"] = {"hall": "south", "role": "spare"}
    fleet.change()
    for device, interval, firmware in (("d1", 30, "2"), ("d2", 60, "beta")):
        fleet.patch({"interval": 30}, device)
        fleet.report({"interval": interval, "firmware": firmware, "net": {"up": True}}, device)
    fleet.report(b"no JSON", "d3")
    fleet.patch({"version": "2.1"}, "d2", part="firmware")
    fleet.report({"version": "2.0"}, "d2", "firmware")
    return fleet


def counts(answer):
    return [(it.get("value", ""), int(it["devices"])) for it in answer.get("counts", [])]


def variables(stage):
    fleet = reporting(stage)
    device = fleet.connect("d3")
    expected = {
        'device.id == "d1"': [1],
        'device.name.endsWith("-4")': [4],
        'device.labels.hall == "north"': [1, 3, 4],
        'device.labels.role == "spare"': [2],
        "has(device.labels.role)": [2],
        "online": [3],
        "online && offline_s == 0": [3],
        "offline_s > 86400": [],
        "config.interval == 30": [1, 2],
        "state.interval > 45": [2],
        "state.net.up": [1, 2],
        "state == null": [3, 4],
        "state.interval != config.interval": [2],
        "!in_sync": [2],
        'part("firmware").state.version == "2.0" && part("firmware").config.version == "2.1"': [2],
        'part("firmware").in_sync': [1, 3, 4],
    }
    for where, numbers in expected.items():
        same((where, fleet.names(where=where)), (where, pumps(*numbers)))
        unreadable = 1 if where.startswith("state.") else 0
        same((where, int(fleet.search(where=where).get("errors", 0))), (where, unreadable))
    until(lambda: fleet.names(where="offline_s >= 1") == pumps(1, 2, 4), "those that were never online")
    device.leave()
    until(lambda: fleet.names(where="offline_s >= 1") == pumps(1, 2, 3, 4), "the one that has left")
    same(fleet.names(where="in_sync", search="hall=north", presence="OFFLINE", registryId=REGISTRY), pumps(1, 3, 4))


def sees_every_acknowledged_change(stage):
    fleet = Fleet(stage)
    device = fleet.connect()
    for number in range(10):
        device.publish({"n": number}, topic="$devices/d1/state")
        same(fleet.names(where=f"state.n == {number}"), pumps(1))


def count_by(stage):
    fleet = reporting(stage)
    answer = fleet.search(countBy="device.labels.hall")
    same((counts(answer), answer.get("devices", [])), ([("north", 3), ("south", 1)], []))
    same(counts(fleet.search(countBy="in_sync")), [("true", 3), ("false", 1)])
    same(counts(fleet.search(countBy="config.interval")), [("30", 2)])
    same(counts(fleet.search(countBy="state.net")), [('{"up":true}', 2)])
    same(counts(fleet.search(countBy="state.firmware", where="!in_sync")), [("beta", 1)])


def a_thousand_values_are_counted(stage):
    fleet = Fleet(stage)
    meters = [{"name": f"meter-{number}", "labels": {"hall": f"h{number}"}} for number in range(1005)]
    fleet.change(devices=fleet.registry["devices"] + meters)
    answer = fleet.search(countBy="device.labels.hall")
    same((len(counts(answer)), int(answer["others"])), (1000, 1009 - sum(it for _, it in counts(answer))))
    same([it for _, it in counts(answer)], sorted((it for _, it in counts(answer)), reverse=True))


def errors(stage):
    fleet = reporting(stage)
    for query in ({"where": "int(state.firmware) == 2"}, {"countBy": "int(state.firmware)"}):
        answer = fleet.search(**query)
        assert int(answer["errors"]) == 2 and answer["error"], answer
        same(int(answer["withoutValue"]), int("countBy" in query))
        same(
            [it["id"] for it in answer.get("devices", [])] or counts(answer), ["d1"] if "where" in query else [("2", 1)]
        )
    mistakes = ["state.", "nothing == 1", "part(device.name).in_sync", "[1].all(x, x > 0)", 'device.name.matches("p")']
    for expression in mistakes:
        for field in ("where", "countBy"):
            fleet.api.refused(INVALID_ARGUMENT, "GET", "devices", **{field: expression})


def missing_and_unreadable_states(stage):
    """`!has` omitted devices that never reported, and a state that ends in NUL looked like no state at all."""
    fleet = Fleet(stage)
    fleet.report({"firmware": "2"}, "d1")
    fleet.report({}, "d2")
    fleet.report(b'{"firmware":"2"}\0', "d3")
    same(fleet.names(where="!has(state.firmware)"), pumps(2, 4))
    same(fleet.names(where="!has(state.net.up)"), pumps(1, 2, 4))
    answer = fleet.search(where="has(state.firmware)")
    assert answer["errors"] == 1 and "d3: the state cannot be read" in answer["error"], answer
    for command in (("twin", "get"), ("device", "why")):
        assert "NUL" in fleet.node.run(*command, "d3")
        assert "cannot be read" not in fleet.node.run(*command, "d4")


def long_numbers(stage):
    """These ICCIDs are above 2^64, and equal as doubles."""
    fleet, iccids = Fleet(stage), {"d1": 89490200001234567891, "d2": 89490200001234567892}
    for device, iccid in iccids.items():
        fleet.report({"iccid": iccid}, device)
    same(counts(fleet.search(countBy="state.iccid")), [(str(it), 1) for it in iccids.values()])
    same(fleet.names(where=f"string(state.iccid) == '{iccids['d2']}'"), pumps(2))
    fleet.api.refused(INVALID_ARGUMENT, "GET", "devices", where=f"state.iccid == {iccids['d2']}")


def pages_and_orders(stage):
    fleet = Fleet(stage)
    meters = [{"name": f"meter-{number}", "labels": {"odd": str(number % 2)}} for number in range(1, 14)]
    fleet.change(devices=fleet.registry["devices"] + meters)
    odd, where = [f"meter-{number}" for number in range(1, 14, 2)], 'device.labels.odd == "1"'

    def listed(**query):
        return [[it["name"] for it in page] for page in fleet.api.pages("devices", "devices", pageSize=3, **query)]

    def joined(**query):
        return [name for page in listed(**query) for name in page]

    same(listed(where=where, order="NATURAL"), [odd[:3], odd[3:6], odd[6:]])
    same(int(fleet.search(where=where, pageSize=3)["total"]), len(odd))
    same(sorted(joined(where=where)), sorted(odd))
    same(joined(where=where, order="NATURAL", descending="true"), odd[::-1])
    other = stage.file("other.yaml", "registries: [{name: annex, devices: [{name: valve, labels: {odd: '1'}}]}]")
    fleet.node.run("apply", "-f", other)
    same(joined(where=where, order="REGISTRY"), ["valve", *odd])
    same(joined(where=where, order="REGISTRY", descending="true"), [*odd[::-1], "valve"])
    fleet.connect("d3")
    present = joined(order="PRESENCE")
    same((present[0], len(set(present)), len(present)), ("pump-3", 18, 18))
    same(joined(order="PRESENCE", descending="true")[-1], "pump-3")


def out_of_time(stage):
    """A long search ended with DEADLINE_EXCEEDED. With tiny thresholds, each call examines one device."""
    fleet = reporting(stage, Node(stage, settings={"ROOKERY_TEST_THRESHOLDS": "tiny"}).up())
    where = "state.interval >= 30"
    first = fleet.search(where=where, order="NATURAL", descending="true")
    assert first["totalUnknown"] and first["nextPageToken"] and not first.get("devices"), first
    same([it["id"] for it in fleet.found(where=where, order="NATURAL", descending="true")], ["d2", "d1"])
    same([it["id"] for it in fleet.node.json("device", "find", "--where", where)], ["d1", "d2"])
    counted = fleet.node.json("device", "find", "--count-by", "state.net.up")
    same(counted, [{"value": "true", "devices": 2}])
    for option in (("--where", where), ("--count-by", "state.net.up")):
        notes = fleet.node.attempt("device", "find", *option).stderr
        assert "skipped 1 device for which the expression failed; first error: device d3" in notes, notes


def viewers_do_not_see_twins(stage):
    fleet = reporting(stage)
    viewer = fleet.caller(role="VIEWER")
    same(len(viewer.get("devices", where='!online && device.labels.hall == "north"')["devices"]), 3)
    same(counts(viewer.get("devices", countBy="online")), [("false", 4)])
    for expression in ("state.interval > 1", "has(config.a)", "online || in_sync", 'part("firmware").in_sync'):
        for field in ("where", "countBy"):
            viewer.refused(PERMISSION_DENIED, "GET", "devices", **{field: expression})


def imported_labels(stage):
    """`site=Malmö` did not find the devices that were imported with that value."""
    fleet = Fleet(stage)
    table = stage.file("devices.csv", "name,label.site\nfridge-1,Malmö\nfridge-2,Malmø\nfridge-3,Riga Nord\n")
    fleet.node.run("import", "csv", table, "--registry-name", "shops", "--out", "shops")
    fleet.node.run("apply", "-f", "shops/fleet.yaml")
    for text in ("site=Malmö", "Malmö", "site=malm-b2878c30134a04eb"):
        same(fleet.names(search=text), ["fridge-1"])
    same(fleet.names(search='fridge site="Riga Nord"'), ["fridge-3"])


def deep_nesting(stage):
    """The error was the parser's `OtherError(ParseError { … })`."""
    message = Fleet(stage).node.attempt("device", "find", "--where", "(" * 100 + "online" + ")" * 100).stderr
    assert "nested at most 48 deep" in message and "ParseError" not in message, message
