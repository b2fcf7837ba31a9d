"""Takes a device offline for each reason, and reads the sentence in a browser and from `rookery device why`.

The plan on standard input, as JSON, has the `program`. The node is the script's own, because it is drained and killed.
"""

import contextlib
import itertools
import json
import os
import pathlib
import re
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request

from browser import PATIENCE_S, Browser

PROGRAM = json.load(sys.stdin)["program"]
PASSWORD = "Passw0rdForDevice"
DEVICES, REGISTRIES = "/iot-devices/v1/devices", "/iot-devices/v1/registries"
CONNECT, PUBLISH, SUBSCRIBE, DISCONNECT = 0x10, 0x32, 0x82, 0xE0
# One suite, TLS_RSA_WITH_AES_128_CBC_SHA, and no extensions.
TLS_1_0_HELLO = b"\x16\3\1\0\x2d\1\0\0\x29\3\1" + bytes(32) + b"\0\0\2\0\x2f\1\0"
# The console names its own page in place of a command that it covers.
PAGES_FOR_COMMANDS = {
    "with `rookery device enable`": "on the device\u2019s page",
    "Run `rookery status`": "Use the Cluster page",
    "`rookery status`": "the Cluster page",
    "`rookery usage`": "the Usage page",
}

SHOWN = "return ['.presence', '.sentence', '.advice'].map((part) => document.querySelector(part).innerText)"

# Limits that a device reaches with a few bytes.
SETTINGS = {
    "ROOKERY_LIMITS__PAYLOAD_BYTES_MAX": "100",
    "ROOKERY_LIMITS__QUEUE_MESSAGES_MAX": "1",
    "ROOKERY_LIMITS__IN_FLIGHT_MESSAGES_MAX": "1",
    "ROOKERY_QUOTAS__PERMANENT_TOPICS_PER_ENTITY_MAX": "0",
}

# Reasons without a case, and why.
LEFT_OUT = {
    "ended": "only in logs of older releases",
    "refused": "only in logs of older releases",
    "message-not-allowed": "is about a message, and says nothing of the connection",
    "message-bad-topic": "is about a message, and says nothing of the connection",
    "message-bad-property": "is about a message, and says nothing of the connection",
    "message-unknown-alias": "is about a message, and says nothing of the connection",
    "message-malformed": "is about a message, and says nothing of the connection",
    "message-over-quota": "is about a message, and says nothing of the connection",
    "server-failed": "needs a bug",
    "taken-over": "the session of the other client is newer",
    "refused-credential-removed": "needs a removal in the middle of a login",
    "refused-handshake-timeout": "takes a minute; tests/devices has it",
    "refused-handshake-evicted": "needs a node at its connection limit; tests/devices has it",
    "refused-takeovers-too-often": "the winner is online, and the end of its session is newer",
    **dict.fromkeys(
        (
            "refused-not-listed",
            "refused-name-taken",
            "refused-blocked",
            "refused-certificate-dates",
            "refused-certificate-name",
            "refused-certificate-signature",
            "refused-certificate-revoked",
            "refused-certificate-usage",
            "refused-authority-dates",
            "refused-authority-revoked",
            "refused-crl-outdated",
            "certificate-expired",
            "certificate-revoked",
            "refused-other-machine",
            "refused-onboarding-limit",
        ),
        "needs a factory's CA; tests/devices has it",
    ),
}
LEFT_OUT_PREFIXES = {
    "refused-anonymous-": "needs a node with anonymous clients; see tests/fleet",
    "refused-limit-": "needs a node with low limits; see tests/fleet",
    "subscription-": "is about a filter, and says nothing of the connection",
    **dict.fromkeys(
        ("token-", "refused-token-", "refused-issuer-", "refused-authenticator-", "refused-identity-"),
        "needs an issuer or authenticator; see tests/identity",
    ),
}


