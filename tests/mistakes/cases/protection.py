"""An operator knows which cluster and folder a change will hit."""

import json

from command_table import FAR_REACHING, RESOURCES
from folder_fixture import Folder, create_output
from nodes import Node
from shell import Shell
from stage import HOST, same

NAMED = {"ROOKERY_CLUSTER__DISPLAY_NAME": "Production"}


def far_reaching_changes(stage):
    """`--session-expiry 0` deleted 2,000 queued messages without a question."""
    node, shell = Node(stage, settings=NAMED).up(), Shell(stage)
    folder = Folder(node, "north", "")
    folder.run("device create valve --registry plant")
    folder.run("registry update plant --disconnect-expired-certificates=false")
    shell.add_context("production", node, "--protected", "--folder-id", "north")
    shell.run("context", "use", "production")
    before = folder.state()
    # The server refuses to prune an output with queued messages, so this file keeps the output.
    fleet = node.json("export")
    fleet["registries"][0]["devices"] = []
    folder.values["empty_fleet_file"] = stage.file("no-devices.json", json.dumps(fleet))

    def line(command):
        return f"{command} {RESOURCES[command]}".format(**folder.values)

    extents = {line(command): "" for command in FAR_REACHING} | {
        line("apply"): "- device plant/pump",
        line("registry disable"): "2 devices, 0 connected clients",
        line("broker update"): 'from 1d to 0 in broker "bus" (ID bus) in folder "north", which has 1 connected client '
        "and 1 offline session with 1 queued message",
        line("registry authority remove"): 'remove CA "factory", and so stop its provisioning and renewals in registry',
        line("queue purge"): "with 1 queued message",
        line("message delete"): "1 stored message",
        "broker update bus --retained false": "all retained messages",
        "registry update plant --device-queue messages=1": "lower the device queue limits",
        "registry update plant --disconnect-expired-certificates": "disconnect clients with expired certificates",
        "command send --registry plant --where true -m reset": "2 devices",
        'twin set --registry plant --where true {"speed":0}': "2 devices",
        "twin resend --registry plant --where true": "resend 1 config to",
        line("alarm clear"): 'clear the alarm "leak" of 1 device in registry "plant"',
        "alarm ack leak pump valve": "2 devices",
        "device delete pump valve": "2 devices",
        "device disable pump valve": "2 devices",
        "node drain": "n1, which serves 1 client",
        "node evacuate": "n1",
        "node leave": "n1",
        "cluster remove n1": "n1",
        "partition recover --accept-data-loss": "0 partitions",
    }
    for command, extent in extents.items():
        printed = shell.run(*command.split(), code=1)
        assert all(it in printed for it in ('cluster "Production"', "Pass --yes", extent)), (command, printed)
    code, screen = shell.at_terminal("registry", "disable", "plant", typed="n\n")
    assert code == 1 and "2 devices" in screen and 'protected context "production"' in screen, screen
    same(folder.state(), before)

    # Reads, dry runs, additions and changes of one thing need no approval.
    addition = {"registries": [{"name": "new", "private_monitoring": True}]}
    shell.run(*line("apply").split(), "--dry-run", code=3)
    for command in (
        f"apply -f {stage.file('addition.json', json.dumps(addition))}",
        "command send --registry plant --where true -m reset --dry-run",
        "broker update bus --session-expiry 2d",
        "cluster rebalance",
        "twin resend pump",
        "alarm ack leak pump",
        "device delete valve",
    ):
        shell.run(*command.split())

    code, screen = shell.at_terminal("output", "delete", "archive", "--discard", typed="y\n")
    same((code, screen.count("[y/N]")), (0, 1))
    shell.run("registry", "disable", "plant", "--yes")
    shell.run("--yes", *line("queue purge").split())
    shell.run(*line("session delete").split(), "-y")

    # Without protection, a terminal gets no new question.
    shell.add_context("plain", node, "--folder-id", "north")
    code, screen = shell.at_terminal("--context", "plain", *line("broker update").split())
    same((code, "[y/N]" in screen), (0, False))


def prompts_name_the_cluster(stage):
    shell = Shell(stage)
    for name, settings, title in ("named", NAMED, 'cluster "Production" at'), ("unnamed", {}, "cluster at"):
        node = Node(stage, name, settings=settings).up()
        node.run("broker", "create", "bus")
        code, screen = shell.at_terminal("broker", "delete", "bus", variables=node.variables())
        assert code == 1 and f"On the {title} {HOST}:{node.ports['api']}:\nPermanently delete" in screen, screen


def foreign_data_directory(stage):
    """With production's variables exported, `--data-dir ./data device delete` silently deleted production's device."""
    production, local = Node(stage, "production", settings=NAMED).up(), Node(stage, "local").up()
    for name in "bus", "lab", "shop":
        production.run("broker", "create", name)
    refusal = f'{local.data} does not belong to the cluster "Production"'
    for command in "broker delete bus --yes", "node drain", "broker list", "export", "backup create local.backup":
        assert refusal in production.run("--data-dir", local.data, *command.split(), code=1), command
    same(production.run("--data-dir", production.data, "broker", "delete", "lab"), "")

    # A directory from a variable stops only changes, and yields to the flag --endpoint.
    stage.environment["ROOKERY_DATA_DIR"] = str(local.data)
    assert refusal in production.run("broker", "delete", "bus", code=1)
    production.run("broker", "delete", "shop", "--endpoint", production.variables()["ROOKERY_ENDPOINT"])
    same([it["name"] for it in production.json("broker", "list")], ["bus"])


def folders_in_tables(stage):
    """`device find` and `output list` printed identical rows for staging and production."""
    node, shell = Node(stage).up(), Shell(stage)

    def screen(*arguments):
        return shell.at_terminal(*arguments, variables=node.variables())[1]

    for number, folder in enumerate(("staging", "production")):
        node.run("registry", "create", "plant", "--id", f"r{number}", "--folder-id", folder)
        node.run("device", "create", "pump", "--registry-id", f"r{number}")
        create_output(node, "archive", f"r{number}")
        shown = screen("device", "find", "pump")
        assert ("FOLDER" in shown) == (folder == "production"), shown
    for command in ("device", "find", "pump"), ("output", "list"):
        shown = screen(*command, "--folder-id", "staging")
        assert all(it in shown for it in ("| staging", "| production", "not limited to the selected folder")), shown
        piped = node.run(*command, "--folder-id", "staging") + node.run(*command, "-o", "json")
        assert "folder" not in piped.lower(), piped
