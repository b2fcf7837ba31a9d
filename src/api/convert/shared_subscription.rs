//! Converts shared subscriptions and their members to API types.

use rookery_engine::actors::shard::SLOW_AFTER_S;
use rookery_engine::domain::catalog::{Catalog, SharedSubscription};
use rookery_engine::domain::queue::QueueReport;
use rookery_engine::domain::session::SessionId;
use rookery_engine::mqtt::qos::QoS;
use rookery_proto::rookery::admin::v1 as pb;

use super::entity_type;
use super::session::{SessionParts, queue_state};
use crate::api::member_reports::MemberReports;
use crate::api::operators::Overview;

/// The connection IDs of the connected members.
pub fn connections<'a>(
    catalog: &'a Catalog,
    group: &'a SharedSubscription,
) -> impl Iterator<Item = SessionId> + 'a {
    group.members.iter().filter_map(|id| Some(SessionParts::find(catalog, *id)?.connection?.id))
}

/// The highest QoS granted to any member. The QoS on the shared subscription's own record only indicates whether it has
/// queues.
pub fn highest_qos(catalog: &Catalog, group: &SharedSubscription) -> Option<QoS> {
    let granted = |id: &SessionId| Some(catalog.session(*id)?.subscriptions.get(group.filter())?.qos);
    group.members.iter().filter_map(granted).max()
}

/// Converts a shared subscription, with its queue totals and slow member count if they are available.
pub fn summary(
    catalog: &Catalog,
    group: &SharedSubscription,
    queue: Option<&QueueReport>,
    reports: Option<&MemberReports>,
) -> pb::Group {
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let slow = |reports: &MemberReports| {
        connections(catalog, group).filter(|id| reports.found.get(id).is_some_and(is_slow)).count()
    };
    let principal = &group.session.principal;
    pb::Group {
        id: group.session.id.to_string(),
        name: group.name().to_owned(),
        topic_filter: group.topic_filter().to_owned(),
        space_id: principal.space().as_str().to_owned(),
        entity_id: principal.id().to_owned(),
        entity_type: entity_type(principal).to_owned(),
        entity_name: catalog.name_of(principal).to_owned(),
        members: count(group.members.len()),
        connected_members: count(connections(catalog, group).count()),
        slow_members: reports.map(slow).map(count),
        persistent: group.queued_since.is_some(),
        queue: queue.map(queue_state),
    }
}

/// Converts the members of a shared subscription, in the order in which they joined.
pub fn members(
    catalog: &Catalog,
    group: &SharedSubscription,
    overview: &Overview,
    reports: &MemberReports,
) -> Vec<pb::GroupMember> {
    let member = |id: &SessionId| {
        let session = SessionParts::find(catalog, *id)?;
        let queues = session.connection.and_then(|it| reports.found.get(&it.id));
        Some(pb::GroupMember {
            session: Some(session.to_pb(overview, None)),
            qos: session.subscriber.subscriptions.get(group.filter())?.qos.bits().into(),
            queues: queues.copied(),
            slow: queues.is_some_and(is_slow),
        })
    };
    group.members.iter().filter_map(member).collect()
}

fn is_slow(queues: &pb::SessionQueues) -> bool {
    queues.oldest_in_flight_s >= SLOW_AFTER_S
}