class Node:
    def __init__(self, folder):
        self.folder, self.data = folder, folder / "data"

    def start(self):
        listeners = [f"--{name}=127.0.0.1:0" for name in ("mqtts", "mqtt", "api", "ops", "peer")]
        command = [PROGRAM, "serve", "--data-dir", self.data, "--node-name", "n1", *listeners]
        self.process = subprocess.Popen(command, env=os.environ | SETTINGS, stdout=subprocess.PIPE, text=True)
        said = "".join(itertools.takewhile(lambda line: not line.startswith("ready"), self.process.stdout))
        self.ports = {name: int(port) for name, port in re.findall(r"(\w+)\s+127\.0\.0\.1:(\d+)", said)}
        self.url = f"https://localhost:{self.ports['api']}"
        self.token = (self.data / "admin.token").read_text().strip()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def trust(self):
        return ssl.create_default_context(cafile=self.data / "pki/ca.pem")

    def call(self, verb, path, **body):
        headers = {"authorization": f"Bearer {self.token}"}
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(self.url + path, data, headers, method=verb)
        with urllib.request.urlopen(request, context=self.trust(), timeout=PATIENCE_S) as answer:
            return json.load(answer)

    def why(self, device):
        here = ["--data-dir", self.data, "--endpoint", f"localhost:{self.ports['api']}"]
        command = [PROGRAM, "device", "why", device.id, *here]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout


def until(condition, what):
    end = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < end, what()
        time.sleep(0.02)


def string(text):
    return struct.pack(">H", len(text)) + text.encode()


def packet(kind, body=b""):
    high, low = divmod(len(body), 128)
    return bytes([kind, low | 128, high] if high else [kind, low]) + body


class Device:
    """With a registry and an address of its own: clients that fail before their login are known by the address."""

    numbers = itertools.count(2)

    def __init__(self, node, name):
        self.node, self.name, self.address = node, name, f"127.0.0.{next(self.numbers)}"
        self.registry = node.call("POST", REGISTRIES, folderId="default", name=name)["response"]["id"]
        self.id = node.call("POST", DEVICES, registryId=self.registry, name=name, password=PASSWORD)["response"]["id"]
        self.sockets = []

    def status(self):
        return self.node.call("GET", f"/rookery/v1/devices/{self.id}/status")

    def reaches(self, words):
        until(lambda: words in self.status()["sentence"], lambda: f"{words!r} is not in {self.status()}")
        return self

    def dial(self, port="mqtt", tls=None, name="localhost"):
        line = socket.create_connection(("127.0.0.1", self.node.ports[port]), PATIENCE_S, (self.address, 0))
        if tls:
            line = tls.wrap_socket(line, server_hostname=name, do_handshake_on_connect=False)
        # Open until the end, so that no reset overtakes what was sent.
        self.sockets.append(line)
        if tls:
            with contextlib.suppress(ssl.SSLError, ConnectionError):
                line.do_handshake()
        return self

    def send(self, data):
        self.sockets[-1].sendall(data)
        return self

    def hello(self, login=None, client=None, version=4, keep_alive_s=0):
        login = (self.id, PASSWORD) if login is None else login
        head = string("MQTT") + struct.pack(">BBH", version, 0xC2 if login else 0x02, keep_alive_s)
        return packet(CONNECT, head + b"".join(map(string, (client or self.name, *login))))

    def tries(self, **how):
        return self.dial().send(self.hello(**how))

    def online(self, **how):
        assert self.tries(**how).sockets[-1].recv(4) == b"\x20\x02\0\0", self.name
        return self

    def was_here(self):
        return self.online().send(packet(DISCONNECT)).reaches("disconnected normally")

    def publish(self, topic, payload=b"1"):
        self.online().send(packet(PUBLISH, string(topic) + b"\0\1" + payload))

    def switch_registry(self, verb):
        self.node.call("POST", f"{REGISTRIES}/{self.registry}:{verb}")
        return self

    def switch(self, verb):
        self.node.call("POST", f"/rookery/v1/devices/{self.id}:{verb}")
        return self

    def certificate(self):
        """A new one, and what shows it."""
        pem, key = (self.node.folder / f"{self.name}.{ending}" for ending in ("pem", "key"))
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
        subprocess.run(["openssl", *request.split(), "-keyout", key, "-out", pem], check=True, capture_output=True)
        context = self.node.trust()
        context.load_cert_chain(pem, key)
        return pem.read_text(), context

    def upgrade(self, protocol):
        lines = [
            "GET /mqtt HTTP/1.1",
            "Host: localhost",
            "Origin: https://elsewhere.example",
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
            f"Sec-WebSocket-Protocol: {protocol}",
        ]
        self.send("\r\n".join([*lines, "", ""]).encode()).sockets[-1].recv(4096)
        return self


def lose_password(device):
    [password] = device.node.call("GET", f"{DEVICES}/{device.id}/passwords")["passwords"]
    device.node.call("DELETE", f"{DEVICES}/{device.id}/passwords/{password['id']}")


def replace_password(device):
    lose_password(device.online())
    device.node.call("POST", f"{DEVICES}/{device.id}/passwords", password=PASSWORD + "2")


