"""Searches that need several calls. With tiny thresholds, each call examines one device. Called as `tour.py` is."""

import json
import sys

from browser import Browser
from city import text_of, visit
from nodes import TOKEN, Node
from stage import case_stage, same


def lines(browser, selector):
    script = "return [...document.querySelectorAll(arguments[0])].map((it) => it.innerText.split(/\\s+/).join(' '))"
    return browser.script(script, selector)


def lists_and_counts(stage):
    node = Node(stage, settings={"ROOKERY_TEST_THRESHOLDS": "tiny", "ROOKERY_CLUSTER__LEASE_MS": "10000"}).up()
    devices = [{"name": f"meter-{at}", "labels": {"floor": "ground" if at % 3 else "roof"}} for at in range(105)]
    node.run(
        "apply", "-f", stage.file("fleet.json", json.dumps({"registries": [{"name": "city", "devices": devices}]}))
    )
    with Browser(f"https://localhost:{node.ports['api']}") as browser:
        browser.sign_in(TOKEN)
        visit(browser, "devices?where=device.name!='meter-1'&countBy=device.labels.floor")
        browser.says("Devices: at least 100")
        same(lines(browser, ".device-name"), [f"meter-{at}" for at in range(101) if at != 1])
        same(lines(browser, ".tally li"), ["ground 69", "roof 35"])
        browser.named("input", "Select meter-0", browser.hit)
        browser.press("Select all")
        browser.says("104 selected")
        browser.press("Next")
        browser.says("104 devices")
        same(lines(browser, ".device-name"), [f"meter-{at}" for at in range(101, 105)])
        assert "Page 2 of 2" in text_of(browser, "nav.pages")
        assert not (logged := browser.complaints()), logged


if __name__ == "__main__":
    with case_stage() as case:
        globals()[sys.argv[1]](case)
