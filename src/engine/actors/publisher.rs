//! The API's entry point to the message path: the same resolution, permission, storage and delivery as a PUBLISH
//! (U-P6).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::actors::environment::Environment;
use crate::actors::forward::Ticket;
use crate::actors::mailbox_pacing::RETRY_INTERVAL;
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::{QueuedRoute, Route};
use crate::actors::routing::dispatcher::{OwnedMessage, StoreConditions};
use crate::actors::routing::lookup;
use crate::actors::space::traffic::TenantKey;
use crate::clock;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{Catalog, Command, Limit, MailboxChange, MailboxStep, Rejection};
use crate::domain::device_command::{CommandId, CommandKind, MailboxCommand, MailboxUse, PAYLOAD_BYTES_MAX};
use crate::domain::kind::Kind;
use crate::domain::label_source::LabelSource;
use crate::domain::placement::home_of_message;
use crate::domain::principal::Principal;
use crate::domain::queue::QueuedMessage;
use crate::domain::queue::command::{QueueBatch, QueueCommand};
use crate::domain::queue::copies::{appends, each_partition, of_outputs, outputs, partitions_of};
use crate::domain::resolve::PublishRefusal;
use crate::domain::session::ClientName;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;
use crate::observe::recent::entry::{MessageVia, RecentMessage};
use crate::store::Urgency;
use crate::store::queues::{PartitionLoad, QueueAllowance};
use crate::store::{StoreError, now_ns};

/// How long a call waits for room in a device's mailbox. After that, the command is proposed anyway and may hit the
/// quota.
const MAILBOX_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a call waits while its tenant is congested on a subscriber's node. After that, the message is sent anyway.
const CONGESTION_WAIT_MAX: Duration = Duration::from_secs(1);

/// A message from outside of MQTT.
#[derive(Debug, Clone)]
pub struct ExternalMessage<'a> {
    /// The topic as the publisher names it.
    pub topic: &'a str,
    pub payload: Bytes,
    /// The properties, in MQTT 5 encoding.
    pub properties: Bytes,
    /// 0 or 1.
    pub qos: QoS,
    /// Whether to retain the message. Applies only to custom topics.
    pub retain: bool,
}

impl ExternalMessage<'_> {
    /// The entry for the recent messages of the device that this message is published as.
    pub fn as_recent(&self, via: MessageVia) -> RecentMessage<'_> {
        RecentMessage {
            qos: self.qos,
            retain: self.retain,
            via,
            topic: self.topic.as_bytes(),
            payload: &self.payload,
            payload_bytes: self.payload.len() as u32,
            ..RecentMessage::default()
        }
    }
}

/// How [`submit`] admits and commits a message.
#[derive(Debug, Clone, Copy)]
pub struct SubmitOptions {
    pub urgency: Urgency,
    /// Whether the message is a record of an output of the same space, and so uses the space's draining allowance.
    pub drains_output: bool,
    /// Rejects a name that resolves to a built-in topic.
    pub requires_custom_topic: bool,
    /// Stores the message only if the topic has this version, as in [`Command::ReplaceStored`].
    pub version: Option<u64>,
}

impl Default for SubmitOptions {
    fn default() -> Self {
        Self {
            urgency: Urgency::Immediate,
            drains_output: false,
            requires_custom_topic: false,
            version: None,
        }
    }
}

/// The result of an accepted publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishReceipt {
    /// Whether the message had any subscriber.
    pub is_delivered: bool,
    /// Whether the message was stored or, with an empty payload, deleted the stored one.
    pub is_stored: bool,
}