def leave_no_record(device):
    device.node.call("PATCH", f"{REGISTRIES}/{device.registry}", updateMask="logOptions", logOptions={"disabled": True})
    device.online().send(packet(DISCONNECT))


def reset(device):
    line = device.online().sockets[-1]
    line.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    line.close()


def take_nothing(device):
    topic = f"$devices/{device.id}/commands"
    device.online().send(packet(SUBSCRIBE, b"\0\1" + string(topic) + b"\1")).sockets[-1].recv(5)
    for _ in range(3):
        device.node.call("POST", f"{REGISTRIES}/{device.registry}/publish", topic=topic, data="MQ==")


def kick(device):
    device.online().reaches("online since")
    [session] = device.node.call("GET", f"/rookery/v1/sessions?entityId={device.id}")["sessions"]
    device.node.call("DELETE", f"/rookery/v1/sessions/{session['id']}")


def try_while_disabled(switch):
    switch("disable").tries().sockets[-1].recv(4)
    switch("enable")


def come_from_a_page(device):
    pem, context = device.certificate()
    device.node.call("POST", f"{DEVICES}/{device.id}/certificates", certificateData=pem)
    hello = device.hello(login=())
    device.dial("mqtts", context).upgrade("mqtt").send(bytes([0x82, 0x80 | len(hello), 0, 0, 0, 0]) + hello)


def offer_only(device, suites):
    context = device.node.trust()
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(suites)
    device.was_here().dial("mqtts", context)


def show_weak_certificate(device):
    pem, key = (device.node.folder / f"{device.name}.{ending}" for ending in ("pem", "key"))
    request = "req -x509 -newkey rsa:1024 -nodes -subj /CN=localhost"
    subprocess.run(["openssl", *request.split(), "-keyout", key, "-out", pem], check=True, capture_output=True)
    context = device.node.trust()
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.load_cert_chain(pem, key)
    device.was_here().dial("mqtts", context)


def crash(device):
    device.online().reaches("online since")
    until(lambda: device.status()["evidence"], lambda: "no record of the login")
    device.node.kill()
    device.node.start()


# Words of the sentence, and what leads to it. The first and the last two concern the whole node.
REASONS = {
    "node-lost": ("Node n1 failed while the device was connected", crash),
    "never-seen": ("has never connected", lambda it: None),
    "no-credential": ("neither a password nor a certificate, so it cannot authenticate", lose_password),
    "disabled": ("is disabled, so none of its devices can connect", lambda it: it.switch_registry("disable")),
    "device-disabled": ("The device is disabled, so it cannot connect", lambda it: it.switch("disable")),
    "unexplained": ("no reason was logged", leave_no_record),
    "disconnected": ("disconnected normally", Device.was_here),
    "stream-ended": ("without an MQTT DISCONNECT", lambda it: it.online().sockets[-1].close()),
    "connection-lost": ("network connection to the device was lost", reset),
    "keep-alive-timeout": ("keep-alive timed out", lambda it: it.online(keep_alive_s=1)),
    "publish-not-allowed": ("published to hall/lamp without permission", lambda it: it.publish("hall/lamp")),
    "message-too-large": ("a message was too large", lambda it: it.publish("$me/device/events", bytes(101))),
    "protocol-violation": ("violated the MQTT protocol", lambda it: it.online().send(it.hello())),
    "access-withdrawn": ("because its password or certificate was removed", replace_password),
    "slow-subscriber": ("read its messages too slowly", take_nothing),
    "not-stored": ("could not be stored", lambda it: it.publish("$me/device/state")),
    "kicked": ("An administrator disconnected", kick),
    "refused-wrong-password": ("wrong password", lambda it: it.tries(login=(it.id, PASSWORD + "?"))),
    "refused-unknown-login": ("unknown username", lambda it: it.tries(login=(it.name, PASSWORD))),
    "refused-unknown-certificate": (
        "the certificate is not registered",
        lambda it: it.dial("mqtts", it.certificate()[1]).send(it.hello(login=())),
    ),
    "refused-nothing-shown": ("the client sent neither", lambda it: it.tries(login=())),
    "refused-registry-disabled": ("the registry was disabled", lambda it: try_while_disabled(it.switch_registry)),
    "refused-device-disabled": ("the device was disabled", lambda it: try_while_disabled(it.switch)),
    "refused-foreign-page": ("browser clients need a password", come_from_a_page),
    "refused-other-version": ("unsupported MQTT version", lambda it: it.was_here().tries(version=6)),
    "refused-bad-client-id": ("client ID is too long", lambda it: it.was_here().tries(client="x" * 257)),
    "refused-not-encrypted": ("TLS port without TLS", lambda it: it.was_here().dial("mqtts").send(it.hello())),
    "refused-encrypted-on-plain-port": ("TLS on a plain", lambda it: it.was_here().dial("mqtt", it.node.trust())),
    "refused-untrusted-authority": (
        "does not trust the server's certificate",
        lambda it: it.was_here().dial("mqtts", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)),
    ),
    "refused-bad-server-certificate": (
        "does not accept the server's certificate",
        lambda it: it.was_here().dial("mqtts", it.node.trust(), "other.example"),
    ),
    "refused-needs-rsa-certificate": (
        "needs an RSA server certificate",
        lambda it: offer_only(it, "ECDHE-RSA-AES128-GCM-SHA256"),
    ),
    "refused-no-common-cipher-suite": ("no supported cipher", lambda it: offer_only(it, "ECDHE-ECDSA-AES128-SHA256")),
    "refused-old-tls-version": ("neither TLS 1.3 nor TLS 1.2", lambda it: it.was_here().dial("mqtts").send(TLS_1_0_HELLO)),
    "refused-unusable-client-certificate": ("malformed, too large or unsupported", show_weak_certificate),
    "refused-handshake-aborted": (
        "aborted the TLS handshake",
        lambda it: it.was_here().dial("mqtts").send(TLS_1_0_HELLO[:10]).sockets[-1].close(),
    ),
    "refused-invalid-handshake": (
        "invalid TLS handshake message",
        lambda it: it.was_here().dial("mqtts").send(b"\x16\3\1\0\5\1\0\0\1\0"),
    ),
    "refused-bad-websocket": ("invalid MQTT over WebSocket", lambda it: it.was_here().dial().upgrade("chat")),
    "refused-proxy-header": ("the PROXY header", lambda it: it.was_here().dial("mqtts").send(b"PROXY UNKNOWN\r\n")),
    "node-stopped": ("while draining", lambda it: it.online().node.call("POST", "/rookery/v1/nodes/n1:drain")),
    "refused-server-unavailable": ("or out of service", Device.tries),
}


