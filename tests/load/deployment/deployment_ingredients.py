"""The ingredients of a deployment. Each takes one amount, N, and its docstring is its help."""

import dataclasses
import functools
import re
from collections.abc import Callable, Sequence

from deployment_clients import Client
from deployment_site import OWNERS, READINGS, RETAINED, USERS, Site, Task
from receiver import Receiver
from targets import postgres as postgres_target

OVERVIEW = ("fleet", "cluster", "outputs", "alarms?pageSize=1", "warnings?limit=20", "history")
TABLE = "CREATE TABLE climate (at timestamptz, device text, celsius float8, humidity float8)"

Setup = Callable[[Site, int], None]


@dataclasses.dataclass(frozen=True)
class Ingredient:
    set_up: Setup
    amount: int
    # Whether the mix `all` has it.
    is_usual: bool


INGREDIENTS: dict[str, Ingredient] = {}


def ingredient(amount: int, is_usual: bool = True) -> Callable[[Setup], Setup]:
    def register(set_up: Setup) -> Setup:
        INGREDIENTS[set_up.__name__] = Ingredient(set_up, amount, is_usual)
        return set_up

    return register


def parse_mix(mix: str) -> dict[str, int]:
    """The amount of each ingredient in a mix such as `all-labels+alarms=20`."""
    if not re.fullmatch(r"\w+(=\d+)?([+-]\w+(=\d+)?)*", mix):
        raise ValueError(f"a mix must look like all-labels+alarms=20 (got {mix})")
    chosen: dict[str, int] = {}
    for sign, name, amount in re.findall(r"([+-]?)(\w+)(?:=(\d+))?", mix):
        if name == "all":
            chosen |= {key: it.amount for key, it in INGREDIENTS.items() if it.is_usual}
        elif name != "none" and name not in INGREDIENTS:
            raise ValueError(f"no such ingredient: {name}")
        elif sign == "-":
            chosen.pop(name, None)
        elif name != "none":
            chosen[name] = int(amount or INGREDIENTS[name].amount)
    if "retained" in chosen and "rules" not in chosen or {"shared", "session"} <= chosen.keys():
        raise ValueError(f"`retained` needs `rules`, and `session` excludes `shared` (got {mix})")
    return chosen


@ingredient(USERS)
def rules(site: Site, count: int) -> None:
    """Topic rules with a label condition, and N users, at most 50, who watch their own devices."""
    of_devices = {"publish": ["dt/{name}/#"], "subscribe": ["cmd/{name}/#"]}
    of_users = {"devices": {"type": "user"}, "subscribe": [it.replace("+", "[owner={name}]") for it in READINGS]}
    site.apply(rules=[of_devices, of_users])
    site.load.cleanup.callback(site.apply, rules=[])
    for user in site.clients.connect(site.login(f"u{it}", it, READINGS) for it in range(min(count, USERS))):
        site.load.cleanup.callback(user.disconnect)


@ingredient(20)
def states(site: Site, percent: int) -> None:
    """N percent of the reports are states."""
    site.load.state_share = percent / 100


def replace_backend(site: Site, count: int, filters: Sequence[str]) -> None:
    def connect(filters: Sequence[str], is_persistent: bool) -> list[Client]:
        logins = (site.login("plant", it, filters, client_id=f"worker-{it}", is_persistent=is_persistent) for it in range(count))
        return site.clients.connect(logins)

    def restore() -> None:
        for worker in workers:
            worker.disconnect()
        for worker in connect((), is_persistent=False):
            worker.disconnect()
        site.backend = site.connect_backend()

    site.backend.disconnect()
    workers = connect(filters, is_persistent=True)
    site.load.cleanup.callback(restore)


@ingredient(3)
def shared(site: Site, count: int) -> None:
    """The backend is a persistent shared subscription with N members."""
    replace_backend(site, count, [f"$share/workers/{it}" for it in READINGS])


@ingredient(1, is_usual=False)
def session(site: Site, count: int) -> None:
    """The backend is N persistent sessions."""
    replace_backend(site, count, READINGS)


@functools.cache
def database(site: Site) -> postgres_target.Target:
    started = postgres_target.Target(site.stage)
    started.sql(TABLE, user="rookery")
    return started