/// Why a publish from outside of MQTT was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum PublisherError {
    /// The topic resolves to nothing, or is not allowed.
    #[error(transparent)]
    Refused(#[from] PublishRefusal),
    /// See [`SubmitOptions::requires_custom_topic`].
    #[error("topic must be a custom topic, but resolves to a built-in topic")]
    NotCustom,
    /// The topic is permanent and the message could not be stored.
    #[error("message could not be stored: {0}")]
    NotStored(StoreError),
    /// The message would become a device command, but exceeds the size limit of commands.
    #[error("a command must have at most {PAYLOAD_BYTES_MAX} bytes (got {0})")]
    CommandTooLarge(usize),
    /// Too much is already in flight to another node with subscribers, or the broker exceeds its rate.
    #[error("the message backlog is full, or the publish rate is exceeded")]
    Congested,
    /// The node has no lease, or lost it before the message was known to have reached all subscribed sessions. They may
    /// still get it.
    #[error("the node has lost its cluster")]
    Fenced,
    /// Another node did not acknowledge the message in time. Its sessions may still get it.
    #[error("another node did not acknowledge the message within {} s", ACKNOWLEDGEMENT_TIMEOUT.as_secs())]
    NotAcknowledged,
    /// A node that holds a queue of the message has no room on its disk.
    #[error("the disk of a queue is full")]
    QueuesFull,
    /// The queues of the space have reached their fair share of the disk, or the quota of their folder, or an
    /// output is full.
    #[error(transparent)]
    OverAllowance(Rejection),
    #[error("the node is shutting down")]
    Closing,
}

/// How long the API waits for other nodes. A node that is silent for longer is evicted by the cluster, which ends the
/// waiting too.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(15);

/// How long the API waits while the node has no lease.
const LEADER_WAIT: Duration = Duration::from_secs(10);

/// Publishes on behalf of an existing principal. Returns once the message has reached the subscribers' sessions on all
/// nodes, or is on disk if it is stored. A QoS 0 message is dropped for congested nodes.
///
/// # Errors
/// [`PublisherError`]; nothing was delivered then, unless the error says so.
pub async fn publish(
    environment: &Environment,
    principal: &Principal,
    message: ExternalMessage<'_>,
) -> Result<PublishReceipt, PublisherError> {
    submit(environment, principal, message, SubmitOptions::default()).await?.finish(environment).await
}

/// A submitted message, which later messages on its topic cannot overtake.
pub struct SubmittedPublish {
    receipt: PublishReceipt,
    awaited: Option<Completion>,
}

enum Completion {
    Commit(oneshot::Receiver<Result<(), StoreError>>),
    Delivery { tickets: Vec<Ticket>, appended: Vec<oneshot::Receiver<()>>, epoch: u64 },
}

impl SubmittedPublish {
    /// Waits as [`publish`] does.
    ///
    /// # Errors
    /// [`PublisherError`].
    pub async fn finish(self, environment: &Environment) -> Result<PublishReceipt, PublisherError> {
        match self.awaited {
            None => {}
            Some(Completion::Commit(stored)) => {
                stored.await.map_err(|_| PublisherError::Closing)?.map_err(PublisherError::NotStored)?;
            }
            Some(Completion::Delivery { tickets, appended, epoch }) => {
                let taken = async {
                    environment.forwarding.wait_for(&tickets).await;
                    try_join_all(appended).await.map_err(|_epoch_over| PublisherError::Fenced)
                };
                let taken = tokio::time::timeout(ACKNOWLEDGEMENT_TIMEOUT, taken).await;
                taken.map_err(|_| PublisherError::NotAcknowledged)??;
                // As for PUBACK, the route is known to be complete only if the node stayed in the same epoch.
                if self::epoch(environment).await != Some(epoch) {
                    return Err(PublisherError::Fenced);
                }
            }
        }
        Ok(self.receipt)
    }
}

