"""Starts, follows and controls rollouts in the console. Called as `cases.py` is, each case on a node of its own."""

import contextlib
import json
import sys

import paho.mqtt.client as mqtt
from selenium.webdriver.support.select import Select

from fleet import (
    HOSTILE,
    PLAN,
    SERIAL,
    call,
    closed,
    console,
    has_row,
    looks_right,
    rows,
    submit,
)

PASSWORD = "Passw0rdForDevice"


def create_registry(name):
    return call("POST", "/iot-devices/v1/registries", {"folderId": "default", "name": name})["response"]["id"]


def create_device(registry, name, role):
    body = {"registryId": registry, "name": name, "labels": {"role": role}, "password": PASSWORD}
    return call("POST", "/iot-devices/v1/devices", body)["response"]["id"]


@contextlib.contextmanager
def firmware(device, received):
    """Reports each config as its state, except that the first device to receive a config rejects it."""

    def on_message(client, _userdata, message):
        is_first = not received
        received.append(message.payload.decode())
        client.publish("$me/device/state", json.dumps({"rejected": True}) if is_first else message.payload, qos=1)

    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
    client.tls_set(ca_certs=PLAN["ca"])
    client.username_pw_set(device, PASSWORD)
    client.on_connect = lambda *_: client.subscribe("$me/device/config", qos=1)
    client.on_message = on_message
    client.connect("localhost", PLAN["mqtts"])
    client.loop_start()
    try:
        yield
    finally:
        client.disconnect()
        client.loop_stop()


def waves_are(browser, *expected):
    browser.wait(lambda: rows(browser, ".waves li") == list(expected), f"waves {expected}")


def from_search_to_done():
    """A search becomes a rollout, which pauses for a failure and for approval, and then finishes."""
    registry = create_registry("plant")
    path = f"/rookery/v1/registries/{registry}/rollouts"
    pumps = [create_device(registry, f"pump-{number}", "pump") for number in range(4)]
    create_device(registry, "pump-room-fan", "fan")
    received = []
    with console() as (browser, _), contextlib.ExitStack() as connections:
        # Every kind of search term must reach the condition, or the rollout would change devices that were not listed.
        browser.open("devices?search=role%3Dpump+role%3D+pump-&where=true+||+false")
        browser.says("4 devices")
        browser.press("New rollout")
        browser.write("Name", "v2")
        browser.write("Merge patch", f'{{"serial": {SERIAL}, "note": {json.dumps(HOSTILE)}}}')
        browser.write("Waves", "1, 2, pause, 100%")
        browser.press("Success, failure and limits")
        browser.write("Failed when", "has(state.rejected)")
        browser.write("Watch for", "soon")
        browser.press("Success, failure and limits")
        submit(browser, "Count devices")
        browser.wait(lambda: browser.visible("[name=watch][aria-invalid]"), "error at the collapsed field")
        browser.write("Watch for", "0s")
        looks_right(browser)
        submit(browser, "Count devices")
        browser.says("4 devices match")
        submit(browser, "Back")
        submit(browser, "Count devices")
        last = "Wave 3 · 2 devices starts after approval"
        waves_are(browser, "Wave 1 · 1 device Pending: 1", "Wave 2 · 1 device Pending: 1", f"{last} Pending: 2")
        assert call("GET", path)["rollouts"] == [], "a dry run stores nothing"
        submit(browser, "Start rollout")
        browser.heading("v2")
        browser.says(f'"serial": {SERIAL}')
        browser.says(json.dumps(HOSTILE))

        browser.press("Pause")
        browser.says("paused: by an operator")
        browser.press("Resume")
        browser.says("running")
        for pump in pumps:
            connections.enter_context(firmware(pump, received))
        browser.says("paused: too many failures")
        # The warning led to the registry, and advised a CLI command.
        browser.press("Overview")
        browser.says("Inspect the failures on the Rollouts page")
        browser.press("rollout v2: 1 of 1 devices failed")
        browser.heading("v2")
        waves_are(browser, "Wave 1 · 1 device Failed: 1", "Wave 2 · 1 device Pending: 1", f"{last} Pending: 2")
        [failed] = call("GET", f"{path}/v2/devices")["devices"]
        has_row(browser, f"{failed['deviceName']} Failed Reported a failure 1")
        assert len(received) == 1 and SERIAL in received[0], received
        looks_right(browser)

        browser.press("Resume")
        submit(browser, "Accept failures and resume")
        closed(browser)
        browser.press("Approve wave 3")
        waves_are(browser, "Wave 1 · 1 device Failed: 1", "Wave 2 · 1 device Succeeded: 1", f"{last} Succeeded: 2")
        browser.wait(lambda: not browser.visible(".head button"), "end of the rollout")
        browser.named("select", "Status", lambda status: Select(status).select_by_visible_text("Succeeded"))
        browser.wait(lambda: len(rows(browser)) == 3, "three successful devices")
        browser.press("Open in the device search")
        browser.says("3 devices")
        browser.press("Rollouts")
        has_row(browser, 'v2 done 3 / 3 3 / 4 1 plant {"note"')

        # The device's page leads to its failed rollout, where a retry and a rollback select different devices.
        browser.open(f"devices/{failed['deviceId']}")
        browser.says("Failed: Reported a failure")
        browser.press("v2")
        browser.press("Retry failed devices")
        submit(browser, "Count devices")
        browser.says("1 device matches")
        submit(browser, "Start rollout")
        browser.heading("v2-retry")
        browser.says(f'"serial": {SERIAL}')
        browser.says("Succeeded: 1")
        browser.open(f"rollouts/{registry}/v2")
        browser.heading("v2")
        browser.press("Roll back")
        browser.says("4 devices will be rolled back")
        submit(browser, "Roll back")
        browser.heading("v2-rollback")
        assert call("GET", f"{path}/v2-rollback")["family"] == ["v2", "v2-retry"]

        # A condition that failed for every device was shown as a green `done`, without its error.
        call("POST", path, {"name": "typo", "spec": {"where": "device.name < 3", "config": {"a": 1}}})
        browser.open(f"rollouts/{registry}/typo")
        browser.says("done with errors")
        browser.says("No device matches the condition.")

        # Devices that a newer change had taken out of a rollout were in no count, and the rollout was green.
        fan = 'device.labels.role == "fan"'
        call("POST", path, {"name": "fans", "spec": {"where": fan, "config": {"version": 2, "interval": 30}}})
        call("POST", path, {"name": "slower", "spec": {"where": fan, "config": {"interval": 60}, "bulk": True}})
        browser.open(f"rollouts/{registry}/fans")
        browser.says("1 device did not get this patch, because a newer change set some of the same keys: slower")
        browser.says("done with errors")
        assert not (logged := [line for line in browser.complaints() if "status of 400" not in line]), logged


