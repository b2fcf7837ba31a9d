"""The shapes. Each varies one quantity N that a client or its operator controls."""

import dataclasses
import functools
import random
from collections.abc import Callable
from typing import Any

import raw_mqtt
from raw_mqtt import PINGREQ, PINGRESP, PUBLISH
from shape_brokers import ALL_TOPICS, Rookery
from shape_clients import Client, Run, ShapeError
from stage import HOST

Workload = Callable[[Run, int], None]


@dataclasses.dataclass(frozen=True)
class Shape:
    workload: Workload
    description: str
    # The result that costs are divided by.
    unit: str
    # The smaller N.
    size: int
    # Whether Rookery writes the measured work to its Raft log even for clean sessions.
    is_logged: bool = False
    needs_registry: bool = False


SHAPES: dict[str, Shape] = {}


def shape(unit: str, size: int, *, each_qos: bool = False, **flags: bool) -> Callable[[Callable[..., None]], None]:
    def register(workload: Callable[..., None]) -> None:
        name, description = workload.__name__.replace("_", "-"), workload.__doc__ or ""
        forms: dict[str, Workload] = {f"{name}-qos{it}": functools.partial(workload, qos=it) for it in range(3)}
        for key, form in (forms if each_qos else {name: workload}).items():
            SHAPES[key] = Shape(form, description, unit, size, **flags)

    return register


def sensors(count: int) -> list[str]:
    return [f"site/device-{it // 10}/sensor-{it % 10}/state" for it in range(count)]


def drawn(topics: list[str], count: int) -> list[str]:
    return random.Random(1).choices(topics, k=count)


def jobs(count: int) -> list[str]:
    return [f"jobs/{it}" for it in range(count)]


def measure_publishing(run: Run, topics: list[str], receivers: int = 1, results: int = 0, **options: Any) -> None:
    """Each message counts as `results`, or else once per receiver."""
    publisher = run.client(version=5) if "properties" in options else run.client()
    with run.measure(len(topics) * (results or receivers)):
        publisher.publish(topics, receivers, **options)


def retain(run: Run, topics: list[str]) -> None:
    run.client().publish(topics, 0, 500, qos=1, retain=True)


