"""The payload recipes of the manual, run as printed except for the addresses, and the variables of expressions."""

import datetime
import json
import pathlib
import re
import textwrap

from clients import PASSWORD, Client, properties
from google.protobuf import descriptor_pb2, message_factory
from nodes import Node
from plant import OUTPUTS, Plant
from receiver import Receiver
from stage import HOST, same, succeed, until
from targets import PASSWORD as DATABASE_PASSWORD

PAGE = pathlib.Path(__file__).resolve().parents[3] / "docs/integrations/payloads.md"
NOON = datetime.datetime(2026, 7, 1, 12, tzinfo=datetime.UTC)
# The fields of Sparkplug B that the recipe reads, with their standard numbers and types.
SPARKPLUG_SCHEMA = """
syntax = "proto2";
package org.eclipse.tahu.protobuf;
message Payload { optional uint64 timestamp = 1; repeated Metric metrics = 2; }
message Metric {
  optional string name = 1; optional uint64 alias = 2; optional uint64 timestamp = 3; optional uint32 datatype = 4;
  oneof value {
    uint32 int_value = 10; uint64 long_value = 11; float float_value = 12; double double_value = 13;
    bool boolean_value = 14; string string_value = 15;
  }
}
"""


def blocks(heading):
    section = PAGE.read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"^```\w*\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)


class Recipes:
    """One node and one database, on which the recipes run one after the other."""

    def __init__(self, stage, database):
        self.stage = stage
        self.database = database
        self.node = Node(stage).up()
        stage.environment |= {"MQTT_PASSWORD": PASSWORD, "DATABASE_PASSWORD": DATABASE_PASSWORD, "PGTZ": "UTC"}

    def apply(self, table, settings):
        [fleet] = blocks("Set up the recipes")
        assert "localhost:5432" in fleet
        fleet = fleet.replace("localhost:5432", f"{HOST}:{self.database.port}") + textwrap.indent(settings, " " * 8)
        self.database.sql(f"DROP TABLE readings; {table}", user="rookery")
        self.node.run("apply", "-f", self.stage.file("fleet.yaml", fleet))
        broker = self.node.json("broker", "get", "sensors")["id"]
        return Client(self.stage, self.node.ports["mqtt"], broker, client_id="meter-7")

    def status(self):
        return self.node.rest("GET", "/rookery/v1/outputs")[1]["outputs"][0]["status"]

    def check(self, columns, *expected):
        def rows():
            return self.database.sql(f"SELECT {columns} FROM readings").splitlines()

        until(lambda: self.status()["dead"] or len(rows()) >= len(expected), self.status)
        until(lambda: not self.status()["waiting"], self.status)
        assert not self.status()["dead"], self.node.run("output", "dead", "list", "readings")
        same(sorted(rows()), sorted(expected))


def tasmota(recipes):
    message, table, settings = blocks("Tasmota")
    winter = b'{"Time":"2026-01-01T00:30:00","AM2301":{"Temperature":nan},"DS18B20":{"Temperature":-3.1}}\0'
    recipes.apply(table, settings).publish({"ENERGY": {}}, message.encode(), winter, topic="tele/kitchen/SENSOR")
    recipes.check("*", "2026-07-01 12:30:00+00|kitchen|21.4|48.2", "2025-12-31 23:30:00+00|kitchen|-3.1|")

    message, table, settings = blocks("Tasmota Zigbee bridge")
    recipes.apply(table, settings).publish(message.encode(), topic="tele/bridge/SENSOR")
    recipes.check("address, device, celsius", f"{0x4A21}|cellar|12.5", f"{0x9C03}|0x9C03|19")


def zigbee2mqtt(recipes):
    message, table, settings = blocks("Zigbee2MQTT")
    others = [b"", {"state": "ON"}, {"temperature": None, "voltage": None}, {"temperature": 30.118967056274414}]
    recipes.apply(table, settings).publish(*others, message.encode(), topic="zigbee2mqtt/bedroom")
    recipes.check("device, celsius, volts", "bedroom||", "bedroom|30.118967056274414|", "bedroom|19.62|2.985")


def chirpstack(recipes):
    message, table, settings = blocks("ChirpStack")
    first = json.loads(message) | {"rxInfo": [], "data": "CGa/"}
    del first["fCnt"]
    topic = "application/1/device/a84041000181c061/event/up"
    recipes.apply(table, settings).publish(first | {"fPort": 0}, first, message.encode(), topic=topic)
    start = "2026-07-01 12:30:00.25+00|a84041000181c061"
    recipes.check("*", rf"{start}|0|21.5||\x0866bf|f", rf"{start}|7|-5.5|-97|\xfdda41|t")


