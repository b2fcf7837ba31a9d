"""Runs a fleet by the console. Called as `cases.py` is, each case on a node of its own."""

import base64
import contextlib
import csv
import datetime
import json
import pathlib
import ssl
import subprocess
import sys
import tempfile
import urllib.request

from browser import Browser
from selenium.webdriver.common.keys import Keys

PLAN = json.load(sys.stdin)
HOSTILE = '<img src=x onerror="window.ran=1">'
CONTRAST = pathlib.Path(__file__).with_name("contrast.js").read_text(encoding="utf-8")
# No floating-point number has these digits.
SERIAL = "12345678901234567891"
# Regression: a press that landed on a redrawn button took effect, and `Browser.press` then waited for the button again.
REDRAW_BEFORE_PRESS = """
const redraw = () => document.querySelector('.card .head input[type=search]').dispatchEvent(new Event('input'));
addEventListener('mousemove', redraw, { once: true });"""


def call(verb, path, body=None, token=None):
    """The API without the page, to prepare and to look."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(
        PLAN["url"] + path, data, {"authorization": f"Bearer {token or PLAN['token']}"}, method=verb
    )
    with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=PLAN["ca"])) as answer:
        return json.load(answer)


def exported_device(device):
    request = urllib.request.Request(f"{PLAN['url']}/rookery/v1/fleet:export")
    request.add_header("authorization", f"Bearer {PLAN['token']}")
    with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=PLAN["ca"])) as answer:
        return next(line for line in answer.read().decode().splitlines() if f'"{device}"' in line)


def rows(browser, selector="tbody tr"):
    """In one step, because live tables are drawn anew."""
    code = (
        "return [...document.querySelectorAll(arguments[0])].map((row) => row.innerText.split(/\\s+/).join(' ').trim())"
    )
    return browser.script(code, selector)


def has_row(browser, beginning, selector="tbody tr"):
    browser.wait(lambda: any(row.startswith(beginning) for row in rows(browser, selector)), f"row {beginning!r}")


def visit(browser, page, *texts):
    # Otherwise the previous page could pass for this one.
    browser.open("nothing")
    browser.heading("Page not found")
    browser.open(page)
    for text in texts:
        browser.says(text)


def submit(browser, action):
    browser.named("dialog button", action, lambda button: button.click())


def closed(browser):
    browser.wait(lambda: not browser.visible("dialog"), "end of the dialog")


def downloaded(browser, path):
    browser.wait(lambda: path.exists() and path.stat().st_size, path.name)
    return path


def looks_right(browser):
    assert not browser.script("return window.ran || document.querySelector('img[src=x]')")
    assert browser.script("return document.documentElement.scrollWidth <= innerWidth")
    assert not (found := browser.script(CONTRAST)), found


@contextlib.contextmanager
def console(language="en", width=1280):
    """A browser that is signed in, and the folder of its downloads."""
    with tempfile.TemporaryDirectory() as folder, Browser(PLAN["url"], language, width) as browser:
        browser.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": folder})
        browser.driver.get(browser.url)
        browser.script("sessionStorage.setItem('rookery.token', arguments[0])", PLAN["token"])
        browser.driver.get("about:blank")
        yield browser, pathlib.Path(folder)


def certify(folder, name, *more):
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", f"{name}.key"]
    words = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.pem", *more]
    subprocess.run(words, cwd=folder, check=True, capture_output=True)


def life_of_a_device():
    """By the console alone: a device gets in by its CA, shows its temperature, and takes what it missed asleep."""
    with console() as (browser, folder):
        certify(folder, "factory")
        leaf = ["-CA", "factory.pem", "-CAkey", "factory.key", "-addext", "basicConstraints=critical,CA:FALSE"]
        certify(folder, "sensor-1", "-days", "3", *leaf)

        def device(program, topic, *more):
            server = ["-h", "localhost", "-p", str(PLAN["mqtts"]), "--cafile", "rookery-ca.pem"]
            login = ["--cert", "sensor-1.pem", "--key", "sensor-1.key", "-q", "1", "-t", f"$me/device/{topic}"]
            words = [f"mosquitto_{program}", *server, *login, *more]
            return subprocess.run(words, cwd=folder, check=False, capture_output=True, text=True, timeout=60)

        browser.open()
        browser.press("Create registry")
        browser.click(".other-way a")
        browser.press("Download the server’s CA")
        downloaded(browser, folder / "rookery-ca.pem")
        browser.press("Add a CA")
        browser.write("Certificate", (folder / "factory.pem").read_text())
        submit(browser, "Add")
        browser.says("CN=factory")
        assert device("pub", "state", "-m", "{}").returncode != 0
        browser.press("Rejected connections")
        browser.says("refused-not-listed")
        browser.press("Allow this device")
        submit(browser, "Allow this device")
        closed(browser)
        assert device("pub", "state", "-m", '{"interval": 60}').returncode == 0

        browser.press("Overview")
        browser.says("Certificates expiring within 30 days")
        browser.press("sensor-1")
        browser.heading("sensor-1")
        browser.says("expires in 2 days")
        event = json.dumps({"temperature": 21.5, "note": HOSTILE})
        # The view begins a moment after the page, and events are not stored.
        browser.wait(lambda: device("pub", "events", "-m", event) and browser.visible(".numbers"), "plot")
        has_row(browser, "temperature events 21.5")
        browser.says("temperature (events): 21.5")
        browser.says(HOSTILE)

        browser.press("Edit config")
        browser.write("config", f'{{"interval": 30, "serial": {SERIAL}}}')
        submit(browser, "Save")
        has_row(browser, "interval pending 30 60")
        has_row(browser, f"serial pending {SERIAL}")
        closed(browser)
        browser.press("Resend config")
        browser.says("The stored config was sent again.")
        for payload in ("never", "reboot"):
            browser.press("Send a command")
            browser.write("Payload", payload)
            browser.named("dialog input", "Expect a reply").click()
            browser.named("dialog select", "Maximum attempts").send_keys("2")
            submit(browser, "Send")
            has_row(browser, f"waiting {payload}", ".commands li")
            browser.says("maximum attempts: 2")
            if payload == "never":
                browser.press("Cancel command")
                has_row(browser, "canceled never", ".commands li")

        config = device("sub", "config", "-C", "1").stdout
        assert json.loads(config) == {"interval": 30, "serial": int(SERIAL)}, config
        device("pub", "state", "-m", config)
        browser.wait(lambda: rows(browser, ".twin .title .label") == ["in sync"], "twin in sync")
        topic, payload = device("sub", "commands/#", "-C", "1", "-v").stdout.split()
        assert payload == "reboot"
        device("pub", f"events/replies/{topic.rsplit('/', 1)[1]}", "-m", HOSTILE)
        has_row(browser, "succeeded reboot", ".commands li")
        assert rows(browser, ".reply") == [f"Reply: {HOSTILE}"]
        looks_right(browser)

        browser.press("Disable")
        submit(browser, "Disable")
        browser.named("button", "Enable")
        assert device("pub", "events", "-m", "1").returncode != 0
        assert not (logged := browser.complaints()), logged


def many_devices():
    """A spreadsheet's file comes in, a selection is changed, formulas leave as text, and the log has it all."""
    with console() as (browser, folder):
        # JSON is YAML.
        meters = [{"name": f"meter-{number}", "labels": {"role": "meter"}} for number in range(1, 61)]
        (folder / "fleet.yaml").write_text(json.dumps({"registries": [{"name": "plant", "devices": meters}]}))
        data = pathlib.Path(PLAN["ca"]).parents[1]
        access = ["--endpoint", PLAN["url"].removeprefix("https://"), "--data-dir", data]
        subprocess.run([PLAN["program"], "apply", "-f", folder / "fleet.yaml", *access], check=True)

        browser.open("devices")
        assert [row.split()[0] for row in rows(browser)[:3]] == ["meter-1", "meter-2", "meter-3"]
        browser.press("Name")
        has_row(browser, "meter-60", "tbody tr:first-child")
        browser.press("Import")
        (folder / "wrong.csv").write_text('name,description\npump-1,"two\nlines"\na pump,\npump-1,\n')
        browser.named("input", "CSV file").send_keys(str(folder / "wrong.csv"))
        browser.says("Line 4: name can have only Latin letters")
        browser.says("Line 5: the device on line 2 has the same name")
        table = 'Name;Description;label.role\r\npump-1;"=1+1; ""зал""";pump\r\npump-2;@SUM(A1);pump\r\nmeter-1;;\r\n'
        (folder / "right.csv").write_text(table, encoding="utf-16", newline="")
        browser.named("input", "CSV file").send_keys(str(folder / "right.csv"))
        browser.says("2 new devices are in the file.")
        browser.says("Line 4: the registry already has this device")
        submit(browser, "Create devices")
        browser.says("Done: 2.")
        submit(browser, "Download the passwords")
        read = lambda name: list(csv.DictReader(downloaded(browser, folder / name).open(encoding="utf-8-sig")))
        made, _ = read("passwords.csv")
        login = ["-h", "localhost", "-p", str(PLAN["mqtts"]), "--cafile", PLAN["ca"], "-u", made["login"]]
        subprocess.run(["mosquitto_pub", *login, "-P", made["password"], "-t", "$me/device/events", "-n"], check=True)
        assert '"$rookery-sha256$' in exported_device(made["login"]), "a generated password has a fast hash"
        submit(browser, "Done")

        browser.press("Search and count by expression")
        browser.write("Condition", "device.labels.role ==" + Keys.ENTER)
        browser.wait(lambda: browser.visible(".failure"), "mistake of the expression")
        browser.write("Count by", "device.labels.role")
        browser.write("Condition", 'device.name != "meter-7"' + Keys.ENTER)
        browser.wait(lambda: rows(browser, ".tally li") == ["meter 59", "pump 2"], "counts")
        browser.press("Export")
        exported = {row["name"]: row["description"] for row in read("devices.csv")}
        assert (len(exported), exported["pump-1"], exported["pump-2"]) == (61, '\'=1+1; "зал"', "'@SUM(A1)"), exported

        browser.named("input", "Select pump-1", lambda box: box.send_keys(Keys.SPACE))
        browser.named("button", "Select all 61", lambda button: button.send_keys(Keys.ENTER))
        browser.says("61 selected")
        browser.named("button", "Set a label", lambda button: button.send_keys(Keys.ENTER))
        browser.named("input", "Label")
        browser.driver.switch_to.active_element.send_keys("site", Keys.TAB, "riga", Keys.ENTER)
        browser.says("Done: 61.")
        browser.driver.switch_to.active_element.send_keys(Keys.ENTER)
        closed(browser)
        assert call("GET", "/rookery/v1/devices?search=site%3Driga%20role%3Dmeter")["total"] == 59

        # The server takes no such label today; the page must not rely on it.
        browser.script(
            """const [real, label] = [fetch, JSON.stringify(arguments[0])];
            window.fetch = async (...request) => {
                const answer = await real(...request);
                return new Response((await answer.text()).replaceAll('"riga"', label), answer);
            };""",
            HOSTILE,
        )
        browser.write("Count by", "device.labels.site" + Keys.ENTER)
        has_row(browser, f"{HOSTILE} 61", ".tally li")
        browser.says(f"site={HOSTILE}")
        looks_right(browser)

        browser.press("Audit log")
        browser.says("Page 1")
        assert len(rows(browser)) == 50
        browser.press("Next")
        browser.says("create device × 60")
        browser.says("61 changes in one call")
        browser.write("Resource", "pump-2")
        browser.write("Action", "create device" + Keys.ENTER)
        browser.wait(lambda: len(rows(browser)) == 1, "one record")
        pump = call("GET", "/rookery/v1/devices?search=pump-2")["devices"][0]["id"]
        assert rows(browser, "td")[2:5] == ["create device", f"pump-2 {pump}", "OK"], rows(browser)


