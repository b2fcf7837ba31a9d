"""The console's output editor in a browser, with real targets."""

import json
import os
import pathlib
import runpy

from google.protobuf import descriptor_pb2, wrappers_pb2
from nodes import TOKEN
from plant import OUTPUTS, REGISTRY, Plant
from receiver import Receiver
from stage import HOST, same, until
from targets import PASSWORD, WRONG_PASSWORD

from cases.children import Site

CONSOLE = pathlib.Path(__file__).resolve().parents[2] / "console"
Browser = runpy.run_path(CONSOLE / "browser.py")["Browser"]
MARKUP = '<img src=x onerror="window.ran=1">'


def signed_in(plant, **options):
    browser = plant.stage.enter_context(Browser(f"https://{HOST}:{plant.node.ports['api']}", **options))
    browser.driver.get(browser.url)
    browser.script("sessionStorage.setItem('rookery.token', arguments[0])", TOKEN)
    browser.driver.get("about:blank")
    return browser


def choose(browser, label, value):
    browser.named("select", label).find_element("css selector", f"[value={value}]").click()


def check_appearance(browser, name, *, checks_names=True):
    """Also saves a screenshot if ROOKERY_SCREENSHOTS names a directory."""
    assert not browser.script("return window.ran || document.querySelector('img[src=x]')")
    assert browser.script("return document.documentElement.scrollWidth <= innerWidth")
    assert not (found := browser.script((CONSOLE / "contrast.js").read_text())), found
    if checks_names:
        browser.wait(browser.all_named, "name for every control")
    if directory := os.environ.get("ROOKERY_SCREENSHOTS"):
        width, height = browser.script("return [innerWidth, document.documentElement.scrollHeight]")
        screen = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        browser.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
        browser.driver.save_screenshot(f"{directory}/{name}.png")


def capture(browser, plant, payload):
    """Publishes until the page, which subscribes in the background, shows a preview."""

    def is_previewed():
        plant.client().publish(payload)
        return browser.visible("pre.payload")

    browser.wait(is_previewed, "preview")


def create_with_preview_and_test(stage, database):
    plant = Plant(stage)
    plant.apply(taken=database.output() | {"when": "false"})
    browser = signed_in(plant)
    browser.open("outputs")
    browser.press("New output")
    for name, expression in (("device", "json.note"), ("n", "json.?n.orValue(0) * 2")):
        browser.press("Add field")
        browser.write("Field or column", name)
        browser.write("Expression", expression)
    browser.press("Capture a message")
    capture(browser, plant, {"n": 21, "note": MARKUP})
    browser.says('"n":42')

    browser.write("Condition (when)", "jsno.n > 0")
    browser.press("Run preview")
    browser.says("unknown variable jsno")
    same([it.accessible_name for it in browser.visible("[aria-invalid]")], ["Condition (when)"])
    browser.write("Condition (when)", "json.n > 0")
    browser.press("Run preview")
    browser.says('"n":42')

    choose(browser, "Type", "postgres")
    browser.write("URL", database.output()["postgres"]["url"])
    browser.write("Table", "readings")
    browser.write("CA certificate (PEM)", database.ca.read_text())
    for password, outcome in ((WRONG_PASSWORD, "bad"), (PASSWORD, "good")):
        browser.write("Password", password)
        browser.press("Test connection")
        browser.wait(lambda outcome=outcome: browser.visible(f"form .dot.{outcome}"), f"{outcome} test result")
    check_appearance(browser, "create")
    same(len(plant.node.rest("GET", OUTPUTS)[1]["outputs"]), 1)

    browser.write("Name", "taken")
    browser.press("Create")
    browser.says("An output with this name already exists.")
    browser.write("Name", "out")
    browser.press("Create")
    browser.heading("out")
    plant.client().publish({"n": 4, "note": "saved"})
    same(until(database.arrivals, "a row"), [("saved", 8)])

    browser.press("Edit")
    browser.write("Table", "other")
    plant.apply(out=database.output())
    browser.press("Save")
    browser.says("changed or deleted while you were editing")


def edit_on_a_phone_in_russian(stage):
    """Saving keeps secrets and the settings that have no input."""
    plant = Plant(stage)
    receiver = Receiver(stage)
    http = {"url": receiver.url, "headers": {"Authorization": stage.secret("hush"), "X-Key": stage.secret("quiet")}}
    without_input = {"batch": {"bytes": "64KiB"}, "retry": {"attempts": 0}}
    plant.apply(out={"fields": {"n": "json.value"}, "http": http} | without_input)
    schema = descriptor_pb2.FileDescriptorSet()
    wrappers_pb2.DESCRIPTOR.CopyToProto(schema.file.add())
    schema.file[0].name = "meter.proto"
    schema.file[0].package = "meter"
    descriptor = stage.folder / "meter.binpb"
    descriptor.write_bytes(schema.SerializeToString())
    payload = wrappers_pb2.Int32Value(value=200).SerializeToString()
    plant.node.run("output", "pause", "out")

    def stored():
        return plant.node.rest("GET", f"{OUTPUTS}/out")[1] | {"status": None}

    before = stored()
    browser = signed_in(plant, language="ru", width=390)
    browser.open(f"outputs/{REGISTRY}/out?edit=1")
    choose(browser, "Формат содержимого", "protobuf")
    browser.visible("input[type=file]")[0].send_keys(str(descriptor))
    browser.write("Тип сообщения", "meter.Int32Value")
    browser.press("Получить сообщение")
    capture(browser, plant, payload)
    browser.says('{"n":200}')
    check_appearance(browser, "edit")
    browser.press("Сохранить")
    browser.heading("out")
    after = stored()
    same(after, before | {"decode": after["decode"]})

    browser.open(f"outputs/{REGISTRY}/out?edit=1")
    browser.press("Сохранить")
    browser.heading("out")
    same(stored(), after)
    plant.node.run("output", "resume", "out")
    request = until(lambda: receiver.requests, "a request")[0]
    same((request.json(), request.headers["authorization"], request.headers["x-key"]), ({"n": 200}, "hush", "quiet"))
    assert not (logged := browser.complaints()), logged


