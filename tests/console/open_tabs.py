"""A console that stays open, and the ways from one page to the next. Called as `tour.py` is."""

import itertools
import sys

from city import City, refreshed, text_of, visit
from raw_client import RawClient
from selenium.webdriver import ActionChains
from selenium.webdriver.common.keys import Keys
from stage import case_stage, same

SEARCH = "Search by name, ID, client ID or address"


def shows(browser, text, selector="main"):
    refreshed(browser, lambda: text in text_of(browser, selector), f"{text!r} in {selector}")


def other_team(city):
    """A token whose only role is in another folder, which has one device."""
    registry = city.call("POST", "/iot-devices/v1/registries", {"folderId": "farm", "name": "farm"})["response"]
    device = city.call("POST", "/iot-devices/v1/devices", {"registryId": registry["id"], "name": "hub-2"})["response"]
    grants = [{"folderId": "farm", "role": "VIEWER"}]
    return city.call("POST", "/rookery/v1/tokens", {"name": "farmer", "grants": grants})["secret"], device["id"]


def lookups(city, token, foreign):
    """The API's lookups by ID and address, and its counts, respect folders."""

    def names(**query):
        return [it["name"] for it in city.get("devices", **query)["devices"]]

    ids = [city.ids["pump"], foreign, city.ids["hub"], city.ids["hub"], "unknown", "city"]
    same(names(ids=ids), ["hub", "hub-2", "pump"])
    same(names(ids=ids, token=token), ["hub-2"])
    same(names(ids=ids, search="hub", presence="OFFLINE"), ["hub-2"])
    same(names(ids=ids, pageToken=city.get("devices", ids=ids, pageSize=2)["nextPageToken"]), ["pump"])
    same(city.get("deviceCounts", token), {"total": 1, "online": 0, "silent": 0, "applications": 0})
    same([city.get("deviceCounts", registryId="city")[it] for it in ("total", "online")], [len(city.ids), 1])
    same(city.node.rest("GET", "/rookery/v1/deviceCounts?registryId=city", token=token)[0], 404)
    for order in ("ORDER_UNSPECIFIED", "BYTES_SENT"):
        for address, count in (("127.0.0.1", 2), ("::ffff:127.0.0.1", 2), ("127.0.0.10", 0)):
            same(len(city.get("sessions", address=address, order=order)["sessions"]), count)
    same(city.get("sessions", token, address="127.0.0.1")["sessions"], [])
    for query in ("address=127.0.0", "address=127.0.0.1&offline=true"):
        same(city.node.rest("GET", f"/rookery/v1/sessions?{query}")[0], 400)
    [rejected] = city.get("refusedClients")["clients"]
    same([rejected[it] for it in ("entityName", "entityType", "deviceName")], ["pump", "device", ""])
    assert "| pump |\n" in city.node.run("refused")


def changes_by_others(city, browser):
    """A device's details were drawn once, and a deleted device kept its page."""
    device = city.ids["meter-0"]
    visit(browser, f"devices/{device}")
    browser.script("getSelection().selectAllChildren(document.querySelector('.facts .id code'))")
    city.call("PATCH", f"/iot-devices/v1/devices/{device}", {"updateMask": "labels", "labels": {"site": "riga"}})
    shows(browser, "site=riga")
    same(browser.script("return String(getSelection())"), device)
    browser.write("Topic", "half/typ")
    top = browser.script("return scrollY")
    city.call("PATCH", f"/iot-devices/v1/devices/{device}", {"updateMask": "name", "name": "renamed"})
    shows(browser, "renamed", "main h1")
    same(browser.script("return [document.activeElement.value, scrollY]"), ["half/typ", top])
    city.call("DELETE", f"/iot-devices/v1/devices/{device}")
    shows(browser, "This device has been deleted")
    same(browser.visible("main button"), [])

    visit(browser, "devices")
    browser.named("input", "Select meter-1", browser.hit)
    city.call("POST", f"/rookery/v1/devices/{city.ids['meter-1']}:disable")
    shows(browser, "disabled", "tr:has(:checked)")
    visit(browser, "registries/city")
    city.call("PATCH", "/rookery/v1/spaces/city/settings", {"silentAfter": "17h"})
    shows(browser, "17h")


def failures(city, browser):
    """A proxy's page counted as a response from Rookery, and the errors of a refresh were swallowed."""
    visit(browser, f"devices/{city.ids['hub']}")
    for status in (200, 401, 404, 502):
        browser.script(f"window.intercept = () => new Response('<h1>Proxy</h1>', {{ status: {status} }}); refreshNow()")
        browser.wait(lambda: browser.script("passSeconds(15)") or "not responding" in text_of(browser, ".away"), status)
        assert "status is unknown" in text_of(browser, ".status") and not browser.visible("dialog")
        browser.script("window.intercept = undefined")
        shows(browser, "Online", ".status")
    error = "Response.json({ code: 13, message: 'the disk failed' }, { status: 500 })"
    browser.script(f"window.intercept = (url) => url.includes('/twin') ? {error} : undefined")
    shows(browser, "could not be refreshed: the disk failed", ".away")
    browser.script("window.intercept = undefined")
    refreshed(browser, lambda: not text_of(browser, ".away"), "end of the banner")

    asleep = """
        const [real, banners] = [Date.now, []];
        Object.defineProperty(document, 'hidden', { value: true, configurable: true });
        passSeconds(600);
        delete document.hidden;
        passSeconds(10);
        banners.push(document.querySelector('.away').innerText);
        Date.now = () => real() + 3600000;
        passSeconds(10);
        Date.now = real;
        return [...banners, document.querySelector('.away').innerText];"""
    same(browser.script(asleep), ["", ""])


