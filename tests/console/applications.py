"""Users, services and their rules in the console. Called as `cases.py` is."""

from selenium.webdriver.support.select import Select

from fleet import call, closed, console, downloaded, looks_right, submit

registry = call("POST", "/iot-devices/v1/registries", {"folderId": "default", "name": "homes"})["response"]["id"]
lamp = call("POST", "/iot-devices/v1/devices", {"registryId": registry, "name": "lamp"})["response"]["id"]
rules = [
    {"devices": {"type": "user"}, "subscribe": ["$devices/[owner={name}]/#", "{except}$devices/+/events/audio/#"]},
    {"publish": ["dt/{client_id}/#"]},
]
call("PUT", f"/rookery/v1/registries/{registry}/rules", {"rules": rules})


def choose(browser, label, option):
    browser.named("select", label, lambda control: Select(control).select_by_visible_text(option))


def check(browser, topic, answer):
    browser.write("Topic", topic)
    browser.press("Check")
    browser.says(answer)


with console() as (browser, folder):
    browser.open("devices")
    browser.press("New device")
    browser.write("Name", "alice")
    choose(browser, "Type", "User")
    submit(browser, "Create device")
    browser.press("Open device")
    closed(browser)
    browser.says("$devices/[owner=alice]/# except $devices/+/events/audio/#")
    assert "Twin" not in browser.text() and "Send a command" not in browser.text()
    choose(browser, "Check permission to", "subscribe")
    check(browser, f"$devices/{lamp}/state", "the topic’s device lacks the label owner=alice")
    check(browser, f"$devices/{lamp}/events/audio", "but excepts $devices/+/events/audio/#")
    looks_right(browser)

    browser.open(f"devices/{lamp}")
    # The previous page has the same form.
    browser.heading("lamp")
    check(browser, "dt/esp/t", "there is no value for {client_id}")
    browser.write("Client ID", "esp")
    check(browser, "dt/esp/t", "Rule 2 allows dt/esp/#")

    browser.open(f"registries/{registry}")
    browser.says("may subscribe to $devices/[owner={name}]/# except $devices/+/events/audio/#")
    browser.click("ol.numbered button")
    browser.says("may subscribe to $devices/[owner=alice]/# except")
    submit(browser, "Save")
    closed(browser)
    assert call("GET", f"/rookery/v1/registries/{registry}/rules")["rules"][0]["subscribe"] == rules[0]["subscribe"]

    browser.open("devices")
    browser.wait(lambda: [it.text for it in browser.visible("td.main .label")] == ["User"], "type of alice")
    browser.press("Export")
    exported = downloaded(browser, folder / "devices.csv").read_text(encoding="utf-8-sig")
    assert "device.type" in exported and ",user" in exported, exported
    assert not (logged := browser.complaints()), logged