def charts_and_trees():
    """On a narrow screen: charts are read by keyboard and keep their gaps, and topics are walked and deleted."""
    broker = call("POST", "/iot-broker/v1/brokers", {"folderId": "default", "name": "home"})["response"]

    def publish(topic, text):
        message = {"topic": topic, "payload": base64.b64encode(text.encode()).decode(), "retain": True}
        call("POST", "/rookery/v1/messages:publish", {"entityId": broker["id"], "message": message})

    # More than one answer holds, so that the branch behind it is only found by passing over this one.
    for number in range(105):
        publish(f"hall/{number:03}", "on")
    publish("yard/gate", HOSTILE)
    now = datetime.datetime.now(datetime.UTC)
    figures = {"devices": 9, "devicesOnline": 7, "backlog": 0, "refusalsPerSecond": 0}
    points = [
        {"time": (now - datetime.timedelta(minutes=ago)).isoformat(), "messagesPerSecond": ago + 0.5, **figures}
        for ago in (30, 29, 2, 1)
    ]
    # A day cannot be waited for.
    day = """const [real, day] = [fetch, arguments[0]];
        window.fetch = (path, ...rest) => (path.includes('range=DAY') ? Response.json(day) : real(path, ...rest));"""
    with console("ru", 400) as (browser, _):
        keys = lambda *pressed: browser.driver.switch_to.active_element.send_keys(*pressed)
        browser.open()
        browser.script(day, {"stepS": 60, "points": points, "silentNodes": []})
        browser.named("input", "Час").send_keys(Keys.RIGHT)
        browser.says("на связи: 7")
        chart = browser.named(".area", "Сообщения")
        chart.send_keys(Keys.HOME, Keys.RIGHT)
        assert chart.get_attribute("aria-valuetext").startswith("в секунду: 29,5")
        assert browser.script("return arguments[0].querySelector('.line').getAttribute('d')", chart).count("M") == 2
        looks_right(browser)

        browser.open(f"topics?space={broker['id']}")
        browser.named("summary", "yard").send_keys(Keys.ENTER)
        browser.says(HOSTILE)
        keys(Keys.TAB, Keys.ENTER)
        assert browser.wait(lambda: rows(browser, ".payload"), "payload") == [HOSTILE]
        browser.named("summary", "hall").send_keys(Keys.ENTER)
        browser.named("button", "Показать ещё").send_keys(Keys.ENTER)
        has_row(browser, "104", ".leaf")
        looks_right(browser)
        browser.press("Удалить всё внутри hall/")
        submit(browser, "Удалить")
        closed(browser)
        left = call("GET", f"/rookery/v1/messages?spaceId={broker['id']}")["messages"]
        assert [message["topic"] for message in left] == ["yard/gate"]

        publish("yard/air", '{"t": 20.5}')
        browser.open(f"messages?space={broker['id']}")
        browser.named("input", "Список").send_keys(Keys.RIGHT)
        has_row(browser, "air", ".leaf")
        publish("yard/air", '{"t": 22}')
        browser.click(".leaf")
        browser.says("было 20.5 (+1.5)")
        browser.says("t: 22")
        looks_right(browser)
        assert not (logged := browser.complaints()), logged


