"""Passwords that an HTTP service checks."""

import contextlib
import http.server
import json
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

from clients import BAD_LOGIN, NOT_AUTHORIZED, UNAVAILABLE
from mqtt_fleet import AUDIENCE, PASSWORD, REGISTRY, MqttFleet, connect_once, issuer
from provider import PUBLIC_CLIENT_ID, Provider
from stage import HOST, PATIENCE_S, Stage, same, until

EXTERNAL, KEY, ALLOW = 'an "external" password', "Bearer the-key-of-the-service", {"result": "allow"}
CONCURRENT_REQUESTS_MAX = 64


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.requests.append(request)
        self.server.is_responding.wait(PATIENCE_S)
        is_valid = (self.headers["authorization"], request["password"]) == (KEY, self.server.password)
        status, body = self.server.response if is_valid else (200, {"result": "deny"})
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        with contextlib.suppress(OSError):
            self.send_response_only(status)
            self.send_header("content-length", len(body))
            self.end_headers()
            self.wfile.write(body)


class Service(http.server.ThreadingHTTPServer):
    request_queue_size = 128
    password = EXTERNAL

    def __init__(self, stage):
        super().__init__((HOST, stage.port()), Handler)
        self.stage, self.requests, self.response, self.is_responding = stage, [], (200, ALLOW), threading.Event()
        self.is_responding.set()
        threading.Thread(target=self.serve_forever, daemon=True).start()
        stage.callback(self.shutdown)

    def authenticator(self, **settings):
        endpoint = {"url": f"http://{HOST}:{self.server_port}/", "headers": {"Authorization": self.stage.secret(KEY)}}
        return {"name": "legacy", "registry": REGISTRY, "admit": "any", "timeout": "20s"} | endpoint | settings


def responses_decide(stage):
    service = Service(stage)
    fleet = MqttFleet(stage, authenticators=[service.authenticator(cache="0s")])
    fleet.connect(PASSWORD, "local-id")
    fleet.check_rejected("wrong-password", BAD_LOGIN, f"{PASSWORD}-mistyped", "local-id")
    fleet.check_rejected("unknown-login", BAD_LOGIN, PASSWORD, "local")
    same(service.requests, [])
    meter = fleet.connect(EXTERNAL, "meter", session="m1")
    assert meter.try_publish("users/meter/a")
    same(service.requests[-1], {"username": "meter", "password": EXTERNAL, "client_id": "m1", "address": HOST})

    for labels, expected in [({"site": "riga", "floor": 2}, {"site": "riga", "floor": "2"}), ({"site": "#"}, {})]:
        service.response = 200, ALLOW | {"name": "listed", "labels": labels}
        fleet.connect(EXTERNAL, "alias", version=3)
        same(fleet.devices()["listed"]["labels"], expected)
    service.response = 200, ALLOW | {"name": "local"}
    fleet.check_rejected("identity-name-taken", NOT_AUTHORIZED, EXTERNAL, "alias")

    for service.response in [(200, {"result": "deny"}), (401, ALLOW), (403, b"x" * 50_000)]:
        fleet.check_rejected("authenticator-denied", BAD_LOGIN, EXTERNAL, "meter")
    fleet.until_diagnosed("meter", "the authentication service denied")
    invalid = [b"allow", {}, ["allow"], ALLOW | {"name": 7}, ALLOW | {"labels": "a"}, ALLOW | {"a": "x" * 20_000}]
    for service.response in [*((200, it) for it in invalid), (201, ALLOW), (302, ALLOW), (500, EXTERNAL.encode())]:
        fleet.check_rejected("authenticator-unavailable", UNAVAILABLE, EXTERNAL, "meter")
    assert "authenticator_unreachable" in fleet.warnings()
    assert 'rookery_identity_source_failing{kind="authenticator",source="legacy"} 1' in fleet.node.metrics()

    test = ["authenticator", "test", "legacy"]
    login = ["--username", "new", "--password-file", stage.secret(EXTERNAL)["file"]]
    assert "status 500" in fleet.node.run(*test, *login, code=1)
    service.response = 200, ALLOW
    assert "would create device new" in fleet.node.run(*test, *login)
    assert "denied a random" in fleet.node.run(*test)
    assert "authenticator_unreachable" not in fleet.warnings()
    fleet.secrets.add(KEY)
    fleet.check_no_secret_leaked()
    fleet.node.run("authenticator", "delete", "legacy", "--yes")
    same(meter.until_ended(), NOT_AUTHORIZED)


