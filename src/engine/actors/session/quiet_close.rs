//! Decides whether the close of a session may wait for the node's next log entry.
//!
//! Until the close is committed, the cluster counts the session as connected, and a reconnect through another node
//! replaces it like a takeover. So a close waits only if neither fact has consequences.

use crate::domain::catalog::Catalog;
use crate::domain::catalog::command::OpenSession;
use crate::domain::device_type::DeviceType;
use crate::domain::fairness::SharedResource;
use crate::domain::principal::Principal;
use crate::domain::session::{Session, SessionId};

/// A client that was offline for less time may be reconnecting in a loop.
const OFFLINE_MIN_S: u64 = 30;

/// Whether the client's persistent session has been offline for a long time. [`Catalog::is_waking`] is not enough: it
/// stays true for a few seconds after a wake, so a reconnect loop across nodes would reach the takeover limit.
pub(super) fn has_slept(catalog: &Catalog, open: &OpenSession) -> bool {
    let session = catalog.persistent_session_of_client(&open.principal, &open.client_id);
    let left_at = session.and_then(|id| catalog.persistence(id)?.left_at);
    left_at.is_some_and(|at| at.plus_seconds(OFFLINE_MIN_S) <= open.at)
}

/// Whether the close may wait, given that the client [`has_slept`] and has sent DISCONNECT.
pub(super) fn may_wait(catalog: &Catalog, id: SessionId, epoch: u64) -> bool {
    let Some(session) = catalog.persistent_session_of(id).and_then(|id| catalog.session(id)) else {
        return false;
    };
    let Principal::Device { device, registry } = &session.principal else { return false };
    // If the node crashed during the wait, the cluster would publish the will.
    catalog.pending_will((id, epoch)).is_none()
        // Without subscriptions, a CONNACK waits for the other nodes only after a takeover.
        && !session.subscriptions.is_empty()
        // A member of a shared subscription would keep its turns.
        && session.subscriptions.shared().next().is_none()
        // Only the close returns an unacknowledged command to the mailbox.
        && catalog.commands_of(device).iter().all(|it| it.is_done() || it.carrier.is_none())
        // Lifecycle events and the health checks of rollouts tell a DISCONNECT from a takeover.
        && !catalog.has_lifecycle_readers(&session.principal.space())
        && !catalog.has_unfinished_rollout(registry)
        && !may_hold_quota(catalog, &session)
}

/// Whether another client could be rejected because this session still counts as connected.
fn may_hold_quota(catalog: &Catalog, session: &Session) -> bool {
    let folder = catalog.folder_of_space(&session.principal.space());
    // Users have a connection quota, and the next check does not find the connected sessions of a service.
    session.device_type != DeviceType::Device
        // At the session quota, a new client ID must be able to displace this session.
        || !catalog.displacement_candidates(&session.principal, false).is_empty()
        || folder.is_none_or(|it| catalog.folder_quota(it, SharedResource::Connections).is_some())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::domain::catalog::{Command, SessionRequest};
    use crate::domain::credential::CredentialReference;
    use crate::domain::id::{FolderId, PasswordId};
    use crate::domain::queue::QueueId;
    use crate::domain::session::Will;
    use crate::domain::sleeping_fleet::{NODE, PARTITIONS, SleepingFleet, at, connection};
    use crate::mqtt::qos::QoS;
    use crate::mqtt::version::Version;

    const EPOCH: u64 = 1;

    /// A fleet whose only device has resumed its session after a long sleep.
    fn awake(will: Option<Will>) -> SleepingFleet {
        let mut fleet = SleepingFleet::new(1, QoS::AtLeastOnce);
        let open = OpenSession {
            id: connection(0),
            epoch: EPOCH,
            principal: fleet.catalog.principal("d0").unwrap(),
            client_id: "c".into(),
            credential: CredentialReference::Password(PasswordId::new("p")),
            peer: None,
            at: at(60),
            version: Version::default(),
            request: Some(SessionRequest {
                clean_start: false,
                expiry_s: u32::MAX,
                queue: QueueId(fleet.catalog.applied_index()),
                partitions: PARTITIONS,
                stopped_partitions: 0,
                displace: None,
            }),
            will,
            notes_use: false,
        };
        assert!(has_slept(&fleet.catalog, &open));
        fleet.apply(Command::OpenSession(open));
        fleet
    }

    /// A crash loses a waiting close, and the cluster then publishes the connection's will despite the DISCONNECT.
    #[test]
    fn a_close_waits_only_if_a_crash_would_leave_no_will() {
        let will = |delay_s| Will {
            topic: "$devices/d0/events".into(),
            payload: Bytes::from_static(b"gone"),
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            retain: false,
            delay_s,
        };
        for delay_s in [None, Some(0), Some(10)] {
            let (mut catalog, has_will) = (awake(delay_s.map(will)).catalog, delay_s.is_some());
            assert_eq!(may_wait(&catalog, connection(0), EPOCH), !has_will, "{delay_s:?}");
            let index = catalog.applied_index() + 1;
            catalog.node_changed(index, NODE, None, &mut Vec::new());
            assert_eq!(catalog.pending_will((connection(0), EPOCH)).is_some(), has_will, "{delay_s:?}");
        }
    }

    #[test]
    fn a_close_does_not_wait_if_the_folder_has_a_connection_quota() {
        let mut fleet = awake(None);
        for (quota, waits) in [(Some(100), false), (None, true)] {
            let change = [(SharedResource::Connections, quota)].into();
            fleet.apply(Command::ChangeQuotas(FolderId::new("f"), change));
            assert_eq!(may_wait(&fleet.catalog, connection(0), EPOCH), waits, "{quota:?}");
        }
    }
}
