"""What REST has and gRPC has not: bodies, verbs and lines of JSON. All else is tested by running every case over both."""

import base64
import http.client
import json
import os

import grpc
from rest import RestChannel, RestError
from session import Api, ApiTest

REGISTRIES = "/iot-devices/v1/registries"


class Rest(ApiTest):
    def setUp(self):
        super().setUp()
        self.assertIsInstance(self.api.channel, RestChannel)
        self.send = self.api.channel.send

    def bad(self, code, *arguments, **named):
        with self.assertRaises(RestError) as caught:
            self.send(*arguments, **named)
        self.assertEqual(caught.exception.code(), code, caught.exception.details())
        return caught.exception.details()

    def raw(self, verb, path, headers):
        """An answer with its headers, without a token unless they have one."""
        channel = self.api.channel
        connection = http.client.HTTPSConnection("localhost", channel.port, context=channel.context, timeout=30)
        self.addCleanup(connection.close)
        connection.request(verb, path, headers=headers)
        return connection.getresponse()

    def test_bodies(self):
        invalid = grpc.StatusCode.INVALID_ARGUMENT
        self.assertIn("must be JSON", self.bad(invalid, "POST", REGISTRIES, "folderId=a"))
        self.assertIn("labels", self.bad(invalid, "POST", REGISTRIES, '{"labels": ' + "[" * 100_000))
        self.bad(invalid, "POST", REGISTRIES, '{"folderId": "a"} {"folderId": "b"}')
        secret = '{"folderId": "a", "password": 471147114711}'
        self.assertNotIn("4711", self.bad(invalid, "POST", REGISTRIES, secret))
        long = json.dumps({"folderId": "a", "description": "x" * 5 * 1024 * 1024})
        self.assertIn("4194304 bytes", self.bad(grpc.StatusCode.OUT_OF_RANGE, "POST", REGISTRIES, long))

    def test_paths_and_verbs(self):
        self.bad(grpc.StatusCode.NOT_FOUND, "GET", "/iot-devices/v2/registries")
        for path in ("/..%2F..%2Fetc%2Fpasswd", "/a%00b", "/%D1%8F"):
            self.bad(grpc.StatusCode.NOT_FOUND, "GET", REGISTRIES + path)
        answer = self.raw("PUT", REGISTRIES, {})
        self.assertEqual((answer.status, answer.getheader("allow")), (405, "GET, POST"))
        # Other sites may not ask, so a browser never tells them the answer.
        answer = self.raw("OPTIONS", REGISTRIES, {"Origin": "https://elsewhere", "Access-Control-Request-Method": "POST"})
        self.assertEqual((answer.status, answer.getheader("access-control-allow-origin")), (405, None))

    def test_tokens(self):
        token = os.environ["ROOKERY_TEST_TOKEN"]
        answer = self.raw("GET", "/rookery/v1/fleet", {})
        self.assertEqual((answer.status, answer.getheader("www-authenticate")), (401, "Bearer"))
        for path in (f"/rookery/v1/fleet?access_token={token}", f"/rookery/v1/fleet?authorization=Bearer+{token}"):
            self.assertEqual(self.raw("GET", path, {}).status, 401, "a token belongs into a header")
        self.assertEqual(self.raw("GET", "/rookery/v1/fleet", {"Cookie": f"authorization=Bearer {token}"}).status, 401)
        self.assertEqual(self.raw("GET", "/rookery/v1/fleet", {"Authorization": f"Bearer {token}"}).status, 200)

    def test_a_stranger_is_refused_before_the_body_is_read(self):
        # The body never comes.
        self.assertEqual(self.raw("POST", REGISTRIES, {"Content-Length": "4000000"}).status, 401)

    def test_own_services_answer_with_every_field(self):
        registry = self.create_registry()
        rules = json.loads(self.send("GET", f"/rookery/v1/registries/{registry.id}/rules"))
        self.assertEqual(rules, {"registryId": registry.id, "rules": [], "revision": 0, "warnings": []})
        rule = {"devices": {}, "publish": ["dt/{name}/#"], "subscribe": [], "note": "telemetry"}
        changed = json.loads(
            self.send("PUT", f"/rookery/v1/registries/{registry.id}/rules", json.dumps({"rules": [rule], "revision": 0}))
        )
        self.assertEqual((changed["rules"], changed["revision"]), ([rule], 1))

    def test_messages_come_as_lines(self):
        broker = self.create_broker()
        channel = self.api.channel
        path = f"/rookery/v1/messages:follow?spaceId={broker.id}&filter=a/%23"
        answer = self.raw("GET", path, {"Authorization": f"Bearer {channel.token}"})
        self.assertEqual((answer.status, answer.getheader("content-type")), (200, "application/x-ndjson"))
        for number in range(3):
            payload = base64.b64encode(bytes([number, 0, 255])).decode()
            message = {"topic": f"a/{number}", "payload": payload, "userProperties": [{"name": "n", "value": "я"}]}
            self.send("POST", "/rookery/v1/messages:publish", json.dumps({"entityId": broker.id, "message": message}))
            line = json.loads(answer.readline())
            self.assertEqual(line["leftOut"], 0)
            received = {key: line["message"][key] for key in message}
            self.assertEqual(received, message)
        # A deleted broker ends the view, and the last line says so.
        self.send("DELETE", f"/iot-broker/v1/brokers/{broker.id}")
        last = json.loads(answer.readlines()[-1])
        self.assertEqual(last["error"]["code"], grpc.StatusCode.UNAVAILABLE.value[0])

    def test_the_description_covers_every_path(self):
        document = json.loads(Api(None).channel.send("GET", "/rookery/v1/openapi.json"))
        self.assertEqual(document["openapi"], "3.1.0")
        self.assertIn("get", document["paths"]["/iot-devices/v1/registries/{registryId}"])
