"""A reader sees every payload in the console, and no button that changes anything. Called as `cases.py` is."""

import base64

from browser import Browser

from fleet import PLAN, call, rows, visit

CHANGES = {
    *("Publish", "Edit", "Disable", "Delete", "Edit config", "Resend config", "Send a command", "Cancel command"),
    *("New device", "New rollout", "Import", "Pause", "Resume", "Cancel rollout", "Roll back"),
}

registry = call("POST", "/iot-devices/v1/registries", {"folderId": "default", "name": "plant"})["response"]["id"]
pump = call("POST", "/iot-devices/v1/devices", {"registryId": registry, "name": "pump"})["response"]["id"]
call("PATCH", f"/rookery/v1/devices/{pump}/twin", {"config": {"mode": "economy"}})
state = {"topic": f"$devices/{pump}/state", "data": base64.b64encode(b"running").decode()}
call("POST", f"/iot-devices/v1/devices/{pump}/publish", state)
call("POST", f"/rookery/v1/devices/{pump}/commands", {"payload": base64.b64encode(b"open-valve").decode()})
call("POST", f"/rookery/v1/registries/{registry}/rollouts", {"name": "v2", "spec": {"config": {"version": "second"}}})
secret = call("POST", "/rookery/v1/tokens", {"name": "support", "role": "READER"})["secret"]


def check_no_changes(browser, page):
    # A live view's button pauses only its display.
    changes = CHANGES - {"Pause"} if page.startswith("messages") else CHANGES
    offered = changes.intersection(rows(browser, "main button"))
    assert not offered, offered


def check_reader(browser):
    menu = {each.text for each in browser.visible("nav a")}
    assert {"Rollouts", "Live messages", "Stored messages", "Trace"} <= menu and "API tokens" not in menu, menu
    pages = {
        f"devices/{pump}": ["economy", "open-valve"],
        f"rollouts/{registry}/v2": ["second"],
        f"messages?space={registry}": ["running"],
        f"registries/{registry}": ["plant"],
    }
    for page, texts in pages.items():
        visit(browser, page, *texts)
        check_no_changes(browser, page)


with Browser(PLAN["url"]) as browser:
    browser.sign_in(secret)
    check_reader(browser)
    for page, text in (("devices", "pump"), ("rollouts", "second")):
        visit(browser, page, text)
        check_no_changes(browser, page)
    assert not (logged := browser.complaints()), logged

# A reader of this folder saw the editor's buttons here if the token was an editor in another folder.
own = call("POST", "/iot-devices/v1/registries", {"folderId": "north", "name": "boilers"})["response"]["id"]
grants = [{"folderId": "default", "role": "READER"}, {"folderId": "north", "role": "EDITOR"}]
secret = call("POST", "/rookery/v1/tokens", {"name": "mixed", "grants": grants})["secret"]
with Browser(PLAN["url"]) as browser:
    browser.sign_in(secret)
    check_reader(browser)
    for page, button in (
        ("devices", "New device"),
        (f"registries/{own}", "Edit"),
        (f"messages?space={own}", "Publish"),
    ):
        visit(browser, page)
        assert button in rows(browser, "main button"), page
