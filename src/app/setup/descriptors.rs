//! Budgets file descriptors. The Raft log, snapshots and the operations listener need some too, so a node whose clients
//! used all of them could no longer store anything.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::descriptors";

/// One in this many descriptors is never used for MQTT connections.
const RESERVED_PART: u64 = 4;

/// Upper limit of the descriptors that are reserved in this way.
const RESERVED_MAX: u64 = 2048;

/// How many connections of each kind the process may have open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionShares {
    /// MQTT connections.
    pub mqtt: usize,
    /// API connections.
    pub api: usize,
}

/// Raises the soft open-file limit to the hard limit, and divides it between MQTT, the API and files.
pub fn shares(mqtt_max: usize, api_max: usize) -> ConnectionShares {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    // If raising is refused, the soft limit applies.
    let files = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    };
    let shares = divide(files, mqtt_max, api_max);
    if shares.mqtt < mqtt_max {
        tracing::info!(
            target: LOG_TARGET,
            connections_max = shares.mqtt,
            configured = mqtt_max,
            open_files = files,
            "the limit of open files permits fewer connections than limits.connections_max"
        );
    }
    shares
}

/// `files` is the limit of open files; `None` means unlimited.
fn divide(files: Option<u64>, mqtt_max: usize, api_max: usize) -> ConnectionShares {
    let Some(files) = files else { return ConnectionShares { mqtt: mqtt_max, api: api_max } };
    let reserved = (files / RESERVED_PART).min(RESERVED_MAX);
    let at_most = |wanted: usize, room: u64| wanted.min(usize::try_from(room).unwrap_or(usize::MAX));
    // Half of the reserve stays for files.
    ConnectionShares { mqtt: at_most(mqtt_max, files - reserved), api: at_most(api_max, reserved / 2) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_never_get_the_last_descriptors() {
        let shares = |files| divide(files, 1_000_000, 1024);
        assert_eq!(shares(None), ConnectionShares { mqtt: 1_000_000, api: 1024 });
        assert_eq!(shares(Some(1024)), ConnectionShares { mqtt: 768, api: 128 });
        assert_eq!(shares(Some(20_000)), ConnectionShares { mqtt: 17_952, api: 1024 });
        assert_eq!(divide(Some(20_000), 100, 10), ConnectionShares { mqtt: 100, api: 10 });
    }
}