def custom_topics():
    """The live view hid custom topics, and discovery documents pushed the readings off the device page."""

    def publish(topic, text):
        message = {"topic": topic, "payload": base64.b64encode(text.encode()).decode(), "retain": True}
        call("POST", "/rookery/v1/messages:publish", {"entityId": "kitchen", "message": message})

    with console() as (browser, _):
        browser.open()
        browser.write("Username", "house")
        browser.press("Create registry")
        browser.named("button", "Create device")
        browser.write("Username", "кухня" + Keys.ENTER)
        browser.says("starting with a letter or digit")
        browser.write("Username", "kitchen" + Keys.ENTER)
        browser.says("Waiting for the first message")
        call("PUT", "/rookery/v1/registries/house/rules", {"rules": [{"publish": ["{id}/#", "homeassistant/#"]}]})
        aliases = {"updateMask": "topicAliases", "topicAliases": {"short": "$devices/{id}/state"}}
        call("PATCH", "/iot-devices/v1/devices/kitchen", aliases)
        publish("kitchen/temperature", "21.625")
        publish("$me/device/state", "awake")
        browser.open("messages")
        browser.says("kitchen/temperature")
        browser.says("…/state")
        publish("kitchen/temperature", "21.625")
        browser.wait(lambda: len(rows(browser, ".feed li")) >= 3, "live message")
        assert "short" not in rows(browser, ".feed .topic"), "a message is repeated under its alias"

        for number in range(105):
            publish(f"homeassistant/sensor/kitchen/s{number}/config", '{"name": "x", "unit": "y"}')
        browser.open("devices/kitchen")
        has_row(browser, "kitchen/temperature 21.625", ".values tr:first-child")
        browser.says("Password ID: ")
        assert not browser.visible(".log li")
        browser.script(REDRAW_BEFORE_PRESS)
        browser.press("Show 2 fields")
        has_row(browser, "unit homeassistant/")
        browser.write("Filter by topic or field", "TEMP")
        browser.wait(lambda: len(rows(browser, ".values tbody tr")) == 1, "one row")
        browser.press("Connection log")
        browser.says("No events yet.")
        looks_right(browser)


