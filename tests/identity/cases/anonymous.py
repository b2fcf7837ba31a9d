"""Anonymous clients with arbitrary usernames or in web pages, next to clients with credentials."""

import functools
import http.server
import pathlib
import socket
import ssl
import threading

from cases.console_login import Browser
from cases.existing_credentials import ISSUER, SECRET, token
from cases.http_authentication import EXTERNAL, Service
from clients import ACCEPTED, BAD_LOGIN, BANNED, NOT_AUTHORIZED, UNAVAILABLE, Client
from mqtt_fleet import AUDIENCE, PASSWORD, REGISTRY, MqttFleet
from nodes import TOKEN, Node, cluster
from stage import HOST, PATIENCE_S, same, until

MQTTJS = pathlib.Path(__file__).resolve().parents[2] / "clients/node_modules/mqtt/dist/mqtt.min.js"
OPEN_CLIENT = """
const [url, options, done] = arguments;
window.received = [];
const client = mqtt.connect(url, { reconnectPeriod: 0, ...options });
client.on('error', (error) => done(error.code));
client.on('message', (_, payload) => received.push(payload.toString()));
client.on('connect', () => client.subscribe('users/guest/down', () => {
  client.publish('users/guest/up', location.origin, { qos: 1 }, () => done(0));
}));"""


def settings(stage, origins="*"):
    values = {"USERNAME": "guest", "PASSWORD_FILE": stage.secret(PASSWORD)["file"], "ANY_USERNAME": "true"}
    return {f"ROOKERY_SECURITY__ANONYMOUS_{key}": str(it) for key, it in (values | {"ORIGINS": origins}).items()}


def create_device(node, name, credentials=("--password", PASSWORD)):
    node.run("device", "create", name, "--id", name, "--registry-id", REGISTRY, *credentials)


def open_fleet(stage, node):
    fleet = MqttFleet(stage, node)
    create_device(node, "guest")
    return fleet


def identity_of(node, username, password, **options):
    """The name of the device whose topics the client can use, or else the CONNACK code."""

    def attempt():
        port = node.ports["mqtts" if "tls" in options else "mqtt"]
        client = Client(node.stage, port, username, password=password, client_id="", once=True, **options)
        return client.connack not in (None, UNAVAILABLE) and client

    client = until(attempt, "a decision")
    if client.connack != ACCEPTED:
        return client.connack
    (name,) = [it for it in ("guest", "local", "app", "meter-1", "sensor") if client.try_publish(f"users/{it}/a")]
    return name


def only_unknown_usernames(stage):
    """Clients of an open Mosquitto that send a username could not reach its anonymous clients."""
    node, service = Node(stage, settings=settings(stage)).up(), Service(stage)
    fleet = open_fleet(stage, node)
    valid, expired = token(SECRET), token(SECRET, exp=1)
    same(identity_of(node, "without-an-issuer", expired), "guest")
    binding = {"audience": AUDIENCE, "registry": REGISTRY, "admit": "any"}
    issuer = {"name": "backend", "url": ISSUER, "shared_secret": stage.secret(SECRET), "mqtt": [binding]}
    fleet.apply(issuers=[issuer], authenticators=[service.authenticator(username_prefix="meter-")])
    _, certificate, key = stage.certificate()
    create_device(node, "sensor", ("--certificate-file", certificate))
    create_device(node, "stolen")
    node.run("device", "disable", "stolen")

    for username, password, expected in [
        (None, None, "guest"),
        ("DVES_USER", "a-discarded-password", "guest"),
        ('no "password"', None, "guest"),
        ("x" * 500, "", "guest"),
        (valid, "", "guest"),
        ("local", PASSWORD, "guest"),
        ("local-id", PASSWORD, "local"),
        ("local-id", "wrong", BAD_LOGIN),
        ("local-id", None, NOT_AUTHORIZED),
        (REGISTRY, None, NOT_AUTHORIZED),
        ("sensor", "has-no-password", BAD_LOGIN),
        ("stolen", PASSWORD, BANNED),
        ("any", f"{valid}\n", "app"),
        ("any", expired, BAD_LOGIN),
        ("meter-1", EXTERNAL, "meter-1"),
        ("meter-2", "wrong", BAD_LOGIN),
        ("meter-2", None, NOT_AUTHORIZED),
    ]:
        for transport in ("tcp", "websockets"):
            found = identity_of(node, username, password, transport=transport)
            assert found == expected, (username, password, transport, found)

    tls = ssl.create_default_context(cafile=node.data / "pki/ca.pem")
    same(identity_of(node, "DVES_USER", "any", tls=tls), BAD_LOGIN)
    same(identity_of(node, None, None, tls=tls, transport="websockets"), NOT_AUTHORIZED)
    tls.load_cert_chain(certificate, key)
    same(identity_of(node, "DVES_USER", None, tls=tls), "sensor")

    log = node.run("device", "logs", "guest")
    for shown in ("DVES_USER", r"no \"password\"", "x" * 100, "[token]"):
        assert f'anonymous: true, username: "{shown}"' in log, log
    fleet.secrets |= {valid, expired, "a-discarded-password"}
    fleet.check_no_secret_leaked()

    # An empty prefix matches every username, also while the service is down.
    fleet.apply(authenticators=[service.authenticator(username_prefix="")])
    service.response = 500, b""
    same(Client(stage, node.ports["mqtt"], "DVES_USER", password=EXTERNAL, once=True).connack, UNAVAILABLE)
    same(identity_of(node, None, None), "guest")


