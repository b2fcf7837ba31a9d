//! The results of applying a command: an outcome for the caller, and events for the rest of the node.

use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use super::alarms::alarm_change::ChangedAlarm;
use super::command::LogPosition;
use super::entity::Owner;
use super::resources::operation::Operation;
use super::resources::put_result::PutResult;
use super::session_state::will_table::{PendingWill, WillFate};
use crate::domain::address::CanonicalTopic;
use crate::domain::alarm::event::AlarmNotice;
use crate::domain::credential::CredentialReference;
use crate::domain::device_command::{Handover, MailboxCommand};
use crate::domain::id::{BrokerId, DeviceId, RegistryId};
use crate::domain::lifecycle::LifecycleEvent;
use crate::domain::output::Output;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::rollout::health::BlamelessEnd;
use crate::domain::rollout::progress::Rollout;
use crate::domain::session::{CloseCause, DisplacementCause, Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::SubscriptionOptions;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::ApiToken;
use crate::mqtt::packet::subscribe::SubackCode;
use crate::mqtt::qos::QoS;

/// The response to the caller that proposed a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The operation of a mutation, or the original operation if the idempotency key was used before.
    Operation(Arc<Operation>),
    /// The created or revoked token, or the existing token that made a new one unnecessary.
    Token(Arc<ApiToken>),
    SessionOpened {
        /// The log index of the command.
        index: u64,
        /// The older session with the same username and client ID that was taken over.
        replaced: Option<SessionId>,
    },
    SubscriptionsChanged {
        /// The position of the command.
        position: LogPosition,
        /// The granted QoS for each added filter, in order, or a failure code if a limit was exceeded.
        codes: Vec<SubackCode>,
        /// The spool item that queues stored messages for a persistent session.
        spooled: Option<Stamp>,
    },
    /// The result of applying one entity of a fleet file.
    Put(PutResult),
    /// The device command that was accepted or canceled.
    Command(Arc<MailboxCommand>),
    /// The rollout after a change.
    Rollout(Arc<Rollout>),
    /// A stored message was replaced.
    Stored {
        /// The log index of the new message.
        index: u64,
    },
    /// This many stored configs were published again.
    Resent(u64),
    /// These alarms were acknowledged or cleared, or these mutes were set or ended.
    AlarmsChanged(Vec<ChangedAlarm>),
    /// The last part of a large command has arrived. The caller must decode and apply these chunks.
    Parts(Vec<Bytes>),
    /// The command succeeded, and has no result.
    Done,
}

/// A side effect that the node must carry out. Events are emitted in the order of their changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A registry or broker was created, so its topic space exists.
    SpaceCreated { space: SpaceId },
    /// Topic resolution in a registry changed: a device was created or deleted, or an alias changed.
    NamesChanged { registry: RegistryId },
    /// Permissions may have changed, because the topic rules or a device's name or labels changed. The
    /// affected subscriptions must be narrowed again.
    RightsChanged {
        registry: RegistryId,
        /// The affected device; `None` means all devices.
        device: Option<DeviceId>,
    },
    /// A certificate or password was removed from an existing entity; sessions that used it must end (U-A11).
    CredentialRemoved { owner: Owner, credential: CredentialReference },
    /// The revocations of a CA changed. Each node must close its connections whose certificates are now rejected.
    RevocationsChanged,
    /// A registry, device or broker is gone; all its sessions must end (U-A11).
    EntityDeleted { principal: Principal },
    /// All sessions of a registry and its devices must end (U-D3).
    RegistryDisabled { id: RegistryId },
    /// A broker's retained messages were enabled or disabled.
    RetainedChanged { broker: BrokerId },
    /// A message was published and stored. An empty payload clears the topic instead.
    PermanentSet {
        space: SpaceId,
        /// The canonical topic.
        topic: CanonicalTopic,
        payload: Bytes,
        /// The properties, in MQTT 5 encoding.
        properties: Bytes,
        qos: QoS,
        /// Index of the command; the same as in the stored message.
        index: u64,
        /// The publish time.
        at: Timestamp,
        /// The publisher's session.
        origin: Option<SessionId>,
        /// Set only if a device published the message to a custom topic.
        publisher: Option<DeviceId>,
    },
    /// A session was opened, on any node.
    SessionOpened {
        /// The session, without subscriptions.
        session: Arc<Session>,
    },
    /// The subscriptions of a session changed.
    SubscriptionsChanged {
        /// The session after the change.
        session: Arc<Session>,
        /// The added subscriptions, including those that replace one with the same filter.
        added: Vec<(SmolStr, SubscriptionOptions)>,
        /// The removed subscriptions, including replaced ones. Process these before `added`.
        removed: Vec<(SmolStr, SubscriptionOptions)>,
    },
    /// A session ended, on any node, with the subscriptions that it had.
    SessionClosed { session: Arc<Session>, cause: CloseCause },
    /// Many sessions are over, and their connections must close now; see [`super::Catalog::sweep_cause`]. Each session
    /// gets its own event when it is removed.
    SweepBegun,
    /// The client of a persistent session connected or disconnected.
    AttachmentChanged {
        /// The persistent session.
        session: Arc<Session>,
    },
    /// The members of a shared subscription, or their options or connections, changed. No members may be left.
    SharedSubscriptionChanged {
        /// The session that represents the shared subscription.
        session: Arc<Session>,
    },
    /// A persistent session or a shared subscription ended, with the subscriptions that it had.
    PersistentSessionEnded { session: Arc<Session> },
    /// A persistent session that has just ended was deleted to make room.
    SessionDisplaced {
        /// The deleted session.
        session: Arc<Session>,
        /// The connection that needed the room.
        by: SessionId,
        /// The limit that was reached.
        cause: DisplacementCause,
    },
    /// A setting of a registry or broker changed.
    SessionSettingsChanged { space: SpaceId },
    /// A last will was published, withdrawn or rejected.
    WillEnded { will: Arc<PendingWill>, fate: WillFate },
    /// An output, or the data stream export that it serves, was created, changed or deleted.
    OutputChanged {
        /// The new version of the output, or the last version if it was deleted.
        output: Arc<Output>,
    },
    /// A lifecycle event occurred in a registry that has a subscriber or an output for such events.
    Lifecycle {
        event: Arc<LifecycleEvent>,
        /// Whether the event was not queued because the spool is full.
        misses_queues: bool,
    },
    /// An alarm was raised, acknowledged or cleared, in any registry. From format 12 on.
    Alarm(Arc<AlarmNotice>),
    /// A device command was assigned to a connection, which may be on any node.
    CommandSent(Arc<Handover>),
    /// The status of a command is final.
    CommandDone { device: DeviceId, command: Arc<MailboxCommand> },
    /// A rollout was created or changed.
    RolloutChanged,
    /// The connection of a device has ended without a sign of bad firmware. Emitted only while its registry has an
    /// unfinished rollout.
    DeviceLeft { session: Arc<Session>, end: BlamelessEnd },
    /// The spool has a new item.
    Spooled,
    /// Partitions have consumed more of the spool, or items were discarded.
    SpoolTaken,
    /// The placement of partitions, or a node's epoch, changed. Emitted once partitions exist.
    PlacementChanged,
    /// A device was created, became silent or resumed. Emitted only while its registry has applications.
    PresenceChanged { registry: RegistryId, device: DeviceId },
    /// The monitoring data of a device changed.
    MonitoringChanged {
        /// The registry that holds the device.
        registry: RegistryId,
        device: DeviceId,
    },
}
