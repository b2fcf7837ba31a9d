"""Page tokens while entries change, and across releases. ROOKERY_DEVICES_SEED repeats a run."""

import itertools
import os
from random import Random

import listings
from fleet_calls import Fleet
from nodes import cluster, until_whole
from rest import INVALID_ARGUMENT, Api
from stage import same, until

ENTRIES, CHANGED_PAGES = 8, 3
# The listings whose tokens have another form from format 8 on.
NEW_TOKENS = (listings.devices, listings.certificates, listings.aliases)


def seeded():
    seed = int(os.environ.get("ROOKERY_DEVICES_SEED", os.environ.get("ROOKERY_TEST_SEED", "1")))
    print(f"ROOKERY_DEVICES_SEED={seed}", flush=True)
    return Random(seed)


def fill(listing, api):
    """Adds entries until there are enough, and returns all of them."""
    for _ in range(30):
        if len(entries := listing.page(api, 1000)[0]) >= ENTRIES:
            return entries
        listing.add()
    raise AssertionError(f"{listing} has only {entries}")


def pages(listing, apis, sizes, token=""):
    """Yields each page's entries. The nodes take turns."""
    for api, size in itertools.islice(zip(itertools.cycle(apis), sizes), 100):
        entries, token = listing.page(api, size, token)
        assert len(entries) <= size, listing
        yield entries
        if not token:
            return
    raise AssertionError(f"{listing} has no last page")


def keys_of_pages(listing, apis, token=""):
    return listing.keys(itertools.chain.from_iterable(pages(listing, apis, itertools.repeat(2), token)))


def check_while_changing(listing, apis, random):
    entries = fill(listing, apis[0])
    kept, seen = dict(zip(listing.keys(entries), entries, strict=True)), []
    for number, page in enumerate(pages(listing, apis, iter(lambda: random.randint(1, 3), None))):
        seen += listing.keys(page)
        if number >= CHANGED_PAGES:
            continue
        if listing.remove:
            # The first change removes only the entry in the token, which makes an offset skip the next entry.
            listed_or_last = [it for it in kept if it in seen] + list(kept)[-1:]
            listing.remove(kept.pop(random.choice(listed_or_last) if number else seen[-1]))
        if listing.add and (number or not listing.remove):
            listing.add()
    assert len(seen) == len(set(seen)), f"{listing} repeats an entry: {seen}"
    # Dead letters are sorted only within a page.
    ordered = sorted if listing.field == "deadLetters" else list
    same((listing, ordered(it for it in seen if it in kept)), (listing, ordered(kept)))


def every_listing_while_entries_change(stage):
    """Searches, certificates and aliases were paged by offset, so each removed entry made a job miss another one."""
    fleet, random = Fleet(stage), seeded()
    for kind in listings.KINDS:
        for listing in kind(fleet, random):
            check_while_changing(listing, [fleet.api], random)


def with_failing_devices(stage):
    """Returns a fleet, and a search that matches six devices and fails for three."""
    fleet = Fleet(stage)
    meters = [
        {"id": f"m-{it:04}", "name": f"m-{it:04}", "labels": {"n": "x" if it in (1, 3, 8) else "1"}} for it in range(9)
    ]
    fleet.change(devices=fleet.registry["devices"] + meters)
    return fleet, "int(device.labels.n) == 1"


def totals_and_errors(stage):
    fleet, where = with_failing_devices(stage)

    def totals(**query):
        token, found = "", []
        for _ in range(3):
            page = fleet.search(where=where, pageSize=2, pageToken=token, **query)
            assert page["error"].startswith("device m-0001: "), page
            token = page["nextPageToken"]
            found.append((page["total"], page["errors"]))
        same(token, "")
        return found

    same(totals(), [(6, 3)] * 3)
    same(totals(order="NATURAL", skipTotal="true"), [(6, 3)] * 3)
    same(totals(skipTotal="true"), [(0, 1), (0, 2), (0, 3)])
    same(fleet.node.run("device", "find", "--where", where).count("skipped 3 devices"), 1)
    token = fleet.search(where=where, pageSize=2, skipTotal="true")["nextPageToken"]
    same(fleet.search(where=where, pageToken=token)["total"], 6)

    for path, query in (("certificates", {}), ("devices", {"order": "REGISTRY"}), (listings.ALIASES, {})):
        for bad in (token, "at-1", "~", "c~1~AA~1", "день"):
            assert "page_token" in fleet.api.refused(INVALID_ARGUMENT, "GET", path, **query, pageToken=bad)


def a_token_grants_no_access(stage):
    fleet, where = with_failing_devices(stage)
    fill(next(listings.certificates(fleet, seeded())), fleet.api)
    outsider = Api(fleet.node, fleet.node.token("--grant", "elsewhere=viewer"))
    for path, query in (("certificates", {}), *(("devices", it) for it in ({}, {"where": where}, *listings.ORDERS))):
        token = fleet.api.get(path, **query, pageSize=2)["nextPageToken"]
        assert token and fleet.api.get(path, **query, pageToken=token)[path]
        page = outsider.get(path, **query, pageToken=token)
        same((page[path], page["nextPageToken"], page.get("error", "")), ([], "", ""))


def started_listings(fleet, random):
    """Each listing of release 0.7.0 with all its keys, and the token after the first entry."""
    found = [listing for kind in NEW_TOKENS for listing in kind(fleet, random) if "skipTotal" not in listing.query]
    for listing in found:
        fill(listing, fleet.api)
    return [(it, it.keys(fill(it, fleet.api)), it.page(fleet.api, 1)[1]) for it in found]


def beside_the_previous_release(stage):
    """Nodes of both releases read each other's tokens, which stay valid after the upgrade."""
    current, previous = stage.program, os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"]
    stage.program = previous
    nodes, random = cluster(stage, long_lease=True), seeded()
    fleet, apis = Fleet(stage, nodes[0]), [Api(node) for node in nodes]
    started = started_listings(fleet, random)
    stage.program = current
    same(len(nodes[0].json("device", "find", "--where", "!online", "--limit", "3")), 3)

    def upgrade(node):
        node.stop()
        node.command[node.command.index(previous)] = current
        node.up()
        until_whole(nodes)

    upgrade(nodes[1])
    for listing, keys, _ in started:
        same([keys_of_pages(listing, turns) for turns in (apis[:2], apis[1:])], [keys, keys])
    upgrade(nodes[2])
    upgrade(nodes[0])
    until(lambda: all(api.get("cluster")["format"] >= 8 for api in apis), "the cluster writes format 8")
    for listing, keys, token in started:
        same(keys_of_pages(listing, apis, token), keys[1:])
    for listing, _, _ in started:
        check_while_changing(listing, apis, random)
