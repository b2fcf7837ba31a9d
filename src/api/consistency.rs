//! The read consistency of API calls. The method determines the level, and a caller can relax it with a header.

use std::time::Duration;

use tonic::codegen::http::HeaderMap;

use super::validate::FieldViolation;

/// The metadata key that allows stale reads: `true` or `false`.
pub const ALLOW_STALE: &str = "allow-stale";

/// The gRPC header with the caller's timeout.
const DEADLINE: &str = "grpc-timeout";

/// Maximum wait to catch up with the leader. Shorter than the server's call timeout.
const WAIT_MAX: Duration = Duration::from_secs(25);

/// Maximum wait to catch up for [`Consistency::BestEffort`].
const WAIT_BEST_EFFORT: Duration = Duration::from_secs(1);

/// How recent the local catalog must be before a call is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// The call sees every change that any node acknowledged earlier, or fails with UNAVAILABLE.
    Linearizable,
    /// Linearizable if the cluster responds quickly, otherwise local. Used for diagnostics, which must work during an
    /// outage, and for writes, which the Raft log validates anyway.
    BestEffort,
    /// The call uses the local catalog without waiting.
    Local,
}

/// Whether the method name denotes a read-only call.
pub fn is_read(method: &str) -> bool {
    ["Get", "List", "Watch"].iter().any(|verb| method.starts_with(verb))
}

impl Consistency {
    /// The consistency of a method, `/package.Service/Method`.
    fn of_method(path: &str) -> Self {
        let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        match (service, method) {
            ("rookery.admin.v1.AccessService", "ListFolders" | "ListResources") => Self::Linearizable,
            ("rookery.admin.v1.TokenService", _) if is_read(method) => Self::Linearizable,
            (
                "rookery.admin.v1.TokenService"
                | "rookery.admin.v1.SessionService"
                | "rookery.admin.v1.GroupService"
                | "rookery.admin.v1.QueueService"
                | "rookery.admin.v1.SpaceService"
                | "rookery.admin.v1.UsageService"
                | "rookery.admin.v1.BackupService"
                | "rookery.fleet.v1.HistoryService"
                | "rookery.outputs.v1.OutputService",
                _,
            ) => Self::BestEffort,
            // An export or a read of stored messages must include everything that was acknowledged.
            ("rookery.fleet.v1.FleetService", "Export")
            | ("rookery.messages.v1.MessageService", "ReadStored") => Self::Linearizable,
            // A name must not resolve to its former device, and a retry must find the original call.
            ("rookery.devices.v1.CommandService", "Call") => Self::Linearizable,
            // Diagnostics must work during an outage, and their responses report missing data.
            (
                "rookery.fleet.v1.StatusService",
                "GetDeviceStatus" | "GetBackendStatus" | "ListBacklogs" | "ListRefusedClients"
                | "ListWarnings",
            ) => Self::BestEffort,
            // Publishing must work even without a leader.
            (_, "Publish") => Self::Local,
            (service, _) if service.starts_with("rookery.admin.v1.") || service.starts_with("grpc.") => {
                Self::Local
            }
            (_, method) if is_read(method) => Self::Linearizable,
            _ => Self::BestEffort,
        }
    }

    /// Whether a method's response depends on the resources and sessions in the local catalog.
    pub fn reads_catalog(path: &str) -> bool {
        Self::of_method(path) != Self::Local || path.ends_with("/Publish")
    }

    /// The consistency of a call.
    ///
    /// # Errors
    /// A violation of [`ALLOW_STALE`].
    pub fn of_call(path: &str, headers: &HeaderMap) -> Result<Self, FieldViolation> {
        match headers.get(ALLOW_STALE).map(|value| value.as_bytes()) {
            None | Some(b"false") => Ok(Self::of_method(path)),
            Some(b"true") => Ok(Self::Local),
            Some(_) => Err(FieldViolation::new(ALLOW_STALE, "must be true or false")),
        }
    }

    /// How long the call may wait for the newest state; `None` if neither the consistency nor the caller sets a limit.
    pub fn wait_max(self, headers: &HeaderMap) -> Option<Duration> {
        // Leave 10% of the timeout for the response.
        let of_caller = deadline(headers).map(|deadline| deadline.mul_f64(0.9).min(WAIT_MAX));
        match self {
            Self::BestEffort => Some(of_caller.unwrap_or(WAIT_MAX).min(WAIT_BEST_EFFORT)),
            Self::Linearizable | Self::Local => of_caller,
        }
    }
}

