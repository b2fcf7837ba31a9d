"""When a Kafka default does not suit a setup, Rookery names the setting that helps."""

import json

from clients import PASSWORD, Client
from kafka_mock import MockKafka
from nodes import Node
from plant import Plant
from stage import same, until

INVALID_TIMESTAMP, UNSUPPORTED_FOR_MESSAGE_FORMAT, UNSUPPORTED_COMPRESSION_TYPE = 32, 43, 76


def unsupported_compression(stage):
    # The status had only the name of the error.
    kafka, plant = MockKafka(stage), Plant(stage)
    kafka.judge = lambda *_: UNSUPPORTED_FOR_MESSAGE_FORMAT
    plant.apply(out=kafka.output())
    plant.client().publish({"n": 1})
    plant.until_problem("(code 43); try `compression: none`")
    kafka.judge = lambda codec, _: UNSUPPORTED_COMPRESSION_TYPE if codec else 0
    plant.until_problem("(code 76); try `compression: none`")
    plant.apply(out=kafka.output(compression="none"))
    plant.until_status(state="ok", waiting=0, dead=0)


def timestamp_is_too_old(stage):
    # A record that was too old for the topic could never be delivered.
    kafka, plant = MockKafka(stage), Plant(stage)
    timestamps = []

    def judge(_codec, timestamp_ms):
        timestamps.append(timestamp_ms)
        return 0 if timestamp_ms > timestamps[0] else INVALID_TIMESTAMP

    kafka.judge = judge
    plant.apply(out=kafka.output())
    plant.client().publish({"n": 1})
    plant.until_status(waiting=0, dead=1)
    assert "`timestamp: sent`" in plant.dead_letters()[0]["error"]
    with plant.paused():
        plant.apply(out=kafka.output(timestamp="sent"))
        plant.node.run("output", "dead", "retry", "out")
    plant.until_status(waiting=0, sent=1, dead=0)


def broker_namespace_is_keyed_by_client_id(stage):
    # The default key sent a whole namespace to one partition, and a compacted topic kept one record.
    kafka, node = MockKafka(stage), Node(stage).up()
    outputs = [{"name": "out", "topics": ["#"], **kafka.output(compression="none")}]
    lab = {"id": "lab", "name": "lab", "passwords": stage.passwords(PASSWORD), "outputs": outputs}
    file = stage.file("lab.yaml", json.dumps({"brokers": [lab]}))
    node.run("apply", "-f", file)
    node.run("apply", "-f", file, "--dry-run", "--prune")
    assert "kafka.key" not in node.run("output", "test", "out")
    Client(stage, node.ports["mqtt"], "lab", client_id="probe-17").publish(b"21", topic="room")
    same(b"probe-17" in until(lambda: kafka.batches, "the record")[0], True)
