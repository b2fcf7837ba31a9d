"""The console of support staff and of audit readers. Called as `tour.py` is."""

import sys

from browser import Browser
from city import visit
from nodes import TOKEN, Node
from raw_client import RawClient
from selenium.webdriver.support.select import Select
from stage import case_stage, same
from truth import Console

COMMANDS = "devices/freezer/commands"


def switch_to(it, name, role):
    token = it.call("POST", "tokens", {"name": name, "grants": [{"folderId": "default", "role": role}]})
    it.browser.script("sessionStorage.setItem('rookery.token', arguments[0])", token["secret"])
    it.browser.driver.refresh()
    it.browser.says(name)


def buttons(browser):
    return [button.text for button in browser.visible("main button")]


def support_gets_only_its_commands(it):
    """A call that the device had received could be canceled, and was then listed as canceled."""
    browser = it.browser
    it.registry("cold", {"id": "freezer", "name": "freezer"})
    visit(browser, "registries/cold")
    browser.says("The support role may send no commands")
    browser.press("Edit commands")
    browser.write("Subtopics", "a#")
    it.submit("Save")
    it.dialog_says('"a#"')
    browser.write("Subtopics", "defrost\nstatus")
    it.submit("Save")
    browser.says("may call, send and cancel: defrost, status")

    it.call("POST", COMMANDS, {"subtopic": "reset"})
    switch_to(it, "helpdesk", "SUPPORT")
    visit(browser, "devices/freezer")
    browser.press("Send a command")
    same([option.text for option in Select(browser.named("dialog select", "Subtopic")).options], ["defrost", "status"])
    assert not browser.visible("dialog [name=key]")
    it.submit("Send")
    browser.says("commands/defrost")
    same(buttons(browser).count("Cancel command"), 1)
    browser.press("Cancel command")
    browser.wait(lambda: "Cancel command" not in buttons(browser), "canceled command")

    device = RawClient.connected(it.node, "freezer").subscribe("$me/device/commands/status/#")
    browser.press("Call the device")
    Select(browser.named("dialog select", "Subtopic")).select_by_value("status")
    it.submit("Call")
    call = device.next().topic.rpartition("/")[2]
    browser.wait(lambda: call in browser.script("return document.querySelector('main').innerText"), "pending call")
    assert "Cancel command" not in browser.script("return document.querySelector('main').innerText")
    it.call("POST", f"{COMMANDS}/{call}:cancel")
    it.dialog_says("The device may have executed the call")
    it.submit("Cancel")
    browser.says("the device may have executed it")
    labels = "return [...document.querySelectorAll('.commands .label')].map((it) => it.textContent)"
    same(browser.script(labels), ["unknown", "canceled", "waiting"])


def an_audit_reader_gets_only_the_log(it):
    browser = it.browser
    switch_to(it, "compliance", "AUDIT_READER")
    browser.heading("Audit log")
    same([link.text for link in browser.visible("nav a")], ["Audit log"])
    browser.says("subtopic=defrost")
    assert "get twin" not in browser.text()
    assert not browser.visible("main tbody a")
    browser.named("input", "Include message reads", browser.hit)
    browser.write("Resource", "freezer ")
    browser.press("Search")
    browser.says("get twin")
    assert not any(banner.text for banner in browser.visible(".away"))


def scenes(stage):
    node = Node(stage, settings={"ROOKERY_CLUSTER__LEASE_MS": "10000"}).up()
    with Browser(f"https://localhost:{node.ports['api']}") as browser:
        console = Console(stage, node, browser)
        browser.sign_in(TOKEN)
        support_gets_only_its_commands(console)
        an_audit_reader_gets_only_the_log(console)


if __name__ == "__main__":
    with case_stage() as case:
        globals()[sys.argv[1]](case)
