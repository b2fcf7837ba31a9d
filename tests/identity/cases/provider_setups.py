"""Tokens, keys and responses as various providers make them. Each of these setups used to fail."""

import json
import pathlib

import jwt
from clients import BAD_LOGIN, NOT_AUTHORIZED, UNAVAILABLE
from mqtt_fleet import AUDIENCE, REGISTRY, MqttFleet, issuer
from provider import PUBLIC_CLIENT_ID, Provider
from sso import ROLES, Company
from stage import Stage, same, succeed

DISCOVERY = "/.well-known/openid-configuration"


def audiences(stage: Stage) -> None:
    provider = Provider(stage)
    company = issuer(provider, {"require": {"scope": "mqtt"}}, sso={"client_id": PUBLIC_CLIENT_ID, "roles": ROLES})
    backend = {"audience": AUDIENCE, "registry": REGISTRY, "as": "registry", "require": {"kubernetes.io.namespace": "iot"}}
    company["mqtt"].insert(0, backend)
    fleet = MqttFleet(stage, issuers=[company])
    assert fleet.connect(provider.token("pod", AUDIENCE, **{"kubernetes.io": {"namespace": "iot"}})).try_publish("any")
    assert not fleet.connect(provider.token("app", AUDIENCE)).try_publish("any")
    fleet.check_rejected("token-requirement", NOT_AUTHORIZED, provider.token("app", AUDIENCE, scope="other"))
    # Keycloak adds each client in which the user has a role.
    both = [AUDIENCE, PUBLIC_CLIENT_ID]
    fleet.connect(provider.token("app", both, azp="app"))
    fleet.check_rejected("token-ambiguous", BAD_LOGIN, provider.token("app", both, azp=PUBLIC_CLIENT_ID))
    # Cognito has no `aud`.
    claims = {"iss": provider.url, "sub": "app", "client_id": AUDIENCE, "scope": "mqtt", "exp": 2**32}
    fleet.connect(jwt.encode(claims, pathlib.Path(provider.keys[0]["file"]).read_text(), "ES256"))
    fleet.check_rejected("token-audience", BAD_LOGIN, provider.token("app", "other", client_id=AUDIENCE))


def static_keys(stage: Stage) -> None:
    fleet, private = MqttFleet(stage), stage.folder / "private.pem"
    settings = {"name": "own", "url": "urn:own", "mqtt": [{"audience": AUDIENCE, "registry": REGISTRY}]}
    claims = {"iss": "urn:own", "aud": AUDIENCE, "sub": "listed", "exp": 2**32}
    for options, algorithms in [
        (["RSA"], ["RS384", "RS512", "PS384", "PS512"]),
        (["EC", "-pkeyopt", "ec_paramgen_curve:P-256"], ["ES256"]),
        (["EC", "-pkeyopt", "ec_paramgen_curve:P-384"], ["ES384"]),
        (["ED25519"], ["EdDSA"]),
    ]:
        succeed("openssl", "genpkey", "-algorithm", *options, "-out", private)
        public = succeed("openssl", "pkey", "-pubout", "-in", private)
        certificate = succeed("openssl", "req", "-x509", "-subj", "/CN=own", "-key", private)
        library = jwt.get_algorithm_by_name(algorithms[0])
        jwk = library.to_jwk(library.prepare_key(public))
        stored = set()
        for keys in ({"json": jwk}, stage.secret(public), {"pem": certificate}):
            fleet.apply(issuers=[settings | {"jwks": keys}])
            stored.add(fleet.get("issuers/own")["jwks"]["json"])
        same(len(stored), 1)
        for algorithm in algorithms:
            fleet.connect(jwt.encode(claims, private.read_text(), algorithm, {"kid": "any"}))
    for text, problem in [
        ('{"keys": [\n{},]}', "line 2, column 4"),
        (public + private.read_text(), "only public keys"),
        (public + public[:50], "PEM section 2"),
    ]:
        file = stage.file("bad.json", json.dumps({"issuers": [settings | {"jwks": stage.secret(text)}]}))
        assert problem in fleet.node.run("apply", "-f", file, code=1)


def discovery_url_and_withdrawn_keys(stage: Stage) -> None:
    provider = Provider(stage)
    # Nothing listens at the public address.
    public = provider.url.replace(str(provider.port), str(stage.port())).replace("http:", "https:")
    overrides = {DISCOVERY: {"issuer": public}}
    provider.set(overrides=overrides)
    fleet = MqttFleet(stage, issuers=[issuer(provider, url=public, discovery_url=f"{provider.url}{DISCOVERY}?p=signin")])
    token, published = provider.token("app", AUDIENCE, iss=public), provider.jwks()["keys"]
    fleet.connect(token)
    assert "application/jwk-set+json" in provider.log.read_text()
    same(fleet.node.json("export")["issuers"][0]["discovery_url"], f"{provider.url}{DISCOVERY}?p=signin")

    # A key set that could not be used counted as an outage, so the keys that it omitted stayed trusted.
    symmetric = {"kty": "oct", "k": "AA"}
    for keys, is_trusted in [([], False), ([{"kty": "EC", "crv": "P-521"}], False), ([symmetric, *published], True)]:
        provider.set(overrides=overrides | {"/jwks": {"keys": keys}})
        assert "must contain" in fleet.node.run("issuer", "test", "company", code=1)
        fleet.attempt(0 if is_trusted else UNAVAILABLE, token)
        provider.set(overrides=overrides)
        fleet.node.run("issuer", "test", "company")
        fleet.connect(token)


def logins(stage: Stage) -> None:
    company = Company(stage)
    provider, node = company.provider, company.node
    company.apply(roles=[{"require": {"email": "admin@example.com"}, "role": "admin"}])
    company.login("admin-1")
    company.refuses(company.authorize("unverified-1"), "email is not verified", 403)

    company.apply()
    groups = [f"cn=group-{number},ou=groups,ou=departments,dc=corporate,dc=example,dc=com" for number in range(260)]
    provider.set(people={"u-1": {"preferred_username": "departed", "groups": [*groups, "admins"]}})
    login = company.login("u-1")
    node.run("token", "create", "script", "--role", "viewer", token=login)
    assert "departed (company)" in node.run("token", "list")

    provider.set(overrides={"/me": {"groups": ["admins"]}})
    company.login("groups-only-in-userinfo")
    provider.set(overrides={"/me": {"groups": ["admins"], "sub": "another"}})
    company.refuses(company.authorize("groups-only-in-userinfo"), "another subject", 403)
    company.login("u-1")

    draft = {"verification_uri": None, "verification_uri_complete": None, "verification_url": f"{provider.url}/device"}
    provider.set(overrides={"/device/auth": draft})
    same(company.call("startCli", {})[1]["verificationUrl"], draft["verification_url"])
    company.check_secrecy()
