"""Rookery's producer and librdkafka send the same messages to three real brokers."""

import json
import threading

from confluent_kafka import Producer
from plant import DEVICES, Plant, grouped, without_repeats
from stage import HOST, PATIENCE_S, listens, same, until
from targets import PASSWORD, kafka

ROUND_PAUSE_S = 0.1
ROUNDS_MAX = 9000


class Producers:
    """In each round, every device sends the round's number through both producers. Both bootstrap from broker 1."""

    def __init__(self, stage, target):
        self.plant = Plant(stage)
        self.plant.apply(out=target.output(port=target.port) | {"format": "raw"})
        settings = {
            "bootstrap.servers": f"{HOST}:{target.port}",
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(target.ca),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "rookery",
            "sasl.password": PASSWORD,
            "partitioner": "murmur2_random",
            # librdkafka keeps the order across a leader change only with idempotence.
            "enable.idempotence": "true",
        }
        self.reference, self.confirmed = Producer(settings), 0
        self.rounds, self.is_over = 0, threading.Event()
        self.thread = threading.Thread(target=self.publish, daemon=True)
        self.thread.start()
        stage.callback(self.is_over.set)

    def publish(self):
        while self.rounds < ROUNDS_MAX and not self.is_over.wait(ROUND_PAUSE_S):
            self.plant.publish_from_all([self.rounds])
            for device in DEVICES:
                self.reference.produce("readings", json.dumps({"n": self.rounds}), device, on_delivery=self.confirm)
            self.reference.poll(0)
            self.rounds += 1

    def confirm(self, error, _message):
        self.confirmed += error is None

    def until_caught_up(self, phase):
        """After 40 more rounds, a producer that is stuck on even one device lags by at least 40 messages."""
        start = self.rounds

        def has_caught_up(confirmed):
            return self.rounds > start + 40 and self.rounds * len(DEVICES) - confirmed < 40

        until(lambda: has_caught_up(self.plant.status().get("sent", 0)), f"Rookery delivers {phase}")
        until(lambda: has_caught_up(self.confirmed), f"librdkafka delivers {phase}")
        print(f"both producers deliver {phase}", flush=True)

    def stop(self):
        self.is_over.set()
        self.thread.join()
        same(self.reference.flush(PATIENCE_S), 0)
        self.plant.until_status(state="ok", waiting=0, dead=0, dropped=0)


def rolling_restart_and_replaced_broker(stage):
    target = kafka.Target(stage, 3, size_max=1024 * 1024, session_ms=20_000)
    producers = Producers(stage, target)
    producers.until_caught_up("at the start")
    for number, broker in target.brokers.items():
        broker.process.terminate()
        broker.process.wait(PATIENCE_S)
        producers.until_caught_up(f"while broker {number} is stopped")
        broker.start()
        broker.wait_until(lambda number=number: listens(target.ports[number - 1]))
        # The broker that stops next leads every partition.
        target.topic("lead", str(number % 3 + 1))
    target.brokers[1].stop()
    producers.until_caught_up("after the bootstrap broker has crashed")
    target.replace(1)
    target.topic("lead", "1")
    producers.until_caught_up("to the new broker")
    producers.stop()

    records = target.records()
    same({record["leader"] for record in records}, {1})
    same([record for record in records if record["partition"] != record["partition_of_key"]], [])
    by_producer = grouped(("Rookery" if record["headers"] else "librdkafka", record) for record in records)
    for name in ("Rookery", "librdkafka"):
        arrivals = [(record["key"], json.loads(record["value"])["n"]) for record in by_producer[name]]
        print(f"{name}: {len(set(arrivals))} messages, {len(arrivals) - len(set(arrivals))} duplicates")
        same(grouped(without_repeats(arrivals)), {device: list(range(producers.rounds)) for device in DEVICES})