def usage_and_quotas():
    def quotas():
        return call("GET", "/rookery/v1/usage")["folders"][0]["quotas"]

    call("POST", "/iot-devices/v1/registries", {"folderId": "north", "name": "plant"})
    with Browser(PLAN["url"]) as browser:
        browser.sign_in(PLAN["token"])
        browser.open("usage")
        has_row(browser, "Stored messages 0 B 1 GiB")
        has_row(browser, "plant 0 B")
        has_row(browser, "Rollouts 0 B")
        browser.press("Edit quotas")
        browser.write("Queues", "2")
        browser.write("Outputs", "0")
        submit(browser, "Save")
        has_row(browser, "Queues 0 B 2 GiB")
        assert quotas() == {"queueBytes": 2 << 30, "outputs": 0}, quotas()
        looks_right(browser)
        browser.press("Edit quotas")
        browser.write("Queues", Keys.DELETE)
        submit(browser, "Save")
        browser.wait(lambda: quotas() == {"outputs": 0}, "one quota left")


def certificate_rules_and_warnings():
    registry = call("POST", "/iot-devices/v1/registries", {"folderId": "default", "name": "plant"})["response"]["id"]
    with console(width=400) as (browser, folder):
        certify(folder, "factory", "-days", "365")
        certify(folder, "0123EE ATECC", "-CA", "factory.pem", "-CAkey", "factory.key")

        def run_client(*command):
            server = ["-h", "localhost", "-p", str(PLAN["mqtts"]), "--cafile", PLAN["ca"]]
            login = ["--cert", "0123EE ATECC.pem", "--key", "0123EE ATECC.key"]
            words = [*command, *server, *login, "-t", HOSTILE]
            subprocess.run(words, cwd=folder, check=False, capture_output=True, timeout=60)

        def subscribe():
            run_client("mosquitto_sub", "-E")

        browser.open(f"registries/{registry}")
        browser.named("input", "Reject clients with an expired certificate", lambda box: box.click())
        browser.wait(lambda: not browser.visible("input[name=disconnectExpiredCertificates]:checked"), "both are off")
        assert not call("GET", f"/rookery/v1/spaces/{registry}/settings")["rejectExpiredCertificates"]
        browser.named("input", "Reject clients with an expired certificate", lambda box: box.click())
        submit(browser, "Reject")
        closed(browser)
        assert call("GET", f"/rookery/v1/spaces/{registry}/settings")["rejectExpiredCertificates"]
        browser.named("input", "Close a connection when its certificate expires", lambda box: box.click())
        submit(browser, "Turn on")
        closed(browser)
        assert call("GET", f"/rookery/v1/spaces/{registry}/settings")["disconnectExpiredCertificates"]
        browser.named("input", "Strict topics", lambda box: box.click())
        submit(browser, "Change")
        closed(browser)
        settings = call("GET", f"/rookery/v1/spaces/{registry}/settings")
        assert settings["privateMonitoring"] and not settings["strictTopics"], settings
        browser.press("Edit thresholds")
        browser.write("Silent after", "5s")
        submit(browser, "Save")
        browser.says('duration "5s"')
        browser.write("Silent after", "role=meter:26h,30d")
        submit(browser, "Save")
        closed(browser)
        browser.says("published nothing for: 30d, role=meter:26h")
        browser.press("Add a CA")
        browser.write("Certificate", (folder / "factory.pem").read_text())
        browser.write("Pattern", "(.+ ATECC")
        submit(browser, "Add")
        browser.says("must be a regular expression")
        browser.write("Pattern", "(.+) ATECC")
        browser.named("input", "Also renew registered certificates", lambda box: box.click())
        submit(browser, "Add")
        closed(browser)
        browser.says("(.+) ATECC")
        browser.says("Provisioned and registered certificates")
        browser.says("Strict: only client certificates")

        subscribe()
        browser.open("refused")
        browser.press("Allow this device")
        submit(browser, "Allow this device")
        closed(browser)
        subscribe()
        call("PATCH", f"/rookery/v1/spaces/{registry}/settings", {"refusedPublish": "DROP"})
        run_client("mosquitto_pub", "-q", "1", "-n")
        browser.open()
        browser.heading("1 problem needs attention")
        has_row(browser, 'Rejected subscriptions device 0123EE: "<img src=x', ".warnings li")
        has_row(browser, 'Messages acknowledged and dropped device 0123EE: no rule allows "<img', ".warnings li")
        looks_right(browser)
        browser.press("device 0123EE")
        browser.heading("0123EE")

        (folder / "index.txt").touch()
        (folder / "ca.cnf").write_text("[ca]\ndefault_ca = own\n[own]\ndatabase = index.txt\ndefault_md = sha256\n")
        for action in (["-revoke", "0123EE ATECC.pem"], ["-gencrl", "-crldays", "30", "-out", "factory.crl"]):
            signer = ["-config", "ca.cnf", "-cert", "factory.pem", "-keyfile", "factory.key"]
            subprocess.run(["openssl", "ca", *signer, *action], cwd=folder, check=True, capture_output=True)
        browser.open(f"registries/{registry}")
        browser.press("Upload a CRL")
        submit(browser, "Check")
        browser.says("Choose a file with a CRL")
        browser.named("input", "Revocation list (CRL)", lambda picker: picker.send_keys(str(folder / "factory.crl")))
        submit(browser, "Check")
        browser.says("that lose a certificate: 1")
        submit(browser, "Store")
        closed(browser)
        browser.says("1 revoked, 0 on hold")
        looks_right(browser)
        browser.open("certificates")
        browser.says("Revoked")
        call("DELETE", f"/rookery/v1/registries/{registry}/authorities/factory/revocations")

        browser.open(f"registries/{registry}")
        browser.press("Lock out")
        submit(browser, "Check")
        browser.says("that lose a certificate: 1")
        submit(browser, "Lock out")
        closed(browser)
        browser.says("the CA is locked out")
        looks_right(browser)
        browser.press("End the lock-out")
        submit(browser, "End the lock-out")
        closed(browser)

        certify(folder, "next")
        rekey = ["openssl", "x509", "-in", "factory.pem", "-signkey", "next.key"]
        pem = subprocess.run(rekey, cwd=folder, check=True, capture_output=True, text=True).stdout
        authorities = f"/rookery/v1/registries/{registry}/authorities"
        call("POST", authorities, {"name": "next", "certificate": pem, "unrelated": True})
        browser.driver.refresh()
        browser.press("Link")
        browser.named("select", "CA with the same subject", lambda choice: choice.send_keys("Continues"))
        submit(browser, "Check")
        submit(browser, "Store")
        closed(browser)
        browser.says("Continues factory")
        call("DELETE", f"{authorities}/next")

        # A deleted device may be stolen, and its main button was Unblock.
        browser.open("refused")
        [device] = call("GET", f"/iot-devices/v1/devices?registryId={registry}")["devices"]
        call("DELETE", f"/iot-devices/v1/devices/{device['id']}")
        subscribe()
        browser.driver.refresh()
        browser.says("use Unblock on the registry")
        # Its certificate was deleted with the device, so unblocking would not let this client in.
        assert not browser.visible(".refusals button")


