"""Runs each destructive command twice, interrupted, and aimed at the wrong target.

Whatever the operator did not name must be intact afterwards, and after every node has restarted.
"""

import pathlib
import re

import raw_mqtt
from clients import PASSWORD
from command_table import FILES, HARMLESS, MEMBERSHIP, PROMPTING, RESOURCES
from folder_fixture import Folder, queue_message
from interruptions import at_prompt
from nodes import Node, cluster, start_all, until_whole
from stage import same, until

# A unit test keeps this page equal to the command tree.
REFERENCE = pathlib.Path(__file__).parents[3] / "docs/reference/cli.md"


def all_are_classified(_stage):
    names = set(re.findall(r"^#+ rookery (.+)$", REFERENCE.read_text(), re.MULTILINE))
    commands = names - {name.rpartition(" ")[0] for name in names}
    harmless = [f"{parent} {word}".strip() for parent, words in HARMLESS.items() for word in words.split()]
    classified = [*harmless, *RESOURCES, *FILES, *MEMBERSHIP]
    assert not commands - set(classified), f"classify in command_table.py: {commands - set(classified)}"
    same(sorted(classified), sorted(commands))


def assert_intact(nodes, state, expected):
    same(state(), expected)
    for node in nodes:
        node.stop()
    start_all(nodes)
    same(state(), expected)


def resources(stage):
    """The second run of a cleanup for staging deleted production's resources, whose IDs equal their names."""
    node = Node(stage).up()
    production, staging = Folder(node, "production", ""), Folder(node, "staging", "test-")
    before = production.state()

    def arguments(command, folder):
        return [*f"{command} {RESOURCES[command]}".format(**folder.values).split(), "--folder-id", "staging"]

    for command in RESOURCES:
        # The device is offline, so a call is not sent.
        code = 4 if command == "command call" else 0
        assert "selected folder" not in node.run(*arguments(command, staging), code=code)
        assert node.attempt(*arguments(command, staging)).returncode in (code, 1)
    same(staging.run("registry list") + staging.run("broker list"), [])

    # Staging is empty now, so every name resolves to production's resource.
    both_folders = 'in folder "production", outside the selected folder "staging"'
    for command in RESOURCES:
        assert both_folders in node.run(*arguments(command, production), code=1), command
    for command in PROMPTING:
        prompt = at_prompt(node, *arguments(command, production), "--strict-folder=false")
        assert re.search(rf'"(\w+)" \(ID \1\) {both_folders}', prompt), prompt

    production.client.send(raw_mqtt.packet(raw_mqtt.PINGREQ))
    production.client.skip_to(raw_mqtt.PINGRESP)
    assert_intact([node], production.state, before)


def files(stage):
    node, empty = Node(stage).up(), Node(stage, "empty").up()
    node.run("registry", "create", "plant")
    node.run("device", "create", "pump", "--registry", "plant")

    def fleet():
        """Without `seen`, which also counts the changes that were undone."""
        exported = node.json("export")
        for registry in exported["registries"]:
            registry.pop("seen", None)
        return exported

    before = fleet()
    for mistakes in dict.fromkeys(FILES.values()):
        (directory := stage.folder / mistakes.__name__).mkdir()
        mistakes(node, empty, directory)
    assert_intact([node], fleet, before)


def membership(stage):
    members, other = cluster(stage, long_lease=True), Node(stage, "other").up()
    sessions = {}
    for node in members[0], other:
        node.run("broker", "create", "bus", "--id", "bus", "--password", PASSWORD, "--session-expiry", "1d")
        sessions[node] = queue_message(node, "bus")
    until_whole(members)

    def state_of(node):
        until(lambda: "setpoint" in node.attempt("queue", "peek", sessions[node]).stdout, "the message is queued")
        # `cluster recover` gives messages new IDs.
        return node.json("export"), [it | {"id": None} for it in node.json("queue", "peek", sessions[node])]

    def state():
        ids = {it["name"]: it["id"] for it in members[0].json("cluster", "members")}
        return ids["n1"], ids["n2"], *map(state_of, sessions)

    before = state()
    for mistakes in MEMBERSHIP.values():
        mistakes(members, other)
    assert_intact([*members[:2], other], state, before)
