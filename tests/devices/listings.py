"""Every paginated listing of the API, with a way to add and remove its entries."""

import dataclasses
import functools
import operator
from collections.abc import Callable

from certificates import Certificate
from clients import PASSWORD
from plant import DEVICES, OUTPUTS, REGISTRY
from raw_client import RawClient
from rest import YANDEX
from stage import HOST, until

ALIASES = f"{YANDEX}/registries/{REGISTRY}:listDeviceTopicAliases"
BROKERS = "/iot-broker/v1/brokers"
ORDERS = [{"order": it, "descending": way} for it in ("NATURAL", "REGISTRY", "PRESENCE") for way in ("false", "true")]


@dataclasses.dataclass
class Listing:
    """`add` creates an entry, and `remove` takes a listed one. `key` names the field that identifies an entry."""

    path: str
    field: str
    query: dict
    add: Callable | None = None
    remove: Callable | None = None
    key: str = "id"
    size_parameter: str = "pageSize"

    def page(self, api, size, token=""):
        answer = api.get(self.path, **self.query, **{self.size_parameter: size}, pageToken=token)
        return answer.get(self.field, []), answer.get("nextPageToken", "")

    def keys(self, entries):
        return list(map(operator.itemgetter(self.key), entries))


def unique(fleet, random):
    """A new name that sorts anywhere among the earlier ones."""
    return f"{random.choice('abcxyz')}-{next(fleet.stage.numbers)}"


def create_space(fleet, path, folder, **fields):
    return fleet.api.call("POST", path, {"folderId": folder, **fields})["response"]["id"]


def devices(fleet, random):
    """Registries and devices share names, also in natural order, and some devices have no name."""
    registries = [create_space(fleet, f"{YANDEX}/registries", folder, name="site") for folder in ("east", "west")]
    free = [(it, name) for it in registries for name in ("", "", "", "m-2", "M-2", "m-02", "m-10", "valve")]
    place_of = {}

    def add():
        if free:
            registry, name = place = free.pop(random.randrange(len(free)))
            place_of[fleet.create(name, registryId=registry, labels={"paged": "yes"})] = place

    def remove(device):
        fleet.delete(device["id"])
        free.append(place_of.pop(device["id"]))

    text, where = {"search": "paged=yes"}, {"where": "has(device.labels.paged)"}
    for query in [text, where, where | {"skipTotal": "true"}, *(random.choice([text, where]) | it for it in ORDERS)]:
        yield Listing("devices", "devices", query, add, remove)
    for query in ({"registryId": registries[0]}, {"folderId": "west"}):
        yield Listing(f"{YANDEX}/devices", "devices", query, add, remove)


def certificates(fleet, random):
    """Many certificates expire in the same second."""

    def add():
        pem = Certificate(fleet.stage, "meter", ends=random.choice([1, 1, 2, 400])).pem
        fleet.create(unique(fleet, random), certificates=[{"certificateData": pem}])

    def remove(it):
        fleet.api.call("DELETE", f"{YANDEX}/devices/{it['entityId']}/certificates/{it['fingerprint']}")

    for query in ({}, {"spaceId": REGISTRY, "endsWithinS": 10 * 86400}):
        yield Listing("certificates", "certificates", query, add, remove, "fingerprint")


def aliases(fleet, random):
    """The aliases have a common prefix that is longer than a page token."""
    held = {"d1": {}, "d2": {}}

    def store(device):
        body = {"updateMask": "topicAliases", "topicAliases": held[device]}
        fleet.api.call("PATCH", f"{YANDEX}/devices/{device}", body)

    def add():
        device, name = min(held, key=lambda it: len(held[it])), unique(fleet, random)
        if len(held[device]) < 5:
            held[device][f"{'long/' * 30}{name}/"] = f"$devices/{device}/events/{name}/"
            store(device)

    def remove(it):
        del held[it["deviceId"]][it["alias"]]
        store(it["deviceId"])

    yield Listing(ALIASES, "aliases", {}, add, remove, "alias")


