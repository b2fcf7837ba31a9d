"""Alarms in the console, at the width of a desktop and of a phone. axe-core checks each view in both themes."""

import base64
import json

from plant import REGISTRY
from stage import same, until

from cases.alarms import ACKNOWLEDGED, OFF, ON, RAISED, Site, rule
from cases.editor import CONSOLE, MARKUP, check_appearance, choose, signed_in

AXE = """axe.run().then(({ violations }) => arguments[0](violations.map(({ id, nodes }) => [id, nodes[0].html])))"""
DENY_CHANGES = """
const real = fetch;
const denied = async () => Response.json({ code: 7, message: 'denied' }, { status: 403 });
window.fetch = (url, options) => (options?.method === 'POST' ? denied() : real(url, options));"""
HALL = {"labels": {"hall": "device.labels.hall"}}


def check(browser, name):
    if not browser.script("return Boolean(window.axe)"):
        browser.script((CONSOLE / "node_modules/axe-core/axe.min.js").read_text(encoding="utf-8"))
    for theme in "dark", "light":
        browser.script("document.documentElement.dataset.theme = arguments[0]", theme)
        browser.script("document.querySelector('main').getAnimations().forEach((it) => it.finish())")
        same((name, theme, browser.driver.execute_async_script(AXE)), (name, theme, []))
    # axe-core has checked the names. Asking the browser for each one takes minutes for a long list.
    check_appearance(browser, name, checks_names=False)


def invalid_inputs(browser):
    return [it.accessible_name for it in browser.visible("[aria-invalid]")]


def press_in_row(browser, device, text):
    path = f"//tr[.//a[text()='{device}']]//button[text()='{text}']"
    browser.wait(lambda: [browser.hit(it) for it in browser.driver.find_elements("xpath", path)[:1]], text)


def until_rows(browser, count):
    browser.wait(lambda: len(browser.visible("tbody tr")) == count, f"{count} rows")


