"""Follows the tutorial for device owners, with two browsers."""

import os
import pathlib
import re
import runpy
import sys

from cases.console_login import Browser, arrive_at, pass_provider_pages
from nodes import Node
from stage import HOST, same

TESTS = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(TESTS / "outputs"))
TUTORIALS = runpy.run_path(TESTS / "outputs/cases/tutorials.py")


def signed_in(stage, url, name):
    browser = stage.enter_context(Browser(url))
    # The provider's pages would load a font from the internet.
    browser.driver.execute_cdp_cmd("Network.enable", {})
    browser.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": ["*fonts.googleapis.com*"]})
    browser.driver.get(f"{url}/app")
    arrive_at(browser, f"{url}/interaction")
    pass_provider_pages(browser, name)
    arrive_at(browser, f"{url}/app")
    return browser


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
    replacements = {"8883": str(node.ports["mqtts"]), "9000": str(port)}
    sections = re.split(r"(?m)^(?=## [567]\. )", (TESTS.parent / "docs/tutorials/user-app.md").read_text())

    def follow():
        TUTORIALS["follow_text"](sections.pop(0), terminal, replacements)

    follow()
    alice, bob = (signed_in(stage, f"http://{HOST}:{port}", name) for name in ("alice", "bob"))
    for browser, lamp in ((alice, "lamp-1"), (bob, "lamp-2")):
        shows(browser, f"{lamp} is off")
        browser.press(f"{lamp} is off")
        shows(browser, f"{lamp} is on")
    follow()

    follow()
    shows(bob, "lamp-1 is on", "lamp-2 is on")
    bob.press("lamp-1 is on")
    shows(bob, "lamp-1 is off", "lamp-2 is on")
    shows(alice, "lamp-1 is on")
    alice.press("lamp-1 is on")
    alice.says("Cannot switch lamp-1")
    shows(alice)
    follow()
    same(sections, [])