def resources(fleet, random):
    def delete(path, it):
        fleet.api.call("DELETE", f"{path}/{it['id']}")

    def add_space(path):
        create_space(fleet, path, "paged", name=unique(fleet, random))

    for path, field in ((f"{YANDEX}/registries", "registries"), (BROKERS, "brokers")):
        yield Listing(path, field, {"folderId": "paged"}, *(functools.partial(it, path) for it in (add_space, delete)))

    def revoke(token):
        if token["role"] == "VIEWER":
            delete("tokens", token)

    yield Listing("tokens", "tokens", {}, lambda: fleet.api.call("POST", "tokens", {"role": "VIEWER"}), revoke)


def histories(fleet, random):
    def add():
        body = {"updateMask": "description", "description": unique(fleet, random)}
        fleet.api.call("PATCH", f"{YANDEX}/devices/d3", body)

    yield Listing(f"{YANDEX}/devices/d3/operations", "operations", {}, add)
    yield Listing("auditRecords", "records", {"resourceId": "d3"}, add, key="requestId", size_parameter="limit")


def messages(fleet, random):
    def add():
        fleet.report(b"{}", "d4", unique(fleet, random))

    def remove(it):
        fleet.api.call("DELETE", "messages", spaceId=REGISTRY, filter=it["topic"])

    yield Listing("messages", "messages", {"spaceId": REGISTRY}, add, remove, "topic")


def sessions(fleet, random):
    clients = {}

    def add():
        name = unique(fleet, random)
        clients[name] = RawClient.connected(fleet.node, REGISTRY, client_id=name)
        clients[name].subscribe(f"$share/{name}/$devices/+/events")

    def remove(it):
        clients.pop(it.get("clientId") or it["name"]).socket.close()

    for query in ({}, {"spaceId": REGISTRY}, {"entityId": REGISTRY}):
        yield Listing("sessions", "sessions", query, add, remove)
        until(lambda: len(fleet.api.get("sessions")["sessions"]) == len(clients), "the closed sessions have ended")
    yield Listing("groups", "groups", {}, add, remove)
    for client in clients.values():
        client.socket.close()
    until(lambda: not fleet.api.get("spaces")["spaces"], "all sessions have ended")


def spaces(fleet, random):
    def add():
        RawClient.connected(
            fleet.node, create_space(fleet, BROKERS, "online", name=unique(fleet, random), password=PASSWORD)
        )

    yield Listing("spaces", "spaces", {}, add, lambda it: fleet.api.call("DELETE", f"{BROKERS}/{it['id']}"))


def rollout_devices(fleet, random):
    for _ in range(8):
        fleet.create(unique(fleet, random), labels={"bulk": "yes"})
    selection = ("--registry-id", REGISTRY, "--where", "has(device.labels.bulk)")
    name = fleet.node.json("twin", "set", '{"interval": 60}', *selection)["name"]
    path = f"registries/{REGISTRY}/rollouts/{name}/devices"
    yield Listing(path, "devices", {}, remove=lambda it: fleet.delete(it["deviceId"]), key="deviceId")


def dead_letters(fleet, random):
    output = {"http": {"url": f"http://{HOST}:{fleet.stage.port()}/"}, "fields": {"n": "json.n"}}
    fleet.api.call("PUT", f"{OUTPUTS}/out", output)
    path = f"{OUTPUTS}/out/deadLetters"

    def add():
        device, before = random.choice(list(DEVICES)), len(fleet.api.get(path)["deadLetters"])
        fleet.publish(f"$devices/{device}/events", b"not JSON", device)
        until(lambda: len(fleet.api.get(path)["deadLetters"]) > before, "the message is a dead letter")

    yield Listing(path, "deadLetters", {}, add, lambda it: fleet.api.call("DELETE", path, ids=it["id"]))


KINDS = (
    devices,
    certificates,
    aliases,
    resources,
    histories,
    messages,
    sessions,
    spaces,
    rollout_devices,
    dead_letters,
)