def folders_and_usernames():
    """The console missed registries in idle folders, and its own CSV parser dropped usernames."""
    for folder_id, name in (("north", "boilers"), ("south", "turbines")):
        call("POST", "/iot-devices/v1/registries", {"folderId": folder_id, "name": name})
    with console(width=1366) as (browser, folder):
        browser.open("registries")
        has_row(browser, "boilers")
        has_row(browser, "turbines")
        browser.open("devices")
        browser.press("Import")
        table = f"Stock list\n\nID|Name|Description\n=\"0047\"||'=1+1\n{'i' * 50}|{'w' * 50}|\nTotal|2|\n"
        certify(folder, "scale")
        key = (folder / "scale.key").read_text()
        (folder / "keys.csv").write_text(f'name,description\nscale,"{key}"\n', encoding="utf-16")
        browser.named("input", "CSV file").send_keys(str(folder / "keys.csv"))
        browser.says("1 new device is in the file.")
        assert rows(browser, "dialog tbody tr") == ["scale generated"], "the private key was uploaded"
        (folder / "stock.csv").write_text(table)
        browser.named("input", "CSV file").send_keys(str(folder / "stock.csv"))
        browser.says("Line 6: looks like a totals row")
        submit(browser, "Create devices")
        browser.says("Done: 2.")
        assert call("GET", "/iot-devices/v1/devices/0047")["description"] == "=1+1"
        submit(browser, "Done")
        # One long name or ID made every row wrap.
        has_row(browser, "www")
        heights = browser.script("return [...document.querySelectorAll('main tr')].map((row) => row.offsetHeight)")
        assert max(heights) < 50, heights
        menu = rows(browser, "#nav ul[aria-label=Fleet] a")
        assert menu == ["Devices", "Alarms", "Rollouts", "Registries", "Broker namespaces"]
        looks_right(browser)


