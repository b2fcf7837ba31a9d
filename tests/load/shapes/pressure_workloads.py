"""The workloads of pressure.py. Each connects its clients, and leaves its traffic to the common start."""

import dataclasses
import functools
import random
from collections.abc import Callable
from typing import Any

from pressure_clients import Link, PressureRun
from raw_mqtt import PUBACK, PUBLISH
from shape_brokers import Rookery
from shape_clients import Client
from stage import HOST

MIB = 1 << 20
# Half of the default `queue_bytes_max`, so that no client reaches its own limit.
CLIENT_BYTES_MAX = 8 * MIB
# The nodes of a group of clients in a cluster. Most are uneven.
PLACEMENTS = ([0], [1], [1], [2], [0, 1, 1, 1], [0, 1, 2])
# A script carries their packets, so they are few.
DISTANT_CLIENTS = 2
SITES_PER_TOPIC, OUTPUTS, WORKERS = 16, 16, 40


@dataclasses.dataclass(frozen=True)
class Scale:
    limit_mib: int = 128
    # The bytes of all deliveries, as a multiple of the limit.
    offered: float = 5
    clients_max: int = 1000
    deliveries_max: int = 500_000
    round_trip_max_s: float = 5
    run_max_s: float = 90
    # Twice the time after which a node considers a client stalled.
    slow_s: float = 6