/// The first half of [`publish`], for a caller that keeps several messages in flight and in order.
///
/// # Errors
/// [`PublisherError`].
pub async fn submit(
    environment: &Environment,
    principal: &Principal,
    message: ExternalMessage<'_>,
    options: SubmitOptions,
) -> Result<SubmittedPublish, PublisherError> {
    let SubmitOptions { urgency, drains_output, requires_custom_topic, version } = options;
    let ExternalMessage { topic, payload, properties, qos, retain } = message;
    // Before the route is looked up: a route found without a lease may be stale.
    let epoch = epoch(environment).await.ok_or(PublisherError::Fenced)?;
    let space = environment.spaces.space(&principal.space());
    let compute = || lookup::compute(&environment.catalog, &space, principal, &LabelSource::Device, topic);
    let mut route = compute()?;
    if !payload.is_empty() && joins_backlog(environment, &route, qos, retain) {
        // An output's records can wait on the disk, and a whole batch of waiting ones would time out.
        if !await_relief(environment, space.tenant()).await && drains_output {
            return Err(PublisherError::Congested);
        }
        route = compute()?;
    }
    // Checked on the route itself, because a new alias or device can change the meaning of a name at any time.
    if requires_custom_topic && !route.topic.is_custom() {
        return Err(PublisherError::NotCustom);
    }
    let allowance = if drains_output { &space.draining_allowance } else { &*space.queue_allowance };
    if let (Principal::Broker(_), Some(rate)) = (principal, environment.settings.broker_rate)
        && !space.admits(rate, now_ns())
    {
        return Err(PublisherError::Congested);
    }
    let is_deletion = payload.is_empty() && route.is_stored(retain);
    let rejectable = route.queued.as_ref().filter(|_| qos != QoS::AtMostOnce && !is_deletion);
    if rejectable.is_some_and(|it| allowance.full_output(outputs(&it.copies)).is_some()) {
        // An output retries its rejected messages, and each attempt would repeat the reading.
        if let Some(queued) = rejectable.filter(|_| !drains_output) {
            let (properties, payload) = (properties.clone(), payload.clone());
            let message = QueuedMessage::new(clock::now(), queued.topic.clone(), qos, properties, payload);
            copy_to_alarm_rules(environment, principal, queued, message, epoch);
        }
        if matches!(route.mailbox, Some(MailboxUse::Reply(..))) {
            to_mailbox(environment, (&route.topic, route.mailbox), &payload, &properties, qos).await?;
        }
        return Err(PublisherError::OverAllowance(Rejection::TooMany {
            limit: Limit::OutputBacklog,
            max: 0,
        }));
    }
    if let Some(receipt) =
        to_mailbox(environment, (&route.topic, route.mailbox), &payload, &properties, qos).await?
    {
        return Ok(SubmittedPublish { receipt, awaited: None });
    }
    let is_stored = route.is_stored(retain);
    let is_queued =
        route.queued.as_ref().is_some_and(|it| is_stored || qos != QoS::AtMostOnce || it.has_outputs());
    // A command that only live views receive does not count as delivered.
    let is_only_watched = |catalog: &Catalog| {
        let found = space.matches(&route.topic, catalog);
        let mut sessions = found.groups.iter().flat_map(|group| &group.targets);
        sessions.all(|(id, _)| catalog.connection(*id).is_some_and(|session| session.is_view()))
    };
    let is_command = route.topic.kind() == Some(Kind::Commands);
    let is_delivered =
        is_queued || !(route.is_empty() || is_command && environment.catalog.read(is_only_watched));
    let receipt = PublishReceipt { is_delivered, is_stored };
    if !receipt.is_stored {
        let message = OutgoingMessage::new(&payload, Properties::from_checked(&properties), qos);
        let author = ClientName::new(principal, &SmolStr::default());
        let message = OutgoingMessage { author: Some(&author), ..message };
        let awaited = Some(deliver(environment, principal, &route, &message, allowance, epoch, urgency)?);
        return Ok(SubmittedPublish { receipt, awaited });
    }
    let (sender, mut receiver) = oneshot::channel();
    let message = OwnedMessage { payload, properties, qos, origin: None, tag: None, urgency, delay: None };
    let conditions = StoreConditions { allowance, version };
    environment.dispatcher.store_if(conditions, &space, principal, &route.topic, message, move |result| {
        // The caller may have gone away; the message is stored all the same.
        let _ = sender.send(result);
    });
    // The caller must learn of an immediate failure before it submits the next message.
    let awaited = match receiver.try_recv() {
        Ok(result) => result.map(|()| None).map_err(PublisherError::NotStored)?,
        Err(TryRecvError::Empty) => Some(Completion::Commit(receiver)),
        Err(TryRecvError::Closed) => return Err(PublisherError::Closing),
    };
    Ok(SubmittedPublish { receipt, awaited })
}

