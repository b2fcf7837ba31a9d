//! Checks, for every API method, which roles may call it, and how it is audited.

use std::assert_matches;
use std::collections::BTreeMap;

use prost_reflect::{DynamicMessage, Value};
use rookery_engine::domain::token::{ApiToken, Role};

use super::*;
use crate::api::access::decision::{AccessRefusal, Verdict, before_reading, of_request};
use crate::api::access::fixture::{fleet, session_id, token};

const ROLES: [Role; 10] = [
    Role::Auditor,
    Role::Viewer,
    Role::Reader,
    Role::Support,
    Role::Operator,
    Role::DeviceWriter,
    Role::RegistryWriter,
    Role::Editor,
    Role::Administrator,
    Role::AuditReader,
];

/// Builds a request whose ID fields all refer to the fixture folder with this number.
fn request(method: &Method, number: u8) -> DynamicMessage {
    let mut request = DynamicMessage::new(method.request.clone().expect("the method has a descriptor"));
    let folder = if number == 1 { "own" } else { "other" };
    let ids = [
        ("folder_id", folder.to_owned()),
        ("registry_id", format!("r{number}")),
        ("device_id", format!("d{number}")),
        ("broker_id", format!("b{number}")),
        ("entity_id", format!("d{number}")),
        ("space_id", format!("r{number}")),
        ("session_id", session_id(number).to_string()),
        ("group_id", session_id(number).to_string()),
        ("operation_id", format!("o{number}")),
    ];
    for (field, id) in ids {
        if request.descriptor().get_field_by_name(field).is_some() {
            request.set_field_by_name(field, Value::String(id));
        }
    }
    request
}

fn outcome(token: &ApiToken, method: &Method, request: &DynamicMessage) -> Result<(), AccessRefusal> {
    match before_reading(token, method)? {
        Verdict::Allowed => Ok(()),
        Verdict::Depends(action) => of_request(token, method, action, request, &fleet()),
    }
}

/// The roles in folder `own` that may call a method, as the initials of [`ROLES`]; `-` if there are none.
fn reached_by(method: &Method) -> String {
    let reaches = |role: &Role| outcome(&token(None, &[("own", *role)]), method, &request(method, 1)).is_ok();
    let letters = ["a", "v", "R", "S", "O", "d", "r", "E", "A", "L"].into_iter().zip(ROLES);
    let found: String = letters.filter(|(_, role)| reaches(role)).map(|(letter, _)| letter).collect();
    if found.is_empty() { "-".to_owned() } else { found }
}

/// The expected methods of each service, grouped by role initials. `R` is reader, `L` is audit-reader, and `-`
/// requires a global role.
const REACHED: &str = "
rookery.admin.v1.AccessService
  avRSOdrEAL: GetCaller GetServerAuthority ListFolders ListResources
rookery.admin.v1.AuditService
  L: List
rookery.admin.v1.BackupService
  -: Create Record
rookery.admin.v1.ClusterService
  -: GetFleet GetRebalancePlan GetStatus ListMembers PromoteMember RemoveMember SetLease TransferLeadership WatchEvents
rookery.admin.v1.ConnectionLogService
  vRSOEA: List
rookery.admin.v1.GroupService
  vRSOEA: Get List
rookery.admin.v1.LoginService
  avRSOdrEAL: FinishBrowserLogin FinishCliLogin ListProviders Logout StartBrowserLogin StartCliLogin
rookery.admin.v1.NodeService
  -: CreateSnapshot Drain Evacuate GetStatus SetLogFilter Shed Undrain
rookery.admin.v1.PartitionService
  -: AcknowledgeLosses List Recover Verify
rookery.admin.v1.QueueService
  A: Purge RemoveMessage
  RSOEA: Peek
  vRSOEA: List
rookery.admin.v1.SessionService
  A: Delete Kick
  vRSOEA: Get List
rookery.admin.v1.SpaceService
  -: List
  vRSOEA: GetRoutes
rookery.admin.v1.TokenService
  -: AddKey Create List Revoke
rookery.admin.v1.UsageService
  -: UpdateQuotas
  vRSOEA: Get
rookery.devices.v1.AlarmService
  OEA: Clear
  SOEA: Acknowledge Mute Unmute
  vRSOEA: List ListMutes Watch
