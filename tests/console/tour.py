"""Visits every page. Called with the name of a case, and with the `program` as JSON on standard input."""

import re
import sys
import urllib.parse
from pathlib import Path

from city import City, refreshed, text_of, visit
from raw_client import RawClient
from stage import case_stage, same, until

HERE = Path(__file__).parent
AXE = HERE / "node_modules/axe-core/axe.min.js"
SILENT = "The server is not responding"
STATUS = re.compile(r"/rookery/v1/(cluster|nodes/\w+)(\?|$)")
GOOD_NEWS = ["is healthy", "can tolerate", "Online ·", "has been online", "are online"]

# Each generated ID with its row and the heading: a device's own page names the device once, above its log.
ROWS_WITH_IDS = """
const [main, found] = [document.querySelector('main'), []];
const walker = document.createTreeWalker(main, NodeFilter.SHOW_TEXT);
while (walker.nextNode()) {
  const row = walker.currentNode.parentElement.closest('summary, tr, li') ?? main;
  const context = `${main.querySelector('h1').textContent} ${row.textContent}`;
  for (const id of walker.currentNode.data.match(/\\b[a-z0-9]{20}\\b/g) ?? []) found.push([id, context]);
}
return found;"""

# How many topics a page must list before its names are checked.
ROWS = {"messages": (".leaf", 1000), "topics": (".tree summary", 50), "outputs/city/sensors": (".letters li", 1)}


def count(browser, selector):
    return browser.script("return document.querySelectorAll(arguments[0]).length", selector)


def is_scan(url):
    parts = urllib.parse.urlsplit(url)
    query = set(urllib.parse.parse_qs(parts.query))
    if parts.path.endswith("/sessions"):
        return bool(query & {"address", "clientIdPrefix", "clientIdContains"})
    is_first_page = "skipTotal" in query and query <= {"skipTotal", "pageSize", "registryId"}
    return parts.path == "/rookery/v1/devices" and "ids" not in query and not is_first_page


def settle(browser):
    browser.wait(lambda: browser.script("return requests.every((it) => it.ended)"), "end of the requests")
    browser.wait(lambda: "Searching" not in text_of(browser, "main"), "end of the search")


def all_pages(city, browser):
    places = city.pages(browser)
    # A new page must be added to the menu or to `City.pages`.
    table = (HERE.parents[1] / "src/console/app.js").read_text().split("const PAGES = {")[1].split("\n};")[0]
    same({"", *re.findall(r"^  (\w+)[,:]", table, re.MULTILINE)}, {re.split("[/?]", it)[0] for it in places})
    return places


def check_page(city, browser, place, rows=ROWS):
    visit(browser, "nothing")
    browser.script("requests.length = 0")
    visit(browser, place)
    if place == "messages":
        browser.named("input", "Tree", browser.hit)
    if place == "outputs/city/sensors":
        browser.press("Show")
    selector, least = rows.get(place, ("main h1", 1))
    browser.wait(lambda: count(browser, selector) >= least, f"{least} rows on {place}")
    names = {device_id: name for name, device_id in city.ids.items()}
    browser.wait(lambda: all(names.get(it, "") in row for it, row in browser.script(ROWS_WITH_IDS)), "names")
    settle(browser)
    loaded = browser.script("const loaded = requests.length; refreshNow(); return loaded")
    settle(browser)
    requests = browser.script("return requests")
    same([it for it in requests if it["status"] != 200], [])
    same([it for it in requests[loaded:] if is_scan(it["url"])], [])
    same((place, text_of(browser, ".away"), text_of(browser, ".failure"), browser.complaints()), (place, "", "", []))
    assert len(browser.visible("main .primary")) <= 1, place


def check_frozen(city, browser):
    with city.node.paused():
        browser.wait(lambda: browser.script("passSeconds(15)") or SILENT in text_of(browser, ".away"), "banner")
        same([it for it in GOOD_NEWS if it in text_of(browser, "main")], [])
    refreshed(browser, lambda: not text_of(browser, ".away"), "end of the banner")


def each_page_once(stage):
    """Every page loads and refreshes without a failed request or an error in the browser."""
    city = City(stage, 2)
    with city.console() as browser:
        for place in all_pages(city, browser):
            check_page(city, browser, place, rows={})
            # An open tab made every node hash its whole catalog every few seconds.
            statuses = [it["url"] for it in browser.script("return requests") if STATUS.match(it["url"])]
            same([it for it in statuses if "stateHashMaxAgeS=60" not in it], [])
            assert statuses or place not in ("", "cluster"), place

    def hashed_index(**query):
        return city.get("cluster", **query)["nodes"][0]["stateHash"]["index"]

    before = hashed_index()
    city.node.run("registry", "create", "annex")
    same(hashed_index(stateHashMaxAgeS=3600), before)
    until(lambda: hashed_index() > before, "a current hash")


def large_fleet(stage):
    """Lists showed bare IDs from 44 devices on, a tree lost topics beyond 500, and a frozen node looked healthy."""
    city = City(stage, 3000)
    city.hub.publish("$me/device/events/poll", [f'{{"sensor": "meter-{at}"}}' for at in range(0, 3000, 3)])
    until(lambda: city.get("devices", where="has(state.sensor)", pageSize=1)["total"] == 1001, "the meters' states")
    with city.console() as browser:
        for place in all_pages(city, browser):
            check_page(city, browser, place)
            check_frozen(city, browser)

        home = RawClient.connected(city.node, "home")
        assert all(home.publish_all([(f"room/{at}", "21") for at in range(1000)], window=50, retain=True))
        visit(browser, "messages?space=home")
        browser.named("input", "Tree", browser.hit)
        browser.wait(lambda: count(browser, ".leaf") == 1000, "1000 retained topics")
        assert "skipped" not in text_of(browser, "main .bar")

        # Once in real time.
        visit(browser, f"devices/{city.ids['hub']}")
        with city.node.paused():
            browser.says(SILENT)
            assert "Online" not in text_of(browser, ".status")
            browser.press("Cluster")
            browser.heading("Waiting for the server")
        browser.heading("Cluster")


def violations(browser, what):
    """What axe-core finds on the screen, in both themes."""
    run = """axe.run().then(({ violations }) => arguments[0](
        violations.map(({ id, nodes }) => [id, nodes[0].html, nodes[0].failureSummary])))"""
    for theme in ("light", "dark"):
        browser.script("document.documentElement.dataset.theme = arguments[0]", theme)
        # A page that has just loaded fades in.
        browser.script("document.querySelector('main').getAnimations().forEach((it) => it.finish())")
        yield from ((what, theme, *it) for it in browser.driver.execute_async_script(run))


def accessibility(stage):
    """axe-core finds nothing on any page, in either theme."""
    city, found = City(stage, 5), []
    city.node.run("registry", "create", "city", "--folder-id", "staging")
    with city.console() as browser:
        browser.script(AXE.read_text(encoding="utf-8"))
        for place in city.pages(browser):
            visit(browser, place)
            found.extend(violations(browser, place))
        visit(browser, "")
        with city.node.paused():
            browser.says(SILENT)
            found.extend(violations(browser, "the banner"))
    assert not found, "\n".join(map(str, found))


if __name__ == "__main__":
    with case_stage() as case:
        globals()[sys.argv[1]](case)
