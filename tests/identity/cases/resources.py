"""Issuers and authenticators as resources: fleet files, the API, the CLI, secrets, backups and upgrades."""

import json

from definitions import (
    AUTHENTICATORS,
    AUTHORIZATION,
    CLIENT_SECRET,
    ISSUERS,
    PASSWORD,
    Definitions,
    names,
    stored,
)
from node_files import read_if_present
from nodes import Node, cluster, until_serving
from stage import HOST, same, until

ALL = ["company", "factory", "legacy"]


def applied(stage, node=None):
    node, fleet = node or Node(stage).up(), Definitions(stage)
    node.run("apply", "-f", fleet.file())
    return node, fleet


def fleet_files(stage):
    node, fleet = Node(stage).up(), Definitions(stage)
    plan = node.run("apply", "-f", fleet.file(), "--dry-run", code=3)
    assert "+ issuer factory\n+ authenticator legacy\n5 to create" in plan, plan
    same(names(node), [])
    same(node.json("apply", "-f", fleet.file())["created"], 5)
    same(node.json("apply", "-f", fleet.file())["unchanged"], 5)
    for form in ("yaml", "json"):
        export = stage.file(f"export.{form}", node.run("export", "--format", form))
        same(node.json("apply", "-f", export, "--prune")["unchanged"], 5)
    company, factory = node.json("export")["issuers"]
    same(company, fleet.company | {"sso": fleet.company["sso"] | {"client_secret": {"keep": True}}})
    registry = node.json("registry", "get", "plant")["id"]
    same(factory["mqtt"][0], fleet.factory["mqtt"][0] | {"as": "device", "registry": registry})
    assert "issuers" not in node.json("export", "--only-folder", "default")

    fleet.company["sso"]["client_secret"] = stage.secret("rotated")
    fleet.legacy["cache"] = "1m"
    plan = node.run("apply", "-f", fleet.file(), "--dry-run", code=3)
    assert "~ issuer company    sso.client_secret\n~ authenticator legacy    cache\n" in plan, plan
    same(node.json("apply", "-f", fleet.file())["changed"], 2)

    # A namesake in another folder is ambiguous only for a new reference to a registry that the file does not list.
    node.run("registry", "create", "plant", "--folder-id", "other")
    same(node.json("apply", "-f", fleet.file())["unchanged"], 5)
    same(node.json("apply", "-f", fleet.file(registries=None))["unchanged"], 4)
    added = [fleet.legacy | {"name": "added", "username_prefix": "added-"}]
    assert "several folders" in node.run("apply", "-f", fleet.file(registries=None, authenticators=added), code=1)
    # Regression: a file that moved its registry to another folder left the clients in the old one, without a message.
    moved = [{"name": "plant", "folder": "other"}]
    assert "several folders" in node.run("apply", "-f", fleet.file(registries=moved), code=1)
    assert 'used by issuer "factory"' in node.run("broker", "delete", "lab", code=1)

    node.run("apply", "-f", fleet.file(issuers=[]))
    # Only the file that stated a key takes it back.
    without = fleet.file(issuers=None, authenticators=None)
    assert "3 to remove" in node.run("apply", "-f", without, "--prune", "--dry-run", code=3)
    node.run("apply", "-f", stage.file("registries.json", without.read_text()), "--prune")
    assert "limit is 1" in node.run("apply", "-f", fleet.file(issuers=[]), "--prune", "--deletions-max=1", code=1)
    fewer = fleet.file(issuers=[fleet.company])
    assert "- issuer factory\n1 to remove" in node.run("apply", "-f", fewer, "--prune", "--dry-run", code=3)
    same(names(node), ALL)
    node.run("apply", "-f", fewer, "--prune")
    assert 'used by authenticator "legacy"' in node.run("registry", "delete", "plant", code=1)
    node.run("apply", "-f", stage.file("none.yaml", "authenticators: []"), "--prune")
    same(names(node), ["company"])
    node.run("registry", "delete", "plant")


def errors_in_files(stage):
    node, fleet = applied(stage)
    stage.file("private.json", json.dumps({"keys": [fleet.jwk | {"d": "private"}]}))
    text = f"""issuers:
  - name: a
    url: a
    jwks: {{file: keys.json}}
    mqtt:
      - {{audience: x, registry: plant}}
      - audience: y
        registry: missing
  - {{name: b, url: "urn:factory", jwks: {{file: keys.json}}}}
  - {{name: c, url: c, jwks: {{file: private.json}}}}
  - {{name: d, sso: {{client_secret: {CLIENT_SECRET}}}}}
  - {{name: e, mqtt: [{{requires: {{a: b}}}}, {{require: }}]}}
  - {{name: a}}
"""
    printed = node.run("apply", "-f", stage.file("bad.yaml", text), code=1)
    expected = [(8, "no registry has"), (9, 'used by issuer "factory"'), (10, "only public keys"), (11, "is a secret")]
    for line, words in [*expected, (12, "did you mean require?"), (12, "has no value"), (13, "is taken")]:
        assert any(f"bad.yaml:{line}:" in error and words in error for error in printed.splitlines()), printed
    assert CLIENT_SECRET not in printed
    same(names(node), ALL)


