"""Requests that wait are subject to the fairness rule."""

import json
import select

from nodes import Node
from raw_client import RawClient
from rest import OWN, RESOURCE_EXHAUSTED, Api
from stage import PATIENCE_S, same, until
from teams import Team

# A node with 256 file descriptors has 32 API connections, of which 24 may wait.
FILES, CONNECTIONS, SHARE = 256, 32, 22


def small_node(stage):
    node = Node(stage)
    node.command = ["prlimit", f"--nofile={FILES}", *node.command]
    return node.up()


def start(node, method, path, body=None):
    """Sends a request on a new connection, without waiting for the response."""
    api = Api(node)
    # The session tickets of TLS 1.3 would make the socket readable before the response.
    api.get("devices/red-0/twin")
    headers = api.headers | {"idempotency-key": str(next(node.stage.numbers))}
    api.connection.request(method, f"{OWN}/{path}", body and json.dumps(body), headers)
    return api.connection


def rejections(connections):
    """Removes the connections that have been answered, and returns the messages."""
    messages = []
    for connection in list(connections):
        if select.select([connection.sock], [], [], 0)[0]:
            connections.remove(connection)
            response = connection.getresponse()
            same((response.status, response.getheader("connection")), (429, "close"))
            messages.append(json.load(response)["message"])
    return messages


def calls_and_long_polls_leave_room(stage):
    """One folder's waiting calls took all connections, so that nobody else could reach the API."""
    node = small_node(stage)
    red, blue = Team(node, "red"), Team(node, "blue")
    RawClient.connected(node, "red-0").subscribe("$me/device/commands/#")
    device = blue.device().subscribe("$me/device/commands/#")
    command = red.api.call(*red.command(1))["id"]
    call = ("POST", "devices/red-0/commands:call", {"timeoutS": 25})
    poll = ("GET", f"devices/red-0/commands/{command}?waitS=25")
    for request in (call, poll):
        waiting, rejected = [], []
        for _ in range(CONNECTIONS + 2):
            waiting.append(start(node, *request))
            if len(waiting) > SHARE:
                select.select([it.sock for it in waiting], [], [], PATIENCE_S)
                rejected += rejections(waiting)
        same(len(waiting), SHARE)
        assert all("fair share" in it for it in rejected), rejected

        same(Api(node).call("POST", "devices/blue-0/commands:call", {"noReply": True})["status"], "delivered")
        same(Api(node).get(f"devices/red-0/commands/{command}")["status"], "sent")
        node.run("registry", "list")
        for connection in waiting:
            connection.close()
        path = f"devices/red-0/commands/{command}"
        until(lambda path=path: Api(node).attempt("GET", path, waitS=1)[0] != RESOURCE_EXHAUSTED, "the places are free")
    same(len(device.received), 2)


def live_views_and_traces_leave_room(stage):
    """One folder could take all live views and traces of a node."""
    node = Node(stage).up()
    for name in ("red", "blue"):
        Team(node, name)
    for share, request in (
        (57, lambda team: Api(node).open("GET", "messages:follow", spaceId=team, filter="files/#")),
        (15, lambda team: Api(node).open("GET", "messages:trace", entityId=f"{team}-0")),
    ):
        responses = [request("red") for _ in range(share + 1)] + [request("blue")]
        same([it.status for it in responses], [200] * share + [429, 200])
