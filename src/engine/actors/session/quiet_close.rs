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
use crate::domain::subscription::split_shared;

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
        && session.subscriptions.iter().all(|(filter, _)| split_shared(filter).is_none())
        // Only the close returns an unacknowledged command to the mailbox.
        && catalog.commands_of(device).iter().all(|it| it.is_done() || it.carrier.is_none())
        // Lifecycle events and the health checks of rollouts tell a DISCONNECT from a takeover.
        && !catalog.has_lifecycle_readers(&session.principal.space())
        && !catalog.has_unfinished_rollout(registry)
        && !may_hold_quota(catalog, session)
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
