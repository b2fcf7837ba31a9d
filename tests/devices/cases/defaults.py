"""The defaults of registries and CAs: new, omitted, stated, exported, upgraded and restored."""

import json

from certificates import Certificate, authority
from fleet_calls import Fleet
from format_10 import node_of_format_10, upgrade
from nodes import Node
from plant import OUTPUTS, REGISTRY
from receiver import Receiver
from rest import YANDEX, Api
from stage import same, until

from cases.certificate_checks import FOR_SERVERS
from cases.onboarding import check_refused

REJECT, DISCONNECT = "reject_expired_certificates", "disconnect_expired_certificates"
PRIVATE, STRICT = "private_monitoring", "strict_topics"
API_NAMES = {
    REJECT: "rejectExpiredCertificates",
    DISCONNECT: "disconnectExpiredCertificates",
    PRIVATE: "privateMonitoring",
    STRICT: "strictTopics",
}
ON, OFF = dict.fromkeys(API_NAMES, True), dict.fromkeys(API_NAMES, False)
# The settings of a new registry that states one of them as false.
STATED = {key: ON | {key: False} for key in API_NAMES} | {REJECT: ON | {REJECT: False, DISCONNECT: False}}


def settings(node, registry):
    found = Api(node).get(f"spaces/{registry}/settings")
    return {key: found[name] for key, name in API_NAMES.items()}


def strictness(node, registry):
    listed = Api(node).get(f"registries/{registry}/authorities").get("authorities", [])
    return {it["name"]: it.get("strict", False) for it in listed}


def apply(node, *registries):
    return node.run("apply", "-f", node.stage.file("table.json", json.dumps({"registries": registries})))


def entry(name, ca, **keys):
    return {"name": name, "certificate": ca.pem, "admit": "any"} | keys


def create_registries(node):
    """Creates registries in every way, and returns the settings that each must have."""
    api, expected = Api(node), {}

    def by_cli(name, stated):
        node.run("registry", "create", name, "--id", name, *(f"--{it.replace('_', '-')}=false" for it in stated))

    def by_api(name, stated):
        api.call("POST", f"{YANDEX}/registries", {"folderId": "default", "name": name}, {"resource-id": name})
        if stated:
            api.call("PATCH", f"spaces/{name}/settings", {API_NAMES[it]: False for it in stated})

    def by_file(name, stated):
        apply(node, {"id": name, "name": name} | dict.fromkeys(stated, False))

    for create in (by_cli, by_api, by_file):
        for stated, wanted in [([], ON), *(([key], it) for key, it in STATED.items())]:
            name = f"{create.__name__}-{len(expected)}"
            create(name, stated)
            expected[name] = wanted
    node.run("import", "csv", node.stage.file("table.csv", "id\nrow\n"), "--registry-id", "csv", "--out", "csv")
    listed = node.stage.file("registries.json", json.dumps([{"id": "yandex", "folder_id": "default", "name": "old"}]))
    node.run("import", "yandex", listed, "--registry", "yandex", "--out", "yandex")
    for folder in ("csv", "yandex"):
        node.run("apply", "-f", folder)
    return expected | {"csv": ON, "yandex": OFF}


def create_authorities(node, registry):
    """Adds CAs in every way. Returns their entries without `strict`, and whether each must be strict."""
    stated = {"new": {}, "lenient": {"strict": False}}
    made = {f"{way}-{key}": authority(node.stage, way + key) for way in ("file", "cli", "api") for key in stated}
    in_file = [entry(f"file-{key}", made[f"file-{key}"], **keys) for key, keys in stated.items()]
    apply(node, {"id": registry, "authorities": in_file})
    for key, keys in stated.items():
        flags = ["--certificate-file", made[f"cli-{key}"].file, "--admit", "any", *["--strict=false"] * len(keys)]
        node.run("registry", "authority", "add", f"cli-{key}", "--registry-id", registry, *flags)
        Api(node).call("POST", f"registries/{registry}/authorities", entry(f"api-{key}", made[f"api-{key}"], **keys))
    return [entry(name, ca) for name, ca in made.items()], {name: name.endswith("new") for name in made}


def check_table(stage, node):
    """Monitoring was open, expired certificates connected and CAs were lenient, unless the operator knew better."""
    expected = create_registries(node)
    entries, strict = create_authorities(node, "csv")

    def check(target):
        same({name: settings(target, name) for name in expected}, expected)
        same(strictness(target, "csv"), strict)

    check(node)
    assert "nothing changes" in apply(node, *({"id": it} for it in expected))
    assert "nothing changes" in apply(node, {"id": "csv", "authorities": entries})
    same({key: node.json("registry", "get", "old")[key] for key in OFF}, OFF)
    export, empty = stage.file("export.yaml", node.attempt("export").stdout), Node(stage, "empty").up()
    assert "nothing changes" in node.run("apply", "-f", export)
    empty.run("apply", "-f", export)
    check(empty)


def new_omitted_stated_and_exported(stage):
    check_table(stage, Node(stage).up())


def rules_are_checked_with_the_resulting_setting(stage):
    node, rules = Node(stage).up(), [{"publish": ["devices/{id}/events"]}]
    apply(node, {"id": "new", "rules": rules}, {"id": "open", STRICT: False})
    apply(node, {"id": "new", "rules": [*rules, {"subscribe": ["registries/#"]}]})
    for keys in ({"id": "open"}, {"id": "other", STRICT: False}):
        file = stage.file("rules.json", json.dumps({"registries": [keys | {"rules": rules}]}))
        assert "with strict_topics, it names custom topics" in node.run("apply", "-f", file, code=1)


