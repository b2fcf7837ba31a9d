"""Actions, figures and errors match what is on screen. Called as `tour.py` is. The scenes share a node and a browser."""

import csv
import json
import re
import sys
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / it) for it in ("harness/python", "outputs")]

from browser import Browser
from city import refreshed, text_of, visit
from clients import PASSWORD
from nodes import TOKEN, Node, cluster, until_serving, until_whole
from raw_client import RawClient
from receiver import Receiver
from remedies import DEVICES, remedies_work_or_are_not_offered
from selenium.webdriver import ActionChains
from stage import case_stage, same, until
from tour import AXE, violations
from truth import Console

# The names of columns and the values in a file stay in Latin letters, so only these words show English.
ENGLISH = re.compile(r"\b(the|must|is|has|was|and|or|of|got|because|already)\b")


def tick(browser, *names):
    for name in names:
        browser.named("input", f"Select {name}", browser.hit)


def requests_to(browser, part):
    return browser.script("return requests.filter(({ url }) => url.includes(arguments[0])).length", part)


def actions_hit_what_is_on_screen(it):
    """Delete removed devices that the search no longer found, and a stored command had the previous payload."""
    browser = it.browser
    it.registry("few", *({"name": f"f{at}", "labels": {"site": "x"}} for at in range(5)))
    visit(browser, "devices?registryId=few&search=site%3Dx")
    tick(browser, "f0", "f1")
    browser.press("Set a label")
    browser.write("Label", "site")
    browser.write("Value", "keep")
    it.submit("Set a label")
    it.submit("Done")
    browser.wait(lambda: len(browser.visible("tbody tr")) == 3, "three rows")
    browser.named("input", "Select this page", browser.hit)
    browser.press("Delete")
    it.dialog_says("Delete: 3 devices")
    it.submit("Delete")
    it.dialog_says("Done: 3.")
    same(sorted(it.devices("few")), ["f0", "f1"])

    # Somebody else changes a selected device on another page.
    it.registry("paged", *({"name": f"p{at}", "labels": {"site": "x"}} for at in range(102)))
    visit(browser, "devices?registryId=paged&search=site%3Dx")
    tick(browser, "p0", "p1")
    browser.press("Next")
    tick(browser, "p101")
    it.call("PATCH", f"{DEVICES}/{it.devices('paged')['p0']['id']}", {"updateMask": "labels", "labels": {"site": "y"}})
    browser.press("Delete")
    it.dialog_says("Delete: 2 devices", "p1, p101")

    it.registry("valves", {"id": "gate", "name": "gate"})
    visit(browser, "devices/gate")
    browser.press("Call the device")
    browser.write("Payload", "open valve 1")
    it.submit("Call")
    it.dialog_says("the device is offline")
    browser.write("Payload", "open valve 2")
    it.submit("Store as a command for one hour")
    it.closed()
    gate = RawClient.connected(it.node, "gate").subscribe("$me/device/commands/#")
    same(gate.take(1), ["open valve 2"])
    gate.leave()

    # Confirming "Disable" enabled a device that somebody else had disabled meanwhile.
    browser.press("Disable")
    it.call("POST", "devices/gate:disable")
    refreshed(browser, lambda: "is disabled" in text_of(browser, ".status"), "the new status")
    it.submit("Disable")
    it.closed()
    assert it.devices("valves")["gate"]["disabled"]
    browser.arrived()
    browser.press("Call the device")
    it.submit("Call")
    it.dialog_says("Not sent: the device is disabled.")


