"""Controls follow the role in the folder of each resource. Called as `cases.py` is.

Outputs, shared subscriptions and lists offered controls for every folder if the token had the role in any folder.
"""

import base64
import contextlib
import socket
import subprocess

from browser import Browser

from fleet import PLAN, call, visit

PASSWORD = "Correct-Horse-Battery-9"
ROLES = {"north": "ADMIN", "south": "READER", "west": "VIEWER"}
# The controls of the first element that matches a selector and contains a text, in one step: live pages are redrawn.
CONTROLS = """
const place = [...document.querySelectorAll(arguments[0])].find((each) => each.textContent.includes(arguments[1]));
const controls = [...(place?.querySelectorAll('.button, input[type=checkbox]') ?? [])];
return place && { names: controls.map((each) => each.textContent || each.type) };"""
OPTIONS = "return [...document.querySelectorAll(`${arguments[0]} option`)].map((each) => each.text)"


def populate(folder, cleanup):
    """Creates a device, an output, a connected client, and a shared subscription with a queued message."""
    body = {"folderId": folder, "name": f"{folder}-plant", "password": PASSWORD}
    registry = call("POST", "/iot-devices/v1/registries", body)["response"]["id"]
    body = {"registryId": registry, "name": f"{folder}-pump"}
    device = call("POST", "/iot-devices/v1/devices", body)["response"]["id"]
    # No message matches the output, so its target only has to exist.
    target = cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
    output = {"topics": ["$devices/+/state"], "http": {"url": f"http://127.0.0.1:{target.getsockname()[1]}/"}}
    call("PUT", f"/rookery/v1/spaces/{registry}/outputs/hook", output)

    server = ["-h", "localhost", "-p", str(PLAN["mqtts"]), "--cafile", PLAN["ca"]]
    client = ["mosquitto_sub", *server, "-u", registry, "-P", PASSWORD, "-q", "1"]
    member = ["-t", f"$share/{folder}-workers/$devices/+/events", "-i", f"{folder}-away", "-c", "-E"]
    subprocess.run([*client, *member], check=True, timeout=60)
    online = subprocess.Popen([*client, "-t", "$devices/+/state", "-i", f"{folder}-online"])
    cleanup.enter_context(online)
    cleanup.callback(online.kill)
    message = {"topic": f"$devices/{device}/events", "qos": 1, "payload": base64.b64encode(b"21.5").decode()}
    call("POST", "/rookery/v1/messages:publish", {"entityId": device, "message": message})
    return registry


def check_controls(browser, selector, text, candidates, expected):
    found = browser.wait(lambda: browser.script(CONTROLS, selector, text), f"{selector} with {text!r}")
    assert candidates.intersection(found["names"]) == expected, (browser.driver.current_url, text, found)


def check_list(browser, page, name, for_admin, for_reader):
    visit(browser, page)
    for folder, expected in zip(ROLES, (for_admin, for_reader, set()), strict=True):
        check_controls(browser, "tbody tr", f"{folder}-{name}", for_admin, expected)


def check_choices(browser, selector):
    def choices():
        return [it for it in browser.script(OPTIONS, selector) if "-plant" in it]

    assert browser.wait(choices, "choice of a registry") == ["north-plant (north)"], choices()


def check_lists(browser):
    check_list(browser, "groups", "workers", {"Show", "Purge"}, {"Show"})
    check_list(browser, "sessions?view=queues", "workers", {"Show", "Purge"}, {"Show"})
    check_list(browser, "sessions?view=offline", "away", {"Delete session"}, set())
    check_list(browser, "sessions", "online", {"Disconnect"}, set())
    check_list(browser, "devices", "pump", {"checkbox"}, set())

    for page, button in (
        ("devices", "New device"),
        ("devices", "Import"),
        ("devices", "New rollout"),
        ("rollouts", "New rollout"),
    ):
        visit(browser, page)
        browser.press(button)
        check_choices(browser, "dialog")


def check_outputs(browser, registries):
    changes = {"Edit", "Pause", "Delete"}
    for folder, role in ROLES.items():
        visit(browser, f"outputs/{registries[folder]}/hook")
        check_controls(browser, "main", f"{folder}-plant", changes, changes if role == "ADMIN" else set())
        visit(browser, f"outputs/{registries[folder]}/hook?edit=1")
        browser.says("Save" if role == "ADMIN" else "You need the editor role")
    visit(browser, f"outputs?space={registries['south']}&edit=1")
    check_choices(browser, "main")


def check_groups(browser, groups):
    controls = {"Show", "Purge", "Delete session"}
    for folder, expected in zip(ROLES, (controls, {"Show"}, set()), strict=True):
        visit(browser, f"groups/{groups[f'{folder}-workers']}")
        check_controls(browser, "main", f"{folder}-away", controls, expected)


def groups_with_messages(count):
    found = call("GET", "/rookery/v1/groups")["groups"]
    ids = {it["name"]: it["id"] for it in found if (it.get("queue") or {}).get("messages") == 1}
    return len(ids) == count and ids


with contextlib.ExitStack() as cleanup:
    registries = {folder: populate(folder, cleanup) for folder in ROLES}
    grants = [{"folderId": folder, "role": role} for folder, role in ROLES.items()]
    secret = call("POST", "/rookery/v1/tokens", {"name": "mixed", "grants": grants})["secret"]
    browser = cleanup.enter_context(Browser(PLAN["url"]))
    groups = browser.wait(lambda: groups_with_messages(len(ROLES)), "queued messages")
    browser.sign_in(secret)
    check_lists(browser)
    check_outputs(browser, registries)
    check_groups(browser, groups)
    # The list of rollouts also asks for the registry in which the token is only a viewer.
    assert not (logged := [line for line in browser.complaints() if "status of 403" not in line]), logged