def why_names_a_missing_dollar(stage):
    fleet = Fleet(stage)
    assert not fleet.connect("d1", version=5).try_publish("devices/d1/events")
    assert not fleet.connect("d2").try_subscribe("devices/d2/commands")
    for device in ("d1", "d2"):
        until(lambda it=device: "--strict-topics=false" in fleet.node.attempt("device", "why", it).stdout, device)


class OldFleet(Fleet):
    """What format 10 stores for the defaults of 0.10.0, with devices that rely on each of them."""

    def __init__(self, stage, node):
        super().__init__(stage, node)
        self.cas = {name: authority(stage, name) for name in ("clients", "servers", "unused")}
        self.cas["expired"] = authority(stage, "expired", begins=-100, ends=-1)
        # The upgrade made it strict, so `status --strict` failed at once, and renewals stopped at its expiry.
        self.cas["expiring"] = authority(stage, "expiring", ends=20)
        self.lapsed = Certificate(stage, "lapsed", ends=-1)
        # It only claims the issuer of the first CA, so it says nothing about that CA's certificates.
        claiming = authority(stage, "clients").issue("claiming", extensions=FOR_SERVERS)
        self.registry["devices"][2]["certificates"] = [{"pem": it.pem} for it in (self.lapsed, claiming)]
        self.change(authorities=[entry(name, ca, strict=False) for name, ca in self.cas.items()], **OFF)
        apply(node, {"id": "careful"} | ON | {PRIVATE: False})
        self.working = [self.lapsed, claiming, *(self.issue(it) for it in ("clients", "servers", "expired"))]
        self.check_devices()

    def issue(self, ca, **options):
        return self.cas[ca].issue(f"of-{ca}", extensions=FOR_SERVERS if ca == "servers" else (), **options)

    def check_devices(self):
        for certificate in self.working:
            self.connect(certificate).leave()
        assert self.connect("d1").try_publish("devices/d1/events")

    def sees_neighbour(self):
        return self.connect("d1").try_subscribe("$monitoring/d2/json")

    def check_upgraded(self):
        strict = {"clients": True, "unused": True, "servers": False, "expired": False, "expiring": False}

        def lenient():
            notices = self.api.get("warnings").get("notices", [])
            cases = [case for it in notices if it["kind"] == "authority_lenient" for case in it["cases"]]
            return sorted(case["detail"].split('"')[1] for case in cases)

        until(lambda: lenient() == ["expired", "expiring", "servers"], lenient)
        same(strictness(self.node, REGISTRY), strict)
        same([settings(self.node, it) for it in (REGISTRY, "careful")], [OFF | {PRIVATE: True}, ON])
        assert "CA without strict checks" in self.node.attempt("status").stdout
        assert not self.sees_neighbour()
        self.check_devices()
        check_refused(self, self.cas["clients"].issue("of-clients", begins=-1, extensions=FOR_SERVERS))
        # Renewals keep working.
        for ca in ("clients", "servers", "expired"):
            self.connect(self.issue(ca, begins=-2)).leave()

    def restore_from(self, backup, name):
        node = Node(self.stage, name)
        self.node.stop()
        self.node.run("backup", "restore", backup, "--to", node.data)
        self.node = node.up()
        self.api = Api(node)


def stored_in_format_10(stage):
    current, fleet = stage.program, OldFleet(stage, node_of_format_10(stage))
    old, new = stage.folder / "old.backup", stage.folder / "new.backup"
    fleet.node.run("backup", "create", old)
    assert fleet.sees_neighbour()
    upgrade(fleet.node, current)
    fleet.check_upgraded()

    # What the operator states after the switch outlasts a restart and a restore.
    fleet.change()
    fleet.restart()
    fleet.node.run("backup", "create", new)
    fleet.restore_from(new, "from-new")
    assert fleet.sees_neighbour()
    assert "nothing changes" in fleet.node.run("apply", "-f", fleet.fleet())

    fleet.restore_from(old, "from-old")
    fleet.check_upgraded()


def header_values_are_hidden(stage):
    """A viewer, and an export without passwords, showed a webhook's `X-Api-Key`."""
    fleet, hook, key = Fleet(stage), Receiver(stage), "live-4f9c2a7e"
    node, headers = fleet.node, {"X-Api-Key": key, "authorization": "Bearer old"}
    fleet.apply(out=hook.output({"headers": headers}))
    check = {"name": "check", "url": "https://auth.example.com/", "registry": "plant", "headers": headers}
    node.run("apply", "-f", stage.file("authenticator.json", json.dumps({"authenticators": [check]})))
    for role in ("viewer", "reader", "editor"):
        token = node.token("--role", role)
        for shown in (Api(node, token).text("GET", OUTPUTS), node.run("output", "get", "out", token=token)):
            same((role, key in shown, "X-Api-Key" in shown), (role, role == "editor", True))
    same(node.run("export").count(key), 2)
    export = node.attempt("export", "--without-passwords").stdout
    assert key not in export and export.count("X-Api-Key") == 2, export
    assert "nothing changes" in node.run("apply", "-f", stage.file("export.yaml", export))

    # A name in another case was stored as a second header, and the old value was sent.
    twice = fleet.fleet(out=hook.output({"headers": headers | {"Authorization": "Bearer new"}}))
    assert "is given twice" in node.run("apply", "-f", twice, code=1)
    fleet.apply(out=hook.output({"headers": {"x-api-key": {"keep": True}, "Authorization": "Bearer new"}}))
    fleet.client().publish({"n": 1})
    sent = hook.until_accepted(1)[0].headers
    same((sent["x-api-key"], sent["authorization"]), (key, "Bearer new"))
