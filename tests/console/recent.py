"""A device's recent messages in the console: the list, the chart and the setting. Called as `cases.py` is."""

import subprocess

from fleet import PLAN, call, console, looks_right, rows

PASSWORD = "Correct-Horse-Battery-9"
ROWS = ".recent li"

registry = call("POST", "/iot-devices/v1/registries", {"folderId": "default", "name": "cellar"})["response"]["id"]
body = {"registryId": registry, "name": "freezer", "password": PASSWORD}
device = call("POST", "/iot-devices/v1/devices", body)["response"]["id"]


def publish(payload, topic="$me/device/events"):
    server = ["-h", "localhost", "-p", str(PLAN["mqtts"]), "--cafile", PLAN["ca"], "-V", "5"]
    message = ["-q", "1", "-t", topic, "-m", payload]
    subprocess.run(["mosquitto_pub", *server, "-u", device, "-P", PASSWORD, *message], check=True, timeout=60)


def plotted(browser):
    """The number of points in the chart."""
    line = "return document.querySelector('.numbers path.line')?.getAttribute('d') ?? ''"
    return sum(map(browser.script(line).count, "ML"))


for celsius in (-18, -12, -3):
    publish(f'{{"celsius": {celsius}}}')
# Neither a truncated nor a rejected payload is a reading.
publish(f'{{"celsius": 500, "padding": "{"x" * 2000}"}}')
publish('{"celsius": 900, "note": "<b>bold</b>"}', "elsewhere")

with console() as (browser, _):
    browser.open(f"devices/{device}")
    browser.wait(lambda: len(rows(browser, ROWS)) == 5, "the list")
    newest = rows(browser, ROWS)[0]
    assert "<b>bold</b>" in newest and "Rejected: the topic is not allowed" in newest, newest
    browser.wait(lambda: plotted(browser) == 3, "the chart")
    assert any("celsius" in row and "-3" in row for row in rows(browser, ".values tbody tr")), browser.text()

    browser.click(".recent summary", 2)
    browser.wait(lambda: publish('{"celsius": 4}') or plotted(browser) > 3, "the live feed continues the chart")
    browser.wait(lambda: '"celsius": 4' in rows(browser, ROWS)[0], "the live feed continues the list")
    assert browser.script("return document.querySelectorAll('.recent details[open]').length") == 1
    looks_right(browser)

    browser.open(f"registries/{registry}")
    browser.says("Kept for each device: messages, with only the payloads from the device")
    call("PATCH", f"/rookery/v1/spaces/{registry}/settings", {"recentMessages": "none"})
    browser.open(f"devices/{device}")
    browser.press("Keep recent messages in this registry")
    browser.says("The registry did not keep earlier messages, or erased them.")
    assert not (logged := browser.complaints()), logged

publish('{"celsius": 5}')
with console("ru", 390) as (browser, _):
    browser.open(f"devices/{device}")
    browser.says("от устройства")
    looks_right(browser)
