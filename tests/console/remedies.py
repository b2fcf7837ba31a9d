"""A remedy is offered only if the client can then connect. `on_screen.py` runs the scene; called as `tour.py` is."""

import os
import random
import ssl
import sys
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / it) for it in ("harness/python", "devices")]

from certificates import authority
from city import refreshed, text_of, visit
from nodes import Node
from raw_client import RawClient
from selenium.webdriver.support.select import Select
from stage import case_stage, same, until

DEVICES = "/iot-devices/v1/devices"


def connects(node, certificate):
    tls = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
    tls.check_hostname = False
    tls.load_cert_chain(certificate.file, certificate.key_file)
    with (client := RawClient(node.ports["mqtts"], None, certificate.name, password=None, tls=tls)).socket:
        return not client.connack


def remedies_work_or_are_not_offered(it):
    """Remedies reported success for clients that stayed rejected, and stayed on the page once they were used."""
    browser, ca = it.browser, authority(it.stage, "Works CA")
    it.registry("works")
    it.call("POST", "registries/works/authorities", {"name": "factory", "certificate": ca.pem, "admit": "listed"})

    def show(certificate):
        assert not connects(it.node, certificate)
        visit(browser, f"refused?filter={certificate.fingerprint}")
        browser.says(certificate.name)

    def offered():
        return [button.text for button in browser.visible(".refusals button")]

    def delete(name):
        it.call("DELETE", f"{DEVICES}/{it.devices('works')[name]['id']}")

    first = ca.issue("mixer")
    show(first)
    browser.press("Allow this device")
    it.submit("Allow this device")
    browser.says("next attempt would be accepted")
    same(offered(), [])
    it.inspect("resolved")
    assert connects(it.node, first)
    delete("mixer")
    refreshed(browser, lambda: "It would now be rejected" in text_of(browser, "main"), "the new obstacle")
    same(offered(), [])
    it.inspect("deleted device")

    # Unblocking is not enough for a CA that admits only listed devices.
    second = ca.issue("mixer", begins=-5)
    show(second)
    browser.press("Unblock")
    it.submit("Unblock")
    it.closed()
    assert connects(it.node, second)

    # The remedy is checked again when the user confirms it.
    late = ca.issue("press")
    show(late)
    browser.press("Allow this device")
    it.call("POST", DEVICES, {"registryId": "works", "name": "press"})
    delete("press")
    it.submit("Allow this device")
    it.dialog_says("still cannot connect", "was deleted")
    assert "press" not in it.devices("works")

    expired = ca.issue("kiln", begins=-10, ends=-1)
    show(expired)
    same(offered(), [])
    visit(browser, "devices?registryId=works")
    browser.press("New device")
    browser.write("Name", "kiln")
    browser.named("input", "By certificate", browser.hit)
    browser.script("arguments[0].value = arguments[1]", browser.named("textarea", "Certificate"), expired.pem)
    it.submit("Create device")
    it.dialog_says("would be rejected: the certificate has expired")
    it.inspect("expired certificate")
    assert "kiln" not in it.devices("works")
    browser.named("input", "By the registry’s CA", browser.hit)
    it.submit("Create device")
    it.dialog_says("kiln was created", "no credentials yet")
    it.inspect("awaits provisioning")
    renewed = ca.issue("kiln")
    assert connects(it.node, renewed)

    it.choose_import("works", it.stage.file("listed.csv", "name\nlathe\n"))
    it.dialog_says("1 new device")
    it.submit("Create devices")
    it.dialog_says("Done: 1.")
    assert connects(it.node, ca.issue("lathe"))

    kiln = it.devices("works")["kiln"]["id"]
    it.call("DELETE", f"{DEVICES}/{kiln}/certificates/{renewed.fingerprint}")
    # Only a device that has connected before counts as having lost its credentials.
    monitoring = f"{DEVICES}/{kiln}?deviceView=FULL"
    until(lambda: it.call("GET", monitoring).get("monitoringData", {}).get("lastAuthTime"), "the login is stored")
    assert not connects(it.node, renewed)
    visit(browser, f"devices/{kiln}")
    browser.says("neither a password nor a certificate")
    browser.says("was rejected: the password or certificate was removed")
    it.inspect("device without credentials")
    browser.press("Add a certificate")
    browser.script("arguments[0].value = arguments[1]", browser.named("textarea", "Certificate"), renewed.pem)
    it.submit("Add")
    it.dialog_says("This certificate was removed from kiln")
    it.inspect("removed certificate")
    assert not connects(it.node, renewed)
    it.submit("Add")
    it.closed()
    assert connects(it.node, renewed)

    it.call("POST", "registries/works/authorities/factory:lockOut", {})
    visit(browser, "registries/works")
    browser.click("button[data-key=factory]")
    it.dialog_says("stays locked out")
    it.inspect("locked-out CA")
    it.submit("Remove")
    it.closed()
    show(renewed)
    browser.says("To end a lock-out, add the CA again")
    same(offered(), [])

    visit(browser, "devices")
    browser.press("New device")
    browser.write("Name", "saw")
    Select(browser.named("dialog select", "Registry")).select_by_value("works")
    browser.named("input", "By the registry’s CA", browser.hit)
    it.submit("Create device")
    it.dialog_says("This registry has no CA")