def command_on_a_phone():
    """In Russian on a narrow screen: a command waits for an older rollout, which is then canceled."""
    create_registry("another")
    registry = create_registry("plant")
    create_device(registry, "pump", "pump")
    path, older = f"/rookery/v1/registries/{registry}/rollouts", "older-" + "0" * 57
    call("POST", path, {"name": older, "spec": {"command": {"payload": HOSTILE, "reply": True}}})
    with console("ru", 400) as (browser, _):
        browser.open("rollouts")
        has_row(browser, f"{older} выполняется")
        looks_right(browser)
        browser.press("Новое развёртывание")
        browser.write("Имя", "reboot")
        browser.click("dialog .segments input", 1)
        browser.write("Содержимое", "reboot")
        browser.click("dialog [name=reply]")
        submit(browser, "Подсчитать устройства")
        browser.says("Выберите реестр.")
        Select(browser.visible("dialog select")[0]).select_by_visible_text("plant")
        # The page behind a modal dialog is inert, and has no accessible names.
        assert all(each.accessible_name for each in browser.visible("dialog :is(input, select, textarea, button)"))
        submit(browser, "Подсчитать устройства")
        browser.says("Подходит 1 устройство")
        submit(browser, "Запустить")
        browser.heading("reboot")
        command = call("GET", f"{path}/reboot")["spec"]["command"]
        assert (command["payload"], command["reply"]) == ("reboot", True), command

        browser.press(older)
        browser.heading(older)
        browser.says(HOSTILE)
        browser.wait(browser.all_named, "name for every control")
        looks_right(browser)
        browser.press("Отменить развёртывание")
        submit(browser, "Отменить развёртывание")
        browser.says("отменено")
        assert call("GET", f"{path}/{older}")["state"] == "canceled"
        assert not (logged := browser.complaints()), logged


{case.__name__: case for case in (from_search_to_done, command_on_a_phone)}[sys.argv[1]]()
