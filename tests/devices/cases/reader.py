"""The API role `reader`: it reads payloads, changes nothing, consumes nothing and sees no secret."""

import json
import os
import pathlib
import re

import grpc
from certificates import Certificate, authority
from clients import PASSWORD
from fleet_calls import Fleet
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
)
from nodes import TOKEN
from plant import OUTPUTS, REGISTRY
from queue_calls import EVENTS, QueueFleet, id_in
from receiver import Receiver
from rest import NOT_FOUND, OK, PERMISSION_DENIED, YANDEX, encoded
from rollout_calls import ROLLOUTS
from stage import HOST, PATIENCE_S, same, succeed, until

DESCRIPTORS = pathlib.Path(__file__).resolve().parents[3] / "proto/src/generated/descriptors.bin"
# The field option `(yandex.cloud.required) = true`, encoded.
REQUIRED = bytes.fromhex("e8c73101")
SECRET = "sesame-0123456789-open-0123456789-sesame"
PAYLOAD = "confidential"
ENDLESS_STREAMS = ("Follow", "Trace", "Watch", "WatchEvents")

# Every method, by service. Each follows the least role that may call it, or `denied` if it needs an editor or more.
# `login`: the method handles credentials of its own, so both roles get the same error.
TABLE = """
rookery.admin.v1.AccessService viewer: GetCaller GetServerAuthority ListFolders ListResources
rookery.admin.v1.AuditService audit-reader: List
rookery.admin.v1.BackupService denied: Create Record
rookery.admin.v1.ClusterService viewer: GetFleet GetRebalancePlan GetStatus ListMembers WatchEvents
    denied: PromoteMember RemoveMember SetLease TransferLeadership
rookery.admin.v1.ConnectionLogService viewer: List
rookery.admin.v1.GroupService viewer: Get List
rookery.admin.v1.LoginService viewer: ListProviders
    login: FinishBrowserLogin FinishCliLogin Logout StartBrowserLogin StartCliLogin
rookery.admin.v1.NodeService viewer: GetStatus denied: CreateSnapshot Drain Evacuate SetLogFilter Shed Undrain
rookery.admin.v1.PartitionService viewer: List denied: AcknowledgeLosses Recover Verify
rookery.admin.v1.QueueService viewer: List reader: Peek denied: Purge RemoveMessage
rookery.admin.v1.SessionService viewer: Get List denied: Delete Kick
rookery.admin.v1.SpaceService viewer: GetRoutes List
rookery.admin.v1.TokenService denied: AddKey Create List Revoke
rookery.admin.v1.UsageService viewer: Get denied: UpdateQuotas
rookery.devices.v1.AlarmService viewer: List ListMutes Watch support: Acknowledge Mute Unmute operator: Clear
rookery.devices.v1.AuthorityService viewer: List denied: Add ClearRevocations Link LockOut Remove Revoke Unblock
rookery.devices.v1.CommandService reader: Get List support: Call Cancel Send
rookery.devices.v1.CredentialService viewer: ListCertificates denied: CheckCertificate DisableDevice EnableDevice
rookery.devices.v1.ImportService denied: ParseCsv
rookery.devices.v1.RolloutService reader: Get List ListDevices denied: Cancel Pause Resume Rollback Start
rookery.devices.v1.TwinService reader: Get operator: Resend Update denied: ResendInRegistry
rookery.fleet.v1.FleetService reader: Export denied: Apply
rookery.fleet.v1.HistoryService viewer: GetHistory
rookery.fleet.v1.RetainedService viewer: GetRetained denied: SetRetained
rookery.fleet.v1.RuleService viewer: GetRights GetRules denied: SetRules
rookery.fleet.v1.SettingsService viewer: GetSettings denied: UpdateSettings
rookery.fleet.v1.StatusService
    viewer: GetBackendStatus GetDeviceCounts GetDeviceStatus ListBacklogs ListDevices ListRefusedClients ListWarnings
rookery.identity.v1.AuthenticatorService denied: Delete Get List Put Test
rookery.identity.v1.IssuerService denied: Delete Get List Put Test
rookery.messages.v1.MessageService reader: Follow ListRecent ReadStored Trace denied: DeleteStored Publish
rookery.outputs.v1.OutputService viewer: Get List reader: ListDeadLetters
    denied: Delete DeleteDeadLetters Pause Preview Put Resume RetryDeadLetters Skip Test TestDraft
yandex.cloud.endpoint.ApiEndpointService viewer: Get List
yandex.cloud.iam.v1.IamTokenService login: Create
yandex.cloud.iot.broker.v1.BrokerDataService denied: Publish
yandex.cloud.iot.broker.v1.BrokerService viewer: Get List ListCertificates ListOperations ListPasswords
    denied: AddCertificate AddPassword Create Delete DeleteCertificate DeletePassword Update
yandex.cloud.iot.devices.v1.DeviceDataService denied: Publish
yandex.cloud.iot.devices.v1.DeviceService viewer: Get GetByName List ListCertificates ListOperations ListPasswords
    denied: AddCertificate AddPassword Create Delete DeleteCertificate DeletePassword Update
yandex.cloud.iot.devices.v1.RegistryDataService denied: Publish
yandex.cloud.iot.devices.v1.RegistryService
    viewer: Get GetByName List ListCertificates ListDataStreamExports ListDeviceTopicAliases ListOperations
        ListPasswords
    denied: AddCertificate AddDataStreamExport AddPassword Create Delete DeleteCertificate DeleteDataStreamExport
        DeletePassword Disable Enable Update
yandex.cloud.operation.OperationService viewer: Get denied: Cancel
"""