def check(node):
    devices = []
    # The node notes addresses every few seconds, so all that can wait for it together.
    *together, drained, too_late = REASONS
    for reasons in (together, [drained], [too_late]):
        for reason in reasons:
            devices.append(Device(node, reason))
            REASONS[reason][1](devices[-1])
        for device in devices[-len(reasons) :]:
            device.reaches(REASONS[device.name][0])
    # The page of a device opens a live view, which a drained node refuses.
    node.call("POST", "/rookery/v1/nodes/n1:undrain")
    with Browser(node.url) as browser:
        browser.sign_in(node.token)
        for device in devices:
            browser.open(f"devices/{device.id}")
            browser.heading(device.name)
            presence, sentence, advice = browser.script(SHOWN)
            assert presence.startswith("Offline"), (device.name, presence)
            assert REASONS[device.name][0] in sentence, (device.name, sentence)
            printed = " ".join(node.why(device).split())
            assert timeless(sentence) in timeless(printed), (sentence, printed)
            # The page showed the backticks around commands instead of formatting the commands as code.
            for command, page in PAGES_FOR_COMMANDS.items():
                printed = printed.replace(command, page)
            assert advice in printed.replace("`", ""), (advice, printed)
        # A disabled registry refuses the live view, too.
        [refused] = [f"messages:follow?spaceId={it.registry}&" for it in devices if it.name == "disabled"]
        assert not (found := [it for it in browser.complaints() if refused not in it]), found


def timeless(text):
    """When a device was last heard may become known between two questions."""
    return re.sub(r"\S+ \S+ UTC", "", text)


def main():
    source = pathlib.Path(__file__).parents[2] / "src/engine/domain/connection_event.rs"
    codes = set(re.findall(r'^ +\w+ = "([a-z-]+)",$', source.read_text(encoding="utf-8"), re.MULTILINE))
    codes = {code for code in codes if not code.startswith(tuple(LEFT_OUT_PREFIXES))}
    assert codes - REASONS.keys() == LEFT_OUT.keys(), f"no case for {codes - REASONS.keys() - LEFT_OUT.keys()}"
    with tempfile.TemporaryDirectory() as folder:
        node = Node(pathlib.Path(folder))
        try:
            node.start()
            check(node)
        finally:
            node.kill()


if __name__ == "__main__":
    main()
