"""A cluster without devices, whose node n2 is dead. Called as `cases.py` is."""

import subprocess

from fleet import PLAN, call, console, looks_right

PASSWORD = "Correct-Horse-Battery-9"


def texts(browser, selector):
    return browser.script("return [...document.querySelectorAll(arguments[0])].map((it) => it.innerText)", selector)


registry = {"folderId": "default", "name": "plant", "password": PASSWORD}
registry = call("POST", "/iot-devices/v1/registries", registry)["response"]["id"]
server = ["-h", "localhost", "-p", str(PLAN["mqtts"]), "--cafile", PLAN["ca"]]
backend = subprocess.Popen(["mosquitto_sub", *server, "-u", registry, "-P", PASSWORD, "-t", "$devices/#", "-W", "300"])
try:
    with console() as (browser, _):
        browser.wait(lambda: call("GET", "/rookery/v1/fleet")["registries"]["online"], "the backend is connected")
        browser.open()
        # Regression: each consequence counted as a problem, and only devices counted as connected.
        browser.heading("1 problem needs attention")
        browser.says("1 client is connected.")
        assert ["Connections", "1"] in [it.split()[:2] for it in texts(browser, ".figure")], browser.text()
        assert "0 of 0" not in browser.text(), browser.text()
        assert [it.strip() for it in texts(browser, ".dots li")] == ["n1", "n2", "n3"]
        expected = {"n1: cannot reach n2", "If one more node is lost, the cluster stops."}
        browser.wait(lambda: expected <= set(texts(browser, ".consequences li")), "the consequences")
        looks_right(browser)

        browser.press("Cluster")
        browser.heading("Cluster")
        browser.wait(lambda: len(texts(browser, ".troubles > li")) == 1, "one problem")
        assert [it.strip()[:2] for it in texts(browser, ".nodes h2")] == ["n1", "n2", "n3"]

        # A broken link between running nodes is a problem of its own.
        cut = [{"kind": "peer_unreachable", "message": "cannot reach n10, n2"}]
        nodes = [
            {"name": "n10", "role": "voter", "state": "leader"},
            {"name": "n2", "role": "voter", "state": "unreachable"},
            {"name": "n1", "role": "voter", "state": "follower", "problems": cut},
        ]
        names, found = browser.script(
            """const url = new URL('health.js', document.querySelector('script[type=module]').src);
            return import(url).then((it) => [it.byName(arguments[0].nodes), it.troubles(arguments[0])])""",
            {"leader": "n10", "nodes": nodes, "queues": {"underReplicated": 24}},
        )
        assert [it["name"] for it in names] == ["n1", "n2", "n10"]
        assert [len(it.get("consequences", [])) for it in found] == [2, 0], found
finally:
    backend.kill()
    backend.wait()