def import_of_a_deleted_device():
    registry = call("POST", "/iot-devices/v1/registries", {"folderId": "default", "name": "plant"})["response"]
    devices = "/iot-devices/v1/devices"
    call("POST", devices, {"registryId": registry["id"], "name": "pump"})
    stolen = call("POST", devices, {"registryId": registry["id"], "name": "stolen"})["response"]
    table = "name,disabled\nnew,\nstolen,true\n"
    with console(width=1366) as (browser, folder):
        # Earlier formats do not record the name of a deleted device.
        browser.wait(lambda: call("GET", "/rookery/v1/caller")["dataFormat"] >= 7, "format 7")
        call("DELETE", f"{devices}/{stolen['id']}")
        browser.open("devices")
        has_row(browser, "pump")
        browser.press("Import")
        (folder / "stock.csv").write_text(table)
        browser.named("input", "CSV file").send_keys(str(folder / "stock.csv"))
        browser.says('skipping device "stolen", because it was deleted at')
        # A mistyped import that was deleted could not be imported again.
        browser.says("Create again")
        browser.click(".deletions input")
        browser.says("2 new devices are in the file.")
        submit(browser, "Create devices")
        browser.says("Done: 2.")
    names = [it["name"] for it in call("GET", f"{devices}?registryId={registry['id']}")["devices"]]
    assert sorted(names) == ["new", "pump", "stolen"], names
    # An editor of another folder learns nothing about the registry.
    grants = [{"folderId": "other", "role": "EDITOR"}]
    token = call("POST", "/rookery/v1/tokens", {"name": "other", "grants": grants})["secret"]
    body = {"content": base64.b64encode(table.encode()).decode(), "registryId": registry["id"]}
    assert not call("POST", "/rookery/v1/devices:parseCsv", body, token).get("warnings")