/// Queues a device's message for its alarm rules, although a full output has caused its rejection.
fn copy_to_alarm_rules(
    environment: &Environment,
    principal: &Principal,
    route: &QueuedRoute,
    message: QueuedMessage,
    epoch: u64,
) {
    let home = home_of_message(principal.device(), &route.topic, route.partitions);
    let rules = route.alarm_rules_with_room(&environment.catalog, &environment.queues, home);
    if principal.device().is_some() && !rules.is_empty() {
        let message = Arc::new(environment.enveloped(message, principal));
        route.allowance.charge(message.bytes());
        let batch = QueueBatch { stamp: route.stamp, commands: vec![QueueCommand::Append(rules, message)] };
        environment.queues.submit(home, epoch, &batch, Urgency::Deferrable);
    }
}

/// Whether a message has subscribers on a node where its tenant is congested.
fn joins_backlog(environment: &Environment, route: &Route, qos: QoS, retain: bool) -> bool {
    let route = if route.is_stored(retain) { route.without_queues() } else { route.direct(qos) };
    environment
        .forwarding
        .congested_tenants()
        .get(&route.tenant)
        .is_some_and(|nodes| nodes.are_on(route, None))
}

/// Waits for the end of a tenant's congestion. Returns false after [`CONGESTION_WAIT_MAX`].
async fn await_relief(environment: &Environment, tenant: TenantKey) -> bool {
    let relief = async {
        while environment.forwarding.congested_tenants().contains_key(&tenant) {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    tokio::time::timeout(CONGESTION_WAIT_MAX, relief).await.is_ok()
}

/// Builds the command for a publish to a device's `commands` topic. Message Expiry can shorten its lifetime.
pub(super) fn command_of(
    topic: &CanonicalTopic,
    payload: &[u8],
    properties: Properties<'_>,
    lifetime_s: u32,
) -> Option<MailboxChange> {
    let lifetime_s = properties.expiry_s().map_or(lifetime_s, |expiry_s| expiry_s.max(1).min(lifetime_s));
    let command = MailboxCommand {
        subtopic: topic.suffix().split_once('/').map(|(_, subtopic)| subtopic.into()),
        properties: properties.to_vec().into(),
        ..MailboxCommand::new(
            CommandId(rand::random()),
            Bytes::copy_from_slice(payload),
            clock::now(),
            lifetime_s,
        )
    };
    Some(MailboxChange::send(topic.device()?.clone(), command))
}

/// Stores a message as a device command, or records it as a reply. `None` if the caller must publish it normally.
async fn to_mailbox(
    environment: &Environment,
    (topic, used): (&CanonicalTopic, Option<MailboxUse>),
    payload: &[u8],
    properties: &[u8],
    qos: QoS,
) -> Result<Option<PublishReceipt>, PublisherError> {
    match (used, topic.device()) {
        (Some(MailboxUse::Command(lifetime_s)), Some(device)) if qos == QoS::AtLeastOnce => {
            if payload.len() > PAYLOAD_BYTES_MAX {
                return Err(PublisherError::CommandTooLarge(payload.len()));
            }
            let room = async {
                loop {
                    if let Some(reservation) =
                        environment.mailbox_pacing.reserve(&environment.catalog, device)
                    {
                        return reservation;
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            };
            let _reservation = tokio::time::timeout(MAILBOX_WAIT_MAX, room).await;
            let Some(change) = command_of(topic, payload, Properties::from_checked(properties), lifetime_s)
            else {
                return Ok(None);
            };
            let command =
                environment.catalog.change_command(change).await.map_err(PublisherError::NotStored)?;
            Ok(Some(PublishReceipt { is_delivered: command.attempts > 0, is_stored: true }))
        }
        (Some(MailboxUse::Reply(id, has_failed)), Some(device)) => {
            let kind = environment.catalog.read(|it| it.require_command(device, id).map(|it| it.kind));
            let step = MailboxStep::reply(kind.unwrap_or(CommandKind::ShortReply), payload, has_failed);
            let change = MailboxChange { device: device.clone(), id, at: clock::now(), step };
            environment
                .catalog
                .make(&Command::ChangeMailbox(change))
                .await
                .map_err(PublisherError::NotStored)?;
            Ok(None)
        }
        _ => Ok(None),
    }
}

/// The epoch in which the node serves. While a leader is being replaced it waits for the next one.
async fn epoch(environment: &Environment) -> Option<u64> {
    // After a timeout the node still has no lease, so this returns `None`.
    let _ = tokio::time::timeout(LEADER_WAIT, environment.gate.until_decided()).await;
    environment.lease.epoch()
}

fn deliver(
    environment: &Environment,
    principal: &Principal,
    route: &Route,
    message: &OutgoingMessage<'_>,
    allowance: &QueueAllowance,
    epoch: u64,
    urgency: Urgency,
) -> Result<Completion, PublisherError> {
    if message.qos != QoS::AtMostOnce && environment.forwarding.is_congested(route.without_queues()) {
        return Err(PublisherError::Congested);
    }
    let appended = route
        .queued
        .as_deref()
        .map(|it| append(environment, principal, it, message, allowance, epoch, urgency))
        .transpose()?;
    let tickets = environment.dispatcher.deliver(route, message);
    Ok(Completion::Delivery { tickets, appended: appended.unwrap_or_default(), epoch })
}

/// Appends a message to the queues of its route. Except for QoS 0, returns one receiver per partition, which completes
/// on commit.
fn append(
    environment: &Environment,
    principal: &Principal,
    route: &QueuedRoute,
    message: &OutgoingMessage<'_>,
    allowance: &QueueAllowance,
    epoch: u64,
    urgency: Urgency,
) -> Result<Vec<oneshot::Receiver<()>>, PublisherError> {
    let (queues, is_promised) = (&environment.queues, message.qos != QoS::AtMostOnce);
    let home = home_of_message(principal.device(), &route.topic, route.partitions);
    let copies = if is_promised { &route.copies } else { of_outputs(&route.copies) };
    let partitions = || each_partition(partitions_of(copies, home));
    match partitions().map(|partition| queues.load_for(partition, allowance)).max() {
        None | Some(PartitionLoad::Free) => {}
        Some(_) if !is_promised => {
            queues.metrics().dropped_congested.fetch_add(1, Ordering::Relaxed);
            return Ok(Vec::new());
        }
        Some(PartitionLoad::Congested) => return Err(PublisherError::Congested),
        Some(PartitionLoad::Full) if partitions().all(|it| queues.load(it) != PartitionLoad::Full) => {
            return Err(PublisherError::OverAllowance(allowance.rejection()));
        }
        Some(PartitionLoad::Full) => return Err(PublisherError::QueuesFull),
    }
    let (properties, payload) =
        (message.properties.to_vec().into(), Bytes::copy_from_slice(message.payload.bytes()));
    let message = QueuedMessage::new(clock::now(), route.topic.clone(), message.qos, properties, payload);
    let message =
        Arc::new(if route.has_outputs() { environment.enveloped(message, principal) } else { message });
    let submit = |partition| {
        let (sender, receiver) = oneshot::channel();
        let mut commands = appends(copies, partition, home, &message, None).collect();
        if !is_promised {
            allowance.skip_full_outputs(&mut commands);
        }
        allowance.charge(message.bytes());
        let batch = QueueBatch { stamp: route.stamp, commands };
        queues.submit_awaited(partition, epoch, &batch, urgency, move || sender.send(()).unwrap_or_default());
        is_promised.then_some(receiver)
    };
    Ok(partitions().filter_map(submit).collect())
}
