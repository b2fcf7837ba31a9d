"""`rookery login`, the roles of a login, and when a login ends."""

import json
import pathlib
import re
import signal
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor

from nodes import TOKEN, Node
from provider import PUBLIC_CLIENT_ID
from sso import ROLES, Company
from stage import PATIENCE_S, same, succeed, until


class Terminal:
    """The CLI of a person who has no token file."""

    def __init__(self, stage, node):
        self.stage, self.home = stage, stage.folder / "home"
        self.environment = node.variables() | {"HOME": str(self.home), "XDG_CONFIG_HOME": ""}
        del self.environment["ROOKERY_TOKEN_FILE"]

    def start(self, *arguments):
        options = {"env": self.environment, "cwd": self.stage.folder, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        process = subprocess.Popen([self.stage.program, *arguments], text=True, **options)
        self.stage.callback(process.kill)
        return process

    def finish(self, process, code=0):
        output = process.communicate(timeout=PATIENCE_S)[0]
        assert process.returncode == code, output
        return output

    def run(self, *arguments, code=0):
        return self.finish(self.start(*arguments), code)

    def start_login(self, *arguments):
        process = self.start("login", *arguments)
        line = process.stdout.readline()
        assert line.startswith("Open this page"), line
        return process, line.split()[-1]

    def login(self, company, subject, *arguments, code=0):
        process, url = self.start_login(*arguments)
        company.approve(url, subject)
        return self.finish(process, code)

    def saved(self):
        return list(self.home.glob(".config/rookery/logins/*"))


def device_flow(stage):
    node = Node(stage).up()
    terminal = Terminal(stage, node)
    assert "not configured" in terminal.run("login", code=1)
    company = Company(stage, [node], algorithms=("RS256",), tls=True)
    company.provider.set(overrides={"/device/auth": {"interval": 1}})
    assert "has no role" in terminal.login(company, "visitor-1", code=1)
    same(terminal.saved(), [])

    # The CLI keeps polling while approval is pending, and through a restart of the node.
    polls = company.provider.requests("/token")
    process, url = terminal.start_login()
    until(lambda: company.provider.requests("/token") > polls + 1, "the CLI polls twice")
    node.stop()
    company.approve(url, "admin-1")
    node.up()
    output = terminal.finish(process)
    assert "Logged in as admin@example.com until 20" in output, output
    [file] = terminal.saved()
    same((file.stat().st_mode & 0o777, file.parent.stat().st_mode & 0o777), (0o600, 0o700))
    first = file.read_text().strip()
    assert first not in output
    assert "admin@example.com (company, login)" in terminal.run("token", "list")
    assert "no access token" in terminal.run("token", "list", f"--endpoint=localhost:{node.ports['api']}", code=1)
    viewer = stage.secret(node.token("--role", "viewer"))["file"]
    assert "PERMISSION_DENIED" in terminal.run("token", "list", "--token-file", viewer, code=1)

    other = {"name": "other", "url": f"{company.provider.url}/other", "sso": {"client_id": "other", "roles": ROLES}}
    company.apply_issuer(other)
    assert "one of: company, other" in terminal.run("login", code=1)
    output = terminal.login(company, "operator-1", "--issuer", "company", "-o", "json")
    same(json.loads(output[output.index("{") :])["person"]["subject"], "operator-1")
    second = file.read_text().strip()
    assert second not in output and company.accepts(second) and not company.accepts(first)

    node.stop()
    assert "cannot reach" in terminal.run("logout", "--retry", "1", code=1)
    node.up()
    assert "plant" in terminal.run("registry", "list")
    assert "Logged out" in terminal.run("logout")
    assert not terminal.saved() and not company.accepts(second)
    assert "not logged in" in terminal.run("logout")

    company.apply(secret=None, client_id=PUBLIC_CLIENT_ID)
    terminal.login(company, "admin-1", "--issuer", "company")
    node.run("token", "revoke", "admin@example.com")
    assert "run rookery login" in terminal.run("registry", "list", code=1)
    terminal.run("logout")
    same(terminal.saved(), [])

    company.provider.set(overrides={"/device/auth": {"expires_in": 2}})
    assert "not completed in time" in terminal.run("login", "--issuer", "company", code=1)
    company.secrets += [first, second]
    company.check_secrecy()


def in_a_context(stage):
    """Two contexts can have one address, so a login belongs to its context alone."""
    node = Node(stage).up()
    terminal, company = Terminal(stage, node), Company(stage, [node])
    company.provider.set(overrides={"/device/auth": {"interval": 1}})
    flags = "--endpoint", terminal.environment["ROOKERY_ENDPOINT"], "--ca-file", terminal.environment["ROOKERY_CA_FILE"]
    for name in "production", "staging":
        terminal.run("context", "add", name, *flags)
    terminal.login(company, "admin-1", "--context", "production")
    assert "admin@example.com" in terminal.run("context", "show", "production")
    assert "no access token" in terminal.run("registry", "list", "--context", "staging", code=1)
    assert "no access token" in terminal.run("registry", "list", code=1)

    [file] = terminal.home.rglob("*.token")
    token = file.read_text().strip()
    terminal.run("context", "delete", "production")
    assert not file.exists() and not company.accepts(token)


def roles_and_audit(stage):
    node = Node(stage, settings={"ROOKERY_QUOTAS__TOKENS_MAX": "3"}).up()
    company = Company(stage, [node])
    admin, operator = company.login("admin-1"), company.login("operator-1")
    script = node.json("token", "create", "script", "--role", "admin", token=admin)["secret"]
    node.run("token", "create", "nested", "--role", "viewer", token=script)
    assert "RESOURCE_EXHAUSTED" in node.run("token", "create", "fourth", "--role", "viewer", code=1)
    company.login("unverified-1")
    company.refuses(company.authorize("visitor-1"), 'groups is ["admins-elsewhere"]; realm_access.roles is missing', 403)
    company.refuses(company.authorize("unknown-1"), "unknown-1 has no role", 403)
    same((company.attempts("success"), company.attempts("denied")), (3, 2))
    assert "rookery_sso_logins 3" in node.metrics().replace("{}", "")

    node.ending = signal.SIGTERM
    node.stop()
    node.up()
    # The operator has the roles of three entries: viewer, device-writer, and editor in one folder.
    node.run("device", "create", "pump", "--id", "pump", "--registry", "plant", token=admin)
    assert "pump" in node.run("device", "list", token=operator)
    message = {"topic": "$devices/pump/events", "data": "MQ=="}
    same(node.rest("POST", "/iot-devices/v1/devices/pump/publish", message, token=operator)[0], 200)
    node.run("registry", "create", "riga", "--folder-id", "plant-a", token=operator)
    assert "viewer, device-writer, editor in plant-a" in node.run("registry", "create", "other", token=operator, code=1)
    assert "VIEWER, DEVICE_WRITER" in node.run("token", "list")

    same(node.rest("POST", "/rookery/v1/logins:logout", {}, token=admin)[0], 200)
    same(node.rest("POST", "/rookery/v1/logins:logout", {}, token=script)[0], 400)
    assert company.accepts(script) and not company.accepts(admin)
    person = {"issuer": "company", "subject": "admin-1", "email": "admin@example.com"}
    named = person | {"name": "admin@example.com"}
    same([token["name"] for token in node.json("token", "list") if token.get("person") == named], ["script", "nested"])
    for subject in ("admin-1", "admin@example.com"):
        records = node.json("audit", "--subject", subject)
        assert all(record["person"] == person | {"name": ""} for record in records), records
        actions = [record["event_type"].split(".")[-1] for record in reversed(records) if not record["code"]]
        same(actions, ["FinishBrowserLogin", "Create", "Create", "CreateDevice", "Logout"])
    for subject in ("visitor-1", "unknown-1"):
        same([record["code"] for record in node.json("audit", "--subject", subject)], [7])
    assert re.search(r"CreateDevice.*admin-1|admin-1.*CreateDevice", node.log.read_text())
    company.check_secrecy()


def reader_role(stage):
    company = Company(stage)
    node = company.node
    node.run("device", "create", "pump", "--id", "pump", "--registry", "plant")
    # The operator also matches the entries for viewer, which reader includes, and for device-writer.
    cases = [({"role": "reader"}, "reader, device-writer"), ({"grants": {"default": "reader"}}, "reader in default")]
    for mapping, roles in cases:
        company.apply(roles=[*ROLES[:2], {"require": {"groups": "riga"}} | mapping])
        reader, viewer = company.login("operator-1"), company.login("unverified-1")
        same([node.rest("GET", "/rookery/v1/devices/pump/twin", token=it)[0] for it in (reader, viewer)], [200, 403])
        assert f"{roles})" in node.run("device", "disable", "pump", token=reader, code=1)


def issuer_changes(stage):
    # This provider does not accept HTTP Basic authentication.
    company = Company(stage, client_authentication="client_secret_post")
    login = company.login()
    script = company.node.json("token", "create", "script", "--role", "viewer", token=login)["secret"]
    company.apply(secret="another-client-secret")
    company.refuses(company.authorize(), "invalid_client")
    company.apply()
    company.provider.rotate(keep_old=False)
    assert company.accepts(login) and company.accepts(company.login())
    company.apply(roles=ROLES[1:])
    assert not company.accepts(login)

    # The roles change while the node waits for the ID token.
    request, requests = company.authorize(), company.provider.requests("/token")
    company.provider.set(held="/token")
    with ThreadPoolExecutor() as pool:
        overtaken = pool.submit(company.call, "finishBrowser", request)
        until(lambda: company.provider.requests("/token") > requests, "the node redeems the code")
        company.apply(roles=ROLES[:2])
        company.provider.set(held=None)
    status, response = overtaken.result()
    # On a very slow machine, the request times out first.
    assert status == 503 or "settings changed" in response.get("message", ""), response
    same(company.logins(), [])

    company.apply(secret=None, client_id=PUBLIC_CLIENT_ID)
    login, unfinished = company.login(), company.authorize()
    company.node.run("issuer", "delete", "company", "--yes")
    company.refuses(unfinished, "settings changed")
    same([company.accepts(token) for token in (login, script, TOKEN)], [False, True, True])


def expiry(stage):
    library, control = stage.folder / "machine.so", stage.folder / "clock"
    source = pathlib.Path(__file__).parents[2] / "harness/src/machine.c"
    succeed("cc", "-std=gnu23", "-shared", "-fPIC", source, "-ldl", "-o", library)
    node = Node(stage, settings={"LD_PRELOAD": str(library), "MACHINE_CONTROL_FILE": str(control)})

    def restart_at(hours):
        node.stop()
        control.write_bytes(struct.pack("q80x", int(hours * 3600)))
        node.up()

    restart_at(0)
    company = Company(stage, [node])
    login, unfinished = company.login(), company.authorize()
    restart_at(7.5)
    company.refuses(unfinished, "not completed in time")
    assert company.accepts(login)
    restart_at(8)
    assert not company.accepts(login)
    until(lambda: not company.logins(), "the expired login is removed")
