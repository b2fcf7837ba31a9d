"""Silent devices in the console: the count, the warning, the filter and the badge. Called as `cases.py` is."""

import subprocess
import time

from fleet import PLAN, call, console, looks_right, rows

PASSWORD = "Correct-Horse-Battery-9"
# A device is marked about 40 s after the smallest threshold is set.
MARK_PATIENCE_S = 240
# The fewest silent devices that cause a warning.
METERS = 10

registry = call("POST", "/iot-devices/v1/registries", {"folderId": "default", "name": "plant"})["response"]["id"]


def create(name):
    device = {"registryId": registry, "name": name, "password": PASSWORD}
    return call("POST", "/iot-devices/v1/devices", device)["response"]["id"]


def publish(device):
    server = ["-h", "localhost", "-p", str(PLAN["mqtts"]), "--cafile", PLAN["ca"]]
    message = ["-q", "1", "-t", "$me/device/events", "-m", "4.5"]
    subprocess.run(["mosquitto_pub", *server, "-u", device, "-P", PASSWORD, *message], check=True, timeout=60)


def shows(browser, count):
    browser.wait(lambda: len(rows(browser)) == count, f"{count} devices")


meters = [create(f"meter-{number}") for number in range(METERS)]
# A device that has never connected is not watched.
create("spare")
for meter in meters:
    publish(meter)
call("PATCH", f"/rookery/v1/spaces/{registry}/settings", {"silentAfter": "10s"})
deadline = time.monotonic() + MARK_PATIENCE_S
while (fleet := call("GET", "/rookery/v1/fleet"))["silentDevices"] != METERS:
    assert time.monotonic() < deadline, fleet
    time.sleep(1)

with console() as (browser, _):
    browser.open()
    assert "silent=true" in browser.named("a", "10 of 11 devices are silent").get_attribute("href")
    browser.says("List them on the Devices page")
    browser.press("Show 10 silent devices")
    browser.heading("Devices")
    shows(browser, METERS)
    assert all("silent · " in row for row in rows(browser)), rows(browser)
    looks_right(browser)

    browser.named("input", "Silent only", browser.hit)
    shows(browser, METERS + 1)
    assert [row.split()[0] for row in rows(browser) if "silent" not in row] == ["spare"], rows(browser)

    browser.open(f"devices/{meters[0]}")
    browser.says("and is silent after 10s")
    assert browser.visible(".presence .label.warn time"), browser.text()
    looks_right(browser)
    assert not (logged := browser.complaints()), logged

with console("ru", 390) as (browser, _):
    browser.open("devices?silent=true&where=device.name.endsWith('-1')")
    shows(browser, 1)
    browser.says("молчит · ")
    looks_right(browser)
