"""A node with something to show on every page of the console, and helpers for the cases that use it."""

import contextlib
import json
import sys
import urllib.parse
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness/python"))

from browser import Browser
from clients import PASSWORD
from nodes import TOKEN, Node
from raw_client import RawClient
from stage import until

# Records requests, and lets a case run the console's timers without waiting for them.
INSTRUMENTS = """
const [realFetch, realInterval, realTimeout, realClear] = [fetch, setInterval, setTimeout, clearTimeout];
window.requests = [];
window.fetch = async (url, options) => {
  const request = { url, began: performance.now() };
  requests.push(request);
  const response = await (window.intercept?.(url) ?? realFetch(url, options));
  Object.assign(request, { status: response.status, ended: performance.now() });
  return response;
};
window.setInterval = (run, ms) => {
  if (ms === 1000) window.passSeconds = (count) => Array.from({ length: count }, run);
  return realInterval(run, ms);
};
const pauses = new Map();
window.setTimeout = (run, ms) => {
  const timer = realTimeout(run, ms);
  if (run.name === 'end' && ms >= 2000) pauses.set(timer, run);
  return timer;
};
window.clearTimeout = (timer) => { pauses.delete(timer); realClear(timer); };
window.refreshNow = () => [...pauses.values()].forEach((run) => run());
"""


class City:
    """All IDs are generated. `hub` is the gateway of `lamp` and the meters, and `pump` sends a wrong password."""

    def __init__(self, stage, meters):
        settings = {"ROOKERY_CLUSTER__LEASE_MS": "10000", "ROOKERY_CLUSTER__DISPLAY_NAME": "Production"}
        self.stage, self.node = stage, Node(stage, settings=settings).up()
        devices = [{"name": f"meter-{at}", "labels": {"floor": str(at % 3), "hub": "hub"}} for at in range(meters)]
        devices += [{"name": "hub"}, {"name": "pump"}, {"name": "lamp", "labels": {"hub": "hub"}}]
        child = {"name": "json.sensor", "topic": "state", "via": "hub={name}"}
        outputs = [{"name": "sensors", "topics": ["$devices/+/events/poll"], "child": child}]
        registry = {"name": "city", "id": "city", "devices": devices, "outputs": outputs}
        fleet = {"registries": [registry], "brokers": [{"name": "home", "id": "home"}]}
        self.node.run("apply", "-f", stage.file("fleet.json", json.dumps(fleet)))
        self.ids = {it["name"]: it["id"] for it in self.node.json("device", "list", "--limit", "10000")}
        owners = ["devices/v1/registries/city", "broker/v1/brokers/home"]
        for owner in owners + [f"devices/v1/devices/{self.ids[name]}" for name in ("hub", "pump")]:
            self.call("POST", f"/iot-{owner}/passwords", {"password": PASSWORD})
        self.node.run("twin", "set", "--registry-name", "city", "--where", "true", '{"interval": 30}')
        self.connect_clients()
        rollout = {"name": "firmware", "registry": "city", "config": {"firmware": "2.1"}, "waves": ["100%"]}
        self.node.run("rollout", "start", "-f", stage.file("rollout.json", json.dumps(rollout)))

    def connect_clients(self):
        self.backend = RawClient.connected(self.node, "city", "billing-1", is_kept=True)
        self.backend.subscribe("$devices/+/events/#")
        self.backend.subscribe("$share/workers/$devices/+/events/#")
        self.hub = RawClient.connected(self.node, self.ids["hub"], "modem-77")
        # The second message is ignored, and the third becomes a dead letter.
        self.hub.publish("$me/device/events/poll", ['{"sensor": "lamp"}', '{"sensor": "stranger"}', '{"sensor": 7}'])
        output = "/rookery/v1/spaces/city/outputs/sensors"
        until(lambda: self.call("GET", output)["status"]["dead"] == 1, "a dead letter")
        until(lambda: self.get("devices", search="lamp")["devices"][0]["viaGateway"], "the lamp's report")
        with (rejected := RawClient(self.node.ports["mqtt"], self.ids["pump"], "p1", password="wrong")).socket:
            assert rejected.connack

    def call(self, method, path, body=None, token=TOKEN):
        status, answer = self.node.rest(method, path, body, token)
        assert status == 200, answer
        return answer

    def get(self, path, token=TOKEN, **query):
        return self.call("GET", f"/rookery/v1/{path}?{urllib.parse.urlencode(query, doseq=True)}", token=token)

    def pages(self, browser):
        """The menu's pages, and those of single resources and other views."""
        menu = browser.script("return [...document.querySelectorAll('#nav a')].map((it) => it.dataset.page)")
        return [
            *menu,
            *(f"devices/{self.ids[name]}" for name in ("hub", "lamp", "pump")),
            *("registries/city", "brokers/home", "rollouts/city/firmware", "outputs/city/sensors", "outputs?edit=1"),
            f"groups/{self.get('groups')['groups'][0]['id']}",
            *("sessions?view=traffic", "sessions?view=queues", "devices?countBy=device.labels.floor"),
            *("search?q=127.0.0.1", "routes?space=city&topic=$devices/hub/events"),
        ]

    @contextlib.contextmanager
    def console(self, token=TOKEN, **options):
        with Browser(f"https://localhost:{self.node.ports['api']}", **options) as browser:
            browser.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": INSTRUMENTS})
            browser.sign_in(token)
            yield browser


def text_of(browser, selector):
    return browser.script("return document.querySelector(arguments[0])?.innerText ?? ''", selector)


def visit(browser, place):
    """Unlike `Browser.open`, this cannot mistake the previous page for the new one."""
    script = """
        addEventListener('arrived', () => arguments[1](), { once: true });
        if (location.hash === arguments[0]) dispatchEvent(new Event('hashchange'));
        else location.hash = arguments[0];"""
    browser.driver.execute_async_script(script, f"#/{place}")


def refreshed(browser, condition, what):
    """Runs the page's periodic refreshes until the condition holds."""
    browser.wait(lambda: condition() or browser.script("refreshNow()"), what)
