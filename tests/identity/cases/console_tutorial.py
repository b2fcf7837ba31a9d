"""Follows the tutorial for device owners, with two browsers."""

import os
import pathlib
import re
import runpy
import sys

from cases.console_login import Browser, arrive_at, pass_provider_pages
from nodes import Node
from stage import HOST, same, until

TESTS = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(TESTS / "outputs"))
TUTORIALS = runpy.run_path(TESTS / "outputs/cases/tutorials.py")


def signed_in(stage, url, name):
    browser = stage.enter_context(Browser(url))
    # The provider's pages would load a font from the internet.
    browser.driver.execute_cdp_cmd("Network.enable", {})
    browser.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": ["*fonts.googleapis.com*"]})
    sign_in(browser, url, name)
    return browser


def sign_in(browser, url, name):
    browser.driver.get(f"{url}/app")
    arrive_at(browser, f"{url}/interaction")
    pass_provider_pages(browser, name)
    arrive_at(browser, f"{url}/app")


def shows(browser, *lamps):
    code = "return [...document.querySelectorAll('button')].map((each) => each.textContent).sort()"
    browser.wait(lambda: browser.script(code) == list(lamps), f"buttons {lamps}")


def owners_and_their_lamps(stage):
    node, port = Node(stage, "data").up(), stage.port()
    (stage.folder / "bin").mkdir()
    (stage.folder / "bin/rookery").symlink_to(stage.program)
    (stage.folder / "node_modules").mkdir()
    for suite, package in (("identity", "oidc-provider"), ("clients", "mqtt")):
        (stage.folder / "node_modules" / package).symlink_to(TESTS / suite / "node_modules" / package)
    terminal = TUTORIALS["Terminal"](stage, node.variables() | {"PATH": f"{stage.folder}/bin:{os.environ['PATH']}"})
    replacements = {"8883": str(node.ports["mqtts"]), "8443": str(node.ports["api"]), "9000": str(port)}
    sections = re.split(r"(?m)^(?=## [5678]\. )", (TESTS.parent / "docs/tutorials/user-app.md").read_text())

    def follow():
        TUTORIALS["follow_text"](sections.pop(0), terminal, replacements)

    follow()
    alice, bob = (signed_in(stage, f"http://{HOST}:{port}", name) for name in ("alice", "bob"))
    for browser, lamp in ((alice, "lamp-1"), (bob, "lamp-2")):
        shows(browser, f"{lamp} is off (online)")
        browser.press(f"{lamp} is off (online)")
        shows(browser, f"{lamp} is on (online)")
    follow()

    follow()
    shows(bob, "lamp-1 is on (online)", "lamp-2 is on (online)")
    bob.press("lamp-1 is on (online)")
    shows(bob, "lamp-1 is off (online)", "lamp-2 is on (online)")
    shows(alice, "lamp-1 is on (online)")
    alice.press("lamp-1 is on (online)")
    alice.says("Cannot switch lamp-1")
    shows(alice)

    # MQTT.js stopped reconnecting after one rejected CONNECT.
    node.run("node", "drain")
    bob.says("Connection refused")
    node.run("node", "undrain")

    follow()
    shows(bob, "lamp-1 is off (online)", "lamp-2 is on (offline)")
    bob.press("lamp-2 is on (offline)")
    shows(bob, "lamp-1 is off (online)", "lamp-2 is on, switching off (offline)")

    # The backend must derive the same name as the server.
    subject = "auth0|Zoë+65f1c2d3e4a5b6c7"
    alice.driver.delete_all_cookies()
    sign_in(alice, f"http://{HOST}:{port}", subject)
    until(lambda: node.json("device", "find", subject), "the new user has connected")
    terminal.run(f"node assign.mjs lamp-2 '{subject}'")
    shows(alice, "lamp-2 is on, switching off (offline)")
    follow()
    same(sections, [])