def csv_limits():
    def parse(text):
        return call("POST", "/rookery/v1/devices:parseCsv", {"content": base64.b64encode(text.encode()).decode()})

    # Larger than other API requests may be.
    parsed = parse(f"name,password_file,notes\npump,admin.token,{'x' * 4_300_000}\n")
    assert (parsed["devices"][0]["password"], parsed["skippedColumns"]) == ("", ["password_file", "notes"]), parsed
    for text, expected in (
        ("name\n", "at least one device"),
        ("name\n" + "a\n" * 10_001, "more than 10000 devices"),
        ("name\na\n" + "name\n" * 20_000, "more than 10000 devices"),
        (f"name,alias.{'a' * 10_000}\n" + "a,b\n" * 2000, "bytes of label keys and aliases"),
        ("id\na\n4.9E+12\n", "rounded by a spreadsheet"),
        ("id\na\na\n", "line 2 has the same id"),
    ):
        parsed = parse(text)
        assert not parsed["devices"] and expected in parsed["errors"][0]["text"], (expected, parsed["errors"][:1])


CASES = (
    folders_and_usernames,
    csv_limits,
    import_of_a_deleted_device,
    life_of_a_device,
    many_devices,
    charts_and_trees,
    custom_topics,
    usage_and_quotas,
    certificate_rules_and_warnings,
)
if __name__ == "__main__":
    {case.__name__: case for case in CASES}[sys.argv[1]]()
