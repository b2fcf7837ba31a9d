"""Nothing that one folder creates changes what a name means for another."""

import json
import os
import random
from typing import Any

from cases.http_authentication import EXTERNAL, Service
from clients import BAD_LOGIN
from mqtt_fleet import AUDIENCE, PASSWORD, MqttFleet, issuer
from provider import Provider
from stage import HOST, Stage, same

OTHER_PASSWORD = "Passw0rdOfTheOtherFolder"
# The names and usernames that the first folder uses, and its IDs.
NAMES = ["site", "lab", "pump", "meter-1", "meter-2", "app", "jwt"]
IDS = ["site-id", "lab-id", "pump-id"]
KINDS = ["registry", "broker", "device"]


def colliding_names_and_ids(stage: Stage) -> None:
    # An ID in another folder won over a name, which moved devices to that folder or locked them out.
    seed = int(os.environ.get("ROOKERY_TEST_SEED", "1"))
    print(f"seed {seed}")
    generator, provider, service = random.Random(seed), Provider(stage), Service(stage)
    fleet = MqttFleet(stage, brokers=[{"id": "lab-id", "name": "lab", "passwords": {"main": stage.secret(PASSWORD)}}])
    node, passwords = fleet.node, {"main": stage.secret(PASSWORD)}
    output = {"name": "hook", "topics": ["$devices/pump/state"], "fields": {"topic": "topic"}}
    output["http"] = {"url": f"http://{HOST}:{stage.port()}/"}
    site = {"id": "site-id", "name": "site", "passwords": passwords, "outputs": [output]}
    site["devices"] = [{"id": "pump-id", "name": "pump", "passwords": passwords}]
    company = issuer(provider, {"registry": "site"}, {"audience": "by-id", "registry": "site-id"})
    company["mqtt"].append({"audience": "lab", "broker": "lab", "require": {"scope": "mqtt"}})
    legacy = service.authenticator(registry="site", username_prefix="meter-", cache="0s")
    files = [stage.file("site.json", json.dumps({"registries": [site]}))]
    files.append(stage.file("identities.json", json.dumps({"issuers": [company], "authenticators": [legacy]})))
    for file in files:
        node.run("apply", "-f", file)
    backend, lab = fleet.connect(PASSWORD, "site-id"), fleet.connect(PASSWORD, "lab-id")
    assert backend.try_subscribe("$devices/+/events") and lab.try_subscribe("#")
    tokens = [provider.token("app", audience) for audience in (AUDIENCE, "by-id", "lab")]
    logins = [(PASSWORD, "pump-id"), (EXTERNAL, "meter-1"), (tokens[0], "jwt"), (tokens[1], "app")]
    connected = [fleet.connect(*login) for login in logins]

    def observe() -> list[Any]:
        results = [node.json("apply", "-f", file) for file in files]
        for client in [*connected, *(fleet.connect(*login) for login in logins)]:
            payload = generator.randbytes(8)
            assert client.try_publish(payload=payload)
            backend.message(payload)
        assert fleet.connect(tokens[2], "jwt").try_publish("results", payload)
        lab.message(payload)
        sample = {"topic": "$devices/pump/state", "payload": "e30="}
        preview = node.rest("POST", "/rookery/v1/spaces/site-id/outputs/hook:preview", sample)[1]
        return [results, preview["records"], node.json("export", "--only-folder", "default")]

    expected, editor = observe(), node.token("--grant", "other=editor")
    node.run("registry", "create", "bench", "--id=bench", "--folder-id=other", token=editor)
    # The first round has the collisions that once did harm.
    for kinds in ({"site": "registry", "lab": "broker", "pump": "device"}, {}):
        created = []
        names = generator.sample(NAMES + IDS, len(NAMES + IDS))
        for identifier, name in zip(NAMES + IDS, names, strict=True):
            kind = kinds.get(identifier) or generator.choice(KINDS)
            flags = [f"--id={identifier}", "--folder-id=other", f"--password={OTHER_PASSWORD}"]
            flags += ["--registry-id=bench"] if kind == "device" else []
            node.run(kind, "create", name, *flags, token=editor, code=int(identifier in IDS))
            if identifier in NAMES:
                created.append((kind, identifier))
        same(observe(), expected)
        fleet.connect(OTHER_PASSWORD, "meter-1")
        assert all(request["password"] != OTHER_PASSWORD for request in service.requests)
        if kinds:
            for kind, identifier in created:
                node.run(kind, "delete", f"--id={identifier}", "--folder-id=other", "--yes", token=editor)
    assert fleet.connect(EXTERNAL, "meter-2").try_publish(payload=b"a new device")
    backend.message(b"a new device")


def ambiguous_references(stage: Stage) -> None:
    service = Service(stage)
    fleet = MqttFleet(stage)
    node, other = fleet.node, {"id": "other-id", "name": "plant", "folder": "other"}
    fleet.apply(registries=[other | {"passwords": {"main": stage.secret(OTHER_PASSWORD)}}])

    def apply(registry: str, *flags: str, code: int = 0, **more: Any) -> str:
        content = {"authenticators": [service.authenticator(registry=registry)]} | more
        return node.run("apply", "-f", stage.file("legacy.json", json.dumps(content)), *flags, code=code)

    assert "write default/plant or other/plant" in apply("plant", code=1)
    apply("default/plant")
    assert "write default/plant or other/plant" in apply("plant", registries=[other], code=1)
    apply("plant", registries=[other, {"name": "plant"}])
    same(fleet.get("authenticators/legacy")["registry"], "plant")
    assert "sends clients to folder other" in apply("other/plant", "--dry-run", code=3)
    # An empty prefix does not claim the local usernames of other folders.
    fleet.check_rejected("wrong-password", BAD_LOGIN, f"{OTHER_PASSWORD}-mistyped", "other-id")
    same(service.requests, [])
