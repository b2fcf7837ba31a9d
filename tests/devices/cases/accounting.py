"""Misbehaving clients against small queues, compared with a model of what each queue was given.

ROOKERY_ACCOUNTING_SEED repeats the choices of a run, though not its timing. ROOKERY_ACCOUNTING_STEPS sets its length.

The model knows every message for a queue and every answer of its clients. It cannot predict which messages a full
queue drops, so it bounds each drop reason. In the first half no limit is reached, and nothing may be dropped as `full`.
"""

import base64
import collections
import os
import random
import re

from nodes import cluster, until_whole
from peers import VERSIONS
from queue_calls import EVENTS, QueueFleet, id_in
from raw_mqtt import PUBLISH, PUBREC
from rest import NOT_FOUND, OK
from stage import same, until

STATE = "$devices/d1/state"
SMALL_PACKET_BYTES = 500
UNSPECIFIED_ERROR = b"\x80"


class QueueModel:
    def __init__(self, path):
        self.path = path
        self.published, self.acknowledged = set(), set()
        # For each drop reason, the messages to which it may apply.
        self.droppable = collections.defaultdict(set)

    def check(self, queue):
        """Compares the model with the counters of the drained queue."""
        same(queue["accepted"], len(self.published))
        assert self.acknowledged <= self.published, f"{self.path} got {self.acknowledged - self.published}"
        assert queue["delivered"] <= len(self.acknowledged), f"{queue} counts a message that nobody acknowledged"
        for reason, count in queue["drops"].items():
            assert count <= len(self.droppable[reason]), f"{queue} has too many drops for {reason}"
        lost = self.published.difference(self.acknowledged, *(self.droppable[it] for it in queue["drops"]))
        assert not lost, f"{self.path} has lost {lost} without a reason: {queue}"


class Consumer:
    def __init__(self, run, topic_filter):
        self.run, self.topic_filter = run, topic_filter
        self.client_id = f"consumer-{len(run.consumers)}"
        self.client = None
        self.connect()
        self.resubscribe()
        path = run.fleet.session_path(self.client) if topic_filter == EVENTS else run.fleet.group_path()
        self.model = run.queues.setdefault(path, QueueModel(path))
        run.consumers.append(self)

    def connect(self, **limits):
        """Takes the session over if the old connection is still open, and forgets all open exchanges."""
        dice = self.run.dice
        self.client = self.run.fleet.backend(self.client_id, dice.choice(VERSIONS), self.run.any_node(), **limits)

    def reboot(self):
        dice = self.run.dice
        self.connect(window=dice.choice([1, 3, 100]), packet_max=dice.choice([SMALL_PACKET_BYTES, 1 << 20]))

    def resubscribe(self):
        if self.client:
            assert all(self.client.try_subscribe(self.topic_filter, qos=self.run.dice.choice([1, 2])))

    def vanish(self):
        if self.client:
            self.client.socket.close()
        self.client = None

    def change_client_id(self):
        self.vanish()
        if len(self.run.consumers) < 10:
            Consumer(self.run, self.topic_filter)

    def consume(self, error_rate=0.1):
        for packet in self.client.available() if self.client else ():
            luck = self.run.answer_dice.random()
            if luck < error_rate:
                continue
            is_rejected = luck < 2 * error_rate and packet.kind == PUBLISH and self.client.version == 5
            self.client.answer(packet, UNSPECIFIED_ERROR if is_rejected else b"")
            if packet.kind == PUBLISH:
                (self.model.droppable["rejected"] if is_rejected else self.model.acknowledged).add(packet.text)