def an_import_can_be_corrected_and_repeated(it):
    """Deleted rows could not be imported again, and an interrupted import left devices enabled or without passwords."""
    browser = it.browser
    it.registry("stock")
    table = it.stage.file("stock.csv", "Username,disabled\ns1,false\ns2,true\n")
    it.choose_import("stock", table)
    it.dialog_says("2 new devices")
    browser.script("window.intercept = (url) => url.endsWith(':disable') ? Promise.reject(new TypeError()) : undefined")
    it.submit("Create devices")
    it.dialog_says("Unknown: 1.")
    # The reload loses the passwords.
    browser.driver.refresh()
    browser.arrived()
    created = it.call("GET", "devices?registryId=stock")["devices"]
    same({each["id"]: each["disabled"] for each in created}, {"s1": False, "s2": True})
    it.choose_import("stock", table)
    it.dialog_says("0 new devices")
    it.submit("Create devices")
    it.dialog_says("choose “Generate passwords”")
    it.submit("Cancel")
    browser.named("input", "Select this page", browser.hit)
    it.inspect("selection")
    browser.press("Generate passwords")
    it.submit("Generate passwords")
    it.dialog_says("Done: 2.")
    it.inspect("generated passwords")
    it.submit("Download the passwords")
    saved = it.downloaded("passwords.csv")
    passwords = {row["login"]: row["password"] for row in csv.DictReader(saved.open(encoding="utf-8-sig"))}
    same(sorted(passwords), ["s1", "s2"])
    RawClient.connected(it.node, "s1", password=passwords["s1"]).leave()

    for name in passwords:
        it.call("DELETE", f"{DEVICES}/{name}")
    it.choose_import("stock", saved)
    it.dialog_says("Create again", "Deleted rows", "administrator)")
    it.submit("Create devices")
    it.dialog_says("Tick the ones to create again")
    # The deletions may fall into two minutes.
    for at in range(len(browser.visible(".deletions input"))):
        browser.click(".deletions input", at)
        browser.wait(lambda at=at: len(browser.visible(".deletions input[checked]")) > at, "a new preview")
    it.dialog_says("2 new devices")
    it.submit("Create devices")
    it.dialog_says("Done: 2.")
    RawClient.connected(it.node, "s1", password=passwords["s1"]).leave()


def pages_say_nothing_false(it):
    """A failing webhook passed its test, an authenticator looked healthy, and a folder above its quota came last."""
    browser = it.browser
    hook = Receiver(it.stage, lambda _: 400)
    it.registry("hooks", {"id": "probe", "name": "probe"}, outputs=[hook.output(name="hook", topics=["$devices/#"])])
    probe, path = RawClient.connected(it.node, "probe"), "spaces/hooks/outputs/hook"
    probe.publish("$me/device/events", ["1", "2"])
    until(lambda: it.call("GET", path)["status"]["dead"] == 2, "two dead letters")
    visit(browser, "outputs/hooks/hook")
    browser.press("Show")
    browser.wait(lambda: len(browser.visible(".letters > li")) == 2, "two letters")
    probe.publish("$me/device/events", ["3"])
    refreshed(browser, lambda: "3 messages could not" in text_of(browser, "main"), "a third letter")
    browser.press("Delete all")
    it.dialog_says("There are now 3.")
    it.inspect("delete all")
    it.submit("Cancel")

    hook.judge = lambda request: 405 if request.method == "HEAD" else 503
    probe.publish("$me/device/events", ["4"])
    refreshed(browser, lambda: "503" in text_of(browser, "main"), "the output's problem")
    browser.press("Test")
    it.dialog_says("is failing to deliver messages", "reaches the target")
    assert not browser.visible("dialog .dot.good")
    it.inspect("test of a failing output")
    hook.judge = lambda _: 503
    visit(browser, "outputs/hooks/hook")
    browser.press("Test")
    it.dialog_says("fails at the step")

    service = Receiver(it.stage, lambda _: 500)
    sources = [{"name": name, "url": service.url, "registry": "hooks", "username_prefix": name} for name in ("old", "new")]
    it.node.run("apply", "-f", it.stage.file("sources.json", json.dumps({"authenticators": sources})))
    with (client := RawClient(it.node.ports["mqtt"], "old-1", "c")).socket:
        assert client.connack
    visit(browser, "identities")
    refreshed(browser, lambda: "500" in text_of(browser, "section[aria-label=old]"), "the failure")
    assert "No recent failures" in text_of(browser, "section[aria-label=new]")
    it.inspect("failing authenticator")

    it.node.run("broker", "create", "tiny", "--id", "tiny", "--folder-id", "small", "--password", PASSWORD)
    clients = [RawClient.connected(it.node, "tiny", f"c{at}") for at in range(3)]
    it.call("PATCH", "folders/small/quotas", {"quotas": {"connections": 1}})
    with (client := RawClient(it.node.ports["mqtt"], "tiny", "late")).socket:
        assert client.connack
    visit(browser, "usage")
    same(next(each.text for each in browser.visible("main h2") if "Folder" in each.text), "Folder small")
    visit(browser, "")
    refreshed(browser, lambda: "Quota reached or exceeded" in text_of(browser, "main"), "the warning")
    browser.says("a folder's quota on the Usage page")
    assert "nearly full" not in browser.text()
    it.inspect("exceeded quota")
    for client in clients:
        client.leave()

    ids = [it.call("POST", "tokens", {"name": "twin", "role": "VIEWER"})["token"]["id"] for _ in range(2)]
    visit(browser, "access")
    assert all(each in text_of(browser, "tbody") for each in ids)
    it.inspect("tokens")
    browser.click(f"button[data-key='{ids[1]}']")
    it.dialog_says(ids[1])
    it.submit("Cancel")
    browser.press("New token")
    it.dialog_says("Latin letters, digits, _ and -")