def table():
    rows, service, kind = {}, "", ""
    for word in TABLE.split():
        if "." in word:
            service = word
        elif word.endswith(":"):
            kind = word[:-1]
        else:
            rows[f"{service}.{word}"] = kind
    return rows


def api_methods():
    """By full name. Nodes call each other on another listener."""
    pool = descriptor_pool.DescriptorPool()
    files = descriptor_pb2.FileDescriptorSet.FromString(DESCRIPTORS.read_bytes()).file
    for file in files:
        pool.Add(file)
    names = [f"{file.package}.{it.name}" for file in files for it in file.service]
    services = [pool.FindServiceByName(it) for it in names if not it.startswith("rookery.cluster.")]
    return {method.full_name: method for service in services for method in service.methods}


def request_of(method, values, overrides):
    """Takes the required fields from `values`, and further fields from the method's and its service's overrides."""
    service = method.containing_service.name
    fields = overrides.get(service, {}) | overrides.get(f"{service}.{method.name}", {})
    chosen = {
        it.name: (values | fields)[it.name]
        for it in method.input_type.fields
        if it.name in fields or REQUIRED in it.GetOptions().SerializeToString()
    }
    return json_format.ParseDict(chosen, message_factory.GetMessageClass(method.input_type)()).SerializeToString()