@shape("message", 1000)
def subscriptions(run: Run, size: int) -> None:
    """One client subscribes to N topics, and 1,000 of them get five messages each."""
    run.subscriber(*sensors(size))
    measure_publishing(run, sensors(size)[:: size // 1000] * 5)


@shape("message", 1000)
def wildcards(run: Run, size: int) -> None:
    """One client has N wildcard subscriptions, and each message has a new topic."""
    run.subscriber(*(f"site/+/d{it}/#" for it in range(size)))
    measure_publishing(run, [f"site/{it}/d{it % size}/state" for it in range(5000)])


@shape("message", 1000, is_logged=True)
def retained_publish(run: Run, size: int) -> None:
    """Retained messages for a client with N subscriptions."""
    run.subscriber(*sensors(size))
    measure_publishing(run, drawn(sensors(size), 3000), retain=True)


@shape("request", 1000, is_logged=True)
def request(run: Run, size: int) -> None:
    """A client with N other subscriptions subscribes to a reply topic, gets the reply, and unsubscribes."""
    asker, server = run.subscriber(*sensors(size)), run.client()
    with run.measure(100):
        for topic in jobs(100):
            asker.subscribe([topic])
            server.publish([topic])
            asker.unsubscribe(topic)


@shape("filter", 1000, is_logged=True)
def dashboard_start(run: Run, size: int) -> None:
    """A client subscribes to N topics, each of which has a retained message."""
    retain(run, sensors(size))
    dashboard = run.subscriber("status")
    with run.measure(size):
        dashboard.subscribe(sensors(size))
        run.expect(PUBLISH, size)


@shape("connection", 1000, is_logged=True)
def resume(run: Run, size: int) -> None:
    """A client resumes a persistent session with N subscriptions."""
    run.client(is_kept=True, client_id="hub").subscribe(sensors(size), 1).disconnect()
    with run.measure(20):
        for _ in range(20):
            run.client(is_kept=True, client_id="hub").disconnect()


@shape("delivery", 200)
def fan_out(run: Run, size: int) -> None:
    """N clients subscribe to one topic, which gets one message at a time."""
    run.subscribers(size, lambda _: ["all"])
    measure_publishing(run, ["all"] * (20_000 // size), size, batch=1)


@shape("delivery", 1000, each_qos=True)
def broadcast_large(run: Run, size: int, qos: int) -> None:
    """One message of 200 kB for N clients."""
    run.subscribers(size, lambda _: ["all"], qos)
    measure_publishing(run, ["all"], size, payload=bytes(200_000), qos=qos)


@shape("delivery", 1000, each_qos=True)
def broadcast_burst(run: Run, size: int, qos: int) -> None:
    """500 messages of 100 bytes at once for N clients."""
    run.subscribers(size, lambda _: ["jobs/#"], qos)
    measure_publishing(run, jobs(500), size, batch=500, payload=bytes(100), qos=qos)


@shape("delivery", 20)
def job_topics(run: Run, size: int) -> None:
    """N clients subscribe to one filter, and each message has a new topic."""
    run.subscribers(size, lambda _: ["jobs/#"])
    measure_publishing(run, jobs(40_000 // size), size)


@shape("100 sessions", 300)
def offline_sessions(run: Run, size: int) -> None:
    """QoS 0 messages on new topics match N offline sessions."""
    for client in run.subscribers(size, lambda _: ["jobs/#"], 1, is_kept=True):
        client.disconnect()
    run.subscriber("jobs/#")
    measure_publishing(run, jobs(8000), results=size // 100, qos=0)


@shape("message", 3000)
def distinct_topics(run: Run, size: int) -> None:
    """A gateway publishes to N topics for the first time."""
    run.subscriber("site/#")
    measure_publishing(run, sensors(size))


@shape("level", 10)
def levels(run: Run, size: int) -> None:
    """New topics with N levels, and a filter with + on every other level."""
    run.subscriber("/".join(["a", "+"] * (size // 2)))
    measure_publishing(run, ["a/" * (size - 1) + str(it) for it in range(5000)], results=size)


@shape("100 topics", 4000, is_logged=True)
def retained_search(run: Run, size: int) -> None:
    """A SUBSCRIBE to site/+/alarm searches N retained topics, and matches none."""
    retain(run, [f"site/{it}/state" for it in range(size)])
    subscriber = run.subscriber("status")
    with run.measure(20 * size // 100):
        for _ in range(20):
            subscriber.subscribe(["site/+/alarm"])
        subscriber.unsubscribe("site/+/alarm")


@shape("100 topics", 4000, is_logged=True)
def retained_first_level(run: Run, size: int) -> None:
    """A SUBSCRIBE to +/cmd/7 searches N retained topics with different first levels, and matches one."""
    retain(run, [f"device-{it}/cmd/{it}" for it in range(size)])
    subscriber = run.subscriber("status")
    with run.measure(50 * size // 100):
        for number in range(50):
            subscriber.subscribe([f"+/cmd/{number}"])
        run.expect(PUBLISH, 50)


@shape("message", 3000)
def retained_read(run: Run, size: int) -> None:
    """A client subscribes to # and receives N retained messages."""
    retain(run, sensors(size))
    subscriber = run.subscriber("status")
    with run.measure(size):
        subscriber.subscribe(["#"])
        run.expect(PUBLISH, size)


@shape("kB", 20)
def payload(run: Run, size: int) -> None:
    """One message of N kB at a time."""
    run.subscriber("camera")
    measure_publishing(run, ["camera"] * 500, results=size, batch=1, payload=bytes(1000 * size))


@shape("property", 10)
def user_properties(run: Run, size: int) -> None:
    """Messages with N user properties."""
    run.subscriber("reading", version=5)
    properties = b"".join(b"\x26" + raw_mqtt.string(f"key-{it}") + raw_mqtt.string("value") for it in range(size))
    measure_publishing(run, ["reading"] * 5000, results=size, properties=properties)


@shape("message", 1)
def topic_aliases(run: Run, size: int) -> None:
    """A publisher uses N topic aliases in turn."""
    run.subscriber("site/#")
    publisher, aliases = run.client(version=5), [b"\x23" + (it + 1).to_bytes(2) for it in range(size)]
    for topic, alias in zip(sensors(size), aliases):
        publisher.publish([topic], properties=alias)
    with run.measure(10_000):
        for _ in range(100):
            publisher.send(b"".join(publisher.message("", properties=aliases[it % size]) for it in range(100)))
            run.expect(PUBLISH, 100)


@shape("message", 100)
def shared_members(run: Run, size: int) -> None:
    """One shared subscription has N members."""
    run.subscribers(size, lambda _: ["$share/workers/site/#"])
    measure_publishing(run, drawn(sensors(100), 8000))


@shape("member", 100, is_logged=True)
def shared_joins(run: Run, size: int) -> None:
    """N clients connect and join one shared subscription."""
    run.subscriber("status")
    with run.measure(size):
        run.subscribers(size, lambda _: ["$share/workers/site/#"])


@shape("delivery", 20)
def shared_groups(run: Run, size: int) -> None:
    """N shared subscriptions match each message."""
    run.subscribers(size, lambda it: [f"$share/team-{it}/site/#"])
    measure_publishing(run, drawn(sensors(100), 40_000 // size), size)


@shape("message", 100)
def idle_groups(run: Run, size: int) -> None:
    """One client is in N shared subscriptions, of which one gets messages."""
    run.subscriber(*(f"$share/workers/{it}" for it in jobs(size)))
    measure_publishing(run, jobs(1) * 5000, batch=10)


@shape("will", 300, is_logged=True)
def last_wills(run: Run, size: int) -> None:
    """N clients with a last will lose their connections at once."""
    run.subscriber("gone")
    clients = run.connect(size, will=("gone", "offline"), will_qos=run.qos)
    with run.measure(size):
        for client in clients:
            client.close()
        run.expect(PUBLISH, size)


@shape("message", 10, needs_registry=True)
def rules(run: Run, size: int) -> None:
    """New topics, which the last of the publisher's N topic rules allows."""
    assert isinstance(run.broker, Rookery)
    others = [{"devices": {"type": "service"}, "publish": [f"area-{it}/{{id}}/#"]} for it in range(size - 1)]
    run.broker.apply_registry(rules=[*others, ALL_TOPICS])
    run.subscriber("jobs/#")
    measure_publishing(run, jobs(10_000))


@shape("message", 6, needs_registry=True)
def labels(run: Run, size: int) -> None:
    """New topics, which a rule allows by the last of the publisher's N labels."""
    assert isinstance(run.broker, Rookery)
    rule = {"devices": {"type": "service"}, "publish": [f"{{label.key-{size - 1}}}/#"], "subscribe": ["#"]}
    run.broker.apply_registry({f"key-{it}": "jobs" for it in range(size)}, rules=[rule])
    run.subscriber("jobs/#")
    measure_publishing(run, jobs(10_000))


@shape("message", 1, needs_registry=True)
def outputs(run: Run, size: int) -> None:
    """New topics, beside N outputs with eight other filters each."""
    assert isinstance(run.broker, Rookery)
    output = {"topics": [f"area-{it}/+/#" for it in range(8)], "http": {"url": f"http://{HOST}:{run.broker.stage.port()}"}}
    run.broker.apply_registry(outputs=[output | {"name": f"hook-{it}"} for it in range(size)])
    run.subscriber("jobs/#")
    measure_publishing(run, jobs(10_000))


def flood(run: Run, publishers: list[Client], count: int, size: int, qos: int, **flags: Any) -> None:
    """Each publisher sends `count` numbered messages on its own topic. Only QoS 2 waits, for Mosquitto's sake."""
    window = 20 if qos == 2 else count
    for start in range(0, count, window):
        payloads = [it.to_bytes(4).rjust(size) for it in range(start, min(start + window, count))]
        for client in publishers:
            client.send(b"".join(client.message(f"flood/{client.client_id}", it, qos=qos, **flags) for it in payloads))
        run.expect_acknowledged(qos, len(payloads) * len(publishers))
    for client in publishers:
        client.send(raw_mqtt.packet(PINGREQ))
    run.expect(PINGRESP, len(publishers))


@shape("message", 3000, each_qos=True)
def stalled_subscriber(run: Run, size: int, qos: int) -> None:
    """An overload: N messages of 1 kB for a subscriber that reads none."""
    run.subscriber("flood/#", qos=qos).stall()
    publisher = run.client()
    with run.measure(size):
        flood(run, [publisher], size, 1000, qos)


@shape("message", 30, each_qos=True, is_logged=True)
def retained_flood(run: Run, size: int, qos: int) -> None:
    """An overload: N publishers send 40 retained messages of 10 kB at once. Each topic must end with its last one."""
    run.subscriber("flood/#").disconnect()
    publishers, numbers = run.connect(size), list[int]()
    with run.measure(40 * size):
        flood(run, publishers, 40, 10_000, qos, retain=True)
        # A PINGRESP can overtake waiting messages, but a PUBACK cannot.
        for publisher in publishers:
            publisher.send(publisher.message("done", qos=1, retain=True))
        run.expect_acknowledged(1, size)
    reader = run.client()
    reader.on_message = lambda body: numbers.append(int.from_bytes(body[-4:]))
    reader.subscribe(["flood/#"], 0)
    run.expect(PUBLISH, size)
    if outdated := sum(it != 39 for it in numbers):
        raise ShapeError(f"{outdated} topics keep an old value")
