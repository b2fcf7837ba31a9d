"""Rolls rollouts back in the console. Called as `tour.py` is."""

import sys

from browser import Browser
from city import text_of, visit
from nodes import TOKEN, Node
from stage import case_stage, same, until
from tour import AXE, violations
from truth import Console

PATH = "registries/plant/rollouts"
DEVICES = [f"pump-{number}" for number in range(6)]
BAD = {"version": "2.1", "url": "https://files.example.com/2.1.bin"}
HOLD = "ROOKERY_CLUSTER__HOLD_FORMAT"
WORDS = {
    "en": ("Roll back", "Send other values", "Merge patch", "Count devices", "Back"),
    "ru": ("Откатить", "Отправить другие значения", "Изменения (merge patch)", "Подсчитать устройства", "Назад"),
}


def configs(it):
    return [it.call("GET", f"devices/{name}/twin")["config"] for name in DEVICES]


def start(it, name, where, changed, **keys):
    """Starts a rollout that stays open after it has changed this many devices."""
    spec = {"where": where, "config": BAD, "immediate": True, "keepOpen": True} | keys
    it.call("POST", PATH, {"name": name, "spec": spec})
    until(lambda: it.call("GET", f"{PATH}/{name}")["counts"]["succeeded"] == changed, f"{name} has run")


def open_console(stage, node, browser, inspect):
    it = Console(stage, node, browser, lambda name: inspect(browser, name))
    it.registry("plant", *({"id": name, "name": name} for name in DEVICES))
    for name in DEVICES[:5]:
        node.run("twin", "set", name, '{"version": 2.00, "url": "<b>old</b>"}')
    browser.driver.get(browser.url)
    browser.script("sessionStorage.setItem('rookery.token', arguments[0])", TOKEN)
    browser.driver.refresh()
    browser.arrived()
    return it


def previous_values(stage, inspect=lambda _browser, _name: None, language="en", width=1280):
    """The original kept running beside its rollback, and its continuation kept the bad values."""
    node, (roll_back, other_values, patch, count, back) = Node(stage, language).up(), WORDS[language]
    with Browser(f"https://localhost:{node.ports['api']}", language, width) as browser:
        it = open_console(stage, node, browser, inspect)
        start(it, "fw", 'device.id < "pump-3"', 3)
        start(it, "fw-rest", 'rollout("fw") == "" && device.id >= "pump-3"', 3)
        start(it, "notify", 'rollout("fw") == "failed"', 0, config={"notice": 1})
        node.run("twin", "set", "pump-0", '{"version": "2.2"}')
        node.run("twin", "set", "pump-1", '{"version": "2.2", "url": "new"}')
        node.run("device", "disable", "pump-2")

        visit(browser, "rollouts/plant/fw")
        it.inspect("rollout")
        browser.press(roll_back)
        it.dialog_says("fw, fw-rest", '{"url":"<b>old</b>","version":2.00}', '{"url":null,"version":null}', "notify")
        if language == "en":
            it.dialog_says("4 devices will be rolled back", "1 device keeps some", "1 device is skipped", "with null")
        it.inspect("preview")
        it.submit(other_values)
        browser.write(patch, '{"version": "1.0"}')
        it.inspect("other values")
        it.submit(count)
        it.dialog_says('{"version":"1.0"}')
        it.submit(back)
        browser.named("dialog textarea", patch)
        it.submit(back)
        it.dialog_says('{"url":null,"version":null}')
        same(it.call("GET", f"{PATH}/fw")["state"], "running")

        # The request is that of the preview on screen, not of the values that were typed.
        it.submit(roll_back)
        browser.heading("fw-rollback")
        until(lambda: it.call("GET", f"{PATH}/fw-rollback")["state"] == "done", "the rollback is done")
        old = {"url": "<b>old</b>", "version": 2}
        same(configs(it), [BAD | {"version": "2.2"}, {"url": "new", "version": "2.2"}, old, old, old, {}])
        browser.says("done with errors" if language == "en" else "с ошибками")
        it.inspect("rollback")
        browser.press("fw-rest")
        browser.heading("fw-rest")
        browser.named("main a", "fw-rollback")
        same(browser.visible("main .button"), [])
        it.inspect("rolled back")
        visit(browser, "rollouts")
        browser.says("Previous values" if language == "en" else "Прежние значения")
        assert "{}" not in text_of(browser, "main")
        it.inspect("list")
        same(browser.complaints(), [])


def missing_values(stage, inspect=lambda _browser, _name: None):
    """The console asks for the old values in format 11, and for a rollout that ran in that format."""
    node = Node(stage, "held", settings={HOLD: "11"}).up()
    with Browser(f"https://localhost:{node.ports['api']}") as browser:
        it = open_console(stage, node, browser, inspect)
        start(it, "first", 'device.id < "pump-3"', 3)
        start(it, "second", 'device.id >= "pump-3"', 3)
        visit(browser, "rollouts/plant/first")
        browser.press("Roll back")
        it.dialog_says("Starting cancels the original")
        browser.write("Merge patch", '{"version": "1"}')
        it.submit("Count devices")
        it.submit("Start rollout")
        browser.heading("first-rollback")
        same(it.call("GET", f"{PATH}/first")["state"], "canceled")

        del node.environment[HOLD]
        node.stop()
        node.up()
        until(lambda: it.call("GET", "caller")["dataFormat"] >= 12, "the format is switched")
        visit(browser, "rollouts/plant/second")
        browser.press("Roll back")
        it.dialog_says("The previous values were not kept")
        browser.write("Merge patch", "{}")
        it.submit("Count devices")
        it.dialog_says("must not be empty")
        it.inspect("missing values")
        browser.write("Merge patch", '{"version": "1"}')
        it.submit("Count devices")
        it.dialog_says("3 devices will be rolled back")
        it.submit("Roll back")
        browser.heading("second-rollback")
        until(lambda: configs(it) == [BAD | {"version": "1"}] * 6, "all devices have the old version")


def accessibility(stage):
    """axe-core finds nothing, and nothing is wider than the screen, also in Russian on a phone."""
    found = []

    def inspect(browser, name):
        if not browser.script("return Boolean(window.axe)"):
            browser.script(AXE.read_text(encoding="utf-8"))
        found.extend(violations(browser, name))
        scrolls = "return [...document.querySelectorAll('html, dialog')].some((it) => it.scrollWidth > it.clientWidth)"
        assert not browser.script(scrolls), name

    previous_values(stage, inspect)
    previous_values(stage, inspect, "ru", 390)
    missing_values(stage, inspect)
    assert not found, "\n".join(map(str, found))


if __name__ == "__main__":
    with case_stage() as case:
        globals()[sys.argv[1]](case)