/// Parses the caller's timeout: at most eight digits and a unit. The transport rejects any other form.
pub fn deadline(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(DEADLINE)?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok().filter(|_| number.len() <= 8)?;
    match unit {
        "H" => Some(Duration::from_hours(number)),
        "M" => Some(Duration::from_mins(number)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &'static str, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name.parse().expect("header name"), value.parse().expect("header value"))])
    }

    #[test]
    fn each_method_has_its_consistency() {
        use Consistency::{BestEffort, Linearizable, Local};
        let cases = [
            ("/yandex.cloud.iot.devices.v1.DeviceService/Get", Linearizable),
            ("/yandex.cloud.iot.devices.v1.RegistryService/ListPasswords", Linearizable),
            ("/yandex.cloud.operation.OperationService/Get", Linearizable),
            ("/rookery.admin.v1.TokenService/List", Linearizable),
            ("/rookery.admin.v1.TokenService/Revoke", BestEffort),
            ("/yandex.cloud.iot.devices.v1.DeviceService/Create", BestEffort),
            ("/yandex.cloud.iot.devices.v1.DeviceDataService/Publish", Local),
            ("/rookery.admin.v1.SessionService/List", BestEffort),
            ("/rookery.admin.v1.BackupService/Create", BestEffort),
            ("/rookery.admin.v1.ClusterService/GetStatus", Local),
            ("/rookery.admin.v1.NodeService/Drain", Local),
            ("/rookery.admin.v1.ConnectionLogService/List", Local),
            ("/grpc.health.v1.Health/Watch", Local),
            ("/rookery.fleet.v1.FleetService/Export", Linearizable),
            ("/rookery.fleet.v1.FleetService/Apply", BestEffort),
        ];
        for (path, expected) in cases {
            assert_eq!(Consistency::of_method(path), expected, "{path}");
        }
        for path in ["", "/", "Get", "/Get"] {
            assert_eq!(Consistency::of_method(path), BestEffort, "{path:?}");
        }
    }

    #[test]
    fn a_caller_may_allow_stale_reads() {
        let of_call = |value| Consistency::of_call("/a.B/Get", &headers(ALLOW_STALE, value));
        assert_eq!(of_call("true"), Ok(Consistency::Local));
        assert_eq!(of_call("false"), Ok(Consistency::Linearizable));
        assert!(of_call("yes").is_err());
    }

    #[test]
    fn the_deadline_of_a_call_is_read_in_all_its_units() {
        let read = |text: &str| deadline(&headers(DEADLINE, text));
        assert_eq!(read("2H"), Some(Duration::from_hours(2)));
        assert_eq!(read("3M"), Some(Duration::from_secs(180)));
        assert_eq!(read("99999999S"), Some(Duration::from_secs(99_999_999)));
        assert_eq!(read("1500m"), Some(Duration::from_millis(1500)));
        assert_eq!(read("7u"), Some(Duration::from_micros(7)));
        assert_eq!(read("7n"), Some(Duration::from_nanos(7)));
        for nonsense in ["", "S", "7", "-7S", "123456789S", "7s"] {
            assert_eq!(read(nonsense), None, "{nonsense}");
        }
    }

    #[test]
    fn no_call_waits_longer_than_its_deadline() {
        let wait_max = |value| Consistency::Linearizable.wait_max(&headers(DEADLINE, value));
        assert_eq!(wait_max("2S"), Some(Duration::from_millis(1800)));
        assert_eq!(wait_max("100m"), Some(Duration::from_millis(90)));
        assert_eq!(wait_max("99999999H"), Some(WAIT_MAX));
        for nonsense in ["", "S", "x", "1", "123456789S", "1.5S", "-1S"] {
            assert_eq!(wait_max(nonsense), None, "{nonsense:?}");
        }
        assert_eq!(Consistency::Linearizable.wait_max(&HeaderMap::new()), None);
        let best_effort = |headers| Consistency::BestEffort.wait_max(&headers);
        assert_eq!(best_effort(HeaderMap::new()), Some(WAIT_BEST_EFFORT));
        assert_eq!(best_effort(headers(DEADLINE, "100m")), Some(Duration::from_millis(90)));
    }
}