def selection_warnings(browser):
    """A config for selected devices said "Done", and a rollout then overwrote it."""
    visit(browser, "devices?where=device.name.endsWith(%22mp%22)")
    browser.named("input", "Select this page", browser.hit)
    browser.press("Send a command")
    browser.click("dialog [type=submit]")
    browser.says("cannot receive commands.\n1 device: lamp")
    assert "bulk change" not in text_of(browser, "dialog")
    browser.press("Done")
    browser.press("Edit config")
    browser.write("Merge patch", '{"firmware": "2.2"}')
    browser.click("dialog [type=submit]")
    # The newer change wins. The rollout counts these devices as skipped only once they connect.
    browser.named("button", "Done")
    assert "overwrite" not in text_of(browser, "dialog")
    browser.press("Done")


def links(city, browser):
    visit(browser, f"devices/{city.ids['lamp']}")
    browser.says("needs no credentials")
    same(browser.visible("main .primary"), [])
    for name in ("hub", "lamp", "sensors"):
        browser.press(name)
        browser.heading(name)
    for counted in ("device.labels.floor", "online", "config.interval", "device.type"):
        visit(browser, f"devices?countBy={counted}")
        devices = text_of(browser, ".tally a").split()[-1]
        browser.click(".tally a")
        browser.wait(lambda: not browser.visible(".tally"), "list")
        same((counted, text_of(browser, "main .bar [role=status]")), (counted, f"{devices} devices"))
    visit(browser, "routes?space=city&topic=$devices/hub/events/poll")
    browser.says("Recipients: 3")
    browser.press("Shared subscription workers")
    browser.heading("workers")
    RawClient.connected(city.node, "home").publish_all([("odd/temp", "1"), ("odd/temp ", "2")], retain=True)
    visit(browser, "topics?space=home")
    browser.click(".leaf", 1)
    browser.press("Delete")
    browser.says("The message on odd/temp␣ will")

    visit(browser, "devices")
    link = browser.named("a", "meter-70")
    top = browser.script("arguments[0].scrollIntoView({ block: 'center' }); return scrollY", link)
    browser.press("meter-70")
    browser.heading("meter-70")
    browser.driver.back()
    browser.heading("Devices")
    same(browser.script("return [scrollY > 0 && scrollY, document.activeElement.innerText]"), [top, "meter-70"])


def search(browser, text):
    """Returns the titles of the results."""
    browser.write(SEARCH, text + Keys.ENTER)
    browser.heading(f"Results for “{text}”")
    browser.says("Loaded")
    same(text_of(browser, ".failure"), "")
    return sorted(it.text for it in browser.visible("main .rows a"))


def searches(city, browser):
    same(search(browser, city.ids["lamp"]), ["lamp"])
    browser.script("requests.length = 0")
    same(search(browser, "hub-"), ["hub-2"])
    same(search(browser, "DEM-7"), ["hub", "modem-77"])
    assert {"city", "hub", "pump"} <= set(search(browser, "127.0.0.1:50312"))
    same(search(browser, '"><b>?&=' + "x" * 60), [])
    scans = ("/rookery/v1/resources", "/rookery/v1/devices", "/rookery/v1/sessions", "/rookery/v1/refusedClients")
    requests = [it for it in browser.script("return requests") if it["url"].startswith(scans)]
    assert all(one["ended"] <= following["began"] for one, following in itertools.pairwise(requests)), requests
    visit(browser, "refused?filter=pump")
    browser.press("pump")
    browser.heading("pump")


def tabs(browser, token):
    """A Ctrl-click opened the sign-in form."""
    driver = browser.driver

    def switch_to_new_tab(open_tab):
        known = set(driver.window_handles)
        open_tab()
        [handle] = browser.wait(lambda: set(driver.window_handles) - known, "new tab")
        driver.switch_to.window(handle)

    admin = driver.current_window_handle
    # A tab that no link has opened inherits nothing.
    driver.switch_to.new_window("tab")
    farmer = driver.current_window_handle
    browser.sign_in(token)
    same(search(browser, "hub"), ["hub-2"])
    same(search(browser, "127.0.0.1"), [])
    link = browser.named("a", "Devices")
    switch_to_new_tab(ActionChains(driver).key_down(Keys.CONTROL).click(link).key_up(Keys.CONTROL).perform)
    browser.heading("Devices")
    assert "farmer" in text_of(browser, ".who")
    assert token not in browser.script("return JSON.stringify(localStorage) + document.cookie + location.href")
    browser.press("Sign out")
    driver.switch_to.window(farmer)
    browser.heading("Sign in to Rookery")

    # The other token's tab stays signed in. A tab that has lost its token does not take even an offered one.
    driver.switch_to.window(admin)
    visit(browser, "usage")
    browser.script("document.querySelector('#nav [aria-current]').dispatchEvent(new MouseEvent('contextmenu'))")
    driver.switch_to.window(farmer)
    driver.get(f"{browser.url}/#/usage")
    driver.refresh()
    browser.heading("Sign in to Rookery")
    same(browser.script("return sessionStorage.getItem('rookery.token')"), None)
    # The offer was valid: a new tab, as the context menu opens it, takes the token.
    switch_to_new_tab(lambda: browser.script("open(location.href, '_blank', 'noopener')"))
    browser.heading("Usage")


def stays_current(stage):
    city = City(stage, 110)
    lookups(city, *other_team(city))
    with city.console() as browser:
        changes_by_others(city, browser)
        selection_warnings(browser)
        failures(city, browser)


def no_dead_ends(stage):
    city = City(stage, 110)
    token, _ = other_team(city)
    with city.console() as browser:
        links(city, browser)
        searches(city, browser)
        tabs(browser, token)


if __name__ == "__main__":
    with case_stage() as case:
        globals()[sys.argv[1]](case)