def invalid_settings(stage):
    node, fleet = applied(stage)
    address = f"{HOST}:{stage.port()}"
    url, jwks, claims = f"https://{address}", {"json": json.dumps({"keys": [fleet.jwk]})}, {"require": {"a": "b"}}
    binding = {"audience": "a", "registry": "plant"}
    sso = {"client_id": "a", "roles": [claims | {"role": "viewer"}]}
    bindings = [
        ("audience", {"audience": ""}),
        ("registry", {"registry": ""}),
        ("registry", {"registry": "lab"}),
        ("broker", {"broker": "lab"}),
        ("as", {"as": "broker"}),
        ("as", {"as": "admin"}),
        ("require", {"as": "registry"}),
        ("require", {"registry": "", "broker": "lab"}),
        ("require.a", {"require": {"a": ""}}),
        ("admit", claims | {"as": "registry", "admit": "any"}),
        ("admit", {"admit": "all"}),
        ("per_minute", {"per_minute": 0}),
        ("labels_from", {"labels_from": {"Site": "site"}}),
    ]
    logins = [
        ("client_id", {"client_id": ""}),
        ("client_secret", {"client_secret": {"keep": True}}),
        ("redirect_url", {"redirect_url": "http://console.invalid/"}),
        ("scopes[0]", {"scopes": ["a b"]}),
        ("roles", {"roles": []}),
        ("roles[0].require", {"roles": [{"role": "admin"}]}),
        ("roles[0].role", {"roles": [claims]}),
        ("roles[0].grants.a", {"roles": [claims | {"grants": {"a": "root"}}]}),
    ]
    urls = [("url", {"url": it}) for it in ("", address, f"ftp://{address}", f"https://a:{PASSWORD}@{address}")]
    issuers = [
        *urls,
        *((f"mqtt[0].{key}", {"mqtt": [binding | keys]}) for key, keys in bindings),
        *((f"sso.{key}", {"sso": sso | keys}) for key, keys in logins),
        ("url", {"url": f"{url}/.well-known/openid-configuration"}),
        ("mqtt[1].audience", {"mqtt": [binding, binding]}),
        ("mqtt[0].audience", {"mqtt": [binding], "sso": sso}),
        ("jwks", {"jwks": jwks, "sso": sso}),
        ("jwks", {"jwks": {"json": json.dumps({"keys": [{"kty": "oct", "k": PASSWORD}]})}}),
        ("jwks", {"jwks": PASSWORD}),
        ("jwks", {"jwks": {"$serde_json::private::RawValue": json.dumps(jwks)}}),
        ("tls", {"tls": False}),
        ("issuer", {"url": "x" * 300_000}),
    ]
    authenticators = [
        *urls,
        ("timeout", {"timeout": "3"}),
        ("cache", {"cache": "2d"}),
        ("headers.Host", {"headers": {"Host": "a"}}),
        ("headers.Authorization", {"headers": {"Authorization": f"{PASSWORD}\r\nA: b"}}),
    ]
    for path, valid, cases in ((ISSUERS, {}, issuers), (AUTHENTICATORS, {"registry": "plant"}, authenticators)):
        for key, keys in cases:
            status, error = node.rest("PUT", f"{path}/new", {"url": url} | valid | keys)
            assert status == 400 and error["message"].startswith(f"{key}: "), (key, error)
            assert PASSWORD not in str(error)
    same_prefix = {"url": url, "registry": "plant", "usernamePrefix": "pump-"}
    same(node.rest("PUT", f"{AUTHENTICATORS}/new", same_prefix)[0], 409)
    same(names(node), ALL)


def only_global_admins(stage):
    node, fleet = applied(stage)
    editor = node.token("--role", "editor")
    for token in (editor, node.token("--grant", "default=admin")):
        for path, name in ((ISSUERS, "/factory"), (AUTHENTICATORS, "/legacy")):
            for method, rest in (("GET", ""), ("GET", name), ("PUT", name), ("DELETE", name), ("POST", f"{name}:test")):
                same(node.rest(method, path + rest, {} if method[0] == "P" else None, token)[0], 403)
        for keys in ({"issuers": None}, {"authenticators": None}, {"issuers": [], "authenticators": []}):
            assert "all folders" in node.run("apply", "-f", fleet.file(**keys), "--prune", code=1, token=token)
    same(list(node.json("export", token=editor)), ["registries", "brokers"])
    same(names(node), ALL)
    for kind, name in (("Issuer", "company"), ("Authenticator", "legacy")):
        node.run(kind.lower(), "delete", name)
        expected = {f"rookery.audit.{kind}Service.{method}" for method in ("Put", "Delete")}

        def audited(name=name, expected=expected):
            return expected <= {record["event_type"] for record in node.json("audit", "--resource", name)}

        until(audited, f"the audit log has {expected}")


