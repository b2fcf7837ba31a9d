"""Uses the console in a browser. Called with the name of a case, and with its plan on standard input, as JSON:
`url` of the API, the administrator's `token`, `ca`, the `program` and the port `mqtts` for devices."""

import base64
import contextlib
import http.server
import json
import pathlib
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import urllib.error
import urllib.request

from browser import Browser
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

PLAN = json.load(sys.stdin)

# A name that would run if it ever became a part of the page.
HOSTILE = '<img src=x onerror="window.ran=1">'

PAGES = ["", *"devices registries brokers messages sessions groups outputs refused usage cluster access".split()]
PAGES += ["topics", "certificates", "identities", "audit", "trace", "rollouts", "routes", "search?q=pump"]


def call(verb, path, body=None, token=None):
    """The API without the page, to prepare and to look."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"authorization": f"Bearer {token or PLAN['token']}", "extended-names": "true"}
    request = urllib.request.Request(PLAN["url"] + path, data, headers, method=verb)
    context = ssl.create_default_context(cafile=PLAN["ca"])
    with urllib.request.urlopen(request, context=context) as answer:
        return json.load(answer)


def fleet(name="plant"):
    """A registry with a device."""
    body = {"folderId": "default", "name": name, "description": HOSTILE}
    registry = call("POST", "/iot-devices/v1/registries", body)["response"]
    body = {"registryId": registry["id"], "name": f"{name}-pump", "description": HOSTILE, "labels": {"role": "pump"}}
    return registry, call("POST", "/iot-devices/v1/devices", body)["response"]


def new_token(role):
    made = call("POST", "/rookery/v1/tokens", {"role": role, "name": role.lower()})
    return made["token"]["id"], made["secret"]


def first_message():
    """An empty server: the page leads from the token to a device whose message has arrived."""
    new_token("VIEWER")
    with Browser(PLAN["url"], is_whole=True) as browser:
        browser.sign_in(PLAN["token"])
        browser.heading("Three steps to the first message")
        browser.press("Create registry")
        browser.press("Create device")
        browser.says("Waiting for the first message from pump-1")
        [registry] = call("GET", "/iot-devices/v1/registries?folderId=default")["registries"]
        settings = call("GET", f"/rookery/v1/spaces/{registry['id']}/settings")
        for name in ("privateMonitoring", "strictTopics", "rejectExpiredCertificates", "disconnectExpiredCertificates"):
            assert settings[name], settings
        command = browser.wait(lambda: browser.visible(".command code"), "command")[0].text
        # It failed as pasted, for lack of the CA.
        with tempfile.TemporaryDirectory() as folder:
            subprocess.run(command, shell=True, check=True, cwd=folder)
        browser.says("pump-1 has sent its first message.")
        browser.press("Open device")
        browser.heading("pump-1")
        # The command published an event, so the page said "No stored state".
        browser.wait(lambda: "21.5" in browser.visible(".values")[0].text, "the first value")
        browser.press("Overview")
        browser.heading("No device is online")
        browser.open("audit")
        # The audit log said "create", and not what.
        browser.says("create token")
        assert not (logged := browser.complaints()), logged


def hostile_names():
    """Whatever somebody calls a thing is text, on every page."""
    registry, device = fleet("hostile-name")
    rule = {"publish": ["dt/{name}/#"], "note": HOSTILE}
    call("PUT", f"/rookery/v1/registries/{registry['id']}/rules", {"rules": [rule]})
    # The server takes no such names today; the page must not rely on it.
    rename = """
        const real = window.fetch;
        window.fetch = async (...request) => {
            const answer = await real(...request);
            if (!answer.headers.get('content-type')?.startsWith('application/json')) return answer;
            const text = (await answer.text()).replaceAll('hostile-name', JSON.stringify(NAME).slice(1, -1));
            return new Response(text, answer);
        };""".replace("NAME", json.dumps(HOSTILE))
    with Browser(PLAN["url"]) as browser:
        browser.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": rename})
        browser.sign_in(PLAN["token"])
        places = [f"devices/{device['id']}", f"registries/{registry['id']}", "devices", "registries"]
        for place in [*places, *PAGES]:
            browser.open(place)
            if place in places:
                browser.says(HOSTILE)
            assert not browser.script("return window.ran || document.querySelector('img[src=x]')"), place
        assert not (logged := browser.complaints()), logged


def revoked_token():
    """A token ends while somebody types: a clear sentence, and nothing that was typed is lost."""
    _, device = fleet("revoked")
    token_id, secret = new_token("EDITOR")
    with Browser(PLAN["url"]) as browser:
        browser.sign_in(secret)
        browser.open(f"devices/{device['id']}")
        browser.press("Edit")
        browser.write("Description", "behind the boiler")
        call("DELETE", f"/rookery/v1/tokens/{token_id}")
        browser.heading("Sign in again")
        browser.says("Your token is no longer valid: it has expired or been revoked")
        browser.write("Access token", secret)
        browser.press("Sign in")
        browser.says("This token is not valid")
        browser.write("Access token", new_token("EDITOR")[1])
        browser.press("Sign in")
        assert browser.named("input", "Description").get_attribute("value") == "behind the boiler"
        browser.press("Save")
        browser.says("behind the boiler")
        browser.wait(lambda: not browser.visible("dialog"), "end of the dialog")
    assert call("GET", f"/iot-devices/v1/devices/{device['id']}")["description"] == "behind the boiler"


def by_keyboard():
    """From signing in to a new device without a mouse."""
    registry, _ = fleet("keyboard")
    with Browser(PLAN["url"]) as browser:
        browser.driver.get(browser.url)
        browser.named("input", "Access token")
        focused = lambda: browser.driver.switch_to.active_element

        def tab_to(name):
            for _ in range(60):
                if focused().accessible_name == name:
                    return
                focused().send_keys(Keys.TAB)
            raise AssertionError(f"{name!r} cannot be reached")

        focused().send_keys(PLAN["token"], Keys.ENTER)
        browser.arrived()
        assert focused().tag_name == "h1"
        focused().send_keys("/")
        focused().send_keys("keyboard-p", Keys.ENTER)
        browser.says("keyboard-pump")
        tab_to("Devices")
        focused().send_keys(Keys.ENTER)
        browser.heading("Devices")
        focused().send_keys("/")
        search = "Name, ID or label=value"
        browser.wait(lambda: focused().accessible_name == search, "focus in the search")
        focused().send_keys("keyboard-p")
        browser.says("keyboard-pump")
        tab_to("New device")
        browser.wait(lambda: focused().accessible_name == "New device", "focus on the button")
        focused().send_keys(Keys.ENTER)
        browser.wait(lambda: focused().accessible_name == "Name", "focus in the dialog")
        focused().send_keys(Keys.ESCAPE)
        browser.wait(lambda: focused().accessible_name == "New device", "focus back on the button")
        focused().send_keys(Keys.ENTER)
        browser.wait(lambda: focused().accessible_name == "Name", "focus in the dialog")
        focused().send_keys("by-hand", Keys.TAB)
        focused().send_keys("keyboard")
        tab_to("Create device")
        focused().send_keys(Keys.ENTER)
        browser.says("by-hand is ready")
        assert not (logged := browser.complaints()), logged
    found = call("GET", f"/iot-devices/v1/devices?registryId={registry['id']}")["devices"]
    assert "by-hand" in [device["name"] for device in found]


def every_page():
    """One heading, a name for whatever can be used, readable colours, nothing beside the screen and no complaint."""
    contrast = pathlib.Path(__file__).with_name("contrast.js").read_text(encoding="utf-8")
    # Long names and labels pushed the page beyond the screen.
    registry, device = fleet("pages_" + "0" * 39)
    call("PATCH", f"/iot-devices/v1/devices/{device['id']}", {"updateMask": "labels", "labels": {"serial": "0" * 63}})
    broker = call("POST", "/iot-broker/v1/brokers", {"folderId": "default", "name": "home"})["response"]
    places = [*PAGES, f"devices/{device['id']}", f"registries/{registry['id']}", f"brokers/{broker['id']}", "nothing"]
    for language, theme, width in (("en", "light", 1600), ("ru", "dark", 400)):
        with Browser(PLAN["url"], language, width) as browser:
            browser.driver.get(browser.url)
            browser.script("sessionStorage.setItem('rookery.token', arguments[0])", PLAN["token"])
            browser.script("localStorage.setItem('rookery.theme', arguments[0])", theme)
            headings = set()
            for place in places:
                browser.driver.get("about:blank")
                browser.open(place)
                assert browser.script("return document.documentElement.lang") == language
                [heading] = browser.visible("h1")
                headings.add(heading.text)
                assert heading.aria_role == "heading" and browser.driver.switch_to.active_element == heading, place
                assert browser.script("return innerWidth") == width
                browser.wait(lambda: browser.all_named(), f"name for something on {place}")
                beyond = browser.script("return document.documentElement.scrollWidth - innerWidth")
                assert beyond <= 0, f"{place} is {beyond} pixels wider than the screen"
                assert not (found := browser.script(contrast)), f"{place}: {found}"
                assert not (found := browser.complaints()), f"{place}: {found}"
            assert len(headings) == len(places), headings


def long_list():
    """Pages forth and back, a search over all of them, and the way back to it."""
    registry, _ = fleet("long")
    for number in range(110):
        call("POST", "/iot-devices/v1/devices", {"registryId": registry["id"], "name": f"meter-{number:03}"})
    with Browser(PLAN["url"]) as browser:
        browser.sign_in(PLAN["token"])
        browser.open(f"devices?registryId={registry['id']}")
        browser.says("111 devices")
        browser.says("long-pump")
        browser.press("Next")
        browser.says("Page 2 of 2")
        browser.says("meter-109")
        # The focus was lost with the button that had it.
        browser.wait(lambda: browser.driver.switch_to.active_element.text == "meter-099", "focus on the first row")
        browser.press("Previous")
        browser.says("Page 1 of 2")
        browser.write("Name, ID or label=value", "meter-10")
        browser.says("10 devices")
        browser.press("meter-104")
        browser.heading("meter-104")
        browser.driver.back()
        browser.heading("Devices")
        browser.says("10 devices")
        assert not (logged := browser.complaints()), logged


def refused_client():
    """A client with a certificate that nobody knows becomes a device with a click, and its messages arrive."""
    registry, _ = fleet("refused")
    with tempfile.TemporaryDirectory() as folder:
        certificate, key = f"{folder}/device.pem", f"{folder}/device.key"
        kind = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=esp-7712"]
        subprocess.run(["openssl", "req", "-x509", *kind, "-keyout", key, "-out", certificate], check=True)
        server = [
            "-h",
            "localhost",
            "-p",
            str(PLAN["mqtts"]),
            "--cafile",
            PLAN["ca"],
            "--cert",
            certificate,
            "--key",
            key,
        ]
        publish = ["mosquitto_pub", *server, "-i", "auto-5C1E", "-q", "1", "-t", "$me/device/events", "-m", "21.5"]
        assert subprocess.run(publish, check=False).returncode != 0
        with Browser(PLAN["url"]) as browser:
            browser.sign_in(PLAN["token"])
            browser.open("refused")
            browser.says("esp-7712")
            browser.write("Filter by name, address or reason", "esp-7712 no-such-word")
            browser.says("No rejected connection matches the filter")
            browser.write("Filter by name, address or reason", "ESP-7712")
            browser.says("esp-7712")
            browser.press("Register as a device")
            assert browser.named("input", "Name").get_attribute("value") == "esp-7712"
            assert "BEGIN CERTIFICATE" in browser.named("textarea", "Certificate").get_attribute("value")
            browser.named("select", "Registry").send_keys(registry["name"])
            browser.press("Create device")
            browser.says("Waiting for the first message from esp-7712")
            subprocess.run(publish, check=True)
            browser.says("esp-7712 has sent its first message.")
            assert not (logged := browser.complaints()), logged


def live_messages():
    """What is published shows up, with its content and properties, and waits while somebody reads."""
    broker = call("POST", "/iot-broker/v1/brokers", {"folderId": "default", "name": "live"})["response"]

    def publish(payload):
        content = base64.b64encode(payload.encode()).decode()
        message = {"topic": "hall/lamp", "payload": content, "contentType": "application/json"}
        call("POST", "/rookery/v1/messages:publish", {"entityId": broker["id"], "message": message})

    with Browser(PLAN["url"]) as browser:
        browser.sign_in(PLAN["token"])
        browser.open(f"messages?space={broker['id']}&filter=hall/%23")
        browser.says("Waiting for messages")
        # The view begins a moment after the page, and what was before it is not sent.
        browser.wait(lambda: publish('{"on":true}') or browser.visible(".feed summary"), "message")
        # A message that is still on its way would move the row just before the click.
        publish('{"on":true,"last":1}')
        browser.says('"last":1')
        browser.click(".feed summary")
        browser.says('"on": true')
        browser.says("application/json")
        browser.says("paused")
        publish('{"late":1}')
        browser.press("Resume")
        browser.says('{"late":1}')
        browser.press("Publish")
        browser.write("Topic", "hall/door")
        browser.write("Payload", "<b>open</b>")
        browser.named("dialog button", "Publish").click()
        browser.wait(lambda: any("<b>open</b>" in each.text for each in browser.visible(".feed summary")), "message")
        assert not (logged := browser.complaints()), logged


def edits_and_commands():
    """An edit undid what others had changed, a command was blamed on the role, and free topics were not shown."""
    registry, device = fleet("edits")
    path, rules = f"/iot-devices/v1/devices/{device['id']}", f"/rookery/v1/registries/{registry['id']}/rules"
    call("PATCH", path, {"updateMask": "description,labels.fw", "description": "a\nb", "labels": {"fw": "1.2.0"}})
    call("PUT", rules, {"rules": [{"publish": ["dt/{name}/#"]}]})
    with Browser(PLAN["url"]) as browser:
        browser.sign_in(PLAN["token"])
        browser.open(f"devices/{device['id']}")
        browser.press("Edit")
        call("PATCH", path, {"updateMask": "labels.role", "labels": {"role": "retired"}})
        browser.write("Name", "a pump")
        browser.press("Save")
        browser.says("can have only Latin letters, digits and . _ : @ -")
        browser.write("Name", "pump.1")
        browser.visible(".pair input")[1].send_keys("-RC")
        browser.press("Save")
        browser.heading("pump.1")
        saved = call("GET", path)
        assert (saved["description"], saved["labels"]) == ("a\nb", {"fw": "1.2.0-RC", "role": "retired"}), saved

        message = {"topic": "dt/pump.1/level", "payload": base64.b64encode(b"full").decode(), "retain": True}
        call("POST", "/rookery/v1/messages:publish", {"entityId": device["id"], "message": message})
        # The message appears among the last values, which moves the button.
        browser.says("dt/pump.1/level")
        browser.press("Watch messages from the device")
        stored = lambda row: "stored" in row.text and "dt/pump.1/level" in row.text
        browser.wait(lambda: any(map(stored, browser.visible(".feed li"))), "stored message in the feed")

        browser.press("Publish")
        browser.write("Topic", "$devices/pump.1/commands")
        browser.named("dialog button", "Publish").click()
        browser.says("Not delivered")
        browser.write("Topic", "$me/device/events")
        browser.write("Payload", "pressed")
        browser.named("dialog button", "Publish").click()
        browser.wait(lambda: any("pressed" in row.text for row in browser.visible(".feed li")), "event")

        browser.open(f"registries/{registry['id']}")
        browser.heading("edits")
        browser.click(".numbered button")
        browser.write("Note", "mine")
        known = call("GET", rules)
        call("PUT", rules, known | {"rules": [{"subscribe": ["cmd/#"], "note": "theirs"}, *known["rules"]]})
        browser.press("Save")
        browser.says("theirs")
        assert [rule["note"] for rule in call("GET", rules)["rules"]] == ["theirs", "mine"]


def without_majority():
    """The last node of three showed devices as online, and warned of the loss of one more node."""
    with Browser(PLAN["url"]) as browser:
        browser.sign_in(PLAN["token"])
        browser.heading("This node is not serving clients")
        browser.says("Start at least 1 of these nodes, or fix the network to them: n2, n3.")
        assert "If one more node" not in browser.text(), browser.text()
        browser.press("Devices")
        browser.says("Unknown")
        browser.says("The data shown may be out of date")
        browser.press("pump")
        browser.says("The device's status is unknown")


def contractor():
    """With a role in one folder somebody sees and changes that, and is told of nothing else."""
    fleet("foreign")
    grants = [{"folderId": "own-folder", "role": "EDITOR"}]
    secret = call("POST", "/rookery/v1/tokens", {"name": "contractor", "grants": grants})["secret"]
    with Browser(PLAN["url"]) as browser:
        browser.sign_in(secret)
        browser.heading("Three steps to the first message")
        browser.press("Create registry")
        browser.press("Create device")
        browser.says("Waiting for the first message from pump-1")
        browser.press("Or send it from here")
        browser.says("the first message for pump-1")
        browser.press("Open device")
        browser.heading("pump-1")
        browser.says("21.5")
        browser.press("Overview")
        browser.heading("No device is online")
        for place in ("devices", "registries"):
            browser.open(place)
            assert "foreign" not in browser.text(), browser.text()
        browser.says("plant-7")
        browser.press("Sessions")
        browser.says("No connected clients")
        assert not (logged := browser.complaints()), logged


def viewer():
    """What a role does not allow is not offered."""
    registry, device = fleet("viewer")
    _, secret = new_token("VIEWER")
    with Browser(PLAN["url"]) as browser:
        browser.sign_in(secret)
        offered = [each.text for each in browser.visible("nav a")]
        assert "Devices" in offered and "API tokens" not in offered and "Live messages" not in offered, offered
        assert "Rollouts" not in offered, offered
        for place in ("devices", f"devices/{device['id']}", f"registries/{registry['id']}"):
            browser.open(place)
            # In a list, which is never empty: a page that is drawn anew meanwhile is read again.
            [offered] = browser.wait(lambda: [{each.text for each in browser.visible("main button")}], "buttons")
            assert not offered & {"New device", "New rollout", "Edit", "Delete"}, offered
        assert not (logged := browser.complaints()), logged


def mqttjs():
    """The bundle of MQTT.js as npm has it, in a page that is not ours, with the WebSocket of the browser."""
    here = pathlib.Path(__file__).resolve().parent
    bundle = here.parent / "clients/node_modules/mqtt/dist/mqtt.min.js"
    assert bundle.exists(), "MQTT.js is missing: tests/run installs it"
    body = {"folderId": "default", "name": "page", "password": "Passw0rdForBroker"}
    broker = call("POST", "/iot-broker/v1/brokers", body)["response"]
    login = {"username": broker["id"], "password": body["password"], "reconnectPeriod": 0}
    exchange = (here / "mqttjs.js").read_text(encoding="utf-8")
    with tempfile.TemporaryDirectory() as folder, Browser(PLAN["url"], is_whole=True) as browser:
        page = pathlib.Path(folder, "page.html")
        page.write_text(f'<!doctype html><meta charset="utf-8"><script src="{bundle.as_uri()}"></script>')
        browser.driver.get(page.as_uri())
        for version, refusal in ((4, 4), (5, 0x86)):
            url = f"wss://localhost:{PLAN['mqtts']}/mqtt"
            found = browser.script(exchange, url, login | {"protocolVersion": version})
            assert found == {"received": [[f"page/{qos}", qos, True] for qos in range(3)], "refusal": refusal}, found


def sleeping_device():
    """Limits are set, and what waits is counted, shown as text, purged and deleted with its session."""
    registry, device = fleet("sleepy")
    password = "Passw0rdForDevice"
    call("POST", f"/iot-devices/v1/devices/{device['id']}/passwords", {"password": password})
    offline = f"/rookery/v1/sessions?offline=true&entityId={device['id']}"
    with Browser(PLAN["url"]) as browser:
        browser.sign_in(PLAN["token"])
        browser.open(f"registries/{registry['id']}")
        browser.says("while the disk has room")
        browser.press("Edit limits")
        browser.write("Session expiry", "1.5")
        browser.press("Save")
        browser.says("Enter a whole number from 0 to 49,710.")
        browser.write("Session expiry", "2")
        browser.visible("[name=deviceQueueMessages]")[0].send_keys(Keys.CONTROL, "a", Keys.NULL, "2")
        browser.press("Save")
        browser.says("2 messages · while the disk has room")
        assert call("GET", f"/rookery/v1/spaces/{registry['id']}/settings")["sessionExpiryS"] == 2 * 86400

        login = ["-h", "localhost", "-p", str(PLAN["mqtts"]), "--cafile", PLAN["ca"], "-u", device["id"], "-P", password]
        subscribe = ["-c", "-i", HOSTILE, "-q", "1", "-t", "$me/device/commands", "-E"]
        subprocess.run(["mosquitto_sub", *login, *subscribe], check=True, timeout=60)
        browser.wait(lambda: call("GET", offline)["sessions"], "offline session")
        for text in ("first", "second", HOSTILE + "!"):
            payload = base64.b64encode(text.encode()).decode()
            message = {"topic": f"$devices/{device['id']}/commands", "qos": 1, "payload": payload}
            call("POST", "/rookery/v1/messages:publish", {"entityId": registry["id"], "message": message})

        browser.open(f"devices/{device['id']}")
        browser.says("2 messages · 1 dropped · the session expires")
        browser.press("Show")
        browser.wait(lambda: len(browser.visible("dialog summary")) == 2, "two messages")
        browser.click("dialog summary", 1)
        assert browser.wait(lambda: browser.visible("dialog pre"), "payload")[0].text == HOSTILE + "!"
        browser.press("Remove message")
        browser.says("Remove this message?")
        # Leaving cancels the refresh that follows the removal, which must not be reported as an error.
        browser.stall_reads()
        browser.click("dialog .danger")
        browser.wait(lambda: len(browser.visible("dialog summary")) == 1, "one message")
        browser.leave()
        browser.open("sessions?view=offline")
        browser.press("Totals")
        browser.says("Dropped: queue full")
        browser.says("Dropped: removed by an operator")
        browser.open("cluster")
        browser.says("The loss of one node may stop the queues.")
        browser.open("sessions?view=queues")
        browser.says("sleepy-pump")
        browser.press("Purge")
        browser.says("Delete the queued messages?")
        browser.press("Purge")
        browser.says("No queued messages")
        browser.wait(lambda: not browser.visible("dialog"), "end of the dialog")
        browser.driver.find_element(By.CSS_SELECTOR, "input[value=offline]").click()
        browser.press("Delete session")
        browser.says("Delete this session?")
        browser.press("Delete session")
        browser.says("No offline sessions")
        assert browser.script("return window.ran") is None
        assert not (logged := browser.complaints()), logged
    assert not call("GET", offline)["sessions"]


def group_of_workers():
    """A group is found, its slow and offline members are named, and what waits is shown and purged. Names stay text."""
    contrast = pathlib.Path(__file__).with_name("contrast.js").read_text(encoding="utf-8")
    registry, device = fleet("shared")
    password = "Passw0rdForDevice"
    call("POST", f"/iot-devices/v1/registries/{registry['id']}/passwords", {"password": password})
    login = ["-h", "localhost", "-p", str(PLAN["mqtts"]), "--cafile", PLAN["ca"], "-u", registry["id"], "-P", password]
    member = ["mosquitto_sub", *login, "-q", "1", "-t", f"$share/{HOSTILE}/$devices/+/events/#"]
    subprocess.run([*member, "-c", "-i", HOSTILE + "away", "-E"], check=True, timeout=60)
    # The keep-alive is long, so that the stopped client stays connected however slow the browser is.
    with subprocess.Popen([*member, "-i", "stuck", "-k", "1200"]) as stuck, contextlib.ExitStack() as later:
        later.callback(stuck.kill)
        browser = later.enter_context(Browser(PLAN["url"]))
        listed = lambda: call("GET", "/rookery/v1/groups")["groups"][0]
        browser.wait(lambda: (listed()["members"], listed()["connectedMembers"]) == (2, 1), "second member")
        stuck.send_signal(signal.SIGSTOP)
        message = {"topic": f"$devices/{device['id']}/events", "qos": 1, "payload": base64.b64encode(b"21.5").decode()}
        call("POST", "/rookery/v1/messages:publish", {"entityId": device["id"], "message": message})

        browser.sign_in(PLAN["token"])
        browser.open("sessions?view=queues")
        browser.says(HOSTILE)
        assert "No queued messages" not in browser.text()
        browser.press("Shared subscriptions")
        browser.write("Name starts with …", "other")
        browser.says("No matching shared subscriptions")
        browser.wait(lambda: listed()["slowMembers"] == 1, "slow member")
        browser.write("Name starts with …", "<img")
        browser.says("1 of 2 connected, 1 slow")
        browser.press(HOSTILE)
        browser.heading(HOSTILE)
        # In one step: the table is drawn anew more often than a busy machine can ask for each cell.
        cells = "return [...document.querySelectorAll('tbody tr')].map(r => [...r.cells].map(c => c.innerText.trim()))"
        rows = [row[:3] for row in browser.wait(lambda: browser.script(cells), "members")]
        assert rows == [["stuck", "slow", "1"], [HOSTILE + "away", "offline", "–"]], rows

        with Browser(PLAN["url"], "ru", 400) as narrow:
            narrow.driver.get(narrow.url)
            narrow.script("sessionStorage.setItem('rookery.token', arguments[0])", PLAN["token"])
            for place in ("groups", f"groups/{listed()['id']}"):
                narrow.driver.get("about:blank")
                narrow.open(place)
                narrow.says("на связи 1 из 2, медленных: 1")
                assert narrow.script("return document.documentElement.scrollWidth <= innerWidth"), place
                assert not (found := narrow.script(contrast) or narrow.complaints()), f"{place}: {found}"

        browser.press("Show")
        browser.says("21.5")
        browser.press("Close")
        for action, question in (("Purge", "Delete the queued messages?"), ("Disconnect", "Disconnect this client?")):
            browser.press(action)
            browser.says(question)
            browser.press(action)
            browser.wait(lambda: not browser.visible("dialog"), "end of the dialog")
        browser.wait(lambda: listed()["members"] == 1 and listed()["queue"]["messages"] == 0, "empty queue")
        assert browser.script("return window.ran") is None
        assert not (logged := browser.complaints()), logged
        browser.press("Delete session")
        browser.says("Delete this session?")
        browser.press("Delete session")
        browser.says("This shared subscription has ended")


class Hook(http.server.BaseHTTPRequestHandler):
    """A web service that answers with the `status` of its server, and notes in `taken` what it has accepted."""

    def do_HEAD(self):
        self.send_response(self.server.status)
        self.end_headers()

    def do_POST(self):
        record, status = json.loads(self.rfile.read(int(self.headers["content-length"]))), self.server.status
        if status == 200:
            self.server.taken.append(record["Level"])
        self.send_response(status)
        self.send_header("content-length", str(len(HOSTILE)))
        self.end_headers()
        self.wfile.write(HOSTILE.encode())

    def log_message(self, *_):
        pass


def output_to_a_hook():
    """An output is found, tried, paused, relieved of its dead letters and deleted. What its target says stays text."""
    contrast = pathlib.Path(__file__).with_name("contrast.js").read_text(encoding="utf-8")
    registry, device = fleet("sending")
    hook = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Hook)
    hook.status, hook.taken = 400, []
    threading.Thread(target=hook.serve_forever, daemon=True).start()
    path, page = f"/rookery/v1/spaces/{registry['id']}/outputs/hook", f"outputs/{registry['id']}/hook"
    headers = {"X-Note": HOSTILE, "Authorization": {"value": "Bearer hush"}}
    keys = {
        "topics": ["$devices/+/events/#"],
        "when": "json.level > 0",
        "fields": {"Level": "json.level", "note": "json.note"},
        "http": {"url": f"http://127.0.0.1:{hook.server_port}/iot", "headers": headers},
    }
    status = lambda: call("GET", path)["status"]

    def publish(level):
        payload = base64.b64encode(json.dumps({"level": level, "note": HOSTILE}).encode()).decode()
        message = {"topic": f"$devices/{device['id']}/events", "qos": 1, "payload": payload}
        call("POST", "/rookery/v1/messages:publish", {"entityId": device["id"], "message": message})

    with Browser(PLAN["url"]) as browser:
        closed = lambda: browser.wait(lambda: not browser.visible("dialog"), "end of the dialog")
        letters = lambda count: browser.wait(lambda: len(browser.visible(".letters > li")) == count, f"{count} letters")

        def confirm(question, action):
            browser.says(question)
            browser.named("dialog button", action, lambda button: button.click())

        browser.sign_in(PLAN["token"])
        browser.open(f"registries/{registry['id']}")
        browser.press("View outputs")
        browser.says("This registry or broker has no outputs")
        browser.says("rookery output create")

        call("PUT", path, keys)
        for level in range(1, 23):
            publish(level)
        export = ["--registry-id", registry["id"], "--database", "db", "--stream", "meters"]
        command = [PLAN["program"], "registry", "yds-export", "add", *export, "--stream-service-account-id", "writer"]
        access = ["--endpoint", PLAN["url"].removeprefix("https://"), "--data-dir", pathlib.Path(PLAN["ca"]).parents[1]]
        subprocess.run([*command, *access], check=True)
        browser.wait(lambda: status()["dead"] == 22, "dead letters")
        browser.press("Overview")
        browser.says("The data stream export of sending has no destination")
        browser.press("The output hook of sending has 22 dead letters.")
        browser.heading("hook")
        for text in ("Processed", "fields.Level", "http.headers.X-Note", HOSTILE, "set, never shown"):
            browser.says(text)
        assert "hush" not in browser.driver.page_source

        browser.press("Preview")
        browser.write("Topic", "$devices/sending-pump/events")
        for payload, answer in (('{"level": 7}', '"Level":7'), ("{}", "It would be skipped"), ("x", "a dead letter:")):
            browser.write("Payload", payload)
            browser.press("Show the records")
            browser.says(answer)
        browser.press("Close")

        browser.press("Show")
        letters(20)
        assert HOSTILE in browser.visible(".letters p.soft")[0].text
        browser.press("Next")
        letters(2)
        browser.click(".letters summary")
        browser.says('"level": 21')

        with Browser(PLAN["url"], "ru", 400) as narrow:
            narrow.driver.get(narrow.url)
            for token, is_editor in ((new_token("VIEWER")[1], False), (PLAN["token"], True)):
                narrow.script("sessionStorage.setItem('rookery.token', arguments[0])", token)
                for place in ("outputs", page):
                    narrow.driver.get("about:blank")
                    narrow.open(place)
                    narrow.says("не доставил 22 сообщения")
                    if place == page and is_editor:
                        narrow.press("Показать")
                        narrow.says("Страница 1")
                    assert narrow.script("return document.documentElement.scrollWidth <= innerWidth"), place
                    assert not (found := narrow.script(contrast) or narrow.complaints()), f"{place}: {found}"
                assert bool(narrow.visible(".head button")) == is_editor

        hook.status = 200
        browser.press("Retry")
        browser.wait(lambda: hook.taken == [22], "retried message")
        letters(1)
        browser.press("Delete")
        confirm("Delete this dead letter?", "Delete")
        # Its page is gone with it.
        letters(20)
        closed()
        browser.press("Retry all")
        confirm("Retry all dead letters?", "Retry all")
        browser.says("Requeued: 20.")
        browser.wait(lambda: sorted(hook.taken) == [*range(1, 21), 22], "retried messages")
        closed()

        browser.press("Test")
        browser.says("reaches the target")
        browser.press("Close")
        hook.status = 401
        browser.press("Test")
        browser.says("fails at the step")
        browser.press("Close")
        publish(23)
        browser.press("Skip failing messages")
        confirm("Skip the messages that are failing?", "Skip failing messages")
        browser.says("Moved to dead letters: 1.")
        closed()
        browser.press("Delete all")
        confirm("Delete all dead letters?", "Delete all")
        browser.says("Deleted: 1.")
        closed()

        browser.press("Pause")
        browser.press("Resume")
        browser.press("Pause")
        browser.says("paused")
        assert browser.driver.switch_to.active_element.text == "Resume"
        assert browser.script("return window.ran") is None
        assert not (logged := browser.complaints()), logged

        # A message that comes while the question is open is not lost without another one.
        browser.press("Delete")
        publish(24)
        confirm("Delete hook?", "Delete")
        confirm("Queued messages: 1. Dead letters: 0.", "Discard and delete")
        browser.says("No outputs")
    assert not call("GET", "/rookery/v1/outputs")["outputs"]


CASES = [
    first_message,
    hostile_names,
    revoked_token,
    by_keyboard,
    every_page,
    long_list,
    refused_client,
    live_messages,
    edits_and_commands,
    without_majority,
    contractor,
    viewer,
    mqttjs,
    sleeping_device,
    group_of_workers,
    output_to_a_hook,
]
{case.__name__: case for case in CASES}[sys.argv[1]]()