@ingredient(1)
def postgres(site: Site, count: int) -> None:
    """N outputs write the readings to PostgreSQL."""
    fields = {"at": "time", "device": "device.name", "celsius": "json.?celsius", "humidity": "json.?humidity"}
    output = database(site).output(table="climate", fields=fields)
    site.load.outputs += [{"name": "table", "topics": READINGS, **output}] * count


def add_alarms(site: Site, count: int, topic_filter: str) -> None:
    rule = {"name": "hot", "topics": [topic_filter], "fields": {"celsius": "json.celsius"}}
    site.load.outputs += [rule | {"alarm": {"raise": f"json.?celsius > {80 + it}"}} for it in range(count)]


@ingredient(5)
def alarms(site: Site, count: int) -> None:
    """N alarm rules read the events, and raise nothing."""
    add_alarms(site, count, READINGS[0])


@ingredient(5, is_usual=False)
def idle_alarms(site: Site, count: int) -> None:
    """N alarm rules read topics without messages."""
    add_alarms(site, count, "$devices/+/events/boiler")


@ingredient(5, is_usual=False)
def webhooks(site: Site, count: int) -> None:
    """N webhooks have the conditions of `alarms` in `when`, and send nothing."""
    receiver = Receiver(site.stage)
    conditions = (f"json.?celsius > {80 + it}" for it in range(count))
    site.load.outputs += [receiver.output({"body": "lines"}, name="hook", topics=READINGS[:1], when=it) for it in conditions]


@ingredient(1, is_usual=False)
def hot(site: Site, percent: int) -> None:
    """N percent of the readings raise an alarm."""
    site.load.hot_share = percent / 100


@ingredient(2)
def silence(site: Site, hours: int) -> None:
    """The registry marks devices as silent after N hours."""
    site.apply(silent_after=f"{hours}h")
    site.load.cleanup.callback(site.apply, silent_after="never")


@ingredient(3)
def reconnects(site: Site, rate: int) -> None:
    """N devices a second reconnect and subscribe."""

    def reconnect() -> None:
        position = site.random.randrange(1, len(site.devices), 2)
        if (old := site.devices[position]).is_ready and not old.sent_at:
            old.disconnect()
            site.devices[position] = Client(site.clients, old.login)

    site.load.tasks.append(Task(rate, reconnect))


@ingredient(2)
def labels(site: Site, rate: int) -> None:
    """N devices a second get another owner."""

    def change_owner() -> None:
        change = {"updateMask": "labels.owner", "labels": {"owner": f"u{site.random.randrange(OWNERS)}"}}
        site.rest("PATCH", f"/iot-devices/v1/devices/{site.steady_device()}", change)

    site.add_requests(rate, change_owner)


@ingredient(2)
def twins(site: Site, rate: int) -> None:
    """N twins a second are patched."""
    site.add_requests(rate, lambda: site.rest("PATCH", f"devices/{site.steady_device()}/twin", {"config": {"n": site.random.random()}}))


@ingredient(2)
def calls(site: Site, rate: int) -> None:
    """N devices a second are called."""
    call = {"payload": "e30=", "timeoutS": 25}
    site.add_requests(rate, lambda: site.rest("POST", f"devices/{site.steady_device()}/commands:call", call))


@ingredient(5)
def prometheus(site: Site, seconds: int) -> None:
    """Each node is scraped every N seconds."""
    for node in site.nodes:
        site.add_requests(1 / max(seconds, 1), node.metrics, is_random=False)


@ingredient(5)
def console(site: Site, seconds: int) -> None:
    """The requests of the console's overview, every N seconds."""
    for path in OVERVIEW:
        site.add_requests(1 / max(seconds, 1), functools.partial(site.rest, "GET", path), is_random=False)


@ingredient(100, is_usual=False)
def gateway(site: Site, rate: int) -> None:
    """One device sends N of the messages of each second."""
    site.load.rate -= rate
    site.load.tasks.append(Task(rate, lambda: site.devices[0].publish("$me/device/events/env", site.reading(), site.options.qos)))


@ingredient(6, is_usual=False)
def sensors(site: Site, count: int) -> None:
    """A report has N events, each on its own topic. The rate of messages stays."""
    site.load.topics[:1] = [f"events/sensor-{it}" for it in range(max(count, 1))]


@ingredient(1, is_usual=False)
def retained(site: Site, count: int) -> None:
    """A report ends with N retained messages. Needs `rules`."""
    site.load.topics += [RETAINED] * count
