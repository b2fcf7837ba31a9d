"""Nodes that write data format 10, which this release only opens. The previous release runs them."""

import os

from nodes import Node

HOLD_FORMAT = "ROOKERY_CLUSTER__HOLD_FORMAT"


def node_of_format_10(stage):
    """The CLI is the previous release's too, until `upgrade`."""
    stage.program = os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"]
    return Node(stage, settings={HOLD_FORMAT: "10"}).up()


def upgrade(node, program):
    node.stop()
    del node.environment[HOLD_FORMAT]
    node.stage.program = node.command[node.command.index("serve") - 1] = program
    return node.up()