def a_new_device_on_a_lagging_node(stage):
    nodes = cluster(stage, long_lease=True, settings=settings(stage))
    leader_name = nodes[0].json("cluster", "status")["leader"]
    leader, follower, _ = sorted(nodes, key=lambda it: it.name != leader_name)
    open_fleet(stage, leader)
    same(identity_of(follower, "unknown", "any"), "guest")

    def connect_new_device():
        name = f"new-{next(stage.numbers)}"
        body = b"\0\4MQTT\4\xc2\0\0" + b"".join(len(it).to_bytes(2) + it.encode() for it in (name, name, PASSWORD))
        client = stage.enter_context(socket.create_connection((HOST, follower.ports["mqtt"]), PATIENCE_S))
        # The follower reads the CONNECT before it has stored and applied the log entry.
        with follower.paused():
            create_device(leader, name)
            client.sendall(bytes([0x10, len(body)]) + body)
        return client.recv(4)[3:] == b"\0" and name

    name = until(connect_new_device, "a new device is accepted")
    until(lambda: f'connected, login: "{name}"' in follower.run("device", "logs", name), "the device's own login")


def a_name_as_the_username(stage):
    """`device why` advised checking the network, while the device's client was connected anonymously."""
    node = Node(stage, settings=settings(stage)).up()
    open_fleet(stage, node)

    def why(name):
        return node.attempt("device", "why", name).stdout

    create_device(node, "loc")
    same(identity_of(node, "local", PASSWORD), "guest")
    said = " ".join(until(lambda: "anonymous client" in (text := why("local")) and text, "the explanation").split())
    assert "its ID is local-id" in said and "network" not in said, said
    assert "anonymous" not in why("loc")
    Client(stage, node.ports["mqtt"], "local-id", password=PASSWORD).leave()
    until(lambda: "anonymous" not in why("local"), "the explanation ends with the device's own login")


def nodes_that_differ(stage):
    """No status command mentioned a node on which anonymous access was still on."""
    nodes = cluster(stage, long_lease=True, settings=settings(stage))
    open_fleet(stage, nodes[0])

    def open_nodes(token=TOKEN):
        code, answer = nodes[0].rest("GET", "/rookery/v1/warnings", token=token)
        assert code == 200 and not answer["warnings"], answer
        notices = [it for it in answer["notices"] if it["kind"] == "anonymous_access_differs"]
        return sorted(case["node"] for it in notices for case in it["cases"])

    same(open_nodes(), [])
    nodes[1].stop()
    for key in settings(stage):
        del nodes[1].environment[key]
    nodes[1].up()
    until(lambda: open_nodes() == ["n1", "n3"], open_nodes)
    until(lambda: nodes[0].attempt("status", "--strict").returncode == 0, "the notice does not fail --strict")
    assert 'n3 admits anonymous clients as "guest"' in " ".join(nodes[0].run("status", "--warnings").split())
    same(open_nodes(nodes[0].token("--grant", "default=admin")), [])


def serve_page(stage):
    """Returns the origin of a new web server, whose page has MQTT.js."""
    stage.file("mqtt.js", MQTTJS.read_text())
    stage.file("index.html", '<!doctype html><meta charset="utf-8"><script src="mqtt.js"></script>')
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=stage.folder)
    server = http.server.ThreadingHTTPServer((HOST, stage.port()), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stage.callback(server.shutdown)
    return f"http://{HOST}:{server.server_port}"


def pages_of_listed_origins(stage):
    listed, other = serve_page(stage), serve_page(stage)
    # Trusting an origin with client certificates does not make its pages anonymous.
    node = Node(stage, settings=settings(stage, listed) | {"ROOKERY_LISTEN__WEBSOCKET_ORIGINS": other}).up()
    fleet = open_fleet(stage, node)
    sensor = Client(stage, node.ports["mqtt"], None).subscribe("users/guest/up")
    browser = stage.enter_context(Browser(listed))

    def connect_from(origin, **options):
        browser.driver.get(origin)
        return browser.driver.execute_async_script(OPEN_CLIENT, f"ws://{HOST}:{node.ports['mqtt']}", options)

    same(connect_from(other), 5)
    same(fleet.rejections()[0]["code"], "refused-anonymous-origin")
    same(connect_from(other, username="any", password="any"), 4)
    same(connect_from((stage.folder / "index.html").as_uri()), 5)
    same(connect_from(listed), 0)
    sensor.until_got(listed.encode())
    sensor.publish(b"lap 1", topic="users/guest/down")
    browser.wait(lambda: browser.script("return received") == ["lap 1"], "the sensor's message")
    same(connect_from(other, username="guest", password=PASSWORD), 0)
