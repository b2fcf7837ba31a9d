"""The console tells the truth, and does each thing once. Called as `tour.py` is.

The scenes share one node and one browser, because starting those costs more than all scenes together."""

import base64
import csv
import json
import ssl
import sys

from browser import Browser
from city import INSTRUMENTS, refreshed, text_of, visit
from clients import PASSWORD
from nodes import TOKEN, Node, cluster, until_serving
from raw_client import RawClient
from selenium.webdriver import ActionChains
from selenium.webdriver.support.select import Select
from stage import HOST, case_stage, same, succeed, until
from tour import AXE, violations

# While `losing` is set, the server handles the changes whose URL contains it, but their responses never arrive.
LOSE_RESPONSES = """
const deliver = window.fetch;
window.fetch = async (url, options) => {
  const response = await deliver(url, options);
  if (window.losing && options?.method !== 'GET' && url.endsWith(losing)) throw new TypeError('lost');
  return response;
};"""


class Console:
    """A signed-in browser on a node. `inspect` is called with a name whenever a scene has something new on screen."""

    def __init__(self, stage, node, browser, inspect=lambda _: None):
        self.stage, self.node, self.browser, self.inspect = stage, node, browser, inspect
        self.downloads = stage.folder / "downloads"
        send = browser.driver.execute_cdp_cmd
        send("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(self.downloads)})
        send("Page.addScriptToEvaluateOnNewDocument", {"source": INSTRUMENTS + LOSE_RESPONSES})

    def call(self, method, path, body=None):
        status, answer = self.node.rest(method, path if path.startswith("/") else f"/rookery/v1/{path}", body)
        assert status == 200, answer
        return answer

    def registry(self, name, *devices, **keys):
        """Creates a registry whose ID is its name, with a password for it and for the devices that have an ID."""
        fleet = {"registries": [{"id": name, "name": name, "devices": list(devices), **keys}]}
        self.node.run("apply", "-f", self.stage.file(f"{name}.json", json.dumps(fleet)))
        for owner in [f"registries/{name}", *(f"devices/{it['id']}" for it in devices if "id" in it)]:
            self.call("POST", f"/iot-devices/v1/{owner}/passwords", {"password": PASSWORD})

    def devices(self, registry):
        return {it["name"]: it for it in self.call("GET", f"devices?registryId={registry}")["devices"]}

    def lose(self, path):
        self.browser.script("window.losing = arguments[0]", path)

    def submit(self, action):
        self.browser.named("dialog button", action, self.browser.hit)

    def dialog_says(self, *texts):
        script = "return [...document.querySelectorAll('dialog[open]')].at(-1)?.innerText ?? ''"
        self.browser.wait(lambda: all(it in self.browser.script(script) for it in texts), f"dialog with {texts}")

    def closed(self):
        self.browser.wait(lambda: not self.browser.visible("dialog"), "end of the dialog")

    def downloaded(self, name):
        path = self.downloads / name
        self.browser.wait(lambda: path.exists() and path.stat().st_size, name)
        return path.rename(self.stage.folder / f"{next(self.stage.numbers)}-{name}")

    def choose_import(self, registry, file):
        visit(self.browser, f"devices?registryId={registry}")
        self.browser.press("Import")
        self.browser.named("input", "CSV file").send_keys(str(file))

    def sign_in_again(self, token_id, secret):
        self.call("DELETE", f"tokens/{token_id}")
        refreshed(self.browser, lambda: self.browser.visible("dialog.sign-in"), "sign-in dialog")
        self.browser.write("Access token", secret)
        self.browser.press("Sign in")


def another_person_sees_nothing(it):
    """After a revocation, the next user of the tab saw the previous page, with the secret of a new admin token."""
    browser = it.browser
    first, second = (it.call("POST", "tokens", {"name": "ada", "role": "ADMIN"}) for _ in range(2))
    viewer = it.call("POST", "tokens", {"name": "ada", "role": "VIEWER"})
    browser.driver.get(browser.url)
    browser.write("Access token", "пароль")
    browser.press("Sign in")
    browser.says("This token is not valid")
    browser.write("Access token", first["secret"])
    browser.press("Sign in")
    browser.arrived()
    visit(browser, "access")
    browser.press("New token")
    it.submit("Create")
    secret = browser.wait(lambda: text_of(browser, ".secret-text"), "secret")
    it.sign_in_again(first["token"]["id"], second["secret"])
    browser.wait(lambda: not browser.visible("dialog.sign-in") and secret in browser.text(), "the same person's dialog")
    it.sign_in_again(second["token"]["id"], viewer["secret"])
    browser.says("Viewer")
    assert secret not in browser.script("return document.documentElement.textContent")
    visit(browser, "rollouts")
    browser.says("need the reader role")
    it.sign_in_again(viewer["token"]["id"], TOKEN)
    browser.says("Administrator")
    browser.arrived()


def lost_responses_do_nothing_twice(it):
    """A command was delivered twice, and an import left devices whose passwords nobody knew."""
    browser = it.browser
    it.registry("once", {"id": "valve", "name": "valve"})
    visit(browser, "devices/valve")
    browser.press("Send a command")
    browser.write("Payload", "open")
    it.lose("/commands")
    it.submit("Send")
    it.dialog_says("It is unknown whether the change was made")
    it.inspect("unknown command")
    it.lose("")
    it.submit("Send")
    it.closed()
    same(len(it.call("GET", "devices/valve/commands")["commands"]), 1)
    # Once the outcome is known, the same command is a new one.
    browser.press("Send a command")
    browser.write("Payload", "open")
    it.submit("Send")
    until(lambda: len(it.call("GET", "devices/valve/commands")["commands"]) == 2, "a second command")

    it.choose_import("once", it.stage.file("three.csv", "name\nm1\nm2\nm3\n"))
    it.dialog_says("3 new devices")
    it.lose("/iot-devices/v1/devices")
    it.submit("Create devices")
    it.dialog_says("Done: 0. Unknown: 3.")
    it.inspect("unknown import")
    it.lose("")
    it.submit("Try the rest again")
    it.dialog_says("Done: 3.")
    it.submit("Download the passwords")
    rows = list(csv.DictReader(it.downloaded("passwords.csv").open(encoding="utf-8-sig")))
    same((sorted(it.devices("once")), len(rows)), (["m1", "m2", "m3", "valve"], 3))
    for row in rows:
        RawClient.connected(it.node, row["login"], password=row["password"]).leave()
    it.submit("Done")

    browser.named("input", "Select m2", browser.hit)
    browser.press("New rollout")
    browser.write("Name", "v2")
    browser.write("Merge patch", '{"fw": 2}')
    it.submit("Count devices")
    it.dialog_says("1 device matches")
    it.lose("/rollouts")
    it.submit("Start rollout")
    it.dialog_says("It is unknown whether the change was made")
    it.lose("")
    it.submit("Start rollout")
    browser.heading("v2")
    same([each["name"] for each in it.call("GET", "registries/once/rollouts")["rollouts"]], ["v2"])

    visit(browser, "access")
    browser.press("New token")
    browser.write("Name", "unlucky")
    it.lose("/tokens")
    it.submit("Create")
    it.dialog_says("whose secret was lost", "unlucky")
    it.inspect("lost secret")
    it.lose("")
    it.submit("Revoke")
    until(lambda: "unlucky" not in [each["name"] for each in it.call("GET", "tokens")["tokens"]], "the revocation")


def leaving_an_import_asks_and_counts(it):
    """Back stopped an import without a word about the devices that were left."""
    browser = it.browser
    it.registry("left")
    it.choose_import("left", it.stage.file("many.csv", "name\n" + "".join(f"d{at}\n" for at in range(10))))
    it.dialog_says("10 new devices")
    browser.click("dialog label.check input")
    browser.script("""
        const held = new Promise((resolve) => { window.release = resolve; });
        const send = window.fetch;
        window.fetch = async (url, options) => (url === '/iot-devices/v1/devices' && await held, send(url, options));
        window.questions = [];
        window.confirm = (question) => questions.push(question) > 1;""")
    it.submit("Create devices")
    it.dialog_says("stops the work")
    for asked in 1, 2:
        browser.script("location.hash = '#/usage'")
        browser.wait(lambda asked=asked: browser.script("return questions.length") == asked, "question")
        same(browser.script("return location.hash"), "#/devices?registryId=left" if asked == 1 else "#/usage")
    browser.heading("Usage")
    browser.script("release()")
    it.dialog_says("Done: 6. Not attempted: 4.")
    it.choose_import("left", it.stage.folder / "many.csv")
    it.dialog_says("4 new devices", "already has this device")


def an_approval_names_its_wave(it):
    """A double click approved two waves."""
    browser, names = it.browser, ["w1", "w2", "w3", "w4"]
    it.registry("waves", *({"id": name, "name": name} for name in names))
    clients = [RawClient.connected(it.node, name, auto_ack=True).subscribe("$me/device/config") for name in names]
    spec = {"config": {"fw": 2}, "waves": ["1", "pause", "2", "pause", "100%"], "watch": "0s"}
    path = "registries/waves/rollouts"
    it.call("POST", path, {"name": "fw", "spec": spec})

    def awaits(wave):
        for client in clients:
            client.poll()
            if client.received:
                client.received.clear()
                client.publish("$me/device/state", ['{"fw": 2}'])
        rollout = it.call("GET", f"{path}/fw")
        return (rollout["reason"], rollout["wave"]) == ("approval", wave - 1)

    until(lambda: awaits(2), "the first pause")
    visit(browser, "rollouts/waves/fw")
    ActionChains(browser.driver).double_click(browser.named("button", "Approve wave 2")).perform()
    until(lambda: awaits(3), "the second pause")
    # The second click of a double click may land on the next wave's button.
    button = browser.named("button", "Approve wave 3")
    browser.script("arguments[0].dispatchEvent(new MouseEvent('click', {detail: 2}))", button)
    resume = ["rollout", "resume", "fw", "--registry-id", "waves", "--wave"]
    it.node.run(*resume, "2")
    assert "does not wait for the approval of wave 4" in it.node.attempt(*resume, "4").stderr
    same(browser.script("return requests.filter(({ url }) => url.endsWith(':resume')).length"), 1)
    assert awaits(3)

    browser.press("Cancel rollout")
    it.submit("Cancel rollout")
    browser.press("Continue with unstarted devices")
    it.submit("Count devices")
    it.dialog_says("2 devices match")
    visit(browser, "rollouts/waves/fw")
    it.inspect("canceled rollout")


def certificate(it, name, file):
    """Returns a self-signed certificate for a name, and a function that is rejected with it."""
    pem, key = (it.stage.folder / f"{file}.{ending}" for ending in ("pem", "key"))
    kind = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", f"/CN={name}"]
    succeed("openssl", "req", "-x509", *kind, "-keyout", key, "-out", pem)
    tls = ssl.create_default_context(cafile=it.node.data / "pki/ca.pem")
    tls.check_hostname = False
    tls.load_cert_chain(pem, key)

    def is_accepted():
        with (client := RawClient(it.node.ports["mqtts"], None, file, password=None, tls=tls)).socket:
            return not client.connack

    return pem.read_text(), is_accepted


def confirmations_say_what_is_at_stake(it):
    """One click readmitted a deleted device, and deleting a session discarded the messages of its group unannounced."""
    browser = it.browser
    it.registry("stake", {"id": "door", "name": "front-door"}, {"id": "stolen", "name": "stolen"})
    (pem, thief_is_accepted), (_, door_is_accepted) = certificate(it, "stolen", "thief"), certificate(it, "front-door", "new")
    it.call("POST", "/iot-devices/v1/devices/stolen/certificates", {"certificateData": pem})
    it.call("DELETE", "/iot-devices/v1/devices/stolen")
    assert not thief_is_accepted() and not door_is_accepted()
    visit(browser, "refused?filter=thief")
    browser.says("This certificate was removed from stolen")
    assert not browser.visible(".refusals button")
    visit(browser, "refused")
    it.inspect("rejected connections")
    browser.press("Add this certificate")
    it.dialog_says("can then connect as front-door", "Fingerprint")
    it.inspect("new certificate")
    it.submit("Add this certificate")
    until(door_is_accepted, "the new certificate is accepted")

    worker = RawClient.connected(it.node, "stake", "worker-1", is_kept=True)
    worker.subscribe("$share/workers/$devices/+/events").subscribe("$devices/+/events/log").leave()
    door = RawClient.connected(it.node, "door")
    door.publish("$me/device/events", ["1", "2", "3"])
    door.publish("$me/device/events/log", ["4", "5"])
    visit(browser, "sessions?view=offline&entity=stake")
    refreshed(browser, lambda: "Purge" in text_of(browser, "main"), "queued messages")
    assert browser.script("return document.documentElement.scrollWidth <= innerWidth")
    it.inspect("offline sessions")
    browser.press("Purge")
    it.dialog_says("2 queued messages will be deleted", "worker-1 of stake")
    it.submit("Cancel")
    browser.press("Delete session")
    it.dialog_says("last member of a shared subscription, whose 3 queued messages")
    it.inspect("last member")
    it.submit("Delete session")
    browser.says("No offline sessions")

    visit(browser, "access")
    browser.press("New token")
    browser.write("Restrict to folder", "Default")
    it.submit("Create")
    it.dialog_says("There is no folder “Default”")
    browser.write("Restrict to folder", "default ")
    it.submit("Create")
    it.dialog_says("Copy this now")
    assert [{"folderId": "default", "role": "VIEWER"}] in [each["grants"] for each in it.call("GET", "tokens")["tokens"]]


def pages_show_the_servers_figures(it):
    """A session with a queue had "Backlog 0", and the server was "healthy" beside a failing output."""
    browser = it.browser
    # Nothing listens on the output's port.
    hook = {"name": "hook", "topics": ["$devices/+/events"], "http": {"url": f"http://{HOST}:{it.stage.port()}/"}}
    it.registry("figures", {"id": "meter", "name": "meter"}, outputs=[hook])
    RawClient.connected(it.node, "figures", "billing", is_kept=True).subscribe("$devices/+/events")
    meter = RawClient.connected(it.node, "meter")
    meter.publish("$me/device/events", [str(at) for at in range(300)])
    visit(browser, "sessions")
    first = "return document.querySelector('tbody tr').innerText.split(/\\s+/)"
    refreshed(browser, lambda: {"billing", "300", "Purge"} <= set(browser.script(first)), "the largest backlog first")
    assert browser.script("return document.documentElement.scrollWidth <= innerWidth")
    it.inspect("backlog")
    visit(browser, "")
    refreshed(browser, lambda: "The output hook of figures is failing" in text_of(browser, "main"), "the output")
    it.inspect("overview")
    visit(browser, "usage")
    browser.says("Total")
    it.inspect("usage")

    # The registry's first rule comes after the view has begun.
    visit(browser, "messages?space=figures")
    until(lambda: len(it.call("GET", "routes?entityId=meter&topic=$me/device/events")["targets"]) == 2, "the view")
    it.call("PUT", "registries/figures/rules", {"rules": [{"publish": ["dt/{name}"]}]})
    meter.publish("dt/meter", ["custom"], retain=True)
    browser.says("dt/meter")
    browser.click(".feed summary")
    browser.says("Size")
    assert "QoS" not in text_of(browser, ".feed")
    it.inspect("live messages")
    visit(browser, "devices/meter")
    browser.says("custom")
    until(lambda: it.call("GET", "routes?entityId=meter&topic=dt/meter")["targets"], "the view")
    meter.publish("dt/meter", [""], retain=True)
    browser.wait(lambda: "custom" not in browser.text().partition("Recent messages")[0], "end of the last value")
    visit(browser, "routes?space=figures&topic=$registries/figures/state")
    browser.says("Recipients: 0")

    viewer = it.node.token("--role", "viewer")
    same(it.node.rest("DELETE", "/iot-devices/v1/devices/meter", token=viewer)[0], 403)
    visit(browser, "audit?resourceId=METER&eventType=delete+device")
    browser.wait(lambda: "needs the role" in text_of(browser, "tbody"), "the denied deletion")
    visit(browser, "audit")
    it.inspect("audit log")
    visit(browser, "search?q=FIGU")
    browser.says("Registries and broker namespaces")
    it.call("DELETE", "spaces/figures/outputs/hook?discard=true")

    for at in range(3):
        it.node.run("registry", "create", "plant", "--folder-id", f"team-{at}")
    for page in "sessions", "outputs":
        browser.script("requests.length = 0")
        visit(browser, page)
        same(browser.script("return requests.filter(({ url }) => url.includes('folderId'))"), [])


def an_export_is_imported_again(it):
    """A copy failed on every row after a clean preview, and lost aliases, empty labels and the disabled state."""
    browser = it.browser
    pump = {"name": "pump", "labels": {"spare": "", "site": "riga"}, "topic_aliases": {"up": "$devices/{id}/events"}}
    it.registry("source", pump, {"name": "broken", "disabled": True})
    it.registry("copy")
    visit(browser, "devices?registryId=source")
    browser.press("Export")
    exported = it.downloaded("devices.csv")
    it.choose_import("copy", it.stage.file("weak.csv", "name,password\nfan,short\n"))
    it.dialog_says("Line 2: password must have at least")
    it.choose_import("copy", it.stage.file("alias.csv", "name,alias.up\nfan,elsewhere\n"))
    it.dialog_says("The file has 1 error", "Line 2")
    it.choose_import("copy", exported)
    it.dialog_says("The file has 2 errors")
    it.inspect("taken IDs")
    browser.named("input", "Generate new IDs (usernames) instead of those in the file", browser.hit)
    it.dialog_says("2 new devices")
    it.submit("Create devices")
    it.dialog_says("Done: 2.")
    it.submit("Done")
    it.downloaded("passwords.csv")
    copies = it.devices("copy")
    same((copies["pump"]["labels"], copies["pump"]["disabled"], copies["broken"]["disabled"]), (pump["labels"], False, True))
    same(copies["pump"]["topicAliases"], {"up": f"$devices/{copies['pump']['id']}/events"})


def errors_name_the_field_and_the_rule(it):
    """Errors showed regular expressions and positions in JSON, and some mistakes got no error at all."""
    browser = it.browser
    it.registry("errors", {"id": "fan", "name": "fan"})
    visit(browser, "devices/fan")
    browser.press("Edit")
    browser.press("Add a label")
    for field, text in zip(browser.visible("[data-field=labels] input"), ("Site", "a b"), strict=True):
        field.send_keys(text)
    it.submit("Save")
    it.dialog_says("labels key: must start with a letter, use only lower-case", 'labels["Site"]: can have only Latin')
    it.inspect("invalid label")
    it.submit("Cancel")
    browser.press("Edit config")
    browser.write("config", '{"limit": null}')
    it.submit("Save")
    it.dialog_says("“limit” cannot be null")
    it.submit("Cancel")
    browser.press("Add a certificate")
    certificate(it, "fan", "fan")
    browser.driver.find_element("css selector", "dialog input[type=file]").send_keys(str(it.stage.folder / "fan.key"))
    it.dialog_says("fan.key contains no certificate")
    # The DER certificate of such a file was left out, or sent together with the key behind it.
    pem, key = ((it.stage.folder / name).read_bytes() for name in ("fan.pem", "fan.key"))
    der = ssl.PEM_cert_to_DER_cert(pem.decode())
    for name, content in (("first.crt", pem + der), ("second.crt", der + key)):
        (it.stage.folder / name).write_bytes(content)
        browser.driver.find_element("css selector", "dialog input[type=file]").send_keys(str(it.stage.folder / name))
        it.dialog_says(f"{name} mixes DER")

    visit(browser, "registries/errors")
    browser.press("Add a rule")
    browser.write("May publish to", "dt/{name}")
    browser.press("Add a condition")
    browser.visible("[data-field=devices] input")[0].send_keys("role")
    it.dialog_says("“role” is not a valid condition")
    it.inspect("rule editor")
    browser.click(".pair button")
    it.dialog_says("may publish to dt/fan")
    it.submit("Save")
    it.closed()
    same([(rule["publish"], rule["subscribe"]) for rule in it.call("GET", "registries/errors/rules")["rules"]], [(["dt/{name}"], [])])

    visit(browser, "devices")
    browser.press("New device")
    Select(browser.named("dialog select", "Registry")).select_by_value("errors")
    it.submit("Create device")
    it.dialog_says("Enter a name or a username.")
    visit(browser, "devices/100%")
    browser.heading("This page could not be shown")
    _, answer = it.node.rest("POST", "/rookery/v1/tokens", {"expiresInS": "soon"})
    same(answer["message"], "expiresInS: must be a whole number")


def an_operator_calls_a_device(it):
    browser = it.browser
    it.registry("calls", {"id": "charger", "name": "charger"})
    secret = it.call("POST", "tokens", {"name": "support", "role": "OPERATOR"})["secret"]
    browser.script("sessionStorage.setItem('rookery.token', arguments[0])", secret)
    browser.driver.refresh()
    browser.says("Operator")
    visit(browser, "devices/charger")
    browser.press("Call the device")
    assert not {"Edit", "Delete", "Publish"} & {button.text for button in browser.visible("main button")}
    browser.write("Payload", "unlock")
    it.submit("Call")
    it.dialog_says("Not sent: the device is offline.")
    it.inspect("call not sent")

    # The same request is a new call once its outcome is known.
    device = RawClient.connected(it.node, "charger").subscribe("$me/device/commands/#")
    it.submit("Call")
    device.publish(f"$me/device/events/replies/{device.next().topic.rpartition('/')[2]}", ["<b>unlocked</b>"])
    it.dialog_says("succeeded", "<b>unlocked</b>")
    it.inspect("call answered")

    device.leave()
    it.submit("Call")
    it.submit("Store as a command for one hour")
    it.closed()
    statuses = [each["status"] for each in it.call("GET", "devices/charger/commands")["commands"]]
    same(statuses, ["waiting", "failed", "succeeded", "failed"])


SCENES = [
    another_person_sees_nothing,
    lost_responses_do_nothing_twice,
    leaving_an_import_asks_and_counts,
    an_approval_names_its_wave,
    confirmations_say_what_is_at_stake,
    pages_show_the_servers_figures,
    an_export_is_imported_again,
    errors_name_the_field_and_the_rule,
    an_operator_calls_a_device,
]


def scenes(stage, inspect=lambda _browser, _name: None):
    node = Node(stage, settings={"ROOKERY_CLUSTER__LEASE_MS": "10000"}).up()
    with Browser(f"https://localhost:{node.ports['api']}") as browser:
        console = Console(stage, node, browser, lambda name: inspect(browser, name))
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


def node_loss(stage):
    """A rollout's page and a live view go on when another node dies, and the view when its own node restarts."""
    nodes = cluster(stage)
    leader = nodes[0].json("cluster", "status")["leader"]
    [lost], (own, other) = ([it for at, it in enumerate(nodes, 1) if (f"n{at}" == leader) == is_lost] for is_lost in (True, False))
    with Browser(f"https://localhost:{own.ports['api']}") as browser:
        it = Console(stage, own, browser)
        it.registry("plant", {"id": "one", "name": "one"}, {"id": "two", "name": "two"})
        spec = {"config": {"fw": 2}, "waves": ["1", "pause", "100%"], "watch": "0s"}
        it.call("POST", "registries/plant/rollouts", {"name": "fw", "spec": spec})

        def upgrade(name):
            device = RawClient.connected(other, name).subscribe("$me/device/config")
            device.take(1)
            device.publish("$me/device/state", ['{"fw": 2}'])

        def is_shown(text):
            message = {"topic": "$me/device/events", "payload": base64.b64encode(text.encode()).decode()}
            own.rest("POST", "/rookery/v1/messages:publish", {"entityId": "one", "message": message})
            return text in text_of(browser, ".feed")

        upgrade("one")
        browser.sign_in(TOKEN)
        visit(browser, "rollouts/plant/fw")
        browser.named("button", "Approve wave 2")
        rollout_tab = browser.driver.current_window_handle
        browser.driver.switch_to.new_window("window")
        view_tab = browser.driver.current_window_handle
        browser.sign_in(TOKEN)
        browser.open("messages?space=plant")
        browser.wait(lambda: is_shown("before"), "message")

        lost.stop()
        until_serving([own, other])
        browser.wait(lambda: is_shown("after the loss"), "message")
        browser.driver.switch_to.window(rollout_tab)
        browser.press("Approve wave 2")
        upgrade("two")
        browser.says("Succeeded: 2")
        browser.driver.switch_to.window(view_tab)
        states = "return [...document.querySelectorAll('.feed .topic')].filter((it) => it.title.endsWith('/state')).length"
        browser.wait(lambda: browser.script(states) >= 2, "both states")

        # Without its own node, the view has neither a server nor a quorum for a while.
        own.stop()
        own.up()
        browser.wait(lambda: is_shown("after the restart"), "message")
        browser.says("The view was interrupted")
        same(browser.script(states), 2)


if __name__ == "__main__":
    with case_stage() as case:
        globals()[sys.argv[1]](case)
