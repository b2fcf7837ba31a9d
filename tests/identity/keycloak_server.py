"""A real Keycloak on loopback, with its default settings."""

import json
import pathlib
import signal
import sys
import time
import urllib.parse
import urllib.request
from typing import Any

from stage import HOST, PATIENCE_S, Server, Stage, succeed

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

from runner.machine import KEYCLOAK_ARCHIVE, KEYCLOAK_VERSION

PASSWORD = "a-keycloak-password-of-the-tests"


def unpack(stage: Stage) -> pathlib.Path:
    assert KEYCLOAK_ARCHIVE.exists(), "Keycloak is missing: `./tests/run --test identity keycloak` downloads it"
    succeed("tar", "-xzf", KEYCLOAK_ARCHIVE, "-C", stage.folder)
    return stage.folder / f"keycloak-{KEYCLOAK_VERSION}"


class Keycloak(Server):
    """Starts at once, with the empty realm `iot`."""

    def __init__(self, stage: Stage) -> None:
        port = stage.port()
        self.origin = f"http://{HOST}:{port}"
        self.url = f"{self.origin}/realms/iot"
        command = [unpack(stage) / "bin/kc.sh", "start-dev", f"--http-host={HOST}", f"--http-port={port}"]
        environment = {"KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD}
        environment["JAVA_OPTS_APPEND"] = "-Xmx1g -XX:TieredStopAtLevel=1"
        super().__init__(stage, "keycloak", command, ending=signal.SIGTERM, environment=environment)
        self.start()
        # The first start builds the server, which can take minutes. The case's own time limit bounds the wait.
        while "Listening on" not in self.log.read_text():
            assert self.process.poll() is None, "Keycloak has exited"
            time.sleep(0.5)
        self.admin("POST", "", {"realm": "iot", "enabled": True})

    def request(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> Any:
        """The JSON of the response, or the ID of a created resource."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(urllib.request.Request(self.origin + path, body, headers, method=method), timeout=PATIENCE_S) as response:
            content = response.read()
            return json.loads(content) if content else response.headers.get("location", "").rsplit("/", 1)[-1]

    def token(self, client: str, username: str | None = None, realm: str = "iot") -> str:
        """An access token for a user, or else for the client's service account."""
        form = {"grant_type": "client_credentials", "client_secret": PASSWORD}
        if username:
            form = {"grant_type": "password", "username": username, "password": PASSWORD}
        body = urllib.parse.urlencode(form | {"client_id": client}).encode()
        return self.request("POST", f"/realms/{realm}/protocol/openid-connect/token", body, {})["access_token"]

    def admin(self, method: str, path: str, body: Any = None) -> Any:
        headers = {"authorization": f"Bearer {self.token('admin-cli', 'admin', 'master')}", "content-type": "application/json"}
        return self.request(method, f"/admin/realms{path}", body and json.dumps(body).encode(), headers)

    def add_client(self, name: str, mapper: str, config: dict[str, str], **settings: Any) -> str:
        mappers = [{"name": mapper, "protocol": "openid-connect", "protocolMapper": mapper, "config": config}]
        return self.admin("POST", "/iot/clients", {"clientId": name, "protocolMappers": mappers} | settings)

    def add_user(self, name: str, email: str, *groups: str) -> str:
        profile = {"username": name, "email": email, "firstName": "Test", "lastName": "User", "groups": groups}
        credentials = [{"type": "password", "value": PASSWORD}]
        return self.admin("POST", "/iot/users", profile | {"enabled": True, "credentials": credentials})
