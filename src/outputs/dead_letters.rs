//! Dead letters: undeliverable messages, kept in a second queue in their original partition. One command can therefore
//! move a message between the two queues atomically.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use rookery_egress::error::InvalidKey;
use rookery_engine::actors::publisher::{
    self, ExternalMessage, PublisherError, SubmitOptions, SubmittedPublish,
};
use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Limit, Rejection};
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::{Principal, SpaceId};
use rookery_engine::domain::queue::command::{QueueChange, QueueCommand, Transfer};
use rookery_engine::domain::queue::envelope::DeadLetterCause;
use rookery_engine::domain::queue::{QueueAddress, QueuePosition, QueuedMessage};
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::store::StoreError;
use rookery_engine::store::queues::{QueueError, QueueRead};
use tokio::time::timeout;

use crate::error::OutputError;
use crate::host::OutputHost;

/// The soft size limit for a page of dead letters, and for a command that moves them.
pub(crate) const PAGE_BYTES: usize = 128 * 1024;
const PAGE_MESSAGES: u32 = 1000;
/// Maximum length of a dead letter's error text.
const ERROR_BYTES_MAX: usize = 512;
/// A call returns a partial result after this time, before the API would time out.
const CALL_TIME: Duration = Duration::from_secs(15);
const APPLY_WAIT: Duration = Duration::from_secs(10);

/// A message with its place in a queue.
pub(crate) type Placed = (Range<QueuePosition>, Arc<QueuedMessage>);

/// An operator's action on dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadLetterAction {
    /// Move the messages to the end of the output's queue.
    Retry,
    Delete,
}

/// One page of a dead letter listing.
#[derive(Debug, Default)]
pub struct DeadLetterPage {
    /// Ordered by failure time.
    pub letters: Vec<Arc<QueuedMessage>>,
    /// Where the next page begins; empty after the last.
    pub next_token: String,
}

/// Why a message is a dead letter.
pub fn cause_of(message: &QueuedMessage) -> Option<&DeadLetterCause> {
    message.envelope.as_ref()?.failure.as_deref()
}

fn with_cause(message: &QueuedMessage, cause: Option<DeadLetterCause>) -> Arc<QueuedMessage> {
    let mut message = message.clone();
    message.envelope.get_or_insert_default().failure = cause.map(Box::new);
    Arc::new(message)
}

/// Converts a message to a dead letter with this error.
pub(crate) fn letter(message: &QueuedMessage, error: &str, is_received: bool) -> Arc<QueuedMessage> {
    let error = error[..error.floor_char_boundary(ERROR_BYTES_MAX)].into();
    with_cause(message, Some(DeadLetterCause { at: clock::now(), error, is_received }))
}

/// Why an output could not publish a message on this server.
#[derive(Debug)]
pub(crate) enum NotPublished {
    /// The message is rejected permanently.
    Refused(String),
    /// The failure is temporary.
    NotNow(String),
    /// A conditional write failed, because another writer came first.
    Conflict(String),
}

/// Publishes a message that a bridge has received, as the registry or broker that owns the output.
pub(crate) async fn publish(
    host: &OutputHost,
    space: &SpaceId,
    message: &QueuedMessage,
) -> Result<(), NotPublished> {
    let QueuedMessage { topic, payload, properties, retain, .. } = message.clone();
    let topic = String::from_utf8_lossy(&topic);
    let message = ExternalMessage { topic: &topic, payload, properties, qos: QoS::AtLeastOnce, retain };
    submit(host, &space.owner(), message, SubmitOptions::default()).await?.finish(&host.environment).await?;
    Ok(())
}

