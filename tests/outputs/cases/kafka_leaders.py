"""How a Kafka output finds the partition leaders, and when it replaces its connections."""

import time

from kafka_mock import MockKafka
from plant import Plant
from stage import HOST, same


def deliver(plant, total):
    plant.client().publish({"n": total})
    plant.until_status(state="ok", waiting=0, sent=total, dead=0)


def unreachable_leader(stage):
    # `output test` connected only to the leader of the first partition.
    kafka, plant = MockKafka(stage, 2), Plant(stage)
    kafka.leaders = kafka.brokers
    plant.apply(out=kafka.output())
    plant.node.run("output", "test", "out")
    kafka.brokers[1].stop()
    assert f"{HOST}:{kafka.brokers[1].port}" in plant.node.run("output", "test", "out", code=1)


def bootstrap_broker_is_retired(stage):
    # Only the bootstrap addresses were asked for metadata, so the output stopped together with that broker.
    kafka, plant = MockKafka(stage, 4), Plant(stage)
    bootstrap, silent, starting, healthy = kafka.brokers
    plant.apply(out=kafka.output())
    deliver(plant, 1)
    silent.is_silent, starting.knows_topic = True, False
    replacement = kafka.start_broker()
    kafka.brokers, kafka.leaders = [healthy, replacement], [healthy]
    bootstrap.stop()
    deliver(plant, 2)
    kafka.brokers = kafka.leaders = [replacement]
    healthy.stop()
    deliver(plant, 3)


def all_known_brokers_are_replaced(stage):
    """The bootstrap address is a load balancer, which the metadata does not list."""
    kafka, plant = MockKafka(stage), Plant(stage)
    plant.apply(out=kafka.output())
    for total in (1, 2):
        kafka.brokers = kafka.leaders = [kafka.start_broker()]
        deliver(plant, total)
        kafka.brokers[0].stop()


def connections_outlive_a_refresh(stage):
    # Every failure discarded the healthy connections together with the leaders.
    kafka, plant = MockKafka(stage), Plant(stage)
    not_enough_replicas = iter([19])
    kafka.judge = lambda *_: next(not_enough_replicas, 0)
    plant.apply(out=kafka.output())
    deliver(plant, 1)
    same((len(kafka.producers), len(kafka.brokers[0].connections)), (2, 1))


def sasl_session_expires(stage):
    # A connection was reused after its session had expired, which cost a retry and a misleading warning.
    kafka, plant = MockKafka(stage), Plant(stage)
    kafka.session_ms = 100
    plant.apply(out=kafka.output(sasl={"mechanism": "plain", "username": "site", "password": stage.secret("sesame")}))
    deliver(plant, 1)
    # The next session has no lifetime, as with brokers before Kafka 2.2.
    kafka.sasl_version = 0
    for total in (2, 3):
        time.sleep(kafka.session_ms / 1000)
        deliver(plant, total)
    first, second, third = kafka.producers
    assert first is not second and second is third