def commands(stage):
    node, fleet = applied(stage)
    token = stage.file("token", f"\ufeff{fleet.jwt()}\r\n")
    assert "meter-1" in node.run("issuer", "test", "factory", "--jwt-file", token)
    assert "FAILED" in node.run("issuer", "test", "factory", "--jwt-file", stage.file("old", fleet.jwt(exp=9)), code=1)
    assert "is empty" in node.run("issuer", "test", "factory", "--jwt-file", stage.file("empty", "\n"), code=1)
    assert "refuses connections" in node.run("issuer", "test", "company", code=1)
    login = ["authenticator", "test", "legacy", "--username", "pump-1", "--password-file"]
    assert node.json(*login, stage.file("password", f"{PASSWORD}\n"))["ok"]
    assert "denied" in node.run(*login, stage.file("password", "wrong"), code=1)
    same(node.json("device", "list", "--registry-name", "plant"), [])
    table = node.run("issuer", "list")
    assert all(words in table for words in ("not fetched", "1 static", "devices, backends")), table

    header = stage.file("header", AUTHORIZATION)
    for kind, flags, shown in (
        ("issuer", ["--url=urn:new", "--jwks-file=keys.json", "--audience=a", "--require=org=acme"], "org: acme"),
        ("authenticator", ["--url", fleet.legacy["url"], "--authorization-file", header], "set: true"),
    ):
        create = [kind, "create", "new", "--registry-name=plant", "--admit=any", *flags]
        node.run(*create)
        assert "already exists" in node.run(*create, code=1)
        assert shown in node.run(kind, "get", "new")
        same(node.json(kind, "list")[-1]["name"], "new")
        node.run(kind, "delete", "new")
        assert "not found" in node.attempt(kind, "delete", "new").stderr


def secrets_restart_and_restore(stage):
    node, fleet = applied(stage)
    before = stored(node)
    for path, resource in ((ISSUERS, before["issuers"][0]), (AUTHENTICATORS, before["authenticators"][0])):
        same(node.rest("PUT", f"{path}/{resource['name']}", resource), (200, resource))
        status, error = node.rest("PUT", f"{path}/{resource['name']}", resource | {"url": f"{resource['url']}x"})
        assert status == 400 and "must be given again" in error["message"], error
    node.stop()
    same(stored(node.up()), before)
    fleet.check_secrets_work(node)
    shown = [before, node.rest("POST", f"{ISSUERS}/factory:test", {"jwt": fleet.jwt()})]
    shown += [node.rest("POST", f"{AUTHENTICATORS}/legacy:test", {"username": "pump-1", "password": PASSWORD})]
    shown += [node.run("export"), node.json("audit"), node.metrics()]
    backup = stage.folder / "backup"
    node.run("backup", "create", backup)
    node.stop()
    files = [backup, node.log, stage.file("shown", str(shown)), *filter(lambda it: it.is_file(), node.data.rglob("*"))]
    assert fleet.legacy["url"].encode() in read_if_present(backup), "compression would hide secrets from this search"
    for file in files:
        content = read_if_present(file)
        assert not [secret for secret in fleet.secrets if secret.encode() in content], file

    for name in ("copied-key", "applied-again"):
        restored = Node(stage, name)
        node.run("backup", "restore", backup, "--to", restored.data)
        same(stored(restored.up()), before)
        assert "secrets.key" in restored.run("authenticator", "test", "legacy", code=1)
        if name == "copied-key":
            same(restored.rest("PUT", f"{AUTHENTICATORS}/legacy", resource | {"cache": "1s"})[0], 200)
            stage.file(f"{name}/pki/secrets.key", (node.data / "pki/secrets.key").read_text())
        else:
            same(restored.json("apply", "-f", fleet.file())["changed"], 2)
        fleet.check_secrets_work(restored)
        restored.stop()


def replicated(stage):
    first, *others = cluster(stage)
    _, fleet = applied(stage, first)
    before = stored(first)
    first.stop()
    until_serving(others)
    for node in others:
        until(lambda node=node: stored(node) == before, f"{node.name} has the same settings")
        fleet.check_secrets_work(node)