class Site(QueueFleet):
    """Has a resource of every kind, with `PAYLOAD` wherever a payload can be, and `SECRET` wherever a secret can be."""

    def __init__(self, stage):
        super().__init__(stage)
        self.methods, self.hook = api_methods(), Receiver(stage, lambda _: (400, {}, f"wrong key {SECRET}".encode()))
        credentials = grpc.ssl_channel_credentials((self.node.data / "pki/ca.pem").read_bytes())
        address, options = f"{HOST}:{self.node.ports['api']}", [("grpc.enable_http_proxy", 0)]
        self.channel = stage.enter_context(grpc.secure_channel(address, credentials, options))

        self.apply(out=self.hook.output({"headers": {"X-Key": stage.secret(SECRET)}}, topics=[EVENTS]))
        issuer = {"name": "company", "url": "company", "shared_secret": stage.secret(SECRET)}
        issuer["mqtt"] = [{"audience": "mqtt", "registry": "plant"}]
        authenticator = {"name": "company", "url": self.hook.url, "registry": "plant", "username_prefix": "legacy-"}
        authenticator["headers"] = {"X-Key": stage.secret(SECRET)}
        identities = json.dumps({"issuers": [issuer], "authenticators": [authenticator]})
        self.node.run("apply", "-f", stage.file("identities.json", identities))
        self.ca, self.certificate = authority(stage), Certificate(stage, "pump")
        self.trust(self.ca)
        self.api.call("POST", f"{YANDEX}/devices/d1/certificates", {"certificateData": self.certificate.pem})
        broker = {"folderId": "default", "name": "hub", "password": PASSWORD}
        self.broker_creation = self.api.call("POST", "/iot-broker/v1/brokers", broker)

        self.session = self.go_offline(self.backend("archive").subscribe(EVENTS))
        self.go_offline(self.backend("worker").subscribe(f"$share/workers/{EVENTS}"))
        self.group = self.group_path()
        self.publish(EVENTS, {"note": PAYLOAD}, "d1")
        self.until_queued(1)
        self.patch({"note": PAYLOAD})
        self.waiting = self.send(PAYLOAD.encode())
        spec = {"where": 'device.id == "d4"', "config": {"note": PAYLOAD}, "immediate": True}
        self.api.call("POST", ROLLOUTS, {"name": "notes", "spec": spec})
        until(lambda: self.api.get(f"{ROLLOUTS}/notes")["state"] == "done", "the rollout is done")
        self.requests = self.valid_requests()

    def until_queued(self, count):
        self.until_status(waiting=0, dead=count)
        for path in (self.session, self.group):
            self.until_queue(path, messages=count, delivered=0)

    def valid_requests(self):
        public_key = self.stage.folder / "key.pub"
        succeed("openssl", "genrsa", "-out", public_key.with_suffix(".pem"), "2048")
        succeed("openssl", "rsa", "-in", public_key.with_suffix(".pem"), "-pubout", "-out", public_key)
        values = {
            "broker_id": self.broker_creation["response"]["id"],
            "certificate": self.ca.pem,
            "command_id": self.waiting["id"],
            "data_stream_export_id": "export",
            "database": "/database",
            "device_id": "d1",
            "device_name": "pump-1",
            "entity_id": "d1",
            "filter": "$devices/#",
            "fingerprint": self.fingerprints("d1")[0],
            "flow": "unknown",
            "folder_id": "default",
            "group_id": id_in(self.group),
            "id": "key",
            "message": {"topic": EVENTS, "payload": encoded(b"forged")},
            "message_id": self.api.get(f"queues/{id_in(self.session)}/messages")["messageIds"][0],
            "name": "out",
            "node": "n1",
            "operation_id": self.broker_creation["id"],
            "password_id": self.api.get(f"{YANDEX}/devices/d1/passwords")["passwords"][0]["id"],
            "public_key": public_key.read_text(),
            "registry_id": REGISTRY,
            "registry_name": "plant",
            "service_account_id": "account",
            "session_id": id_in(self.session),
            "space_id": REGISTRY,
            "spec": {"where": "true", "command": {"payload": "forged"}},
            "stream": "stream",
            "token_id": self.api.call("POST", "tokens", {"role": "AUDITOR"})["token"]["id"],
            "topic": EVENTS,
        }
        credentials = {"certificate_data": self.certificate.pem, "password": PASSWORD}
        output = {"space_id": REGISTRY, "name": "out", "http": {"url": self.hook.url}}
        overrides = {
            "AccessService": {"name_or_id": "plant"},
            "ApiEndpointService": {"api_endpoint_id": "iot-devices"},
            "AuthenticatorService": {"name": "company", "url": self.hook.url, "registry": "plant"},
            "AuthorityService": {"name": "factory"},
            "BrokerService": credentials,
            "DeviceService": credentials | {"registry_id": REGISTRY, "device_view": "FULL"},
            "FleetService": {"folder_id": "default", "without_passwords": True},
            "IssuerService": {"name": "company", "url": self.hook.url},
            "MessageService": {"entity_id": "d1", "filter": "$devices/#"},
            "NodeService": {"filter": "debug"},
            "OutputService": output,
            "RegistryDataService": {"topic": "$devices/d1/commands"},
            "RegistryService": credentials,
            "RolloutService": {"name": "notes"},
            "TokenService": {"role": "ADMIN"},
            "TwinService": {"config": '{"forged": true}', "where": "true"},
        }
        return {name: request_of(method, values, overrides) for name, method in self.methods.items()}

    def start(self, name, token, request, timeout_s=PATIENCE_S):
        """Every kind of method looks the same on the wire, so all are called as streams."""
        path = "/" + "/".join(name.rsplit(".", 1))
        metadata = [("authorization", f"Bearer {token}")]
        return self.channel.unary_stream(path)(request, metadata=metadata, timeout=timeout_s)

    def outcome(self, name, token, request=None):
        """The status code, and the encoded responses."""

        def attempt():
            call = self.start(name, token, request or self.requests[name])
            # A call that fails at once has only trailers.
            if name.endswith(ENDLESS_STREAMS) and call.initial_metadata():
                call.cancel()
                return OK, b""
            try:
                return OK, b"".join(call)
            except grpc.RpcError as error:
                is_temporary = error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.RESOURCE_EXHAUSTED)
                return not is_temporary and (error.code().value[0], b"")

        return until(attempt, f"an answer to {name}")

    def contents(self):
        """Everything that a call could change or consume, as the administrator sees it."""
        queues = [f"queues/{id_in(it)}/messages" for it in (self.session, self.group)]
        paths = [*queues, f"{OUTPUTS}/out/deadLetters", "devices/d1/commands", "devices/d1/twin", ROLLOUTS]
        return {path: self.api.get(path) for path in paths} | {
            "export": self.api.text("GET", "fleet:export"),
            "stored": self.api.get("messages", spaceId=REGISTRY),
            "tokens": [(it["id"], it["role"], it["grants"]) for it in self.api.get("tokens")["tokens"]],
            "output": [self.until_status()[key] for key in ("state", "dead", "sent", "skipped")],
            "queues": [[self.queue(it)[key] for key in ("messages", "delivered")] for it in (self.session, self.group)],
        }


