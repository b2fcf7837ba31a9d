"""What InfluxDB and Kafka must show beyond cases/every_target.py."""

import json
import secrets

from clients import properties
from plant import DEVICES, Plant, without_repeats
from stage import same
from targets import kafka
from traffic import Traffic


def influx_points(stage, influx):
    """Whole numbers and fractions share a field, nulls are left out, and texts stay texts."""
    plant = Plant(stage)
    fields = {"place": "json.place", "at": "from_unix(json.at)", "celsius": "json.t", "note": "json.note"}
    plant.apply(out=influx.output(fields=fields, tags=["place"], time="at"))
    place, note = "hall 1,a=b", 'a "quote", a \\ and\nreadings celsius=99'
    payloads = [{"at": 60, "t": 21}, {"at": 120, "t": 21.5, "note": note}, {"at": 180}]
    plant.client().publish(*(it | {"place": place} for it in payloads))
    plant.until_status(waiting=0, sent=2, skipped=1, dead=0)
    first = {"time": "1970-01-01T00:01:00Z", "place": place, "celsius": 21, "note": None}
    second = {"time": "1970-01-01T00:02:00Z", "place": place, "celsius": 21.5, "note": note}
    same(influx.query("SELECT * FROM readings"), [first, second])

    # The items of one message overwrote each other.
    plant.apply(out=influx.output(fields={"place": "'hall'", "volts": "item"}, tags=["place"]) | {"each": "json"})
    plant.client().publish([231, 232, 233], [234, 235])
    plant.until_status(waiting=0, dead=0)
    same([it["volts"] for it in influx.query("SELECT volts FROM readings")], [231, 232, 233, 234, 235])


def influx_integers(stage, influx):
    plant = Plant(stage)
    plant.apply(out=influx.output(integers=["n"]))
    plant.client().publish({"n": 2**53 + 1}, {"n": 21.0}, {"n": 21.5})
    plant.until_status(waiting=0, sent=2, dead=1)
    same(influx.query("SHOW FIELD KEYS"), [{"fieldKey": "n", "fieldType": "integer"}])
    same(influx.arrivals(), [("d1", 2**53 + 1), ("d1", 21)])


def kafka_keys_and_compression(stage):
    """Kafka's own consumer reads each codec, with data that compresses and data that does not."""
    target = kafka.Target(stage, size_max=1024 * 1024)
    plant = Plant(stage)
    codecs = ["none", "gzip", "snappy", "lz4"]
    keys = target.output()["kafka"] | {"key": "json.key"}
    plant.apply(**{codec: {"format": "raw", "kafka": keys | {"compression": codec}} for codec in codecs})
    payloads = [{"key": f"k{n}", "text": secrets.token_urlsafe(60_000) + "x" * 80_000} for n in range(8)] + [{}]
    plant.client().publish(*payloads)
    for codec in codecs:
        plant.until_status(codec, waiting=0, sent=len(payloads))
    records = target.records()
    expected = [(payload.get("key", "d1"), json.dumps(payload)) for payload in payloads] * len(codecs)
    same(sorted((record["key"], record["value"]) for record in records), sorted(expected))
    assert all(record["partition"] == record["partition_of_key"] for record in records)


def kafka_loses_a_leader(stage):
    """Kafka's own consumer finds every message, in order, and each device where Kafka's own producer would put it."""
    target, plant = kafka.Target(stage, 3), Plant(stage)
    plant.apply(out=target.output())
    plant.client().publish({"n": -1}, properties=properties(UserProperty=[("unit", "C")]))
    plant.until_status(waiting=0, sent=1)
    [first] = target.records()
    same(first["headers"], {"id": json.loads(first["value"])["id"], "topic": "$devices/d1/events", "unit": "C"})

    traffic = Traffic(plant, [plant.node])
    traffic.until_more(100)
    target.brokers[first["leader"]].stop()
    traffic.until_more(200)
    traffic.stop()
    plant.until_status(state="ok", waiting=0, dead=0, dropped=0)
    traffic.check([it for it in without_repeats(target.arrivals()) if it != ("d1", -1)])
    records = target.records()
    same({it["key"] for it in records}, set(DEVICES))
    same([it for it in records if it["partition"] != it["partition_of_key"] or it["leader"] == first["leader"]], [])