def only_the_same_request_is_cached(stage):
    service = Service(stage)
    fleet = MqttFleet(stage, authenticators=[service.authenticator(cache="1h")])
    fleet.connect(EXTERNAL, "meter", session="m1")
    service.response, calls = (403, b""), len(service.requests)
    assert fleet.connect(EXTERNAL, "meter", session="m1").try_publish()
    same(len(service.requests), calls)
    for password, username, session in [("wrong", "meter", "m1"), (EXTERNAL, "other", "m1"), (EXTERNAL, "meter", "m2")]:
        fleet.attempt(BAD_LOGIN, password, username, session=session)

    fleet.apply(authenticators=[service.authenticator(cache="1s")])
    fleet.attempt(BAD_LOGIN, EXTERNAL, "meter", session="m1")
    service.response = 200, ALLOW
    fleet.connect(EXTERNAL, "meter")
    service.response = 403, b""
    until(lambda: connect_once(fleet.node, EXTERNAL, "meter").connack == BAD_LOGIN, "the cached response expires")


def a_service_checks_tokens_until_their_issuer_has_a_binding(stage):
    # Adding single sign-on used to lock out the clients whose tokens the service checked.
    service, provider = Service(stage), Provider(stage)
    sso = {"client_id": PUBLIC_CLIENT_ID, "roles": [{"require": {"groups": "staff"}, "role": "viewer"}]}
    fleet = MqttFleet(stage, authenticators=[service.authenticator()], issuers=[issuer(provider, mqtt=[], sso=sso)])
    service.password = provider.token("app", AUDIENCE)
    assert fleet.connect(service.password, "meter").try_publish("users/meter/a")
    fleet.apply(issuers=[issuer(provider, sso=sso)])
    service.requests.clear()
    assert fleet.connect(service.password, "other").try_publish("users/app/a")
    same(service.requests, [])


def wrong_passwords_wait_behind_other_addresses(stage: Stage) -> None:
    # Retries from one address filled the queue, so that devices at other addresses timed out.
    service = Service(stage)
    fleet = MqttFleet(stage, authenticators=[service.authenticator()])

    def send_connect(address: str, username: str, password: str) -> socket.socket:
        fields = b"".join(len(it).to_bytes(2) + it.encode() for it in ("", username, password))
        body = b"\0\4MQTT\4\xc2\0\0" + fields
        client = stage.enter_context(socket.create_connection((HOST, fleet.node.ports["mqtt"]), PATIENCE_S, (address, 0)))
        client.sendall(bytes([0x10, len(body)]) + body)
        return client

    same(send_connect("127.0.0.2", "old", "outdated").recv(4)[3], 4)
    service.is_responding.clear()
    for number in range(4 * CONCURRENT_REQUESTS_MAX):
        send_connect("127.0.0.2", f"old-{number}", "outdated")
    until(lambda: len(service.requests) > CONCURRENT_REQUESTS_MAX, "the service is saturated")
    meter = send_connect(HOST, "meter", EXTERNAL)
    # This round trip through the log gives the meter time to join the queue.
    fleet.connect(PASSWORD, "local-id")
    service.is_responding.set()
    same(meter.recv(4)[3], 0)
    position = [request["username"] for request in service.requests].index("meter")
    assert position < 3 * CONCURRENT_REQUESTS_MAX, position


def a_hanging_service_delays_no_other_client(stage):
    healthy, hanging = Service(stage), Service(stage)
    slow = hanging.authenticator(name="slow", username_prefix="slow-")
    fleet = MqttFleet(stage, authenticators=[healthy.authenticator(), slow])
    fleet.connect(EXTERNAL, "slow-cached")
    hanging.requests.clear()
    hanging.is_responding.clear()
    count = CONCURRENT_REQUESTS_MAX + 6
    with ThreadPoolExecutor(count) as pool:
        waiting = [pool.submit(fleet.connect, EXTERNAL, f"slow-{number}") for number in range(count)]
        until(lambda: len(hanging.requests) >= CONCURRENT_REQUESTS_MAX, "the service has all the requests it can get")
        for login in [(PASSWORD, "local-id"), (EXTERNAL, "meter"), (EXTERNAL, "slow-cached")]:
            assert fleet.connect(*login).try_publish()
        assert not any(it.done() for it in waiting)
        # Only a timeout frees a slot for another request.
        requests, prefix = len(hanging.requests), 'requests_total{kind="authenticator",source="slow",result="failed"} '
        assert requests <= CONCURRENT_REQUESTS_MAX + int(fleet.node.metrics().split(prefix)[1].split()[0])
        hanging.is_responding.set()
        for client in waiting:
            client.result()

    hanging.is_responding.clear()
    fleet.apply(authenticators=[slow | {"timeout": "1s"}])
    fleet.check_rejected("authenticator-unavailable", UNAVAILABLE, EXTERNAL, "slow-1")