def every_method(stage):
    site, rows = Site(stage), table()
    same(sorted(rows), sorted(site.methods))
    reader, viewer = (site.node.token("--role", role) for role in ("reader", "viewer"))
    before = site.contents()
    hashes = re.findall(r'"hash": ?"([^"]+)"', before["export"])
    assert hashes, before["export"]

    with_payload = []
    for name, kind in rows.items():
        (code, answer), (code_of_viewer, answer_of_viewer) = site.outcome(name, reader), site.outcome(name, viewer)
        expected = {
            "viewer": (OK, OK),
            "reader": (OK, PERMISSION_DENIED),
            "login": (code_of_viewer or "an error", code),
        }
        same((name, code, code_of_viewer), (name, *expected.get(kind, (PERMISSION_DENIED, PERMISSION_DENIED))))
        for secret in (SECRET, PASSWORD, TOKEN, reader, viewer, *hashes):
            assert secret.encode() not in answer, name
        assert PAYLOAD.encode() not in answer_of_viewer, name
        if PAYLOAD.encode() in answer:
            with_payload.append(name.split(".v1.")[1])
    reads = "QueueService.Peek CommandService.Get CommandService.List RolloutService.Get RolloutService.List"
    reads += " TwinService.Get MessageService.ReadStored OutputService.ListDeadLetters"
    assert set(reads.split()) <= set(with_payload), with_payload
    same(site.contents(), before)


def only_its_folder(stage):
    site = Site(stage)
    site.node.run("registry", "create", "annex", "--folder-id", "elsewhere")
    own, stranger = (site.node.token("--grant", f"{folder}=reader") for folder in ("default", "elsewhere"))
    for name, kind in table().items():
        if kind == "login":
            continue
        code, answer = site.outcome(name, stranger)
        for marker in (REGISTRY, PAYLOAD, "pump-1", "archive", "workers"):
            assert marker.encode() not in answer, (name, marker)
        if kind != "viewer":
            assert code in (PERMISSION_DENIED, NOT_FOUND), (name, code)
            same((name, site.outcome(name, own)[0]), (name, OK if kind == "reader" else PERMISSION_DENIED))

    mixed = site.caller(
        grants=[{"folderId": "default", "role": "READER"}, {"folderId": "elsewhere", "role": "EDITOR"}],
    )
    for query in ({}, {"folderId": "default"}, {"withoutPasswords": "true"}):
        mixed.refused(PERMISSION_DENIED, "GET", "fleet:export", **query)
    assert "annex" in mixed.text("GET", "fleet:export", folderId="elsewhere")
    where = f'has(config.note) && config.note == "{PAYLOAD}"'
    same(sorted(it["id"] for it in mixed.get("devices", where=where)["devices"]), ["d1", "d4"])
    same(site.caller(grants=[{"folderId": "elsewhere", "role": "READER"}]).get("devices", where=where)["devices"], [])
    # A role in one folder must not extend a weaker role in another.
    viewer = site.caller(
        grants=[{"folderId": "default", "role": "VIEWER"}, {"folderId": "elsewhere", "role": "READER"}],
    )
    viewer.refused(PERMISSION_DENIED, "GET", "devices", where=where)
    viewer.refused(PERMISSION_DENIED, "GET", "messages:trace", entityId="d1")
    outsider = site.caller(grants=[{"folderId": "elsewhere", "role": "READER"}])
    health = "last_report_s >= 0 || silent || disabled || certificate_expiring"
    same([len(it.get("devices", where=health)["devices"]) for it in (viewer, outsider)], [4, 0])


