"""A real OpenID provider on loopback: npm's oidc-provider, configured by provider.mjs."""

import json
import pathlib
import ssl
import urllib.parse
import urllib.request

from stage import HOST, PATIENCE_S, Server, installed, listens, succeed

CLIENT_ID, PUBLIC_CLIENT_ID = "rookery", "rookery-public"
# Has characters that must be form-encoded.
CLIENT_SECRET = "the+client/secret:of&the%tests"
MACHINE = {"client_id": "machine", "client_secret": "the-machine-secret-of-the-tests"}
KEY_OPTIONS = {
    "RS256": ["RSA"],
    "PS256": ["RSA"],
    "ES256": ["EC", "-pkeyopt", "ec_paramgen_curve:P-256"],
    "EdDSA": ["ED25519"],
}


class Provider(Server):
    """Starts at once. `stop()` and `up()` keep the URL and the keys. The first algorithm signs by default."""

    def __init__(self, stage, *, algorithms=("ES256",), tls=False, redirect_url=f"https://{HOST}/", client_authentication=None):
        self.stage, self.port, self.algorithms = stage, stage.port(), algorithms
        self.url = f"{'https' if tls else 'http'}://{HOST}:{self.port}"
        self.ca, certificate, key = stage.certificate() if tls else (None, None, None)
        name = f"provider-{next(stage.numbers)}"
        self.file = stage.folder / f"{name}.json"
        interactive = {
            "redirect_uris": [redirect_url],
            "grant_types": ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"],
        }
        method = client_authentication or "client_secret_basic"
        options = {"clientAuthMethods": ["none", "client_secret_post", method]}
        machine = {"grant_types": ["client_credentials"], "response_types": []}
        clients = [
            machine | MACHINE | {"token_endpoint_auth_method": "client_secret_post"},
            interactive | {"client_id": CLIENT_ID, "client_secret": CLIENT_SECRET, "token_endpoint_auth_method": method},
            interactive | {"client_id": PUBLIC_CLIENT_ID, "token_endpoint_auth_method": "none"},
        ]
        self.settings = {"url": self.url, "host": HOST, "port": self.port, "options": options}
        self.set(
            tls=tls and {"certificate": str(certificate), "key": str(key)},
            clients=[client | {"id_token_signed_response_alg": algorithms[0]} for client in clients],
            keys=self.new_keys(),
            people={},
            overrides={},
        )
        script = pathlib.Path(__file__).with_suffix(".mjs")
        super().__init__(stage, name, [installed("node", "Node.js"), script, self.file])
        self.up()

    def set(self, **settings):
        """`people` maps a subject to its claims. `overrides` maps a path to fields that replace those of its response.
        Requests for the path `held` wait until that setting changes."""
        self.settings |= settings
        self.stage.file(f"{self.file.name}.new", json.dumps(self.settings)).replace(self.file)

    def up(self):
        self.start()
        self.wait_until(lambda: listens(self.port))

    def new_keys(self):
        keys = []
        for algorithm in self.algorithms:
            kid = f"key-{next(self.stage.numbers)}"
            file = self.stage.folder / f"{kid}.pem"
            succeed("openssl", "genpkey", "-algorithm", *KEY_OPTIONS[algorithm], "-out", file)
            keys.append({"kid": kid, "alg": algorithm, "file": str(file)})
        return keys

    @property
    def keys(self):
        """The signing keys, newest first: `kid`, `alg` and the `file` of the private key."""
        return self.settings["keys"]

    def rotate(self, *, keep_old=True):
        self.stop()
        self.set(keys=self.new_keys() + (self.keys if keep_old else []))
        self.up()

    def opener(self, *handlers):
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca))
        return urllib.request.build_opener(urllib.request.ProxyHandler({}), https, *handlers)

    def call(self, path, form=None):
        with self.opener().open(self.url + path, form and urllib.parse.urlencode(form).encode(), PATIENCE_S) as response:
            return json.load(response)

    def jwks(self):
        return self.call("/jwks")

    def token(self, subject, audience, *, lifetime_s=3600, algorithm=None, **claims):
        """A JWT access token from the client credentials grant, with the scope `mqtt`. A claim of None is omitted."""
        claims = {"sub": subject, "aud": audience} | claims
        self.set(access={"alg": algorithm or self.algorithms[0], "lifetime_s": lifetime_s, "claims": claims})
        form = MACHINE | {"grant_type": "client_credentials", "scope": "mqtt", "resource": "urn:rookery:mqtt"}
        return self.call("/token", form)["access_token"]

    def requests(self, path):
        """How many requests for `path` have arrived."""
        return self.log.read_text().splitlines().count(f"request {path}")

    def issued(self):
        """Every token and device code that the provider has issued."""
        return [line.split()[1] for line in self.log.read_text().splitlines() if line.startswith("issued ")]