rookery.devices.v1.AuthorityService
  -: Add ClearRevocations Link LockOut
  EA: Remove Revoke Unblock
  vRSOEA: List
rookery.devices.v1.CommandService
  RSOEA: Get List
  SOEA: Call Cancel Send
rookery.devices.v1.CredentialService
  EA: CheckCertificate DisableDevice EnableDevice
  vRSOEA: ListCertificates
rookery.devices.v1.ImportService
  EA: ParseCsv
rookery.devices.v1.RolloutService
  EA: Cancel Pause Resume Rollback Start
  RSOEA: Get List ListDevices
rookery.devices.v1.TwinService
  EA: ResendInRegistry
  OEA: Resend Update
  RSOEA: Get
rookery.fleet.v1.FleetService
  EA: Apply
  RSOEA: Export
rookery.fleet.v1.HistoryService
  vRSOEA: GetHistory
rookery.fleet.v1.RetainedService
  EA: SetRetained
  vRSOEA: GetRetained
rookery.fleet.v1.RuleService
  EA: SetRules
  vRSOEA: GetRights GetRules
rookery.fleet.v1.SettingsService
  EA: UpdateSettings
  vRSOEA: GetSettings
rookery.fleet.v1.StatusService
  -: ListBacklogs ListRefusedClients
  vRSOEA: GetBackendStatus GetDeviceCounts GetDeviceStatus ListDevices ListWarnings
rookery.identity.v1.AuthenticatorService
  -: Delete Get List Put Test
rookery.identity.v1.IssuerService
  -: Delete Get List Put Test
rookery.messages.v1.MessageService
  EA: DeleteStored
  RSOEA: Follow ListRecent ReadStored Trace
  dEA: Publish
rookery.outputs.v1.OutputService
  EA: Delete DeleteDeadLetters Pause Preview Put Resume RetryDeadLetters Skip Test TestDraft
  RSOEA: ListDeadLetters
  vRSOEA: Get List
yandex.cloud.endpoint.ApiEndpointService
  avRSOdrEAL: Get List
yandex.cloud.iam.v1.IamTokenService
  avRSOdrEAL: Create
yandex.cloud.iot.broker.v1.BrokerDataService
  EA: Publish
yandex.cloud.iot.broker.v1.BrokerService
  EA: AddCertificate AddPassword Create Delete DeleteCertificate DeletePassword Update
  avRSOEA: Get List ListOperations
  vRSOEA: ListCertificates ListPasswords
yandex.cloud.iot.devices.v1.DeviceDataService
  dEA: Publish
yandex.cloud.iot.devices.v1.DeviceService
  EA: AddCertificate AddPassword Create Delete DeleteCertificate DeletePassword Update
  avRSOEA: Get GetByName List ListOperations
  vRSOEA: ListCertificates ListPasswords
yandex.cloud.iot.devices.v1.RegistryDataService
  rEA: Publish
yandex.cloud.iot.devices.v1.RegistryService
  EA: AddCertificate AddDataStreamExport AddPassword Create Delete DeleteCertificate DeleteDataStreamExport
      DeletePassword Disable Enable Update
  avRSOEA: Get GetByName List ListDeviceTopicAliases ListOperations
  vRSOEA: ListCertificates ListDataStreamExports ListPasswords
yandex.cloud.operation.OperationService
  EA: Cancel
  avRSOEA: Get
";

#[test]
fn every_method_allows_the_expected_folder_roles() {
    let mut found = BTreeMap::<&str, BTreeMap<String, Vec<&str>>>::new();
    // Nodes call each other on another listener.
    let mut paths: Vec<_> = METHODS.keys().filter(|path| !path.starts_with("/rookery.cluster.")).collect();
    paths.sort();
    for path in paths {
        let (service, name) = path[1..].split_once('/').expect("a path has two parts");
        found.entry(service).or_default().entry(reached_by(&METHODS[path])).or_default().push(name);
    }
    let lines = found.into_iter().flat_map(|(service, reached)| {
        let methods = reached.into_iter().map(|(roles, names)| format!("{roles}: {}", names.join(" ")));
        std::iter::once(service.to_owned()).chain(methods)
    });
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(words(&lines.collect::<Vec<_>>().join(" ")), words(REACHED));
}