/// Starts to publish a message, within the limits that apply to a connection.
pub(crate) async fn submit(
    host: &OutputHost,
    principal: &Principal,
    message: ExternalMessage<'_>,
    options: SubmitOptions,
) -> Result<SubmittedPublish, NotPublished> {
    let environment = &host.environment;
    if environment.catalog.read(|catalog| catalog.admits(&principal.space().owner())).is_err() {
        return Err(NotPublished::NotNow("the registry is disabled".to_owned()));
    }
    let settings = &environment.settings;
    if message.payload.len() > settings.payload_bytes_max
        || message.properties.len() > settings.properties_bytes_max
    {
        return Err(NotPublished::Refused("the message is larger than this server's limit".to_owned()));
    }
    Ok(publisher::submit(environment, principal, message, options).await?)
}

impl From<PublisherError> for NotPublished {
    fn from(error: PublisherError) -> Self {
        match error {
            PublisherError::NotStored(StoreError::Rejected(Rejection::OtherVersion { .. })) => {
                Self::Conflict(error.to_string())
            }
            PublisherError::Refused(_)
            | PublisherError::NotCustom
            | PublisherError::NotStored(StoreError::Rejected(_))
                if !is_passing(&error) =>
            {
                Self::Refused(error.to_string())
            }
            _ => Self::NotNow(error.to_string()),
        }
    }
}

fn is_passing(error: &PublisherError) -> bool {
    use rookery_engine::domain::fairness::SharedResource::QueueBytes;
    let PublisherError::NotStored(StoreError::Rejected(rejection)) = error else { return false };
    match rejection {
        Rejection::TooMany { limit, .. } => {
            matches!(
                limit,
                Limit::Memory
                    | Limit::QueueDisk
                    | Limit::FairShare(QueueBytes)
                    | Limit::FolderQuota(QueueBytes)
            )
        }
        _ => matches!(rejection, Rejection::SpoolFull | Rejection::PartMissing),
    }
}

/// The dead letters of one output.
pub(crate) struct DeadLetters<'a> {
    pub host: &'a OutputHost,
    pub output: &'a Output,
    /// The message IDs to select. Empty selects all.
    pub ids: BTreeSet<String>,
}

