"""Arguments that select more than the operator intended."""

import json

from clients import PASSWORD
from folder_fixture import create_output
from nodes import Node
from raw_client import RawClient
from stage import HOST, same

STAGING = "--folder-id", "staging"


def production(stage):
    node = Node(stage).up()
    node.run("registry", "create", "plant", "--id", "plant", "--folder-id", "production")
    node.run("device", "create", "pump", "--id", "pump", "--registry-id", "plant")
    return node


def stderr_of(node, *arguments):
    ended = node.attempt(*arguments)
    assert ended.returncode == 0, ended
    return ended.stderr


def other_folder(stage):
    """IDs and unique output names changed another folder silently, and so did flags for names."""
    node = production(stage)
    create_output(node, "archive", "plant")
    node.run("broker", "create", "--id", "bus", "--password", PASSWORD, "--folder-id", "production")
    RawClient.connected(node, "bus", "worker", is_kept=True).subscribe("$share/workers/jobs")
    (group,) = node.json("group", "list")

    for line in "device delete --name pump", "output delete archive --registry-name plant", "broker delete --name bus":
        assert "production" in node.run(*line.split(), *STAGING, code=1)
    changes = ["device disable pump", "device enable --id pump", "output pause archive"]
    changes += ["registry rule add plant --subscribe news", f"queue purge {group['id']}"]
    for line in changes:
        same(stderr_of(node, *line.split(), *STAGING).count('"production", outside the selected folder "staging"'), 1)
    same(stderr_of(node, "device", "enable", "--id", "pump"), "")
    assert 'selected folder "default"' in stderr_of(node, "device", "enable", "--name", "pump")

    stage.environment["ROOKERY_STRICT_FOLDER"] = "1"
    Node(stage, "ignores-the-variable").up()
    for line in changes:
        assert "--strict-folder" in node.run(*line.split(), *STAGING, code=1)
    node.run("device", "delete", "--id", "pump", code=1)
    same(stderr_of(node, "device", "get", "pump", *STAGING), "")
    node.run("device", "enable", "--id", "pump", token=node.token("--grant", "production=editor"))
    for disabled in "", "0":
        stage.environment["ROOKERY_STRICT_FOLDER"] = disabled
        node.run("device", "enable", "pump", *STAGING)


def identities_in_a_fleet_file(stage):
    """A fleet file for staging replaced and pruned production's issuers, despite --strict-folder."""
    node = production(stage)
    node.run("broker", "create", "--id", "bus", "--folder-id", "production")
    secret = stage.secret("0123456789abcdef" * 4)

    def issuer(**binding):
        mqtt = [{"audience": "mqtt", "require": {"role": "a"}} | binding]
        return {"issuers": [{"name": "login", "url": "login", "shared_secret": secret, "mqtt": mqtt}]}

    def apply(fleet, *flags, code=0):
        return node.run("apply", "-f", stage.file("fleet.json", json.dumps(fleet)), *STAGING, *flags, code=code)

    def check_refused(fleet):
        before = node.json("export")
        assert "outside the selected folder" in apply(fleet, "--strict-folder", "--prune", code=1)
        same(node.json("export"), before)

    check_refused(issuer(registry="plant"))
    check_refused(issuer(registry="production/plant"))
    check_refused({"authenticators": [{"name": "a", "url": f"http://{HOST}:{stage.port()}/", "registry": "plant"}]})
    own = issuer(registry="plant") | {"registries": [{"name": "plant"}]}
    apply(own, "--strict-folder")
    assert "outside the selected folder" in apply(issuer(broker="bus"))
    apply(issuer(broker="bus"), "--strict-folder")
    check_refused(own)
    check_refused({"issuers": []})
    assert "outside the selected folder" in node.run("issuer", "delete", "login", *STAGING, "--strict-folder", code=1)


def empty_values(stage):
    """An unset shell variable silently selected all devices, topics or folders."""
    node = production(stage)
    for line, meaning in {
        "registry rule add --registry-id plant --subscribe keys --devices": "all devices",
        "registry rule add --registry-id plant --subscribe news --devices name=pump --devices": "the other values",
        "message delete pump --topic": "all topics",
        "message list plant --topic": "all topics",
        "device find pump --registry-id": "all registries",
        "certificate list --registry-id": "all registries",
        "output list --registry-id": "all outputs",
        "export --only-folder": "all folders",
        "device enable pump --folder-id": "all folders",
    }.items():
        warning = stderr_of(node, *line.split(), "").splitlines()[0]
        assert all(it in warning for it in (line.split()[-1], "is empty", meaning)), warning
    same(node.json("export", "--only-folder", ""), node.json("export"))
    same(stderr_of(node, "device", "update", "--id", "pump", "--labels", ""), "")
    assert "is empty" in node.run("export", "--strict-folder", "--only-folder", "", code=1)
    stage.environment["ROOKERY_FOLDER_ID"] = ""
    # An empty folder hid the IDs that flags for names also accept.
    node.run("device", "create", "valve", "--registry", "plant")
    assert "is empty" in node.run("--strict-folder", "device", "delete", "pump", code=1)
    same(stderr_of(node, "--strict-folder", "node", "status"), "")


def wildcards_in_rules(stage):
    """A rule with a wildcard in its selector silently applied to no device."""
    node = production(stage)
    add = "registry", "rule", "add", "plant", "--folder-id", "production", "--subscribe", "news", "--devices"
    for selector in "id=pump", "id=AA:BB.future@site_1", "label.role=":
        same(stderr_of(node, *add, selector), "")
    for number, selector in enumerate(("id=pu*", "name=+", "label.role=a|b"), 4):
        assert f"rule {number} grants nothing" in stderr_of(node, *add, selector)
    registry = {"name": "lab", "rules": [{"devices": {"id": "esp32*"}, "subscribe": ["news"]}]}
    assert "no wildcards" in node.run("apply", "-f", stage.file("fleet.json", json.dumps({"registries": [registry]})))