def errors_use_the_consoles_words(it):
    """Errors named JSON keys and flags, and the editor dropped a draft without a question."""
    browser = it.browser
    visit(browser, "outputs?edit=1&space=hooks")
    browser.write("Name", "draft")
    browser.write("Topic filters", "$devices/#")
    browser.press("Create")
    browser.wait(lambda: text_of(browser, "[data-field=http-url] .error") == "This field is required.", "the error")
    browser.write("URL", "https://hooks.example.com/path")
    browser.write("Secret URL", "https://hooks.example.com/secret")
    browser.press("Create")
    browser.says("Enter either this URL or a secret URL")
    it.inspect("editor")
    browser.script("window.questions = []; window.confirm = (question) => questions.push(question) > 1")
    browser.press("Usage")
    browser.wait(lambda: browser.script("return questions.length"), "question")
    same(browser.named("input", "Name").get_attribute("value"), "draft")

    # The output of the previous scene has three dead letters.
    visit(browser, "outputs/hooks/hook?edit=1")
    same(browser.named("textarea", "Other settings (JSON)").get_attribute("value"), "")
    browser.write("Other settings (JSON)", '{"queue": {"age": "1s"}}')
    browser.press("Save")
    browser.says("tick “Delete queued messages that exceed the new settings”")
    assert "--discard" not in browser.text()
    assert browser.script("return document.querySelector('form .failure').getBoundingClientRect().top < innerHeight")
    it.inspect("discarding")
    browser.named("input", "Delete queued messages that exceed the new settings", browser.hit)
    browser.press("Save")
    browser.heading("hook")
    same(browser.script("return questions.length"), 2)

    it.registry("bulk", *({"name": f"b{at}"} for at in range(8)))
    visit(browser, "devices?registryId=bulk")
    browser.named("input", "Select this page", browser.hit)
    browser.press("Set a label")
    browser.write("Label", "site")
    browser.write("Value", "two words")
    browser.script("requests.length = 0")
    it.submit("Set a label")
    browser.wait(lambda: "Latin letters" in text_of(browser, "[data-field=value] .error"), "the error")
    same((requests_to(browser, DEVICES), browser.named("input", "Label").get_attribute("value")), (1, "site"))
    it.inspect("invalid bulk label")

    visit(browser, "devices/nobody")
    browser.says("not found. It may have been deleted.")


def lists_show_everything(it):
    """A queue ended after 50 messages, cut names had no tooltip, and deleting a config did not mention the twin."""
    browser, name = it.browser, "w" * 50
    it.registry("long", {"id": "wide", "name": "wide"})
    it.call("PATCH", "devices/wide/twin", {"config": {"on": True}})
    visit(browser, "topics?space=long")
    browser.click(".leaf")
    browser.press("Delete")
    it.dialog_says("the desired state of its twin")
    it.inspect("deleting a config")

    RawClient.connected(it.node, "wide", "sleeper", is_kept=True).subscribe("$me/device/commands").leave()
    RawClient.connected(it.node, "long").publish("$devices/wide/commands", [str(at) for at in range(60)])
    visit(browser, "sessions?view=offline&entity=wide")
    refreshed(browser, lambda: "60" in text_of(browser, "tbody"), "60 queued messages")
    browser.press("Show")
    it.dialog_says("Only the first 50")
    it.inspect("queue")
    it.submit("Show more")
    browser.wait(lambda: len(browser.visible("dialog .queued > li")) == 60, "all messages")

    it.registry(name)
    visit(browser, "registries")
    browser.named("a", name, lambda link: ActionChains(browser.driver).move_to_element(link).perform())
    browser.wait(lambda: browser.visible(f"tbody td.main[title*={name}]"), "tooltip")