impl DeadLetters<'_> {
    /// Reads a partition's next dead letters, and the position after them; `None` at the end.
    async fn read(
        &self,
        partition: u16,
        from: Option<QueuePosition>,
    ) -> Result<Option<(Vec<Placed>, QueuePosition)>, QueueError> {
        let queue = self.output.dead_letters();
        let read = QueueRead {
            queue,
            from,
            messages_max: PAGE_MESSAGES,
            bytes_max: PAGE_BYTES as u32,
            waits: false,
        };
        let page = self.host.environment.queues.read_now(partition, read).await?;
        let end = page.end();
        Ok((!page.messages.is_empty()).then(|| (page.into_unacknowledged().collect(), end)))
    }

    fn is_meant(&self, letter: &QueuedMessage) -> bool {
        self.ids.is_empty() || self.ids.contains(&letter.id())
    }

    fn partitions(&self) -> u16 {
        self.host.environment.catalog.read(Catalog::partition_count)
    }

    pub async fn list(&self, size: usize, token: &str) -> Result<DeadLetterPage, OutputError> {
        let (mut partition, mut from) = parse_token(token)?;
        let (mut page, mut bytes, begun) = (DeadLetterPage::default(), 0, clock::monotonic());
        while partition < self.partitions() && page.next_token.is_empty() {
            let Some((letters, end)) = self.read(partition, from).await? else {
                (partition, from) = (partition + 1, None);
                continue;
            };
            let token = |at: QueuePosition| format!("{partition}.{}.{}", at.number, at.offset);
            for (place, letter) in letters.into_iter().filter(|(_, letter)| self.is_meant(letter)) {
                if page.letters.len() == size || bytes >= 8 * PAGE_BYTES {
                    page.next_token = token(place.start);
                    break;
                }
                bytes += letter.bytes();
                page.letters.push(letter);
            }
            if page.next_token.is_empty() && begun.elapsed() > CALL_TIME {
                page.next_token = token(end);
            }
            from = Some(end);
        }
        page.letters.sort_by_key(|letter| (cause_of(letter).map(|cause| cause.at), letter.at));
        Ok(page)
    }

    /// Applies the action. Returns the number of affected dead letters, and whether the time limit was reached.
    pub async fn change(&self, action: DeadLetterAction) -> Result<(u64, bool), OutputError> {
        let epoch = self.host.environment.lease.epoch().ok_or(OutputError::NotServing)?;
        let all = (0..self.partitions()).map(|partition| self.change_in(partition, epoch, action));
        Ok(try_join_all(all)
            .await?
            .into_iter()
            .fold((0, false), |sum, part| (sum.0 + part.0, sum.1 || part.1)))
    }

    async fn change_in(
        &self,
        partition: u16,
        epoch: u64,
        action: DeadLetterAction,
    ) -> Result<(u64, bool), OutputError> {
        let (queue, begun) = (self.output.dead_letters(), clock::monotonic());
        // Process only as many as exist now, because a retried message may fail again before this call finishes.
        let reports = self.host.environment.queues.describe(&[QueueAddress { partition, queue }]).await?;
        let (mut left, mut from, mut count) =
            (reports.iter().map(|it| it.messages as usize).sum::<usize>(), None, 0);
        while left > 0
            && let Some((mut letters, end)) = self.read(partition, from).await?
        {
            if begun.elapsed() > CALL_TIME {
                return Ok((count, true));
            }
            letters.truncate(left);
            (left, from) = (left - letters.len(), Some(end));
            let mut commands = Vec::new();
            for (place, letter) in letters.into_iter().filter(|(_, letter)| self.is_meant(letter)) {
                commands.push(self.command(action, place, &letter).await?);
            }
            count += commands.len() as u64;
            if !commands.is_empty()
                && timeout(APPLY_WAIT, self.host.submit(partition, epoch, commands)).await != Ok(true)
            {
                return Err(QueueError::Unavailable { partition }.into());
            }
        }
        Ok((count, false))
    }

    async fn command(
        &self,
        action: DeadLetterAction,
        place: Range<QueuePosition>,
        it: &QueuedMessage,
    ) -> Result<QueueCommand, OutputError> {
        let from = self.output.dead_letters();
        let delete = QueueCommand::Change(from, QueueChange::Acknowledge(vec![place.clone()], it.at));
        let transfer = |to, message| QueueCommand::Transfer(Transfer { from, place, to, message });
        Ok(match (action, cause_of(it).is_some_and(|cause| cause.is_received)) {
            (DeadLetterAction::Delete, _) => delete,
            (DeadLetterAction::Retry, false) => transfer(self.output.id, with_cause(it, None)),
            (DeadLetterAction::Retry, true) => match publish(self.host, &self.output.space, it).await {
                Ok(()) => delete,
                Err(NotPublished::Refused(why) | NotPublished::NotNow(why) | NotPublished::Conflict(why)) => {
                    transfer(from, letter(it, &why, true))
                }
            },
        })
    }
}

fn parse_token(token: &str) -> Result<(u16, Option<QueuePosition>), InvalidKey> {
    let numbers: Option<Vec<u64>> = token.split('.').map(|part| part.parse().ok()).collect();
    match numbers.as_deref() {
        _ if token.is_empty() => Ok((0, None)),
        Some(&[partition @ 0..0x100, number, offset]) => {
            Ok((partition as u16, Some(QueuePosition { number, offset })))
        }
        _ => Err(InvalidKey::new("page_token", "is not a token of this listing")),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// A temporary failure would make a merging output back off, and report that it is retrying.
    #[test]
    fn a_version_conflict_is_not_a_temporary_failure() {
        let failure =
            |rejection| NotPublished::from(PublisherError::NotStored(StoreError::Rejected(rejection)));
        let conflict = failure(Rejection::OtherVersion { given: 1, current: 2 });
        assert_matches!(conflict, NotPublished::Conflict(_));
        let full = failure(Rejection::SpoolFull);
        assert_matches!(full, NotPublished::NotNow(_));
    }
}
