//! Handles publishes that become device commands, and replies to such commands.

use std::sync::Arc;

use super::Flow;
use super::refuse::version;
use super::session::LiveSession;
use crate::actors::address::slot::OutboxSlot;
use crate::actors::close::CloseReason;
use crate::actors::environment::Environment;
use crate::actors::mailbox_pacing::RETRY_INTERVAL;
use crate::actors::message::route::Route;
use crate::actors::publisher::command_of;
use crate::actors::refusal::MessageRefusal;
use crate::actors::shard::outbox::PublishAnswer;
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::{Control, ShardState};
use crate::actors::space_actor::activity::Activity;
use crate::clock;
use crate::domain::catalog::{MailboxChange, MailboxStep};
use crate::domain::device_command::{CommandKind, MailboxUse, PAYLOAD_BYTES_MAX, SHORT_REPLY_BYTES_MAX};
use crate::mqtt::packet::publish::PublishRef;
use crate::mqtt::qos::QoS;
use crate::mqtt::reason::Reason;
use crate::store::Urgency;

impl LiveSession {
    /// Stores a publish as a command, or records it as a reply. `None` if the caller must publish the message normally.
    #[cold]
    pub(super) fn publish_to_mailbox(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        route: &Route,
        packet: &PublishRef<'_>,
    ) -> Option<Flow> {
        let (device, handle) =
            (route.topic.device()?, Arc::clone(&environment.shards[usize::from(slot.shard)]));
        let (id, has_failed) = match route.mailbox? {
            MailboxUse::Command(_) if packet.qos != QoS::AtLeastOnce => return None,
            MailboxUse::Command(lifetime_s) => {
                return self.send_command(environment, shard, slot, (route, lifetime_s), packet);
            }
            MailboxUse::Reply(id, has_failed) => (id, has_failed),
        };
        // Once the reply is committed, the packet is handled again as an ordinary event, so its PUBACK means that the
        // command's status is on disk. This node may not know the command yet if another node delivered it.
        let is_reported = std::mem::take(&mut self.has_reported_reply);
        let kind = environment.catalog.read(|catalog| match catalog.require_command(device, id) {
            Ok(command) if command.attempts > 0 || command.is_done() => {
                command.awaits_reply().then_some(command.kind)
            }
            unsent => (!is_reported).then(|| unsent.map_or(CommandKind::ShortReply, |command| command.kind)),
        })?;
        // The long replies of a whole fleet would otherwise fill the node's proposal queue.
        let bytes = packet.payload.len().min(kind.reply_bytes_max());
        let reservation = match bytes > SHORT_REPLY_BYTES_MAX {
            true => match self.reserve_in_store_window(environment, shard, slot, bytes, None) {
                None => return Some(Flow::Later(PauseReason::StoreWindow)),
                reservation => reservation,
            },
            false => None,
        };
        self.has_reported_reply = true;
        let step = MailboxStep::reply(kind, packet.payload, has_failed);
        let change = MailboxChange { device: device.clone(), id, at: clock::now(), step };
        let urgency = if kind == CommandKind::Call { Urgency::Immediate } else { Urgency::Background };
        environment.catalog.change_mailbox_async(change, urgency, move |result| {
            drop(reservation);
            handle.control(match result {
                Ok(()) => Control::Resume(slot.into(), PauseReason::CommandReply),
                Err(error) => Control::Close(slot.into(), CloseReason::NotStored(error.to_string())),
            });
        });
        Some(Flow::Later(PauseReason::CommandReply))
    }

    fn send_command(
        &mut self,
        environment: &Environment,
        shard: &mut ShardState,
        slot: OutboxSlot,
        (route, lifetime_s): (&Route, u32),
        packet: &PublishRef<'_>,
    ) -> Option<Flow> {
        if packet.payload.len() > PAYLOAD_BYTES_MAX {
            let refusal = MessageRefusal::OverLimit { key: "the size of a command", max: PAYLOAD_BYTES_MAX };
            return Some(self.refuse(environment, shard, slot, packet, refusal));
        }
        let handle = Arc::clone(&environment.shards[usize::from(slot.shard)]);
        let reservation = environment.mailbox_pacing.reserve(&environment.catalog, route.topic.device()?);
        if reservation.is_none() && !self.logged.is_closing() {
            actix_rt::spawn(async move {
                tokio::time::sleep(RETRY_INTERVAL).await;
                handle.control(Control::Resume(slot.into(), PauseReason::MailboxRoom));
            });
            return Some(Flow::Later(PauseReason::MailboxRoom));
        }
        if !self.is_within_rate(&environment.settings) {
            return Some(self.over_rate(environment, shard, slot, packet.qos));
        }
        let change = command_of(&route.topic, packet.payload, packet.properties, lifetime_s)?;
        let (packet_identifier, pending) = packet.packet_identifier.zip(shard.next_pending(slot))?;
        shard.handle().counters.messages_received.add(1);
        self.note(shard, Activity::Publish);
        let answer = PublishAnswer::new(packet.qos, packet_identifier, Reason::Success);
        shard.answer_publish(slot, answer, 1, super::publish::storing_max(environment, packet));
        let version = version(shard, slot);
        let stored = self.when_stored(environment, (version, packet), route, pending);
        let failure = change
            .over_quota()
            .filter(|_| !version.has_properties())
            .map(|it| (environment.catalog.clone(), it));
        environment.catalog.change_mailbox_async(change, Urgency::Immediate, move |result| {
            drop(reservation);
            match (stored(result), failure) {
                // This PUBACK has no reason code, so it waits until the command's status tells the truth.
                (refused @ Control::Refused { .. }, Some((catalog, failure))) => {
                    catalog.change_mailbox_async(failure, Urgency::Immediate, move |result| {
                        handle.control(match result {
                            Ok(()) => refused,
                            Err(error) => Control::Stored { pending, result: Err(error.to_string()) },
                        });
                    });
                }
                (control, _) => handle.control(control),
            }
        });
        Some(Flow::Continue)
    }
}