/// The methods whose every response is audited as a read. Handlers report the reads of other methods.
const AUDITED_READS: &str = "
CommandService.Get CommandService.List
FleetService.Export
MessageService.Follow MessageService.ListRecent MessageService.ReadStored MessageService.Trace
OutputService.ListDeadLetters
QueueService.Peek
RolloutService.Get RolloutService.List RolloutService.ListDevices
TwinService.Get
";

#[test]
fn what_a_viewer_may_not_call_is_audited_unless_it_publishes_or_has_no_payload() {
    let (mut reads, mut unaudited) = (Vec::new(), Vec::new());
    let viewer = token(Some(Role::Viewer), &[]);
    for (path, method) in METHODS.iter().filter(|(path, _)| !path.starts_with("/rookery.cluster.")) {
        let name = path.rsplit('.').next().expect("a path has a package").replace('/', ".");
        match method.audited {
            Audited::AsRead => reads.push(name),
            Audited::IfDenied if outcome(&viewer, method, &request(method, 1)).is_err() => {
                unaudited.push(name)
            }
            Audited::IfDenied | Audited::AsChange => {}
        }
    }
    reads.sort();
    assert_eq!(reads, AUDITED_READS.split_whitespace().collect::<Vec<_>>());
    unaudited.retain(|name| !name.ends_with(".Publish"));
    unaudited.sort();
    // `Apply` writes its own records.
    let expected = "AuditService.List AuthenticatorService.Get AuthenticatorService.List \
                    CredentialService.CheckCertificate FleetService.Apply ImportService.ParseCsv \
                    IssuerService.Get IssuerService.List TokenService.List";
    assert_eq!(unaudited.join(" "), expected);
}

#[test]
fn a_global_role_allows_what_it_allows_in_a_folder_and_support_and_audit_readers_no_more() {
    for (path, method) in METHODS.iter() {
        let allows = |token: ApiToken| outcome(&token, method, &request(method, 1)).is_ok();
        let globally = |role| allows(token(Some(role), &[]));
        let in_folder = |role| allows(token(None, &[("own", role)]));
        assert!(ROLES.into_iter().all(|role| globally(role) || !in_folder(role)), "{path}");
        assert_eq!(globally(Role::Support), globally(Role::Reader) || in_folder(Role::Support), "{path}");
        assert_eq!(globally(Role::AuditReader), in_folder(Role::AuditReader), "{path}");
    }
}

#[test]
fn other_folders_are_inaccessible_and_hidden() {
    let administrator = token(None, &[("own", Role::Administrator)]);
    for (path, method) in METHODS
        .iter()
        .filter(|(_, method)| matches!(method.scope, FolderScope::Named | FolderScope::Filtered))
    {
        let Needed::Action(_) = method.needed else { continue };
        let (foreign, unknown) = (request(method, 2), request(method, 3));
        let texts = [foreign, unknown].map(|request| match outcome(&administrator, method, &request) {
            Err(AccessRefusal::Unknown { field, .. }) => field,
            Err(AccessRefusal::Denied(text)) => text,
            Ok(()) => panic!("{path} is open"),
        });
        assert_eq!(texts[0], texts[1], "{path}");
    }
}

#[test]
fn a_folder_role_requires_all_resources_to_be_in_the_folder() {
    let editor = token(None, &[("own", Role::Editor)]);
    let export = &METHODS["/rookery.fleet.v1.FleetService/Export"];
    let everything = DynamicMessage::new(export.request.clone().expect("the method has a descriptor"));
    assert_matches!(outcome(&editor, export, &everything), Err(AccessRefusal::Denied(_)));
    assert_eq!(outcome(&editor, export, &request(export, 1)), Ok(()));

    let routes = &METHODS["/rookery.admin.v1.SpaceService/GetRoutes"];
    let nothing = DynamicMessage::new(routes.request.clone().expect("the method has a descriptor"));
    assert_matches!(outcome(&editor, routes, &nothing), Err(AccessRefusal::Denied(_)));

    let sessions = &METHODS["/rookery.admin.v1.SessionService/List"];
    let nothing = DynamicMessage::new(sessions.request.clone().expect("the method has a descriptor"));
    assert_eq!(outcome(&editor, sessions, &nothing), Ok(()), "its handler leaves out what is elsewhere");
    let mut two = request(sessions, 1);
    assert_eq!(outcome(&editor, sessions, &two), Ok(()));
    two.set_field_by_name("entity_id", Value::String("d2".to_owned()));
    let refused = AccessRefusal::Unknown { field: "entity_id".to_owned(), id: "d2".to_owned() };
    assert_eq!(outcome(&editor, sessions, &two), Err(refused));
}

