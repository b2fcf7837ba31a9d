//! Access properties of API methods: the required role, whether a per-folder role suffices, and the audit event type.
//! These are derived from method names and descriptors, so new methods are covered by default. A method requires a
//! global role unless its request identifies a folder.

use std::collections::HashMap;
use std::sync::LazyLock;

use prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor, ReflectMessage as _};
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::token::ApiAction;

use super::named::identifies_folder;
use crate::api::consistency::is_read;
use crate::api::validate;

const REFLECTION_PREFIX: &str = "/grpc.reflection.";
const HEALTH_PREFIX: &str = "/grpc.health.v1.Health/";
const ADMINISTRATION_PREFIX: &str = "rookery.admin.v1.";
const LOGIN_SERVICE: &str = "rookery.admin.v1.LoginService";

/// Yandex-compatible methods that show only the attributes of registries, devices and brokers.
const INSPECTIONS: [&str; 5] = ["Get", "GetByName", "List", "ListDeviceTopicAliases", "ListOperations"];

/// Services whose reads all return payloads, which viewers must not see.
const PAYLOAD_SERVICES: [&str; 3] = [
    "rookery.devices.v1.CommandService",
    "rookery.devices.v1.RolloutService",
    "rookery.devices.v1.TwinService",
];

/// The request field and value that select monitoring data.
const VIEW: (&str, &str) = ("device_view", "FULL");

/// Who may call a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needed {
    /// Any caller: health (load balancers and kubelets have no token), and the methods by which clients get a token.
    Nothing,
    /// Any caller with a token, whatever it allows.
    Token,
    /// A caller whose token allows this action. A single call may need less: [`Method::action_of`].
    Action(ApiAction),
}

/// How per-folder roles apply to a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FolderScope {
    /// Only global roles apply, because the method affects the cluster or all folders.
    Cluster,
    /// The caller needs a role in the folder of every resource that the request refers to.
    Named,
    /// Like `Named`, but the request may refer to no resource. The handler then filters the results.
    Filtered,
    /// A role in any folder admits the call. The handler checks each resource that it accesses, if any.
    Handler,
}

/// Which calls of a method the audit log records. It always records denied calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audited {
    /// Also the calls whose handler reports that it has read payloads.
    IfDenied,
    /// Successful calls, because the response contains a payload or is computed from one.
    AsRead,
    /// All calls.
    AsChange,
}

/// Why a specific call may need a weaker role than its method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Relaxation {
    Nothing,
    /// The request may omit monitoring data.
    View,
    /// The request may publish on behalf of a device or registry.
    Publisher,
    /// The request may publish as an application, which needs the role for registries. The handler checks that too.
    Application,
}

/// The access properties of one method.
#[derive(Debug)]
pub struct Method {
    /// Who may call the method.
    pub needed: Needed,
    /// How per-folder roles apply.
    pub scope: FolderScope,
    /// Which calls are audited.
    pub audited: Audited,
    /// Whether this is a unary method defined in `proto/`.
    pub is_unary: bool,
    /// The event type in the audit log.
    pub event_type: String,
    /// The request type; `None` for health, reflection and unknown methods.
    pub request: Option<MessageDescriptor>,
    relaxation: Relaxation,
}

/// All methods in the embedded descriptors, by path.
static METHODS: LazyLock<HashMap<String, Method>> = LazyLock::new(|| {
    let services = validate::descriptors().services();
    let methods = services.flat_map(|service| service.methods().collect::<Vec<_>>());
    methods.map(|method| (path_of(&method), Method::new(&method))).collect()
});

static HEALTH: LazyLock<Method> = LazyLock::new(|| Method::foreign(Needed::Nothing, "Health"));
static REFLECTION: LazyLock<Method> = LazyLock::new(|| Method::foreign(Needed::Token, "ServerReflection"));
/// The fallback for unknown paths. Only callers that may make changes learn that the method does not exist.
static UNKNOWN: LazyLock<Method> =
    LazyLock::new(|| Method::foreign(Needed::Action(ApiAction::Change), "UnknownMethod"));

