"""An operator knows where a change will land. Called as `tour.py` is."""

import http.client
import json
import sys

from browser import Browser
from city import City, text_of, visit
from clients import PASSWORD
from nodes import TOKEN, cluster
from raw_client import RawClient
from stage import HOST, case_stage, same, until


def column(browser, title):
    script = "return [...document.querySelectorAll(`td[data-title='${arguments[0]}']`)].map((it) => it.innerText.trim())"
    return browser.script(script, title)


def folders(browser):
    return sorted(it.text.removeprefix("Folder ") for it in browser.visible(".folder-note"))


def dialog_says(browser, *texts):
    browser.wait(lambda: all(it in text_of(browser, "dialog[open]") for it in texts), f"dialog with {texts}")


def cluster_and_folders(stage):
    """*New rollout* offered "city" and "city", and no list, page or dialog named the folder or the cluster."""
    city = City(stage, 0)
    with city.console() as browser:
        visit(browser, "devices")
        same((browser.driver.title, folders(browser)), ("Production · Devices · Rookery", []))
        assert "Production" in text_of(browser, "header")

        city.node.run("registry", "create", "city", "--id", "copy", "--folder-id", "staging")
        city.node.run("device", "create", "pump", "--id", "copied-pump", "--registry-id", "copy")
        visit(browser, "devices?search=pump")
        same(folders(browser), ["default", "staging"])
        # With hundreds of folders, listing each delayed the page.
        same(browser.script("return requests.filter(({ url }) => String(url).includes('folderId=staging')).length"), 0)
        browser.press("New rollout")
        dialog_says(browser, "city (default)", "city (staging)")
        visit(browser, "devices?search=pump")
        browser.click(".selection input")
        browser.press("Delete")
        dialog_says(browser, "Cluster Production · Folders default, staging")
        visit(browser, "devices/copied-pump")
        same(text_of(browser, "main .scope"), "Folder staging")
        browser.press("Delete")
        dialog_says(browser, "Delete pump?", "Cluster Production · Folder staging")
        for page in "outputs", "rollouts", "sessions", "groups":
            visit(browser, page)
            same((page, set(folders(browser))), (page, {"default"}))
        visit(browser, "sessions")
        browser.press("Disconnect")
        dialog_says(browser, "Folder default")

    # Without this page, a browser says that the site cannot be reached.
    connection = http.client.HTTPConnection(HOST, city.node.ports["api"], timeout=60)
    connection.request("POST", "/", "x" * 20_000)
    response = connection.getresponse()
    same((response.status, response.getheader("location")), (400, None))
    assert f'href="https://{HOST}:{city.node.ports["api"]}/"' in response.read().decode()


def searches(stage):
    """`area` found devices by their random IDs, and *New rollout* took them. A found client led to a page without it."""
    city = City(stage, 2)
    devices = [{"name": "area-pump"}, {"name": "valve", "id": "area-7"}, {"name": "fan", "id": "area7n5hut63eq735v80"}]
    city.node.run("apply", "-f", stage.file("more.json", json.dumps({"registries": [{"name": "city", "devices": devices}]})))
    client = RawClient.connected(city.node, "home", "nodered_8F3A")
    city.hub.publish("$me/device/events/poll", [json.dumps({"sensor": "evil\u202ename"})])

    def count_rollout():
        browser.press("New rollout")
        browser.write("Name", "update")
        browser.named("textarea", "Merge patch", lambda field: field.send_keys('{"a": 1}'))
        browser.press("Count devices")

    with city.console() as browser:
        for text, names in ("area", ["area-pump", "valve"]), ("63eq735v", ["fan"]):
            visit(browser, f"devices?search={text}")
            same([it.text for it in browser.visible(".device-name")], names)
            count_rollout()
            dialog_says(browser, f"in this registry: {len(names)}. Selected for the rollout: {len(names)}.")
        visit(browser, "devices?presence=ONLINE")
        count_rollout()
        dialog_says(browser, "filter hides 7 devices")

        visit(browser, "devices?countBy=device.labels.floor")
        same(text_of(browser, ".tally li:last-child").split(), ["no", "value", "6"])

        visit(browser, "search?q=8f3a")
        browser.press("nodered_8F3A")
        browser.heading("Sessions")
        same(column(browser, "Client ID"), ["nodered_8F3A"])
        visit(browser, "brokers/home")
        browser.says("nodered_8F3A")

        visit(browser, "routes?space=city&topic=$devices/hub/events/poll")
        browser.press("sensors")
        browser.says("evil\\u{202e}name")
        assert "\u202e" not in text_of(browser, "main")
    client.leave()


def rebalance(stage):
    """After a drain, the cluster page showed 428, 143 and 0 connections without a hint."""
    nodes = cluster(stage, long_lease=True)
    nodes[0].run("broker", "create", "bus", "--id", "bus", "--password", PASSWORD)
    clients = [RawClient.connected(nodes[0], "bus", f"client-{at}") for at in range(9)]
    with Browser(f"https://localhost:{nodes[0].ports['api']}") as browser:
        browser.sign_in(TOKEN)
        visit(browser, "cluster")
        browser.press("Rebalance")
        dialog_says(browser, "6 on n1")
        # A dialog that had stayed open disconnected clients that no longer needed to move.
        for client in clients[:3]:
            client.leave()
        until(lambda: len(nodes[0].json("session", "list")) == 6, "three clients have left")
        browser.press("Rebalance")
        browser.says("4 clients will be disconnected")
        until(lambda: len(nodes[0].json("session", "list")) == 2, "four clients are disconnected")

        for node in nodes[1:]:
            node.run("node", "drain")
        browser.says("1 of 3 nodes are serving.")
        assert "can tolerate" not in text_of(browser, "main")
        browser.press("Drain")
        dialog_says(browser, "This is the last node that serves clients")


if __name__ == "__main__":
    with case_stage() as case:
        globals()[sys.argv[1]](case)
