"""What official clients call before anything else: endpoints, and tokens for service accounts."""

import base64
import hashlib
import hmac
import json
import os
import time

import grpc
import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from session import Api, ApiTest
from test_access import own_messages
from yandex.cloud.endpoint import api_endpoint_service_pb2, api_endpoint_service_pb2_grpc
from yandex.cloud.iam.v1 import iam_token_service_pb2, iam_token_service_pb2_grpc
from yandex.cloud.iot.devices.v1 import registry_service_pb2 as registries

UNAUTHENTICATED = grpc.StatusCode.UNAUTHENTICATED
AUDIENCE = "https://iam.localhost/iam/v1/tokens"


def public_half(key):
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    return key.public_key().public_bytes(serialization.Encoding.PEM, form).decode()


def encoded(part):
    part = part if isinstance(part, bytes) else json.dumps(part).encode()
    return base64.urlsafe_b64encode(part).rstrip(b"=").decode()


class IamTokens(ApiTest):
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)

    def setUp(self):
        super().setUp()
        self.message = own_messages()
        self.stranger = Api(None)
        self.iam = iam_token_service_pb2_grpc.IamTokenServiceStub(self.stranger.channel)
        self.key_id = f"aje{self.folder}"
        self.add_key()

    def call(self, method, request, **fields):
        request = self.message(request)(**fields)
        answer = self.message(type(request).__name__.replace("Request", "Response"))
        path = f"/rookery.admin.v1.TokenService/{method}"
        stub = self.api.channel.unary_unary(path, type(request).SerializeToString, answer.FromString)
        return stub(request)

    def add_key(self, **fields):
        fields = {"id": self.key_id, "role": 2, "public_key": public_half(self.key)} | fields
        return self.call("AddKey", "AddKeyRequest", **fields).token

    def signed(self, algorithm="PS256", key=None, begin=0, end=3600, audience=AUDIENCE, key_id=None):
        now = int(time.time())
        claims = {"iss": "ajeaccount", "aud": audience, "iat": now + begin, "exp": now + end}
        key = None if algorithm == "none" else key or self.key
        return jwt.encode(claims, key, algorithm=algorithm, headers={"kid": key_id or self.key_id})

    def create(self, **identity):
        return self.iam.Create(iam_token_service_pb2.CreateIamTokenRequest(**identity))

    def list_with(self, token):
        return Api(token).registries.List(registries.ListRegistriesRequest(folder_id=self.folder))

    def test_a_service_account_gets_a_token_with_the_role_of_its_key(self):
        answer = self.create(jwt=self.signed())
        self.assertRegex(answer.iam_token, r"^t1\.[A-Z0-9a-z_-]+\.[A-Z0-9a-z_-]{86}$")
        self.assertAlmostEqual(answer.expires_at.seconds, time.time() + 12 * 3600, delta=600)
        api = Api(answer.iam_token)
        made = api.registries.Create(registries.CreateRegistryRequest(folder_id=self.folder))
        self.assertEqual(made.created_by, self.key_id)
        request, listed = self.message("ListTokensRequest"), self.message("ListTokensResponse")
        path = "/rookery.admin.v1.TokenService/List"
        stub = api.channel.unary_unary(path, request.SerializeToString, listed.FromString)
        self.refused(grpc.StatusCode.PERMISSION_DENIED, stub, request())

    def test_the_issuer_must_be_the_service_account_of_the_key(self):
        own, other = f"{self.key_id}a", f"{self.key_id}b"
        self.assertEqual(self.add_key(id=own, service_account_id="ajeaccount").service_account_id, "ajeaccount")
        self.list_with(self.create(jwt=self.signed(key_id=own)).iam_token)
        self.add_key(id=other, service_account_id="ajeother")
        error = self.refused(UNAUTHENTICATED, self.create, jwt=self.signed(key_id=other))
        self.assertIn("(iss)", error.details())

    def test_the_audience_of_the_sdk_for_go_is_taken(self):
        """It is a list, and names the original whatever the endpoint is."""
        signed = self.signed(audience=["https://iam.api.cloud.yandex.net/iam/v1/tokens"])
        self.list_with(self.create(jwt=signed).iam_token)

    def test_what_the_key_has_not_signed_for_now_and_here_gives_nothing(self):
        other = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        self.add_key(id=f"{self.key_id}-other", public_key=public_half(other))
        header, claims, signature = self.signed().split(".")
        confused = f"{encoded({'typ': 'JWT', 'alg': 'HS256', 'kid': self.key_id})}.{claims}"
        digest = hmac.new(public_half(self.key).encode(), confused.encode(), hashlib.sha256).digest()
        hidden = f"{header}.{claims}"
        hidden_digest = hmac.new(public_half(self.key).encode(), hidden.encode(), hashlib.sha256).digest()
        later = json.loads(base64.urlsafe_b64decode(claims + "==")) | {"exp": int(time.time()) + 3599}
        texts = {
            "no signature": self.signed("none"),
            "PS256 without a signature": f"{header}.{claims}.",
            "the public key as a secret": f"{confused}.{encoded(digest)}",
            "the same, called PS256": f"{hidden}.{encoded(hidden_digest)}",
            "another RSA signature": self.signed("RS256"),
            "an unknown key": self.signed(key_id="ajeunknown"),
            "the key of another account": self.signed(key_id=f"{self.key_id}-other"),
            "an API token as key": self.signed(key_id=self.call("Create", "CreateTokenRequest", role=3).token.id),
            "expired": self.signed(begin=-4000, end=-400),
            "from the future": self.signed(begin=400, end=4000),
            "good for a day": self.signed(end=86400),
            "for another service": self.signed(audience="https://storage.localhost/"),
            "changed claims": f"{header}.{encoded(later)}.{signature}",
            "no JWT": "nonsense",
        }
        for name, text in texts.items():
            with self.subTest(name):
                error = self.refused(UNAUTHENTICATED, self.create, jwt=text)
                self.assertNotIn(text, error.details())
                self.refused(UNAUTHENTICATED, self.list_with, text)
        self.invalid("identity: exactly one of yandex_passport_oauth_token, jwt must be set", self.iam.Create,
                     iam_token_service_pb2.CreateIamTokenRequest())
        self.refused(grpc.StatusCode.INVALID_ARGUMENT, self.create, jwt="x" * 30 * 1024)
        self.refused(grpc.StatusCode.OUT_OF_RANGE, self.create, jwt="x" * 32 * 1024)

    def test_tokens_end_with_their_key_for_good(self):
        token = self.create(jwt=self.signed()).iam_token
        self.list_with(token)
        self.call("Revoke", "RevokeTokenRequest", token_id=self.key_id)
        self.refused(UNAUTHENTICATED, self.list_with, token)
        self.refused(UNAUTHENTICATED, self.create, jwt=self.signed())
        self.add_key()
        self.refused(UNAUTHENTICATED, self.list_with, token)
        self.list_with(self.create(jwt=self.signed()).iam_token)

    def test_an_api_token_comes_back(self):
        token = os.environ["ROOKERY_TEST_TOKEN"]
        self.assertEqual(self.create(yandex_passport_oauth_token=token).iam_token, token)
        for wrong in ("wrong", self.create(jwt=self.signed()).iam_token):
            self.refused(UNAUTHENTICATED, self.create, yandex_passport_oauth_token=wrong)

    def test_keys_that_cannot_sign_are_refused(self):
        short = rsa.generate_private_key(public_exponent=65537, key_size=1024)
        for key in (public_half(short), public_half(ec.generate_private_key(ec.SECP256R1())), "x"):
            self.refused(grpc.StatusCode.INVALID_ARGUMENT, self.add_key, id="new", public_key=key)
        self.refused(grpc.StatusCode.ALREADY_EXISTS, self.add_key)

    def test_a_stranger_learns_where_the_services_are(self):
        address = "localhost:" + os.environ["ROOKERY_TEST_API"].rpartition(":")[2]
        with open(os.environ["ROOKERY_TEST_CA"], "rb") as file:
            channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(file.read()))
        endpoints = api_endpoint_service_pb2_grpc.ApiEndpointServiceStub(channel)
        found = endpoints.List(api_endpoint_service_pb2.ListApiEndpointsRequest()).endpoints
        services = {"endpoint", "iam", "operation", "iot-devices", "iot-data", "iot-broker", "iotbroker", "broker-data"}
        self.assertEqual({endpoint.id: endpoint.address for endpoint in found}, dict.fromkeys(services, address))
        get = api_endpoint_service_pb2.GetApiEndpointRequest
        self.assertEqual(endpoints.Get(get(api_endpoint_id="iam")).address, address)
        self.not_found(endpoints.Get, get(api_endpoint_id="compute"))