def live_views_consume_nothing(stage):
    site, name = Site(stage), "rookery.messages.v1.MessageService.Follow"
    reader = site.node.token("--role", "reader")

    def follow(**fields):
        request = message_factory.GetMessageClass(site.methods[name].input_type)(space_id=REGISTRY, **fields)
        view = site.start(name, reader, request.SerializeToString())
        stage.callback(view.cancel)
        # The headers arrive once the view has subscribed.
        return view if view.initial_metadata() else None

    assert follow(filter=f"$share/workers/{EVENTS}") is None
    events, commands = follow(filter=EVENTS), follow(filter="$devices/d1/commands", device_id="d1")
    site.publish(EVENTS, {"note": "watched"}, "d1")
    watched = site.send(b"watched")
    for view in (events, commands):
        assert any(b"watched" in response for response in view)
    site.until_queued(2)
    for command in (site.waiting, watched):
        same([site.command(command)[key] for key in ("status", "attempts")], ["waiting", 0])
    same(site.names(where="online"), [])


def command_line(stage):
    fleet = Fleet(stage)
    node = fleet.node
    fleet.patch({"note": PAYLOAD})
    command = fleet.send(PAYLOAD.encode())
    for rights in (["--role", "reader"], ["--grant", "default=reader"]):
        token = node.token(*rights)
        assert PAYLOAD in node.run("twin", "get", "pump-1", token=token)
        same([it["id"] for it in node.json("command", "list", "pump-1", token=token)], [command["id"]])
        node.run("device", "why", "pump-1", token=token)
        assert "pump-1" in node.run("device", "find", "--where", "has(config.note)", token=token)
        assert "needs the role editor" in node.run("device", "disable", "pump-1", token=token, code=1)
        assert "--without-passwords" in node.run("export", token=token, code=1)
        same(node.run("export", "--without-passwords", token=token), node.run("export", "--without-passwords"))
    listed = node.run("token", "list")
    assert "READER" in listed and "default=reader" in listed, listed


def the_role_is_stored(stage):
    fleet = Fleet(stage)
    provider = Receiver(stage, lambda _: 404)
    tokens = [{"role": "READER"}, {"role": "VIEWER", "grants": [{"folderId": "default", "role": "READER"}]}]
    issuers = [
        {"url": provider.url, "sso": {"clientId": "console", "roles": [{"require": {"groups": "staff"}} | mapping]}}
        for mapping in ({"role": "reader"}, {"grants": {"default": "reader"}})
    ]
    calls = [("POST", "tokens", it) for it in tokens] + [("PUT", "issuers/company", it) for it in issuers]
    for call in calls:
        fleet.api.call(*call)
    reader = fleet.caller(role="READER")
    fleet.restart()
    same(reader.get("caller")["token"]["role"], "READER")
    same(fleet.api.get("issuers/company")["sso"]["roles"][0]["grants"], {"default": "reader"})


def the_previous_cli_gains_nothing(stage):
    fleet = Fleet(stage)
    node, stage.program = fleet.node, os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"]
    token = fleet.api.call("POST", "tokens", {"name": "dashboard", "role": "READER"})["secret"]
    assert "dashboard" in node.run("token", "list")
    assert "pump-1" in node.run("device", "list", token=token)
    assert "PERMISSION_DENIED" in node.run("token", "create", "other", "--role", "reader", token=token, code=1)
    for words in (["export"], ["device", "disable", "pump-1"], ["token", "list"]):
        assert "PERMISSION_DENIED" in node.run(*words, token=token, code=1)
