"""What the API gives out it takes back, a mask means what it says, and each answer can be found in the logs."""

import http.client
import json
import os
import urllib.request

import grpc
from rest import RestChannel, RestError
from session import ApiTest
from yandex.cloud.iot.devices.v1 import device_service_pb2 as devices

DEVICES = "/iot-devices/v1/devices"
EXTENDED = [("extended-names", "true")]


class Answers(ApiTest):
    def setUp(self):
        super().setUp()
        address, ca = os.environ["ROOKERY_TEST_API"], os.environ["ROOKERY_TEST_CA"]
        self.rest = RestChannel(address, ca, os.environ["ROOKERY_TEST_TOKEN"], None)
        self.registry = self.create_registry().id

    def call(self, verb, path, body=None, headers=()):
        answer = json.loads(self.rest.send(verb, path, body and json.dumps(body), headers))
        return answer.get("response", answer)

    def error(self, *arguments):
        with self.assertRaises(RestError) as caught:
            self.call(*arguments)
        return json.loads(caught.exception.args[0])

    def test_the_names_of_a_fleet_file_are_taken_when_asked_for_or_already_there(self):
        body = {"registryId": self.registry, "name": "sensor.kitchen", "labels": {"fw": "1.2.0"}}
        violations = self.error("POST", DEVICES, body)["details"][0]["fieldViolations"]
        self.assertEqual([each["reason"] for each in violations], ["PATTERN_MISMATCH"] * 2)
        path = f"{DEVICES}/{self.call('POST', DEVICES, body, EXTENDED)['id']}"
        by_name = f"{DEVICES}:getByName?registryId={self.registry}&deviceName="
        self.assertEqual(self.call("GET", by_name + "sensor.kitchen")["labels"], {"fw": "1.2.0"})
        self.assertIn("must match [a-zA-Z0-9_-]*", self.error("GET", by_name + "no.such")["message"])
        change = {"updateMask": "name,labels", "name": "AA:BB", "labels": {"fw": "1.3.0"}}
        self.assertEqual(self.call("PATCH", path, change)["labels"], {"fw": "1.3.0"})
        self.assertIn("labels key", self.error("PATCH", path, change | {"labels": {"a.b": ""}})["message"])
        plain = f"{DEVICES}/{self.create_device(self.registry).id}"
        self.assertIn("must match [-_0-9a-z]*", self.error("PATCH", plain, change)["message"])

    def test_a_mask_keeps_the_spelling_of_keys(self):
        """Removing `tempOut` removed `temp_out`, and `Plant/Up` could not be added."""
        events = "$devices/{id}/events"
        device = self.create_device(self.registry, topic_aliases={"tempOut": events, "temp_out": events + "/2"})
        path = f"{DEVICES}/{device.id}"
        change = {
            "updateMask": "topicAliases.tempOut, topic_aliases.`Plant/Up,1`,labels.asset_id",
            "topicAliases": {"Plant/Up,1": events + "/3"},
            "labels": {"asset_id": "7"},
        }
        changed = self.call("PATCH", path, change)
        self.assertEqual(sorted(changed["topicAliases"]), ["Plant/Up,1", "temp_out"])
        self.assertEqual(changed["labels"], {"asset_id": "7"})
        for mask in ("labels,", "topicAliases.`open", "nothing"):
            self.assertIn("update_mask: must list only", self.error("PATCH", path, {"updateMask": mask})["message"])
        change = {"update_mask": "logOptions.minLevel", "logOptions": {"minLevel": "WARN"}}
        changed = self.call("PATCH", f"/iot-devices/v1/registries/{self.registry}", change)
        self.assertEqual(changed["logOptions"]["minLevel"], "WARN")

    def test_rest_answers_with_the_callers_id_if_it_is_plain(self):
        def answered(given):
            connection = http.client.HTTPSConnection("localhost", self.rest.port, context=self.rest.context)
            self.addCleanup(connection.close)
            connection.request("GET", DEVICES, headers={"x-request-id": given})
            return connection.getresponse().getheader("x-request-id")

        self.assertEqual(answered("job-7"), "job-7")
        made = [answered(given) for given in ("", "two words", '"', "x" * 65)]
        self.assertEqual(len(set(made)), 4)
        for each in made:
            self.assertRegex(each, "^[0-9a-f]{16}$")

    def test_an_error_of_grpc_has_its_id_in_the_headers_and_in_the_audit_log(self):
        """The official clients look for it in the headers, and not in the trailers."""
        request, metadata = devices.DeleteDeviceRequest(device_id="none"), [("x-client-request-id", self.folder)]
        error = self.refused(grpc.StatusCode.NOT_FOUND, self.api.devices.Delete, request, metadata=metadata)
        self.assertEqual(dict(error.initial_metadata())["x-request-id"], self.folder)
        [record] = self.call("GET", f"/rookery/v1/auditRecords?requestId={self.folder}")["records"]
        self.assertEqual(record["resourceId"], "none")
        request, metadata = devices.GetDeviceRequest(device_id="none"), [("x-request-id", "failed-read")]
        self.refused(grpc.StatusCode.NOT_FOUND, self.api.devices.Get, request, metadata=metadata)

    def test_reflection_describes_health_and_no_services_between_nodes(self):
        stream = self.api.channel.stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
        health = b"grpc.health.v1.Health"
        listed, described = stream(iter([bytes([0x3A, 1]) + b"*", bytes([0x22, len(health)]) + health]))
        self.assertIn(health, listed)
        self.assertNotIn(b"rookery.cluster.", listed)
        self.assertIn(b"HealthCheckRequest", described)

    def test_metrics_in_the_older_format_describe_counters_under_their_whole_names(self):
        url = f"http://{os.environ['ROOKERY_TEST_OPS']}/metrics"
        with urllib.request.urlopen(urllib.request.Request(url, headers={"Accept": "text/plain"})) as answer:
            self.assertIn("version=0.0.4", answer.headers["content-type"])
            lines = answer.read().decode().splitlines()
        described = {line.split()[2] for line in lines if line.startswith("# HELP ")}
        names = {line.split()[0].split("{")[0] for line in lines if not line.startswith("#")}
        counters = {name for name in names if name.endswith("_total")}
        self.assertIn("rookery_connects_accepted_total", counters)
        self.assertEqual(counters - described, set())