def cbor(recipes):
    # Encoded by the Python library cbor2: a tagged time, a half-precision float and a bignum.
    payload = bytes.fromhex("a301c11a6a45014002f94d606373696dc24904d9ed0ec3003f82d3")
    recipes.apply(*blocks("CBOR")).publish(payload, topic="meters/cbor")
    recipes.check("*", "2026-07-01 12:00:00+00|meter-7|21.5|89490200001234567891")

    (recipes.stage.folder / "payload").write_bytes(payload)
    preview = ["output", "preview", "readings", "--topic", "meters/cbor"]
    shown = recipes.node.run(*preview, "--message-file", "payload", "--client-id", "other")
    assert '"device":"other","sim":89490200001234567891' in shown, shown
    assert "the payload is not CBOR" in recipes.node.run(*preview, "-m", "{}", code=1)


def protobuf(recipes):
    schema, command, table, settings = blocks("Protocol Buffers")
    folder = recipes.stage.file("meter.proto", schema).parent
    succeed(*command.split(), cwd=folder)
    files = descriptor_pb2.FileDescriptorSet.FromString((folder / "meter.binpb").read_bytes()).file
    reading = message_factory.GetMessages(files)["meter.Reading"]
    full = reading(measured_at={"seconds": int(NOON.timestamp())}, celsius=21.3, energy_wh=2**64 - 1, state="RUNNING")
    payloads = [it.SerializeToString() for it in (full, reading(energy_wh=5))]
    recipes.apply(table, settings).publish(*payloads, topic="meters/protobuf")
    recipes.check("*", f"2026-07-01 12:00:00+00|21.3|{2**64 - 1}|RUNNING", "|0|5|IDLE")

    exported = recipes.node.attempt("export").stdout
    assert "meter.Reading" in exported, exported
    (folder / "meter.binpb").unlink()
    assert "meter.binpb" in recipes.node.attempt("apply", "-f", "fleet.yaml").stderr
    recipes.node.run("apply", "-f", recipes.stage.file("exported.yaml", exported))
    same(recipes.node.attempt("export").stdout, exported)


def sparkplug(recipes):
    command, table, settings = blocks("Sparkplug B")
    folder = recipes.stage.file("sparkplug_b.proto", SPARKPLUG_SCHEMA).parent
    succeed(*command.split(), cwd=folder)
    files = descriptor_pb2.FileDescriptorSet.FromString((folder / "sparkplug.binpb").read_bytes()).file
    payload = message_factory.GetMessages(files)["org.eclipse.tahu.protobuf.Payload"]
    cases = [
        (1, "int_value", 2**8 - 12, "-12||"),
        (1, "int_value", 2**32 - 12, "-12||"),
        (2, "int_value", 2**16 - 300, "-300||"),
        (3, "int_value", 2**32 - 12, "-12||"),
        (3, "int_value", 0, "0||"),
        (3, "int_value", None, "||"),
        (4, "long_value", 2**63 + 1, f"{1 - 2**63}||"),
        (7, "int_value", 2**32 - 12, "4294967284||"),
        (8, "long_value", 2**64 - 1, f"{2**64 - 1}||"),
        (9, "float_value", 21.3, "21.3||"),
        (10, "double_value", -0.5, "-0.5||"),
        (11, "boolean_value", False, "|f|"),
        (12, "string_value", "?C", "||°C"),
    ]
    noon_ms = int(NOON.timestamp()) * 1000
    birth, rows = payload(timestamp=noon_ms), []
    for alias, (datatype, field, value, columns) in enumerate(cases):
        birth.metrics.add(name=f"m{alias}", alias=alias, datatype=datatype, **{field: value})
        rows.append(f"2026-07-01 12:00:00+00|plant/press||m{alias}|{alias}|{columns}")
    data = payload(metrics=[{"alias": 20, "timestamp": noon_ms + 250, "int_value": 2**32 - 5}])
    client = recipes.apply(table, settings)
    client.publish({"online": True}, topic="spBv1.0/STATE/host")
    client.publish(birth.SerializeToString().replace(b"?C", "°C".encode("latin-1")), topic="spBv1.0/plant/NBIRTH/press")
    client.publish(data.SerializeToString(), topic="spBv1.0/plant/DDATA/press/motor")
    recipes.check("*", *rows, "2026-07-01 12:00:00.25+00|plant/press|motor||20|-5||")


def flawed_expressions(stage):
    """A wrong call used to be accepted silently."""
    plant = Plant(stage)
    target = {"http": {"url": Receiver(stage).url}}
    for when, code, expected in [
        ("int(text, 16) > 1", 1, "int must be called as int(VALUE)"),
        ("qos == 1 || int(text, 16) > 1", 0, "warning: when: int must be called as int(VALUE)"),
    ]:
        applied = plant.node.attempt("apply", "-f", plant.fleet(out=target | {"when": when}))
        assert applied.returncode == code and expected in applied.stderr, applied


