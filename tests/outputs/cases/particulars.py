"""What InfluxDB and Kafka must show beyond cases/every_target.py."""

import json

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
