"""Filters that are removed from `receive`. The remote session kept them, so overlapping filters delivered twice."""

import contextlib
import select
import socket

from bridged import Namespace
from nodes import Node
from proxies import Proxy
from stage import HOST, same, until

from cases.bridge import commands, until_subscribed

UNSUBSCRIBE = 0xA2


def check_widening(site, target, remote, group, backlog):
    """The filter changes twice while the bridge is paused, and the remote broker has a backlog."""
    site.bridge(target.output(prefix="site/", receive=[f"{group}plant/down/#"]))
    until_subscribed(remote, site.connect().subscribe("plant/#"), "site/plant/down/knock")
    site.node.run("output", "pause", site.name)
    for wanted in ("plant/+/#", "plant/#"):
        site.bridge(target.output(prefix="site/", receive=[group + wanted]))
    site.node.stop()
    queued = [b"%d" % it for it in range(backlog)]
    remote.publish(*queued, topic="site/plant/down/light")
    site.node.up()
    local = site.connect().subscribe("plant/#")
    site.node.run("output", "resume", site.name)
    until(lambda: len(commands(local)) >= backlog, lambda: len(commands(local)))
    same(commands(local), queued)
    return local


def check_arrives_once(remote, local):
    remote.publish(b"toggle", b"end", topic="site/plant/down/light")
    local.until_heard("plant/down/light", b"end")
    same(local.heard().count(("plant/down/light", b"toggle")), 1)


def widened_filter(stage, mosquitto):
    mosquitto.restart_with("log_type unsubscribe")
    site, remote = Namespace(Node(stage).up(), "site"), mosquitto.connect()
    local = check_widening(site, mosquitto, remote, "", 30)
    until(lambda: "site/plant/down/#" in mosquitto.log.read_text(), "the bridge unsubscribes")
    check_arrives_once(remote, local)

    # A filter that returns is no longer a removed one.
    site.bridge(mosquitto.output(receive=["plant/down/#"]))
    until(lambda: "site/plant/#" in mosquitto.log.read_text(), "the bridge unsubscribes again")
    local.received.clear()
    check_arrives_once(remote, local)
    same(mosquitto.log.read_text().count("site/plant/down/#"), 1)


def backlog_in_rookery(stage):
    """The backlog exceeds the bridge's Receive Maximum. That of a shared subscription ends with its last member."""
    near, far = (Node(stage, name).up() for name in ("near", "far"))
    for name, group in (("plain", ""), ("shared", "$share/sites/")):
        centre = Namespace(far, name)
        remote = centre.connect()
        local = check_widening(Namespace(near, name), centre, remote, group, 1500)
        until(lambda: "plant/down" not in far.run("group", "list", "--format", "json"), "the bridge leaves the group")
        check_arrives_once(remote, local)


class StrictBroker(Proxy):
    """Closes the connection at an UNSUBSCRIBE, as some hosted brokers do for a forbidden filter."""

    closed = 0

    def serve(self, node):
        with node, socket.create_connection((HOST, self.server_port)) as server, contextlib.suppress(OSError):
            while True:
                source = select.select([node, server], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                if source is node and data[0] == UNSUBSCRIBE:
                    self.closed += 1
                    return
                (server if source is node else node).sendall(data)


def remote_that_rejects_unsubscribe(stage, mosquitto):
    """The bridge tried every filter three times, and again after each restart."""
    site, proxy = Namespace(Node(stage).up(), "site"), StrictBroker(stage, mosquitto.plain)
    for wanted in (["typo/#", "trial/#"], ["plant/#"]):
        site.bridge(mosquitto.output(receive=wanted, url=f"mqtt://{HOST}:{proxy.port}", tls=False))
    until(lambda: proxy.closed == 3, "the bridge tries three times")
    for restarts in False, True:
        if restarts:
            site.node.stop()
            site.node.up()
        local = site.connect().subscribe("plant/#")
        until_subscribed(mosquitto.centre, local, "site/plant/knock")
        check_arrives_once(mosquitto.centre, local)
        same(proxy.closed, 3)
    assert "closes the connection at UNSUBSCRIBE" in site.node.log.read_text()