INVALID_FILES = [
    (
        "name,disabled,device.type,password,label.9,label.a,certificate_pem\n"
        'a b,no,robot,short,1,x y,junk\nb,maybe\n,no,device\n4.9E+12\n#REF!\nc,,,aaaaaaaaaaaaaaaaaaaaa\nc\nd,,,,,,,,1\n"e'
    ),
    f"id,name,status\n-x,{'n' * 51},ok\n",
    "id,name,name\n",
    "id,name,alias.up,alias.$x\ngate,one,,\nfree,f0,,\n,two,elsewhere,\n,three,,$devices/{id}/events\n",
    "name\nf0\nf3\nname\nnew\nTotal\n",
    "serial\n1\n",
    "name\n",
]


def russian_has_no_english(it):
    """The errors of an import and the actions in the audit log were in English."""
    browser = it.browser
    browser.script("localStorage.setItem('rookery.language', 'ru')")
    browser.driver.refresh()
    browser.arrived()
    for at, content in enumerate(INVALID_FILES):
        visit(browser, "devices?registryId=few")
        browser.press("Импорт")
        browser.visible("dialog input[type=file]")[0].send_keys(str(it.stage.file(f"invalid-{at}.csv", content)))
        messages = browser.wait(lambda: [each.text for each in browser.visible("dialog li")], "messages")
        same([each for each in messages if ENGLISH.search(each)], [])
        if at == 0:
            it.inspect("import errors")
    visit(browser, "audit")
    actions = browser.wait(lambda: [each.text for each in browser.visible("tbody td.strong")], "actions")
    same([each for each in actions if re.search("[a-z]", each)], [])
    it.inspect("audit log")
    visit(browser, "audit?eventType=удаление+устройства")
    browser.wait(lambda: {each.text for each in browser.visible("tbody td.strong")} == {"удаление устройства"}, "deletions")


SCENES = [
    actions_hit_what_is_on_screen,
    an_import_can_be_corrected_and_repeated,
    remedies_work_or_are_not_offered,
    pages_say_nothing_false,
    errors_use_the_consoles_words,
    lists_show_everything,
    russian_has_no_english,
]


def scenes(stage, inspect=lambda _browser, _name: None):
    node = Node(stage, settings={"ROOKERY_CLUSTER__LEASE_MS": "10000"}).up()
    with Browser(f"https://localhost:{node.ports['api']}") as browser:
        console = Console(stage, node, browser, lambda name: inspect(browser, name))
        browser.sign_in(TOKEN)
        for scene in SCENES:
            scene(console)
        same([line for line in browser.complaints() if "Failed to load resource" not in line], [])


def accessibility(stage):
    """axe-core finds nothing in the dialogs and states that the scenes reach."""
    found = []

    def inspect(browser, name):
        if not browser.script("return Boolean(window.axe)"):
            browser.script(AXE.read_text(encoding="utf-8"))
        found.extend(violations(browser, name))

    scenes(stage, inspect)
    assert not found, "\n".join(map(str, found))


def fenced_and_restarted(stage):
    """A node without a majority counted sessions that had ended, and a restarted one dated old events to its restart."""
    own, *others = nodes = cluster(stage)
    own.run("broker", "create", "hall", "--id", "hall", "--password", PASSWORD)

    def status(name):
        return next(it for it in own.rest("GET", "/rookery/v1/cluster")[1]["nodes"] if it["name"] == name)

    with Browser(f"https://localhost:{own.ports['api']}") as browser:
        it = Console(stage, own, browser)
        browser.sign_in(TOKEN)
        own.stop()
        until_serving(others)
        until(lambda: not all(each["registered"] for each in others[0].rest("GET", "/rookery/v1/members")[1]["members"]), "the eviction")
        own.up()
        until_whole(nodes)
        visit(browser, "cluster")
        evictions = browser.wait(lambda: [each.text for each in browser.visible(".log li") if "evicted" in each.text], "eviction")
        assert "or earlier" in evictions[-1], evictions

        client = RawClient.connected(own, "hall")
        until(lambda: status("n1")["sessions"] == 1, "a session")
        for node in others:
            node.stop()
        until(lambda: status("n1")["state"] == "fenced", "the node is fenced")
        client.socket.close()
        same(status("n1")["sessions"], 0)
        refreshed(browser, lambda: re.search(r"Sessions\s+Unknown", text_of(browser, "article[aria-label=n1]")), "no figure")
        browser.press("Drain")
        it.dialog_says("is not serving clients now")


if __name__ == "__main__":
    with case_stage() as case:
        globals()[sys.argv[1]](case)