/// The gRPC path of a method, `/package.Service/Method`.
pub fn path_of(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

impl Method {
    /// The method of a path, `/package.Service/Method`.
    pub fn of(path: &str) -> &'static Self {
        match METHODS.get(path) {
            Some(method) => method,
            None if path.starts_with(HEALTH_PREFIX) => &HEALTH,
            None if path.starts_with(REFLECTION_PREFIX) => &REFLECTION,
            None => &UNKNOWN,
        }
    }

    fn foreign(needed: Needed, name: &str) -> Self {
        Self {
            needed,
            scope: FolderScope::Cluster,
            audited: Audited::IfDenied,
            is_unary: false,
            event_type: format!("rookery.audit.{name}"),
            request: None,
            relaxation: Relaxation::Nothing,
        }
    }

    fn new(method: &MethodDescriptor) -> Self {
        let (service, name) = (method.parent_service().full_name().to_owned(), method.name());
        let (needed, relaxation) = needed(&service, name, &method.input());
        let scope = match (service.as_str(), name) {
            ("rookery.fleet.v1.FleetService", "Apply")
            | ("rookery.devices.v1.ImportService", "ParseCsv")
            | ("rookery.admin.v1.AuditService", "List") => FolderScope::Handler,
            ("rookery.admin.v1.UsageService", "Get") => FolderScope::Filtered,
            // Otherwise the administrator of a folder could raise its quotas.
            ("rookery.admin.v1.UsageService", _) => FolderScope::Cluster,
            (
                "rookery.admin.v1.SessionService"
                | "rookery.admin.v1.GroupService"
                | "rookery.admin.v1.QueueService"
                | "rookery.outputs.v1.OutputService",
                "List",
            )
            | ("rookery.fleet.v1.StatusService", "ListDevices" | "GetDeviceCounts" | "ListWarnings")
            | ("rookery.devices.v1.AlarmService", "List" | "ListMutes" | "Watch")
            | ("rookery.fleet.v1.HistoryService", _)
            | ("rookery.messages.v1.MessageService", "Trace")
            | ("rookery.devices.v1.CredentialService", "ListCertificates") => FolderScope::Filtered,
            // Otherwise one folder could capture the devices of another.
            ("rookery.devices.v1.AuthorityService", "Add") => FolderScope::Cluster,
            // A revocation applies in all folders.
            ("rookery.devices.v1.AuthorityService", "ClearRevocations" | "Link" | "LockOut") => {
                FolderScope::Cluster
            }
            _ if method.is_client_streaming() || !identifies_folder(&method.input()) => FolderScope::Cluster,
            _ => FolderScope::Named,
        };
        let is_change = !is_read(name)
            && !matches!(name, "Publish" | "ParseCsv" | "CheckCertificate")
            && needed != Needed::Nothing;
        let audited = match needed {
            Needed::Action(ApiAction::ReadMessages) => Audited::AsRead,
            _ if is_change && !method.is_client_streaming() => Audited::AsChange,
            _ => Audited::IfDenied,
        };
        Self {
            needed,
            scope,
            audited,
            is_unary: !method.is_client_streaming() && !method.is_server_streaming(),
            event_type: event_type(&service, name),
            request: Some(method.input()),
            relaxation,
        }
    }

    /// Whether the required action depends on the request.
    pub fn is_relaxed(&self) -> bool {
        self.relaxation != Relaxation::Nothing
    }

    /// Returns the action that this request needs. Not called if a global role allows `action`, the method's default.
    pub fn action_of(&self, action: ApiAction, request: &DynamicMessage, catalog: &Catalog) -> ApiAction {
        match self.relaxation {
            Relaxation::Nothing => action,
            Relaxation::View if asks_for_monitoring(request) => action,
            Relaxation::View => ApiAction::Inspect,
            Relaxation::Application => {
                let id = request.get_field_by_name("device_id");
                let device = id.as_deref().and_then(|id| catalog.device(id.as_str()?));
                if device.is_some_and(|it| it.device_type.is_application()) {
                    ApiAction::PublishAsRegistry
                } else {
                    action
                }
            }
            Relaxation::Publisher => {
                let entity = request.get_field_by_name("entity_id");
                let entity = entity.as_deref().and_then(|id| catalog.principal(id.as_str()?));
                match entity {
                    Some(it) if catalog.type_of(&it).is_application() => ApiAction::PublishAsRegistry,
                    Some(Principal::Device { .. }) => ApiAction::PublishAsDevice,
                    Some(Principal::Registry(_)) => ApiAction::PublishAsRegistry,
                    Some(Principal::Broker(_)) | None => action,
                }
            }
        }
    }
}

fn asks_for_monitoring(request: &DynamicMessage) -> bool {
    let (Some(field), Some(value)) =
        (request.descriptor().get_field_by_name(VIEW.0), request.get_field_by_name(VIEW.0))
    else {
        return false;
    };
    let full = field.kind().as_enum().and_then(|kind| kind.get_value_by_name(VIEW.1));
    // Treat an unknown view like FULL, because it might reveal more.
    value.as_enum_number().is_none_or(|number| full.is_none_or(|full| number >= full.number()))
}