#[test]
fn publishing_needs_the_role_for_the_publisher() {
    let publish = &METHODS["/rookery.messages.v1.MessageService/Publish"];
    let as_entity = |id: &str| {
        let mut request = request(publish, 1);
        request.set_field_by_name("entity_id", Value::String(id.to_owned()));
        request
    };
    let expected = [
        (Role::DeviceWriter, [true, false, false]),
        (Role::RegistryWriter, [false, true, false]),
        (Role::Editor, [true, true, true]),
        (Role::Viewer, [false, false, false]),
        (Role::Reader, [false, false, false]),
    ];
    for (role, expected) in expected {
        for token in [token(None, &[("own", role)]), token(Some(role), &[])] {
            let allowed = ["d1", "r1", "b1"].map(|id| outcome(&token, publish, &as_entity(id)).is_ok());
            assert_eq!(allowed, expected, "{token:?}");
        }
    }
}

#[test]
fn an_auditor_sees_a_device_without_its_monitoring_data() {
    let get = &METHODS["/yandex.cloud.iot.devices.v1.DeviceService/Get"];
    for auditor in [token(Some(Role::Auditor), &[]), token(None, &[("own", Role::Auditor)])] {
        for (view, allowed) in [(0, true), (1, false), (2, false)] {
            let mut request = request(get, 1);
            request.set_field_by_name("device_view", Value::EnumNumber(view));
            assert_eq!(outcome(&auditor, get, &request).is_ok(), allowed, "{view}");
        }
    }
}

#[test]
fn audit_event_types_match_yandex_iot_core() {
    let cases = [
        ("yandex.cloud.iot.devices.v1.DeviceService/Create", "yandex.cloud.audit.iot.devices.CreateDevice"),
        (
            "yandex.cloud.iot.devices.v1.RegistryService/DeletePassword",
            "yandex.cloud.audit.iot.devices.DeleteRegistryPassword",
        ),
        (
            "yandex.cloud.iot.broker.v1.BrokerService/AddCertificate",
            "yandex.cloud.audit.iot.broker.AddBrokerCertificate",
        ),
        ("yandex.cloud.iot.devices.v1.RegistryService/Disable", "rookery.audit.RegistryService.Disable"),
        (
            "yandex.cloud.iot.devices.v1.RegistryService/AddDataStreamExport",
            "rookery.audit.RegistryService.AddDataStreamExport",
        ),
        ("rookery.admin.v1.TokenService/Create", "rookery.audit.TokenService.Create"),
    ];
    for (path, expected) in cases {
        assert_eq!(Method::of(&format!("/{path}")).event_type, expected);
    }
}

#[test]
fn an_operator_adds_only_changes_of_single_devices_to_a_reader_and_only_in_its_folders() {
    let mut added = Vec::new();
    for (path, method) in METHODS.iter() {
        let allows = |token: ApiToken, folder| outcome(&token, method, &request(method, folder)).is_ok();
        let in_folder = |role, folder| allows(token(None, &[("own", role)]), folder);
        let globally = |role| allows(token(Some(role), &[]), 2);
        let adds = in_folder(Role::Operator, 1) != in_folder(Role::Reader, 1);
        assert_eq!(in_folder(Role::Operator, 2), in_folder(Role::Reader, 2), "{path}");
        assert_eq!(globally(Role::Operator) != globally(Role::Reader), adds, "{path}");
        added.extend(adds.then(|| path.trim_start_matches("/rookery.devices.v1.")));
    }
    added.sort_unstable();
    let alarms =
        ["AlarmService/Acknowledge", "AlarmService/Clear", "AlarmService/Mute", "AlarmService/Unmute"];
    let commands = ["CommandService/Call", "CommandService/Cancel", "CommandService/Send"];
    assert_eq!(added, [&alarms[..], &commands[..], &["TwinService/Resend", "TwinService/Update"]].concat());
}
