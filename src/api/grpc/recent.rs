//! Collects a device's recent messages from all nodes.

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::recent_messages::{KeptMessages, RecentPolicy};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::ApiAction;
use rookery_engine::observe::recent::entry::{GapCause, MessageDirection, RecentEntry};
use rookery_engine::observe::recent::timeline::{DeviceTimeline, EntrySequence};
use rookery_proto::rookery::messages::v1 as pb;
use rookery_proto::rookery::node::v1::{AskRecentMessages, answer, question};
use tonic::Status;

use super::request::{Backend, Call};
use crate::api::convert::{recent, timestamp};
use crate::api::error::ApiError;
use crate::api::operators::{ClusterAnswers, ask_all};

/// The request for the nodes, and what the catalog knows.
struct RecentInquiry {
    question: AskRecentMessages,
    policy: RecentPolicy,
    created_at: Timestamp,
    last_report_at: Option<Timestamp>,
}

impl RecentInquiry {
    fn new(catalog: &Catalog, device: &Device, omits_payloads: bool) -> Result<Self, Status> {
        if device.device_type.is_application() {
            return Err(Status::failed_precondition(
                "recent messages are kept only for devices, not for applications",
            ));
        }
        let registry = &device.registry_id;
        let policy = catalog.registry(registry.as_str()).map(|it| it.attributes.sessions.recent_messages);
        let Some(policy) = policy.filter(|policy| policy.kept != KeptMessages::None) else {
            return Err(Status::failed_precondition(format!(
                "the device's registry keeps no recent messages; to keep them from now on, run `rookery registry \
                 update --id {registry} --recent-messages reports`"
            )));
        };
        let question = AskRecentMessages {
            device: Some(recent::device_to_pb(&device.id, registry, device.created_at)),
            setting: Some(recent::setting_to_pb(policy, catalog.applied_index())),
            omits_payloads,
        };
        let last_report_at = catalog.monitoring(&device.id).and_then(|it| it.last_pub_activity_time);
        Ok(Self { question, policy, created_at: device.created_at, last_report_at })
    }

    async fn run(self, backend: &Backend) -> pb::ListRecentResponse {
        let question = question::Question::RecentMessages(self.question);
        let ClusterAnswers { responses, silent_nodes } =
            ask_all(&*backend.operators, &question, |answer| match answer {
                answer::Answer::RecentMessages(found) => Some(found),
                _ => None,
            })
            .await;
        let (now, mut sequences) = (clock::now(), Vec::new());
        for (node, found) in &responses {
            sequences.extend(found.sequences.iter().map(|sequence| recent::sequence_from_pb(node, sequence)));
        }
        for node in &silent_nodes {
            // The timeline limits the gap to the present, and keeps it whatever the other nodes' clocks say.
            let gap = RecentEntry::gap(GapCause::Unreachable, Timestamp::from_nanoseconds(u64::MAX));
            sequences.push(EntrySequence { node, direction: None, entries: gap.into_iter().collect() });
        }
        let timeline = DeviceTimeline::merge(&sequences, self.created_at.max(self.policy.since), now);
        pb::ListRecentResponse {
            messages: timeline.messages.iter().map(recent::timeline_message).collect(),
            gaps: timeline.gaps.iter().map(recent::timeline_gap).collect(),
            last_report_time: self.last_report_at.map(timestamp),
        }
    }
}

/// Answers `ListRecent`.
pub async fn list(backend: &Backend, device_id: &str) -> Result<pb::ListRecentResponse, Status> {
    let inquiry = backend.catalog.read(|catalog| {
        RecentInquiry::new(catalog, catalog.require_device(device_id).map_err(ApiError::from)?, false)
    })?;
    Ok(inquiry.run(backend).await)
}

/// A device's last message in each direction, without payloads. Empty unless the caller may read messages.
pub async fn last_messages(
    backend: &Backend,
    call: &Call,
    device_id: &str,
) -> [Option<pb::RecentMessage>; 2] {
    let inquiry = backend.catalog.read(|catalog| {
        let device = catalog.device(device_id)?;
        let folder = &catalog.registry(device.registry_id.as_str())?.attributes.folder_id;
        let is_reader = call.caller.token.allows_in(folder, ApiAction::ReadMessages);
        is_reader.then(|| RecentInquiry::new(catalog, device, true).ok())?
    });
    let Some(inquiry) = inquiry else { return [None, None] };
    let messages = inquiry.run(backend).await.messages;
    if !messages.is_empty() {
        call.audit.read_payloads_of(device_id);
    }
    MessageDirection::BOTH
        .map(|direction| messages.iter().rfind(|it| it.direction == direction.as_str()).cloned())
}
