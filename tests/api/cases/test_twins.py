"""Each published path against its twin of gRPC: equal answers, equal errors. A path that is left out fails the test."""

import json
import os
import re
import uuid

import grpc
from google.api import annotations_pb2
from google.protobuf import json_format, message_factory
from rest import RestChannel
from session import PASSWORD, ApiTest, field_violations, make_certificate
from test_access import SERVICES
from yandex.cloud.endpoint import api_endpoint_service_pb2
from yandex.cloud.iam.v1 import iam_token_service_pb2


def published():
    """The methods that have a path in the official SDK, by names such as `Device.Get`."""
    endpoints = api_endpoint_service_pb2.DESCRIPTOR.services_by_name["ApiEndpointService"]
    services = [endpoints, *map(endpoints.file.pool.FindServiceByName, SERVICES)]
    methods = [method for service in services for method in service.methods]
    # Of IAM the server has this method only.
    methods.append(iam_token_service_pb2.DESCRIPTOR.services_by_name["IamTokenService"].methods_by_name["Create"])
    return {
        f"{method.containing_service.name.removesuffix('Service')}.{method.name}": method
        for method in methods
        if method.GetOptions().HasExtension(annotations_pb2.http)
    }


METHODS = published()


class Twins(ApiTest):
    def setUp(self):
        super().setUp()
        self.assertIsInstance(self.api.channel, RestChannel)
        self.answered, self.failed = set(), set()

    def calls(self, method, fields):
        """The request, and what sends it by REST and by gRPC."""
        found = METHODS[method]
        request, response = map(message_factory.GetMessageClass, (found.input_type, found.output_type))
        path = f"/{found.containing_service.full_name}/{found.name}"
        channels = (self.api.channel, self.api.channel.grpc)
        stubs = [channel.unary_unary(path, request.SerializeToString, response.FromString) for channel in channels]
        return request(**fields), stubs

    def same(self, method, varies=None, **fields):
        """REST makes a change, and gRPC with its idempotency key gets the same operation. Then both with wrong texts."""
        request, stubs = self.calls(method, fields)
        key = [("idempotency-key", str(uuid.uuid4()))]
        answers = [stub(request, metadata=key) for stub in stubs]
        for answer in answers if varies else ():
            self.assertIn(varies, [field.name for field, _ in answer.ListFields()])
            answer.ClearField(varies)
        # Unpacked, because the bytes of equal messages within an `Any` may differ.
        self.assertEqual(*map(json_format.MessageToDict, answers), method)
        self.answered.add(method)
        first = next(iter(fields), None)
        if first:
            self.same_error(method, **fields | {first: "x" * 300})
        if first and first != "folder_id":
            self.same_error(method, **fields | {first: "arenothing0000000000"})
        return answers[0]

    def same_error(self, method, **fields):
        request, stubs = self.calls(method, fields)
        errors = []
        for stub in stubs:
            with self.assertRaises(grpc.RpcError, msg=f"{method} {fields}") as caught:
                stub(request)
            errors.append((caught.exception.code(), caught.exception.details(), field_violations(caught.exception)))
        self.assertEqual(*errors, method)
        self.failed.add(method)

    def entity(self, kind, topic, **parent):
        """What registries, devices and brokers have in common. Returns the field that names the new one."""
        operation = self.same(f"{kind}.Create", **parent, name="twin", description="Цех №7", labels={"a": "", "b": "c"})
        self.same_error(f"{kind}.Create", **parent, name="twin")
        self.same("Operation.Get", operation_id=operation.id)
        self.same_error("Operation.Cancel", operation_id=operation.id)
        [(_, [made])] = self.same(f"{kind}.List", **parent, page_size=5).ListFields()
        own = {f"{kind.lower()}_id": made.id}
        self.same(f"{kind}.Update", **own, update_mask={"paths": ["description"]}, description='"a" & <b>')
        self.assertEqual(self.same(f"{kind}.Get", **own).description, '"a" & <b>')
        self.same(f"{kind}.AddCertificate", **own, certificate_data=make_certificate()[0])
        [certificate] = self.same(f"{kind}.ListCertificates", **own).certificates
        self.same(f"{kind}.DeleteCertificate", **own, fingerprint=certificate.fingerprint)
        self.same(f"{kind}.AddPassword", **own, password=PASSWORD)
        [password] = self.same(f"{kind}.ListPasswords", **own).passwords
        self.same(f"{kind}.DeletePassword", **own, password_id=password.id)
        self.assertEqual(len(self.same(f"{kind}.ListOperations", **own).operations), 6)
        self.same(f"{kind}Data.Publish", **own, topic=topic.format(made.id), data=b"\0\xff")
        return own

    def test_every_published_path(self):
        registry = self.entity("Registry", "$registries/{}/commands", folder_id=self.folder)
        device = self.entity("Device", "$devices/{}/events", **registry)
        broker = self.entity("Broker", "hall/lamp", folder_id=self.folder)
        aliases = {"temp": "$devices/{id}/events"}
        self.same("Device.Update", **device, update_mask={"paths": ["topic_aliases"]}, topic_aliases=aliases)
        self.same("Device.GetByName", **registry, device_name="twin", device_view="FULL")
        self.same("Registry.GetByName", folder_id=self.folder, registry_name="twin")
        for method in ("ListDeviceTopicAliases", "Disable", "Enable"):
            self.same(f"Registry.{method}", **registry)
        for kind, own in (("Device", device), ("Registry", registry), ("Broker", broker)):
            self.same(f"{kind}.Delete", **own)
        self.same("IamToken.Create", "expires_at", yandex_passport_oauth_token=os.environ["ROOKERY_TEST_TOKEN"])
        self.same("ApiEndpoint.Get", api_endpoint_id="iam")
        self.same("ApiEndpoint.List")
        # Operations are done at once, so none can be cancelled; and nothing can be wrong with asking for endpoints.
        self.assertEqual(METHODS.keys() - self.answered, {"Operation.Cancel"})
        self.assertEqual(METHODS.keys() - self.failed, {"ApiEndpoint.List"})

    def test_the_server_has_no_other_published_path(self):
        paths = json.loads(self.api.channel.send("GET", "/rookery/v1/openapi.json"))["paths"]
        served = [f"{verb} {path}" for path in paths if not path.startswith("/rookery/") for verb in paths[path]]
        rules = [method.GetOptions().Extensions[annotations_pb2.http] for method in METHODS.values()]
        known = [f"{(verb := rule.WhichOneof('pattern'))} {getattr(rule, verb)}" for rule in rules]
        self.assertCountEqual(*([re.sub(r"{\w+}", "{}", path) for path in each] for each in (served, known)))