class Load:
    """One workload with randomly drawn quantities. Nothing is sent before its `starts` are called."""

    def __init__(self, run: PressureRun, broker: Rookery, dice: random.Random, name: str, scale: Scale, loads: int) -> None:
        self.run, self.broker, self.dice, self.name = run, broker, dice, name
        self.limit_bytes, self.deliveries_max = scale.limit_mib * MIB, scale.deliveries_max // loads
        self.offered_bytes = int(scale.offered * self.limit_bytes / loads)
        self.clients = dice.choice([scale.clients_max // 10, scale.clients_max // 3, scale.clients_max]) // loads
        self.payload = bytes(dice.choice([100, 1000, 1000, 2000, 8000, 50_000, 200_000]))
        self.qos, self.retain, self.is_kept = dice.choice([0, 1, 1]), dice.random() < 0.25, dice.random() < 0.3
        self.stalled_share, self.is_slow = dice.choice([0, 0, 0, 0.1, 0.5]), dice.random() < 0.4
        self.qos |= self.is_slow
        self.source_nodes, self.reader_nodes = (dice.choice(PLACEMENTS) if run.variant.cluster else [0] for _ in range(2))
        self.messages = self.messages_per_client()
        self.readers = ""
        # The clients that must together receive a number of packets of a kind.
        self.awaited: list[tuple[list[Client], int, int]] = []
        self.starts: list[Callable[[], None]] = []

    def __str__(self) -> str:
        flags = " retained" * self.retain + " persistent" * self.is_kept + self.readers
        nodes = f", nodes {self.source_nodes} to {self.reader_nodes}" * self.run.variant.cluster
        return f"{self.name}({self.clients} x {self.messages} x {len(self.payload)} B, QoS {self.qos}{flags}{nodes})"

    def messages_per_client(self) -> int:
        offered = min(self.offered_bytes // self.clients, CLIENT_BYTES_MAX)
        return max(1, min(offered // len(self.payload), self.deliveries_max // self.clients))

    def connect(self, count: int, nodes: list[int], link: Link, **options: Any) -> list[Client]:
        self.run.nodes, self.run.link, self.run.prefix = nodes, link, f"{self.name}-{link.name.lower()}-"
        return self.run.connect(count, **options)

    def sources(self, count: int, **options: Any) -> list[Client]:
        distant = min(DISTANT_CLIENTS, count // 10)
        near = self.connect(count - distant, self.source_nodes, Link.NEAR, **options)
        return near + self.connect(distant, self.source_nodes, Link.DISTANT, **options)

    def fleet(self, count: int) -> tuple[list[Client], list[Client]]:
        """Returns the subscribers that will stall, and those that keep reading, each with an ID of its own."""
        stalled = int(count * self.stalled_share)
        distant = min(DISTANT_CLIENTS, count - stalled)
        narrow = (count - stalled - distant) // (1 if self.is_slow else 10)
        self.readers = f", {stalled} stalled" * bool(stalled) + f", {narrow} slow" * self.is_slow
        links = ((stalled, Link.NEAR), (narrow, Link.NARROW), (distant, Link.DISTANT))
        groups = [self.connect(size, self.reader_nodes, link, is_kept=self.is_kept) for size, link in links]
        near = self.connect(count - stalled - narrow - distant, self.reader_nodes, Link.NEAR, is_kept=self.is_kept)
        self.starts[:0] = [client.stall for client in groups[0]]
        self.run.slow += groups[1] * self.is_slow
        return groups[0], groups[1] + groups[2] + near

    def subscribers(self, count: int, topic_filter: Callable[[int], str]) -> list[Client]:
        """Returns those that keep reading. Each must receive `messages`."""
        stalled, reading = self.fleet(count)
        self.run.subscribe_each(stalled + reading, lambda it: [topic_filter(it)], self.qos)
        self.awaited += [([client], PUBLISH, self.messages) for client in reading]
        return reading

    def send_at_start(self, client: Client, topics: list[str], *, retain: bool = False) -> None:
        packets = b"".join(client.message(topic, self.payload, qos=1, retain=retain) for topic in topics)
        self.starts.append(lambda: client.send(packets))
        self.awaited.append(([client], PUBACK, len(topics)))


def broadcast(load: Load) -> None:
    """One backend addresses all devices, of which some also publish."""
    fleet = load.subscribers(load.clients, lambda _: "all")
    load.send_at_start(load.sources(1)[0], ["all"] * load.messages, retain=load.retain)
    for device in fleet[::10]:
        load.send_at_start(device, ["replies"] * 3)


def catch_up(load: Load) -> None:
    """All devices subscribe to retained messages."""
    load.messages, load.retain = max(1, min(load.messages, load.limit_bytes // 20 // len(load.payload))), True
    topics = [f"settings/{it}" for it in range(load.messages)]
    load.sources(1)[0].publish(topics, 0, qos=1, retain=True, payload=load.payload)
    stalled, reading = load.fleet(load.clients)
    load.awaited += [([client], PUBLISH, load.messages) for client in reading]
    load.starts += [functools.partial(it.start_subscribe, ["settings/#"], load.qos) for it in stalled + reading]


def upload(load: Load) -> None:
    """All devices send their backlogs to an offline archive."""
    load.qos, load.is_kept, load.retain = 1, True, False
    # The disk sets the pace, so a smaller amount keeps the run short.
    load.messages = max(1, load.messages // 4)
    load.sources(1, is_kept=True)[0].subscribe(["readings/#"], 1).disconnect()
    for device in load.sources(load.clients):
        load.send_at_start(device, [f"readings/{device.client_id}"] * load.messages)


def outputs(load: Load) -> None:
    """Gateways upload reports for many outputs, whose target is down."""
    load.qos, load.is_kept, load.retain, load.clients = 1, False, False, min(load.clients, 50)
    load.payload = bytes(max(len(load.payload), 5000))
    load.messages = max(1, min(load.offered_bytes, load.limit_bytes // 5) // load.clients // len(load.payload))
    target = {"url": f"http://{HOST}:{load.broker.stage.port()}/", "body": "array"}
    hooks = [{"name": f"hook-{it}", "topics": ["reports"], "http": target} for it in range(OUTPUTS)]
    load.broker.apply({"brokers": [load.broker.login | {"outputs": hooks}]})
    for gateway in load.sources(load.clients):
        load.send_at_start(gateway, ["reports"] * load.messages)


def pairs(load: Load) -> None:
    """Each publisher streams to its own subscriber."""
    load.clients, load.retain = load.clients // 2, False
    load.subscribers(load.clients, lambda it: f"pair/{it}")
    for number, publisher in enumerate(load.sources(load.clients)):
        load.send_at_start(publisher, [f"pair/{number}"] * load.messages)


def wills(load: Load) -> None:
    """Apps follow the presence of devices, whose connections are all reset."""
    load.payload, load.retain = bytes(min(max(len(load.payload), 1000), 8000)), False
    load.messages = min(load.messages_per_client(), 1000)
    load.subscribers(load.clients, lambda _: "presence")
    devices = load.sources(load.messages, will=("presence", load.payload.decode()), will_qos=1)
    load.starts += [device.close for device in devices]


def sites(load: Load) -> None:
    """Bridges return after an outage. Their acknowledgements follow their own backlog in the same connection."""
    load.qos, load.retain, load.stalled_share, load.is_slow = 1, False, 0, False
    load.clients = max(1, load.offered_bytes // CLIENT_BYTES_MAX // SITES_PER_TOPIC) * SITES_PER_TOPIC
    records = max(1, load.messages_per_client() // SITES_PER_TOPIC)
    load.messages, load.source_nodes = records * SITES_PER_TOPIC, load.reader_nodes
    for number, site in enumerate(load.subscribers(load.clients, lambda it: f"records/{it // SITES_PER_TOPIC}")):
        load.send_at_start(site, [f"records/{number // SITES_PER_TOPIC}"] * records)


def workers(load: Load) -> None:
    """Workers share a subscription. Those with persistent sessions return to a backlog."""
    load.qos, load.retain, load.stalled_share, load.clients = 1, False, 0, WORKERS
    load.payload, load.is_kept = bytes(max(len(load.payload), 50_000)), load.dice.random() < 0.6
    load.messages = max(1, min(load.messages_per_client(), load.limit_bytes // WORKERS // len(load.payload)))
    scans, scanners = ["scans"] * load.messages, load.sources(WORKERS)
    if load.is_kept:
        # The shared subscription keeps its queue while this member is offline.
        load.sources(1, is_kept=True)[0].subscribe(["$share/ocr/scans"], 1).disconnect()
        for scanner in scanners:
            scanner.publish(scans, 0, qos=1, payload=load.payload)
    _, pool = load.fleet(WORKERS)
    load.awaited.append((pool, PUBLISH, WORKERS * load.messages))
    if load.is_kept:
        load.starts += [functools.partial(it.start_subscribe, ["$share/ocr/scans"], 1) for it in pool]
    else:
        load.run.subscribe_each(pool, lambda _: ["$share/ocr/scans"], 1)
        for scanner in scanners:
            load.send_at_start(scanner, scans)


WORKLOADS = (broadcast, catch_up, upload, outputs, pairs, wills, sites, workers)
