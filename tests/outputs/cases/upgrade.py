"""Outputs on the way from the previous release."""

import json
import os

from nodes import cluster, until_serving, until_whole
from plant import Plant
from proxies import CommitProxy
from stage import until
from traffic import Traffic

HOLD_FORMAT = "ROOKERY_CLUSTER__HOLD_FORMAT"
NEWEST_FORMAT = 12


def until_newest_format(node):
    def writes_newest_format():
        # The command fails briefly while partition leadership moves back to a restarted node.
        ended = node.attempt("cluster", "status", "--format", "json")
        return ended.returncode == 0 and json.loads(ended.stdout)["format"] == NEWEST_FORMAT

    until(writes_newest_format, f"the cluster is healthy and writes format {NEWEST_FORMAT}")


def from_previous_release(stage, database):
    """Each node is killed while the table has rows that it does not know of. The first also goes back once."""
    current = stage.program
    previous = os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"]
    stage.program = previous
    nodes = cluster(stage)
    proxy = CommitProxy(stage, database.port)
    plant = Plant(stage, nodes[0])
    plant.apply(out=database.output(port=proxy.port, tls=False))
    until_whole(nodes)
    traffic = Traffic(plant, nodes)

    def until_written():
        traffic.until_more()
        wanted = traffic.acknowledged()
        until(lambda: wanted <= set(database.arrivals()), "the table has all acknowledged messages")

    def replace(node, program):
        until_written()
        lost = proxy.lost
        proxy.is_losing = True
        until(lambda: proxy.lost >= lost + 4, "answers are lost")
        node.stop()
        proxy.is_losing = False
        until_serving([other for other in nodes if other is not node])
        node.command[node.command.index("serve") - 1] = program
        node.up()
        until_whole(nodes)
        traffic.move_to(nodes)

    replace(nodes[0], current)
    replace(nodes[0], previous)
    for node in nodes:
        replace(node, current)
    until_newest_format(nodes[0])
    until_written()
    traffic.stop()
    plant.until_status(state="ok", waiting=0, dead=0, dropped=0)
    traffic.check(database.arrivals())