def random_histories(stage):
    """Whatever has happened since a rejection, the outlook predicts the next attempt, and its steps let the client in."""
    node, dice = Node(stage).up(), random.Random(int(os.environ.get("ROOKERY_DEVICES_SEED", "1")))
    ca, stranger = authority(stage, "Factory CA"), authority(stage, "Unknown CA")
    authorities, certificates, taken = "/rookery/v1/registries/plant/authorities", [], set()

    def call(method, path, body=None):
        status, answer = node.rest(method, path, body)
        assert status == 200, answer
        return answer

    def issue():
        begins = len(certificates) - 500
        issuer, ends = dice.choice([ca, ca, ca, stranger]), dice.choice([365, 365, 365, -1])
        certificates.append(issuer.issue(f"unit-{dice.randrange(6)}", begins=begins, ends=ends))
        return certificates[-1]

    def disturb():
        """Some of these changes fail, such as enabling a device twice."""
        devices = call("GET", "/rookery/v1/devices")["devices"]
        device = dice.choice(sorted(devices, key=lambda it: it["name"]))["id"] if devices else "nobody"
        changes = [
            ("DELETE", f"{DEVICES}/{device}"),
            ("DELETE", f"{DEVICES}/{device}/certificates/{dice.choice(certificates).fingerprint}"),
            ("POST", f"/rookery/v1/devices/{device}:{dice.choice(['disable', 'enable'])}"),
            ("POST", f"{authorities}/factory:lockOut", {"undo": dice.random() < 0.8}),
        ]
        node.rest(*dice.choice(changes))

    def take(step, client):
        device = client["entityId"] if client["entityType"] == "device" else client["namedDeviceId"]
        certificate, name = {"certificateData": client["certificate"]}, client["deviceName"]
        path, body = {
            "unblock": (f"{authorities}:unblock", {"name": name}),
            "list-device": (DEVICES, {"registryId": "plant", "name": name}),
            "add-certificate": (f"{DEVICES}/{device}/certificates", certificate),
            "register-device": (DEVICES, {"registryId": "plant", "name": f"own-{next(stage.numbers)}", "certificates": [certificate]}),
        }[step]
        call("POST", path, body)
        taken.add(step)

    node.run("registry", "create", "plant", "--id", "plant")
    call("POST", authorities, {"name": "factory", "certificate": ca.pem, "admit": "listed"})
    for turn in range(400):
        if turn >= 30 and len(taken) == 4:
            return
        certificate = dice.choice(certificates) if certificates and dice.random() < 0.4 else issue()
        connects(node, certificate)
        disturb()
        clients = call("GET", "/rookery/v1/refusedClients?limit=8")["clients"]
        cards = [it for it in clients if it["fingerprint"] == certificate.fingerprint and it.get("outlook")]
        if not cards:
            continue
        client = dice.choice(cards)
        steps, obstacle = client["outlook"]["steps"], client["outlook"].get("obstacle")
        same((turn, obstacle, connects(node, certificate)), (turn, obstacle, not obstacle))
        for step in steps:
            take(step, client)
        assert not steps or connects(node, certificate), (turn, client)
    raise AssertionError(f"only {taken} were proposed")


if __name__ == "__main__":
    with case_stage() as case:
        globals()[sys.argv[1]](case)
