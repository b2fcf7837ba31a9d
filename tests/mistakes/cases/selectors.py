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
        error = node.run(*line.split(), *STAGING, code=1)
        assert '"production", outside the selected folder "staging"' in error, error
        assert "--strict-folder=false" in error, error
    same(stderr_of(node, "device", "get", "pump", *STAGING), "")
    for line in changes:
        same(stderr_of(node, *line.split(), *STAGING, "--strict-folder=false"), "")
    same(stderr_of(node, "device", "enable", "--id", "pump"), "")

    stage.environment["ROOKERY_STRICT_FOLDER"] = "1"
    Node(stage, "ignores-the-variable").up()
    node.run("device", "delete", "--id", "pump", code=1)
    node.run("device", "enable", "--id", "pump", token=node.token("--grant", "production=editor"))
    for value, code in ("", 1), ("0", 0):
        stage.environment["ROOKERY_STRICT_FOLDER"] = value
        node.run("device", "enable", "pump", *STAGING, code=code)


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
        assert "outside the selected folder" in apply(fleet, "--prune", code=1)
        same(node.json("export"), before)

    check_refused(issuer(registry="plant"))
    check_refused(issuer(registry="production/plant"))
    check_refused({"authenticators": [{"name": "a", "url": f"http://{HOST}:{stage.port()}/", "registry": "plant"}]})
    own = issuer(registry="plant") | {"registries": [{"name": "plant"}]}
    apply(own)
    assert "outside the selected folder" in apply(issuer(broker="bus"), code=1)
    apply(issuer(broker="bus"), "--strict-folder=false")
    apply(issuer(broker="bus"))
    check_refused(own)
    check_refused({"issuers": []})
    assert "outside the selected folder" in node.run("issuer", "delete", "login", *STAGING, code=1)


def empty_values(stage):
    """An unset shell variable silently selected all devices, topics or folders."""
    node = production(stage)
    before = node.json("export")
    for line in (
        "registry rule add --registry-id plant --subscribe keys --devices",
        "registry rule add --registry-id plant --subscribe news --devices name=pump --devices",
        "message delete pump --topic",
        "message list plant --topic",
        "twin set pump {} --part",
        "device find pump --registry-id",
        "certificate list --registry-id",
        "output list --registry-id",
        "export --only-folder",
        "device disable pump --folder-id",
    ):
        error = node.run(*line.split(), "", code=2)
        assert line.split()[-1] in error and "has an empty value" in error, error
    same(node.json("export"), before)
    same(stderr_of(node, "device", "update", "--id", "pump", "--labels", ""), "")
    stage.environment["ROOKERY_FOLDER_ID"] = ""
    assert "ROOKERY_FOLDER_ID has an empty value" in node.run("device", "delete", "pump", code=2)
    same(stderr_of(node, "node", "status"), "")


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