def recipes_fill_tables(stage, database):
    recipes = Recipes(stage, database)
    for recipe in (tasmota, zigbee2mqtt, cbor, protobuf, chirpstack, sparkplug):
        recipe(recipes)


def client_id_on_every_path(stage):
    """Events, stored messages, last wills and lifecycle events take different ways into the queue."""
    plant = Plant(stage)
    receiver = Receiver(stage)
    plant.registry["rules"] = [{"devices": {"id": "d1"}, "publish": ["status/#"]}]
    topics = ["$devices/#", "status/#", "$lifecycle/+/connected"]
    fields = {"row": "[topic, client_id, retained, content_type]"}
    plant.apply(out={"topics": topics, "fields": fields, "http": {"url": receiver.url}})
    plant.node.run("output", "pause", "out")
    client = plant.connect("d1", client_id="gateway-é", will="status/will")
    client.publish(1, properties=properties(ContentType="text/plain"))
    client.publish(2, topic="$devices/d1/state")
    client.publish(3, topic="status/kept", retain=True)
    client.drop()
    plant.until_status(waiting=5)
    plant.node.stop()
    plant.node.up().run("output", "resume", "out")
    expected = [
        ["$devices/d1/events", "gateway-é", False, "text/plain"],
        ["$devices/d1/state", "gateway-é", False, ""],
        ["$lifecycle/d1/connected", "gateway-é", False, ""],
        ["status/kept", "gateway-é", True, ""],
        ["status/will", "gateway-é", False, ""],
    ]
    same(sorted(record["row"] for record in receiver.records(5)), expected)


def expensive_search(stage):
    """The expression names a large twin 100 times. Only the start of its value is ever written."""
    plant = Plant(stage)
    plant.client().publish({"l": [0] * 60_000}, topic="$devices/d1/state")
    _, found = plant.node.rest("GET", "/rookery/v1/devices?countBy=%5B" + ",".join(["state.l"] * 100) + "%5D")
    same([len(it["value"]) for it in found["counts"]], [256])
    _, found = plant.node.rest("GET", "/rookery/v1/devices?countBy=" + "%2B".join(["state.l"] * 16))
    assert found["error"] == "device d1: the budget of 64 MiB of values is exceeded", found


def settings_that_can_never_work(stage):
    """These files were accepted without a warning, and then lost or misrouted messages."""
    plant = Plant(stage)
    node = plant.node

    def warnings(**outputs):
        return [it for it in node.run("apply", "-f", plant.fleet(**outputs)).splitlines() if "warning" in it]

    plant.registry |= {"rules": [{"publish": ["a"]}, {"publish": ["up/{name}/#"]}]}
    by_name = {"topics": ["up/#"], "republish": {"topic": "'seen/' + device.name"}}
    same(warnings(out=by_name), [])
    [warning] = warnings(out=by_name | {"when": "payload.celsius > 30"})
    assert "when: `payload` has no fields" in warning and "`json`" in warning, warning
    assert "has no fields" in node.run("output", "get", "out")
    [warning] = warnings(out=by_name | {"republish": {"topic": "'${clientid}/' + text"}})
    assert "is literal text" in warning and "a publisher can choose" in warning, warning

    # The first run finds the devices in the file, and the second in the registry.
    plant.registry["devices"] += [{"id": f"unnamed-{it}"} for it in range(3)]
    for _ in range(2):
        of_rule, of_output = warnings(out=by_name)
        assert "rule 2 has {name}" in of_rule and "unnamed-" in of_rule, of_rule
        assert "reads `device.name`" in of_output and "unnamed-0" in of_output, of_output
    assert "rule 2 has {name}" in node.run("registry", "rule", "list", "plant")
    plant.registry["rules"][1]["devices"] = {"label.hall": "north"}
    same(warnings(out=by_name | {"republish": {"topic": "'seen/' + device.id"}}), [])


def draft_is_checked_like_a_saved_output(stage):
    plant = Plant(stage)
    receiver = Receiver(stage)
    other = Receiver(stage)
    plant.apply(out={"http": {"url": receiver.url, "headers": {"Authorization": stage.secret("hush")}}})

    def test(url, secret, **options):
        draft = {"http": {"url": url, "headers": {"Authorization": secret}}}
        return plant.node.rest("POST", f"{OUTPUTS}/out:testDraft", draft, **options)

    for secret in ({"value": "new"}, {"keep": True}):
        same([(it["node"], it["ok"]) for it in test(receiver.url, secret)[1]["nodes"]], [("n1", True)])
    same([it.headers["authorization"] for it in receiver.requests], ["new", "hush"])
    same(test(other.url, {"keep": True})[0], 400)
    same(test(other.url, {"value": "new"}, token=plant.node.token("--role", "editor"))[0], 403)
    same(test(receiver.url, {"keep": True}, token=plant.node.token("--role", "viewer"))[0], 403)
    same(other.connections, [])
