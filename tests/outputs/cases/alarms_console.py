"""Alarms in the console, at the width of a desktop and of a phone. axe-core checks each view in both themes."""

from plant import REGISTRY
from stage import same

from cases.alarms import ACKNOWLEDGED, ON, RAISED, Site, rule
from cases.editor import CONSOLE, MARKUP, check_appearance, choose, signed_in

AXE = """axe.run().then(({ violations }) => arguments[0](violations.map(({ id, nodes }) => [id, nodes[0].html])))"""


def check(browser, name):
    if not browser.script("return Boolean(window.axe)"):
        browser.script((CONSOLE / "node_modules/axe-core/axe.min.js").read_text(encoding="utf-8"))
    for theme in "dark", "light":
        browser.script("document.documentElement.dataset.theme = arguments[0]", theme)
        browser.script("document.querySelector('main').getAnimations().forEach((it) => it.finish())")
        same((name, theme, browser.driver.execute_async_script(AXE)), (name, theme, []))
    check_appearance(browser, name)


def invalid_inputs(browser):
    return [it.accessible_name for it in browser.visible("[aria-invalid]")]


def alarmed_site(stage):
    site = Site(stage)
    fields = {"celsius": "json.celsius", "note": "json.note"}
    site.set_rules(hot=rule("hot", {"severity": "critical"}, fields=fields), door=rule("door", {"for": "1h"}))
    site.evaluate("d1", "hot", ON | {"celsius": 83, "note": MARKUP})
    site.evaluate("d2", "hot", ON | {"celsius": 91.5, "note": 89490200001234567891})
    site.evaluate("d1", "door", ON)
    return site


def on_a_desktop(stage):
    site = alarmed_site(stage)
    browser = signed_in(site)
    browser.open("")
    browser.says("2 active alarms")
    check(browser, "alarms-overview")
    browser.press("2 active alarms")
    browser.says("note: 89490200001234567891")
    browser.press("Acknowledge")
    browser.says("acknowledged by")
    same(site.states("hot"), {"d1": RAISED, "d2": ACKNOWLEDGED})
    browser.named("input", "Active and pending", browser.hit)
    browser.says("door")
    check(browser, "alarms-list")
    browser.press("Clear")
    browser.says("Clear hot of pump-2?")
    check(browser, "alarms-clear")
    browser.press("Clear")
    browser.says("1 active alarm")
    same(site.states("hot"), {"d1": RAISED})

    browser.press("New alarm rule")
    entries = {
        "Name": "leak",
        "Topic filters": "$devices/+/events/flow",
        "Raise when": "json.litres > 5",
        "Delay (for)": "2 minutes",
        "Topic": "$devices/pump-1/events/flow",
        "Sequence": '0 {"litres": 9}\n{"litres": 1}',
    }
    for label, text in entries.items():
        browser.write(label, text)
    choose(browser, "Severity", "info")
    corrections = {"Sequence": '0 {"litres": 9}\n300 {"litres": 1}', "Delay (for)": "2m"}
    for label, text in corrections.items():
        browser.press("Run preview")
        browser.wait(lambda label=label: invalid_inputs(browser) == [label], f"error beside {label}")
        browser.write(label, text)
    browser.press("Run preview")
    browser.says("raised\nat 120 s\ncleared\nat 300 s")
    check(browser, "alarms-editor")
    browser.press("Create")
    browser.heading("leak")
    browser.press("Edit")
    browser.press("Save")
    browser.heading("leak")
    saved = site.node.json("output", "get", "leak")["alarm"]
    same(saved, {"raise": "json.litres > 5", "for": "2m", "severity": "info"})

    browser.open(f"outputs/{REGISTRY}/hot")
    browser.heading("hot")
    browser.press("Pause")
    browser.says("the backlog is replayed")
    check(browser, "alarms-rule")
    browser.press("Preview")
    browser.write("Topic", "$devices/pump-1/events/hot")
    browser.write("Payload", '{"on": true, "celsius": 99}')
    browser.press("Run preview")
    browser.says("celsius: 99")
    check(browser, "alarms-preview")
    browser.open("devices/d1")
    browser.says("celsius: 83")
    check(browser, "alarms-device")

    browser.script("sessionStorage.setItem('rookery.token', arguments[0])", site.node.token("--role", "viewer"))
    browser.open("alarms")
    browser.driver.refresh()
    browser.says("1 active alarm")
    same([it for it in ("Acknowledge", "Clear", "celsius", "New alarm rule") if it in browser.text()], [])


def on_a_phone_in_russian(stage):
    site = alarmed_site(stage)
    browser = signed_in(site, language="ru", width=360)
    browser.open("devices/d1")
    browser.press("Подтвердить")
    browser.says("подтверждена:")
    check(browser, "alarms-device-phone")
    pages = {
        "list": ("alarms?view=all", "ожидает"),
        "overview": ("", "2 активные тревоги"),
        "editor": (f"outputs/{REGISTRY}/hot?edit=1", "Условие тревоги"),
    }
    for name, (place, text) in pages.items():
        browser.open(place)
        browser.says(text)
        check(browser, f"alarms-{name}-phone")