class Run:
    def __init__(self, fleet, nodes, seed):
        self.fleet, self.nodes = fleet, nodes
        # The number of answers depends on timing, so they must not disturb the sequence of steps.
        self.dice, self.answer_dice = random.Random(seed), random.Random(seed + 1)
        self.queues, self.consumers, self.count, self.is_limited = {}, [], 0, False
        for topic_filter in [EVENTS, f"$share/workers/{EVENTS}"] * 2:
            Consumer(self, topic_filter)
        self.sleeper = fleet.go_offline(fleet.backend("sleeper").subscribe(EVENTS).subscribe(f"{STATE}/#"))
        self.stored = {}
        self.reboot_meter()

    def any_node(self):
        return self.dice.choice(self.nodes)

    def reboot_meter(self):
        self.meter = self.fleet.meter("meter", self.dice.choice(VERSIONS), self.any_node())

    def new_message(self, *reasons):
        self.count += 1
        text = f"message-{self.count}"
        for model in self.queues.values():
            model.published.add(text)
            for reason in [*reasons, "full"] if self.is_limited else reasons:
                model.droppable[reason].add(text)
        return text

    def publish(self):
        special = [(["too_large"], {"size": 2 * SMALL_PACKET_BYTES}), (["expired"], {"expiry_s": 1})]
        reasons, options = self.dice.choice([([], {})] * 4 + special)
        texts = [self.new_message(*reasons) for _ in range(self.dice.randint(1, 6))]
        self.meter.publish(EVENTS, texts, self.dice.choice([1, 2]), **options)

    def interrupt_publish(self):
        """The meter loses its connection before PUBREL. It then resends the message, or reuses the identifier."""
        text, identifier = self.new_message(), self.dice.randint(1, 3)
        self.meter.start_publish(EVENTS, text, identifier, 2)
        self.meter.expect(PUBREC)
        self.reboot_meter()
        if self.dice.random() < 0.5:
            self.meter.start_publish(EVENTS, text, identifier, 2, dup=True)
            self.meter.release(self.meter.expect(PUBREC).id)

    def store(self):
        self.count += 1
        part = self.dice.choice("abcde")
        self.stored[part] = f"{part}={self.count}"
        self.meter.publish(f"{STATE}/{part}", [self.stored[part]], self.dice.choice([1, 2]))

    def remove_message(self):
        model = self.dice.choice(self.consumers).model
        self.fleet.queue(model.path)
        path = f"queues/{id_in(model.path)}/messages"
        found = self.fleet.api.get(path, limit=3)
        if ids := found.get("messageIds"):
            code, text = self.fleet.api.attempt("POST", f"{path}/{ids[-1]}:remove")
            assert code in (OK, NOT_FOUND), text
            model.droppable["removed"].add(base64.b64decode(found["messages"][-1]["payload"]).decode().rstrip())

    def step(self):
        consumer = self.dice.choice(self.consumers)
        weights = {
            self.publish: 8,
            self.interrupt_publish: 2,
            self.store: 1,
            self.remove_message: 1,
            consumer.consume: 12,
            consumer.reboot: 4,
            consumer.resubscribe: 2,
            consumer.vanish: 1,
            consumer.change_client_id: 1,
        }
        self.dice.choices(list(weights), list(weights.values()))[0]()

    def drain_and_check(self):
        def is_drained():
            for consumer in self.consumers:
                consumer.consume(error_rate=0)
            return all(self.fleet.queue(path)["messages"] == 0 for path in self.queues)

        for consumer in self.consumers:
            consumer.connect()
        until(is_drained, lambda: f"all queues drain: {[self.fleet.queue(path) for path in self.queues]}")
        for path, model in self.queues.items():
            model.check(self.fleet.queue(path))

    def check_sleeper(self):
        """A client that has slept through everything ends with the current stored values."""
        sleeper, latest = self.fleet.backend("sleeper"), {}
        while latest != self.stored:
            latest |= {text[0]: text for text in sleeper.take(1) if "=" in text}

    def drops(self):
        counts = (collections.Counter(self.fleet.queue(path)["drops"]) for path in [*self.queues, self.sleeper])
        return sum(counts, collections.Counter())


def play(fleet, nodes, default_seed):
    seed = int(os.environ.get("ROOKERY_ACCOUNTING_SEED", default_seed))
    steps = int(os.environ.get("ROOKERY_ACCOUNTING_STEPS", "400"))
    print(f"ROOKERY_ACCOUNTING_SEED={seed}")
    run = Run(fleet, nodes, seed)
    for run.is_limited in (False, True):
        if run.is_limited:
            fleet.limit("messages=8")
        for _ in range(steps // 2):
            run.step()
        run.drain_and_check()
    run.check_sleeper()
    print(f"{run.count} messages, drops: {dict(run.drops())}")
    assert run.drops()["full"] > 0, "the run has done too little"
    return run


def one_node(stage):
    fleet = QueueFleet(stage)
    run = play(fleet, [fleet.node], 1)

    def metrics():
        found = re.findall(r'^rookery_queue_dropped_total\{reason="(\w+)"\} (\d+)', fleet.node.metrics(), re.MULTILINE)
        return collections.Counter({reason: int(count) for reason, count in found})

    until(lambda: metrics() == run.drops(), lambda: f"{metrics()} equal {run.drops()}")
    before = [fleet.queue(path) for path in run.queues]
    fleet.restart()
    same([fleet.queue(path)["drops"] for path in run.queues], [queue["drops"] for queue in before])
    run.drain_and_check()


def three_nodes(stage):
    nodes = cluster(stage)
    play(QueueFleet(stage, node=nodes[0]), nodes, 2)
    until_whole(nodes)
    nodes[0].run("partition", "verify")