def is_in_view(browser, element):
    code = "const { top, bottom } = arguments[0].getBoundingClientRect(); return top >= 0 && bottom <= innerHeight"
    return browser.script(code, element)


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
    press_in_row(browser, "pump-2", "Acknowledge")
    browser.says("acknowledged by")
    same(site.states("hot"), {"d1": RAISED, "d2": ACKNOWLEDGED})
    choose(browser, "Status", "all")
    until_rows(browser, 3)
    check(browser, "alarms-list")

    # The dialog cleared an alarm that was raised while it was open.
    press_in_row(browser, "pump-2", "Clear")
    browser.says("Clear hot of pump-2?")
    site.evaluate("d2", "hot", OFF, ON)
    browser.press("Clear")
    browser.says("The alarm has changed")
    check(browser, "alarms-clear")
    same(site.states("hot"), {"d1": RAISED, "d2": RAISED})
    browser.press("Cancel")
    press_in_row(browser, "pump-2", "Clear")
    browser.press("Clear")
    browser.says("1 active alarm")
    same(site.states("hot"), {"d1": RAISED})

    browser.press("New alarm rule")
    browser.heading("New alarm rule")
    assert is_in_view(browser, browser.named("textarea", "Raise when"))
    browser.write("Condition (when)", "json.litres > 5")
    browser.says("This looks like a threshold")
    browser.write("Condition (when)", "is_json")
    assert "threshold." not in browser.text()
    browser.press("Add label")
    entries = {
        "Name": "leak",
        "Topic filters": "$devices/+/events/flow",
        "Raise when": "json.litres > 5",
        "Delay (for)": "2 minutes",
        "Key": "'pipe'",
        "Label": "hall",
        "Expression": "device.labels.hall",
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
    browser.says("hall=north\nat 120 s\ncleared pipe")
    check(browser, "alarms-editor")
    browser.write("Sequence", "0 {}")
    assert "at 120 s" not in browser.text()
    browser.press("Create")
    browser.heading("leak")
    browser.press("Edit")
    browser.press("Save")
    browser.heading("leak")
    saved = site.node.json("output", "get", "leak")["alarm"]
    same(saved, {"raise": "json.litres > 5", "for": "2m", "severity": "info", "key": "'pipe'"} | HALL)

    # The empty key is a setting, which the editor must keep.
    site.set_rules(any=rule("any/+", {"key": ""}))
    browser.open(f"outputs/{REGISTRY}/any?edit=1")
    browser.press("Save")
    browser.heading("any")
    same(site.node.json("output", "get", "any")["alarm"]["key"], "")
    site.send("d1", "any/1", ON)
    site.until_states("any", d1=RAISED)
    browser.driver.refresh()
    browser.press("Delete")
    browser.says("Active alarms: 1. All alarms of the rule will be cleared")
    browser.press("Discard and delete")
    browser.heading("Outputs")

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
    browser.says("hot · paused")
    check(browser, "alarms-device")
    browser.open("devices/d3")
    browser.press("Mute this device")
    browser.write("Comment", MARKUP)
    browser.press("Mute")
    browser.says("Muted by")
    check(browser, "alarms-device-muted")
    browser.press("Unmute")
    browser.says("No alarms")
    browser.open("")
    browser.says("These rules may miss alarms")

    browser.script("sessionStorage.setItem('rookery.token', arguments[0])", site.node.token("--role", "support"))
    browser.open("alarms")
    browser.driver.refresh()
    browser.says("celsius: 83")
    same([it.text for it in browser.visible("td button")], ["Acknowledge", "Mute"])

    browser.script("sessionStorage.setItem('rookery.token', arguments[0])", site.node.token("--role", "viewer"))
    browser.open("alarms")
    browser.driver.refresh()
    browser.says("1 active alarm")
    same([it for it in ("celsius", "New alarm rule") if it in browser.text()], [])
    same(browser.visible("td button, td input"), [])


def on_a_phone_in_russian(stage):
    site = alarmed_site(stage)
    browser = signed_in(site, language="ru", width=360)
    browser.open("devices/d1")
    browser.press("Подтвердить")
    browser.says("подтверждена:")
    check(browser, "alarms-device-phone")
    pages = {
        "list": ("alarms?state=all", "ожидает"),
        "overview": ("", "2 активные тревоги"),
        "editor": (f"outputs/{REGISTRY}/hot?edit=1", "Условие тревоги"),
    }
    for name, (place, text) in pages.items():
        browser.open(place)
        browser.says(text)
        check(browser, f"alarms-{name}-phone")


def hundreds_of_alarms(stage):
    """Clearing 150 alarms took 300 clicks, and the first page had no critical alarm."""
    site = Site(stage)
    shops = [{"id": f"f{n}", "name": f"freezer-{n}", "labels": {"hall": f"shop-{n % 5}"}} for n in range(150)]
    site.registry["devices"] += shops
    both = {"topics": ["$devices/+/state"], "fields": {"celsius": "json.celsius"}}
    site.set_rules(door=rule("", HALL, **both), warm=rule("", HALL | {"severity": "critical"}, **both))
    state = base64.b64encode(json.dumps(ON | {"celsius": -2.5}).encode()).decode()
    for shop in shops:
        message = {"topic": f"$devices/{shop['id']}/state", "data": state}
        same(site.node.rest("POST", f"/iot-devices/v1/devices/{shop['id']}/publish", message)[0], 200)
    until(lambda: site.page()["active"] == 300, "all alarms are raised")

    def count(**query):
        return len(site.page(pageSize=1000, **query)["alarms"])

    browser = signed_in(site)
    browser.open("alarms")
    browser.says("300 active alarms · 150 critical · 150 warnings")
    same({it.text for it in browser.visible("td.plain .label.bad, td.plain .label.warn")}, {"critical"})

    # A selection must not outlast the search that showed it.
    browser.named("input", "Select this page", browser.hit)
    browser.says("100 selected")
    browser.write("Device, key or label", "shop-3")
    until_rows(browser, 60)
    assert "selected" not in browser.text()
    browser.named("input", "Select this page", browser.hit)
    browser.says("60 selected")
    check(browser, "alarms-selected")
    browser.click(".selection .actions button", 1)
    browser.says("Mute 30 devices")
    choose(browser, "Duration", "'7200'")
    browser.write("Comment", "power cut")
    check(browser, "alarms-mute")
    browser.press("Mute")
    browser.says("240 active alarms · 120 critical · 120 warnings · 60 muted")
    browser.press("60 muted")
    browser.says("Muted devices")
    check(browser, "alarms-muted")
    browser.press("Unmute all 60")
    until(lambda: site.page()["active"] == 300, "the alarms return")

    browser.open("alarms")
    browser.press("Select all pages")
    browser.says("300 selected, also on other pages")
    browser.click(".selection .actions button", 0)
    browser.says("Acknowledged 300 alarms")
    same(count(state=ACKNOWLEDGED), 300)
    browser.wait(lambda: browser.script("return document.querySelector('option[value=door]')"), "list of rules")
    choose(browser, "Rule", "door")
    browser.says("150 active alarms")
    browser.press("Select all pages")
    browser.says("150 selected")
    browser.click(".selection .actions button", 1)
    browser.says("Clear 150 alarms?")
    browser.press("Clear")
    browser.says("Cleared 150 alarms")
    same((count(name="door"), count(name="warm")), (0, 150))

    # The error of a button far down the page appeared above the table, out of view.
    site.node.run("alarm", "mute", "--where", "true", "--for", "1s")
    until(lambda: count(state=RAISED) == 150, "the alarms are raised again")
    browser.open("alarms?severity=critical")
    until_rows(browser, 100)
    browser.script(DENY_CHANGES)
    press_in_row(browser, browser.visible("td.main a")[80].text, "Acknowledge")
    assert is_in_view(browser, browser.wait(lambda: browser.visible(".failure"), "error")[0])

    phone = signed_in(site, language="ru", width=360)
    phone.open("alarms?search=freezer-14")
    phone.named("input", "Выбрать эту страницу", phone.hit)
    phone.says("Выбрано:")
    check(phone, "alarms-selected-phone")
    phone.click(".selection .actions button", 1)
    phone.says("Заглушённые тревоги")
    check(phone, "alarms-mute-phone")
    phone.press("Заглушить")
    phone.press("Показать заглушённые устройства")
    phone.says("Заглушено до")
    check(phone, "alarms-muted-phone")
