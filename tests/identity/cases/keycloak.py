"""The guides to single sign-on and JWTs, followed with a real Keycloak."""

import jwt
from cases.console_login import Browser, arrive_at
from cases.login import Terminal
from clients import BAD_LOGIN
from keycloak_server import PASSWORD, Keycloak
from mqtt_fleet import REGISTRY, MqttFleet
from nodes import Node
from stage import HOST, Stage, same


def set_up_realm(keycloak: Keycloak, console_url: str) -> None:
    groups = {"claim.name": "groups", "full.path": "true", "id.token.claim": "true"}
    flows = {"redirectUris": [console_url], "attributes": {"oauth2.device.authorization.grant.enabled": "true"}}
    console = keycloak.add_client("rookery", "oidc-group-membership-mapper", groups, secret=PASSWORD, **flows)
    audience = {"included.custom.audience": "mqtt-app", "access.token.claim": "true"}
    keycloak.add_client("app", "oidc-audience-mapper", audience, publicClient=True, directAccessGrantsEnabled=True)
    keycloak.add_client("pump", "oidc-audience-mapper", audience, secret=PASSWORD, serviceAccountsEnabled=True)
    keycloak.admin("POST", "/iot/groups", {"name": "iot-admins"})
    keycloak.add_user("visitor", "oncall@example.com")
    operator = keycloak.add_user("operator", "operator@example.com", "/iot-admins")
    keycloak.admin("POST", f"/iot/clients/{console}/roles", {"name": "staff"})
    role = keycloak.admin("GET", f"/iot/clients/{console}/roles/staff")
    keycloak.admin("POST", f"/iot/users/{operator}/role-mappings/clients/{console}", [role])


def check_logins(stage: Stage, keycloak: Keycloak, node: Node, console_url: str) -> None:
    browser = stage.enter_context(Browser(console_url.rstrip("/")))
    for username, expected in (("visitor", "email is not verified"), ("operator", "Administrator")):
        browser.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})
        browser.driver.get(console_url)
        browser.press("Sign in with company")
        arrive_at(browser, keycloak.origin)
        browser.write("Username or email", username)
        browser.write("Password", PASSWORD)
        browser.click("#kc-login")
        arrive_at(browser, console_url)
        browser.says(expected)

    terminal = Terminal(stage, node)
    process, url = terminal.start_login()
    browser.driver.get(url)
    browser.click("[name=accept]")
    assert "Logged in as operator" in terminal.finish(process)
    terminal.run("token", "create", "script", "--role", "viewer")
    terminal.run("logout")
    assert "operator (company)" in node.run("token", "list")


def check_tokens_and_rotation(keycloak: Keycloak, fleet: MqttFleet) -> None:
    user, old = keycloak.token("app", "operator"), keycloak.token("pump")
    claims = jwt.decode(user, options={"verify_signature": False})
    same(sorted(claims["aud"]), ["account", "mqtt-app", "rookery"])
    assert fleet.connect(user).try_publish(f"users/{claims['sub']}/status") and fleet.connect(old).try_publish()

    key = {"name": "new", "providerId": "rsa-generated", "providerType": "org.keycloak.keys.KeyProvider"}
    keycloak.admin("POST", "/iot/components", key | {"config": {"priority": ["200"], "algorithm": ["RS512"]}})
    keycloak.admin("PUT", "/iot", {"defaultSignatureAlgorithm": "RS512"})
    new = keycloak.token("pump")
    same(jwt.get_unverified_header(new)["alg"], "RS512")
    assert fleet.connect(new).try_publish() and fleet.connect(old).try_publish()

    [withdrawn] = keycloak.admin("GET", "/iot/components?name=rsa-generated")
    keycloak.admin("DELETE", f"/iot/components/{withdrawn['id']}")
    fleet.node.run("issuer", "test", "company")
    fleet.check_rejected("token-unknown-key", BAD_LOGIN, old)
    assert fleet.connect(new).try_publish()


def logins_tokens_and_rotation(stage: Stage) -> None:
    keycloak, node = Keycloak(stage), Node(stage).up()
    console_url = f"https://{HOST}:{node.ports['api']}/"
    set_up_realm(keycloak, console_url)
    roles = [{"require": claims, "role": "admin"} for claims in ({"groups": "/iot-admins"}, {"email": "oncall@example.com"})]
    sso = {"client_id": "rookery", "client_secret": stage.secret(PASSWORD), "redirect_url": console_url, "roles": roles}
    mqtt = [{"audience": "mqtt-app", "registry": REGISTRY, "admit": "any"}]
    fleet = MqttFleet(stage, node, issuers=[{"name": "company", "url": keycloak.url, "sso": sso, "mqtt": mqtt}])
    assert "console and CLI logins" in node.run("issuer", "test", "company")
    check_logins(stage, keycloak, node, console_url)
    check_tokens_and_rotation(keycloak, fleet)