def saving_changes_nothing_by_itself(stage):
    plant = Plant(stage)
    address = f"{HOST}:{stage.port()}"
    secret = stage.secret("hush")
    tls = {"ca": {"file": str(stage.certificate()[0])}, "server_name": "target"}
    oauth = {"token_url": f"https://{address}/token", "client_id": "c", "client_secret": secret}
    sasl = {"mechanism": "plain", "username": "u", "password": secret}
    targets = {
        "http": {"url": f"https://{address}/", "method": "PUT", "oauth": oauth, "tls": tls},
        "postgres": {"url": f"postgres://u@{address}/iot", "table": "t", "upsert": ["a"], "tls": False},
        "influx": {"url": f"http://{address}/write", "measurement": "m", "tags": ["a"], "token": secret},
        "kafka": {"brokers": [address], "topic": "t", "key": "topic", "sasl": sasl, "tls": True},
        "mqtt": {"url": f"mqtt://{address}", "client_id": "c", "username": "u", "password": secret},
    }
    fields = {"a": "topic", "b_c": "json.n\n + 1"}
    plant.apply(**{name: {"fields": fields, name: keys} for name, keys in targets.items()})
    before = plant.node.run("export")
    browser = signed_in(plant)
    for name in targets:
        browser.open(f"outputs/{REGISTRY}/{name}?edit=1")
        browser.press("Save")
        browser.heading(name)
    same(plant.node.run("export"), before)


def child_target(stage):
    site = Site(stage)
    site.apply()
    browser = signed_in(site)
    browser.open("outputs")
    browser.press("New output")
    choose(browser, "Type", "child")
    entries = {
        "Name": "out",
        "Topic filters": "up/+",
        "Split into items (each)": "json",
        "Name of the child": "item.name",
        "Topic of the child": "state",
        "Who may report": "hub",
        "Topic": "up/all",
        "Publisher": "pump-1",
        "Payload": json.dumps([{"name": "lamp"}, {"name": MARKUP}]),
    }
    for label, text in entries.items():
        browser.write(label, text)
    browser.press("Run preview")
    browser.says("must be KEY={id}")
    same([it.accessible_name for it in browser.visible("[aria-invalid]")], ["Who may report"])
    browser.write("Who may report", "hub={name}")
    browser.press("Run preview")
    browser.says("Would be published as lamp")
    browser.says("the registry has no device with this name")
    browser.named("input", "Merge into the state").click()
    check_appearance(browser, "child-editor")
    browser.press("Create")
    browser.heading("out")
    site.client().publish([{"name": "lamp"}, {"name": MARKUP}, {"name": "x" * 200}], topic="up/all")
    browser.says("Recently ignored names")
    browser.says(MARKUP)
    check_appearance(browser, "ignored-names")
    assert site.node.json("output", "get", "out")["child"]["merge"]
    until(lambda: site.node.json("device", "why", "lamp")["reason"] == "VIA_GATEWAY", "the report")
    for page in ("devices", "devices/lamp-id"):
        browser.open(page)
        browser.says("Via gateway")
        check_appearance(browser, page.replace("/", "-"))


def republish_target(stage):
    site = Site(stage)
    site.apply()
    browser = signed_in(site)
    browser.open("outputs")
    browser.press("New output")
    choose(browser, "Type", "republish")
    entries = {
        "Name": "out",
        "Topic filters": "up",
        "Topic expression": "'alerts/' + text",
        "Payload expression": "device.name",
        "Topic": "up",
        "Publisher": "pump-1",
        "Payload": MARKUP,
    }
    for label, text in entries.items():
        browser.write(label, text)
    browser.named("input", "Retain the messages").click()
    browser.press("Run preview")
    browser.says(f"Would be published to alerts/{MARKUP}")
    browser.says("a publisher can choose topic levels")
    check_appearance(browser, "republish-editor")
    browser.press("Create")
    browser.heading("out")
    browser.says("a publisher can choose topic levels")
    browser.press("Edit")
    browser.press("Save")
    browser.heading("out")
    expected = {"topic": "'alerts/' + text", "payload": "device.name", "retain": True}
    same(site.node.json("output", "get", "out")["republish"], expected)
    browser.open("outputs")
    browser.says("Republish")

    # A publisher chooses the topic and the missing key of an unroutable record.
    site.apply(lost={"topics": ["lost/#"], "republish": {"topic": "'alerts/' + device.labels[text]"}})
    site.client().publish(MARKUP.encode(), topic="lost/alert")
    browser.open(f"outputs/{REGISTRY}/lost")
    browser.says("This output has 1 dead letter")
    browser.press("Show")
    browser.says("reads the missing key")
    browser.says("lost/alert")
