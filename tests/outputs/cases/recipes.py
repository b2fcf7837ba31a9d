"""The output guides in docs, run as printed except for the addresses."""

import csv
import json
import pathlib
import re
import textwrap

from clients import Client
from nodes import Node
from plant import Plant
from receiver import Receiver
from stage import HOST, same, succeed, until
from targets import PASSWORD

from cases.bridge import until_subscribed
from cases.webhooks import is_signed

GUIDES = pathlib.Path(__file__).resolve().parents[3] / "docs/integrations"


def blocks(page, replacements):
    """The code blocks of a guide's first example. Callers unpack them all, so a new block must be run too."""
    section = (GUIDES / page).read_text().split("\n## Example")[1].split("\n##")[0]
    found = "\0".join(re.findall(r"^```\w*\n(.*?)^```$", section, re.MULTILINE | re.DOTALL))
    for shown, own in replacements.items():
        assert shown in found, f"the recipe no longer has {shown}"
        found = found.replace(shown, own)
    hosts = set(re.findall(r"://(?:\w+@)?([^/:\s]+)", found))
    assert hosts == {HOST}, f"the recipe would reach {hosts}"
    return found.split("\0")


def shell(node, commands, **variables):
    function = 'rookery() { "$PROGRAM" "$@"; }\n'
    environment = node.variables() | {"PROGRAM": str(node.stage.program)} | variables
    options = {"env": environment, "cwd": node.stage.folder, "input": "", "start_new_session": True}
    return succeed("sh", "-ec", function + commands, **options)


def log_in(stage, node, login):
    """With the password that `apply` has generated."""
    with (stage.folder / "passwords.csv").open() as table:
        [row] = [it for it in csv.DictReader(table) if it["login"] == login]
    return Client(stage, node.ports["mqtt"], login, password=row["password"])


def webhook_when_silent(stage):
    receiver, node = Receiver(stage), Node(stage).up()
    # A mark takes too long to wait for, so a disconnect takes the same path through the output.
    own = {"https://hooks.example.com/iot": receiver.url, "+/resumed": "+/disconnected", "wait: 1m": "wait: 1s"}
    fleet, commands, shown = blocks("webhooks.md", own)
    stage.file("fleet.yaml", fleet)
    shell(node, commands)
    log_in(stage, node, "pump-1").paho.disconnect()
    [request] = receiver.until_accepted(1)
    [record], [example] = request.json(), json.loads(shown)
    same((list(record), record["device"]), (list(example), "pump-1"))
    assert all(record[key] for key in ("at", "id", "type")), request
    same(node.json("device", "why", "pump-1")["silent_after_s"], 7200)
    assert is_signed(request, (stage.folder / "hook.key").read_text().strip())


def edge_to_centre(stage):
    centre, site = Node(stage, "centre").up(), Node(stage, "site").up()
    own = {"centre.example.com:8883": f"{HOST}:{centre.ports['mqtts']}", "'PASSWORD'": PASSWORD}
    centre_fleet, at_the_centre, site_fleet, at_the_site = blocks("mqtt-bridge.md", own)
    stage.file("centre.yaml", centre_fleet)
    shell(centre, at_the_centre)
    stage.file("centre-ca.pem", (centre.data / "pki/ca.pem").read_text())
    stage.file("site.yaml", site_fleet)
    shell(site, at_the_site)

    backend = log_in(stage, centre, "centre").subscribe("sites/+/devices/+/events/#")
    pump = log_in(stage, site, "pump-1").subscribe("$devices/pump-1/commands")
    pump.publish(b"21.5")
    backend.until_heard("sites/site-1/devices/pump-1/events", b"21.5")
    until_subscribed(backend, pump, "sites/site-1/devices/pump-1/commands")
    same(pump.heard()[0][0], "$devices/pump-1/commands")


def rows_in_clickhouse(stage, clickhouse):
    own = {"https://clickhouse.example.com:8443": f"http://{HOST}:{clickhouse.port}"}
    own["X-ClickHouse-User: rookery"] = "X-ClickHouse-User: default"
    table, output = blocks("clickhouse.md", own)
    clickhouse.query("DROP TABLE readings")
    clickhouse.query(table)
    plant = Plant(stage)
    stage.file("fleet.yaml", "registries:\n  - name: plant\n    outputs:\n" + textwrap.indent(output, " " * 6))
    shell(plant.node, "rookery apply -f fleet.yaml", CLICKHOUSE_PASSWORD=PASSWORD)
    plant.client().publish({"temperature": 21}, {"humidity": 40}, {"temperature": 21.5}, {"temperature": None})
    plant.client().publish({"temperature": "unavailable"})
    plant.until_status("clickhouse", waiting=0, sent=3, skipped=2, dead=0)
    rows = clickhouse.query("SELECT device, celsius FROM readings FINAL ORDER BY celsius")
    same(rows, [b"pump-1\t21", b"pump-1\t21.5", b"pump-1\t\\N"])


def tasmota_rollout(stage):
    """The recipe in the page on rollouts, with a client that uses Tasmota's topics and payloads."""
    yaml = re.compile(r"^```yaml\n(.*?)^```$", re.MULTILINE | re.DOTALL)
    recipe = (GUIDES.parent / "devices/rollouts.md").read_text().split("\n## Update unmodified Tasmota")[1]
    aliases, rollout = yaml.findall(recipe)
    home = yaml.findall((GUIDES / "home-assistant.md").read_text())[0]
    plug = re.search(r"^      - (\{name: plug, .*)\n", home, re.MULTILINE)
    stage.file("home.yaml", home.replace(plug[0], f"      - <<: {plug[1]}\n{textwrap.indent(aliases, ' ' * 8)}"))
    stage.file("rollout.yaml", rollout + "watch: 1s\n")
    node = Node(stage).up()
    shell(node, "rookery apply -f home.yaml --secrets-out passwords.csv")
    backend = log_in(stage, node, "homeassistant").subscribe("tele/plug/INFO1")

    def boot(version):
        device = log_in(stage, node, "plug").subscribe("cmnd/plug/#")
        info = json.dumps({"Info1": {"Module": "Sonoff Basic", "Version": f"{version}(release-tasmota)"}}).encode()
        device.paho.publish("tele/plug/INFO1", info)
        backend.until_heard("tele/plug/INFO1", info)
        return device

    device = boot("14.6.0")
    shell(node, "rookery rollout start -f rollout.yaml")
    device.until_heard("cmnd/plug/Backlog", re.search(r'payload: "(.*)"', rollout)[1].encode())
    device.drop()
    device = boot("15.1.0")

    def has_ended():
        # Tasmota's telemetry is the sign of life that the rollout waits for.
        device.paho.publish("tele/plug/STATE", b"{}")
        found = node.json("rollout", "get", "tasmota-15-1", "--registry-name", "home")
        return found["state"] != "running" and found

    status = until(has_ended, "the rollout ends")
    same((status["state"], status["counts"]["succeeded"], device.heard()), ("done", 1, []))