fn needed(service: &str, method: &str, request: &MessageDescriptor) -> (Needed, Relaxation) {
    let needed = match (service, method) {
        ("yandex.cloud.endpoint.ApiEndpointService", _)
        | (
            LOGIN_SERVICE,
            "ListProviders" | "StartBrowserLogin" | "FinishBrowserLogin" | "StartCliLogin" | "FinishCliLogin",
        )
        | ("yandex.cloud.iam.v1.IamTokenService", "Create") => Needed::Nothing,
        ("rookery.admin.v1.AccessService", _) | (LOGIN_SERVICE, "Logout") => Needed::Token,
        ("rookery.admin.v1.AuditService", "List") => Needed::Action(ApiAction::ReadAudit),
        ("rookery.admin.v1.TokenService" | "rookery.admin.v1.AuditService", _)
        | ("rookery.identity.v1.IssuerService" | "rookery.identity.v1.AuthenticatorService", _)
        | ("rookery.devices.v1.AuthorityService", "Add" | "ClearRevocations" | "Link" | "LockOut") => {
            Needed::Action(ApiAction::Administer)
        }
        ("yandex.cloud.iot.devices.v1.DeviceDataService", _) => {
            return (Needed::Action(ApiAction::PublishAsDevice), Relaxation::Application);
        }
        ("yandex.cloud.iot.devices.v1.RegistryDataService", _) => {
            Needed::Action(ApiAction::PublishAsRegistry)
        }
        ("rookery.messages.v1.MessageService", "Publish") => {
            return (Needed::Action(ApiAction::Change), Relaxation::Publisher);
        }
        ("rookery.devices.v1.AlarmService", "Acknowledge" | "Mute" | "Unmute") => {
            Needed::Action(ApiAction::Assist)
        }
        // The handler also requires `Operate`, unless the registry allows the command to support staff.
        ("rookery.devices.v1.CommandService", "Call" | "Send" | "Cancel") => {
            Needed::Action(ApiAction::Assist)
        }
        ("rookery.devices.v1.AlarmService", "Clear")
        | ("rookery.devices.v1.TwinService", "Update" | "Resend") => Needed::Action(ApiAction::Operate),
        // The handler of `Export` also requires the editor role, unless the request omits password hashes.
        ("rookery.admin.v1.QueueService", "Peek")
        | ("rookery.fleet.v1.FleetService", "Export")
        | ("rookery.messages.v1.MessageService", "Follow" | "ListRecent" | "ReadStored" | "Trace")
        | ("rookery.outputs.v1.OutputService", "ListDeadLetters") => Needed::Action(ApiAction::ReadMessages),
        _ if is_read(method) && PAYLOAD_SERVICES.contains(&service) => {
            Needed::Action(ApiAction::ReadMessages)
        }
        _ if service.starts_with("yandex.") && INSPECTIONS.contains(&method) => {
            if request.get_field_by_name(VIEW.0).is_some() {
                return (Needed::Action(ApiAction::Read), Relaxation::View);
            }
            Needed::Action(ApiAction::Inspect)
        }
        _ if is_read(method) => Needed::Action(ApiAction::Read),
        _ if service.starts_with(ADMINISTRATION_PREFIX) => Needed::Action(ApiAction::Administer),
        _ => Needed::Action(ApiAction::Change),
    };
    (needed, Relaxation::Nothing)
}

/// Returns a method's audit event type: the name in Yandex IoT Core if there is one, otherwise `rookery.audit.*`.
fn event_type(service: &str, method: &str) -> String {
    let published = match service {
        "yandex.cloud.iot.devices.v1.RegistryService" => Some(("devices", "Registry")),
        "yandex.cloud.iot.devices.v1.DeviceService" => Some(("devices", "Device")),
        "yandex.cloud.iot.broker.v1.BrokerService" => Some(("broker", "Broker")),
        _ => None,
    };
    let verb = ["Create", "Update", "Delete", "Add"].into_iter().find(|verb| method.starts_with(verb));
    if let (Some((group, resource)), Some(verb)) = (published, verb) {
        let what = &method[verb.len()..];
        if matches!(what, "" | "Certificate" | "Password") {
            return format!("yandex.cloud.audit.iot.{group}.{verb}{resource}{what}");
        }
    }
    let service = service.rsplit('.').next().unwrap_or_default();
    format!("rookery.audit.{service}.{method}")
}

#[cfg(test)]
mod tests;
