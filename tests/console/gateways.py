"""The console's actions for devices behind gateways. Called as `tour.py` is."""

import sys

from browser import Browser
from city import City, text_of, visit
from clients import PASSWORD
from raw_client import RawClient
from stage import Stage, case_stage, same

RENAME_HINT = "The gateway identifies this device by its name."


def resend_to_meters(browser: Browser, part: str) -> str:
    """Returns the dialog's final text."""
    visit(browser, "devices?search=meter")
    browser.click(".selection input")
    browser.press("Resend config")
    browser.write("Part (optional)", part)
    browser.press("Resend config")
    browser.says("Done: 2.")
    return text_of(browser, "dialog[open]")


def resend_and_rename(stage: Stage) -> None:
    """A resend of a mistyped part sent nothing, and reported only success."""
    city = City(stage, 2)
    # The rollout would patch the meter when it connects.
    city.node.run("rollout", "cancel", "firmware", "--registry-id", "city")
    city.node.run("twin", "set", "meter-0", "--part", "switch", '{"state":"ON"}')
    city.node.run("device", "password", "add", "meter-0", "--password", PASSWORD)
    meter = RawClient.connected(city.node, city.ids["meter-0"]).subscribe("$me/device/config/#")
    main_config, part = sorted(meter.take(2))
    with city.console() as browser:
        for name in "lamp", "pump":
            visit(browser, f"devices/{city.ids[name]}")
            browser.press("Edit")
            browser.named("input", "Name")
            same((name, RENAME_HINT in text_of(browser, "dialog[open]")), (name, name == "lamp"))

        assert "nothing was sent" not in resend_to_meters(browser, "")
        same(meter.take(1), [main_config])
        warning = resend_to_meters(browser, "switch").split("nothing was sent to them.")[1]
        assert "meter-1" in warning and "meter-0" not in warning, warning
        same(meter.take(1), [part])

        # The dialog renamed a child at once, and its reports stopped.
        visit(browser, f"devices/{city.ids['lamp']}")
        browser.press("Edit")
        browser.write("Name", "light")
        browser.press("Save")
        browser.says("Reports under the old name would be discarded.")
        same(city.node.json("device", "get", "--id", city.ids["lamp"])["name"], "lamp")
        browser.click("dialog[open] label.check input")
        browser.press("Save")
        browser.heading("light")


if __name__ == "__main__":
    with case_stage() as case:
        globals()[sys.argv[1]](case)
