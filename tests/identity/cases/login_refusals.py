"""Logins that must fail, each with its reason."""

import base64
import hmac
import json
import pathlib
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

import jwt
from nodes import TOKEN
from provider import CLIENT_ID, CLIENT_SECRET
from sso import MQTT_AUDIENCE, Company, query_of
from stage import HOST, PATIENCE_S, same, succeed, until


def invalid_responses(stage):
    company = Company(stage)
    provider, node = company.provider, company.node
    request, other = company.authorize(), company.authorize()
    company.refuses(request | {"state": other["state"]}, "`state` does not match")
    company.refuses(request | {"state": ""}, "`state` does not match")
    company.refuses(request | {"iss": f"{provider.url}/other"}, "`iss` does not match")
    company.refuses(request | {"flow": request["flow"][::-1]}, "flow is not valid")
    company.refuses(request | {"flow": company.call("startCli", {})[1]["flow"]}, "flow is not valid")
    company.refuses({"flow": request["flow"]}, "flow is not valid", method="finishCli")
    company.refuses(request | {"error": "access_denied"}, "access_denied")
    company.refuses(request | {"code": "x" * 40_000}, "32768", 400)
    same(provider.requests("/token"), 0)
    # PKCE ties a code to the flow that requested it.
    company.refuses(request | {"code": other["code"]}, "invalid_grant")

    started = company.start()
    query = query_of(started["authorizationUrl"]) | {"nonce": "another"}
    started["authorizationUrl"] = f"{provider.url}/auth?{urlencode(query)}"
    company.refuses(company.authorize(started=started), "`nonce` does not match")
    same(company.logins(), [])

    login = company.call("finishBrowser", request)[1]["secret"]
    id_token = [token for token in provider.issued() if "." in token][-1]
    company.refuses(request, "invalid_grant")
    same(len(company.logins()), 1)

    def connects(password):
        client = ["mosquitto_pub", "-h", HOST, "-p", str(node.ports["mqtt"]), "-u", "any", "-P", password]
        command = [*client, "-t", "$me/device/events", "-m", "1"]
        return subprocess.run(command, capture_output=True, timeout=PATIENCE_S, check=False).returncode == 0

    tokens = (provider.token("pump", MQTT_AUDIENCE, groups=["admins"]), id_token, login)
    same([company.accepts(token) for token in tokens], [False, False, True])
    same([connects(token) for token in tokens], [True, False, False])
    assert "(aud)" in node.run("refused", "-o", "json")

    provider.set(overrides={"/token": {"error_description": f"{CLIENT_SECRET} cannot redeem {request['code']}"}})
    company.refuses(request, "*** cannot redeem ***")
    company.check_secrecy()


def invalid_id_tokens(stage):
    company = Company(stage)
    provider, now = company.provider, int(time.time())
    key, started = provider.keys[0], company.start()
    nonce = query_of(started["authorizationUrl"])["nonce"]
    valid = {"iss": provider.url, "aud": CLIENT_ID, "sub": "s", "iat": now, "exp": now + 900, "nonce": nonce, "groups": "admins"}

    def signed(file=key["file"], **changes):
        claims = {name: value for name, value in (valid | changes).items() if value is not None}
        return jwt.encode(claims, pathlib.Path(file).read_text(), "ES256", {"kid": key["kid"]})

    def encoded(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    def unsigned(algorithm):
        return ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": algorithm, "kid": key["kid"]}, valid))

    def request_for(token):
        provider.set(overrides={"/token": {"id_token": token}})
        return company.authorize(started=started)

    public_key = succeed("openssl", "pkey", "-pubout", "-in", key["file"]).encode()
    mac = hmac.digest(public_key, unsigned("HS256").encode(), "sha256")
    for token, reason in [
        (f"{unsigned('none')}.", "(alg)"),
        (f"{unsigned('HS256')}.{encoded(mac)}", "(alg)"),
        (signed(provider.new_keys()[0]["file"]), "signature"),
        (signed(iss=f"{provider.url}/other"), "(iss)"),
        (signed(aud="other"), "(aud)"),
        (provider.token("pump", MQTT_AUDIENCE, groups="admins", nonce=nonce), "(aud)"),
        (signed(aud=[CLIENT_ID, MQTT_AUDIENCE], azp=CLIENT_ID), "MQTT audience"),
        (signed(aud=[CLIENT_ID, "other"]), "(azp)"),
        (signed(azp="other"), "(azp)"),
        (signed(exp=None), "no expiry"),
        (signed(exp=now - 5), "has expired"),
        (signed(iat=None), "(iat)"),
        (signed(nonce=None), "`nonce`"),
        (signed(sub=None), "(sub)"),
        (signed(sub="line\nbreak"), "(sub)"),
        (signed(aud=None, client_id=CLIENT_ID), "(aud)"),
        (None, "no id_token"),
    ]:
        company.refuses(request_for(token), reason)
    same(company.logins(), [])
    same(company.call("finishBrowser", request_for(signed(aud=[CLIENT_ID, "other"], azp=CLIENT_ID)))[0], 200)
    # `issuer test` disagreed with the login about these tokens.
    for token, code, words in [
        (signed(aud=[CLIENT_ID, "other"], azp=CLIENT_ID), 0, "role"),
        (signed(azp="other"), 1, "(azp)"),
        (signed(iat=None), 1, "(iat)"),
    ]:
        output = company.node.run("issuer", "test", "company", "--jwt-file", stage.secret(token)["file"], code=code)
        assert words in output, output
    company.check_secrecy()


def unhealthy_issuer(stage):
    company = Company(stage)
    provider, node = company.provider, company.node
    login, unfinished = company.login(), company.authorize()

    provider.set(held="/device/auth")
    with ThreadPoolExecutor(60) as pool:
        calls = [pool.submit(node.rest, "POST", "/rookery/v1/logins:startCli", {}, "") for _ in range(60)]
        until(lambda: company.attempts("throttled"), "excess calls are rejected")
        assert company.accepts(login) and company.accepts(TOKEN)
        provider.set(held=None)
    statuses = [call.result()[0] for call in calls]
    same(statuses.count(429), company.attempts("throttled"))

    provider.stop()
    node.stop()
    node.up()
    company.refuses(unfinished, "issuer is unavailable", 503)
    company.refuses({}, "issuer is unavailable", 503, "startCli")
    same(company.attempts("error"), 2)
    assert company.accepts(login) and company.accepts(TOKEN)
    provider.up()
    until(lambda: company.call("startCli", {})[0] == 200, "the issuer is used again")
    assert company.accepts(company.login())
    company.check_secrecy()
