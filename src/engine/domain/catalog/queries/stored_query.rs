//! Lists stored messages by topic filter and holder, and replaces them with compare-and-swap.

use std::sync::Arc;

use smol_str::SmolStr;

use crate::domain::catalog::command::{LogPosition, SetPermanent};
use crate::domain::catalog::entity::StoredMessage;
use crate::domain::catalog::event::{Event, Outcome};
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;

/// Criteria for listing stored messages. A message must match all criteria that are not empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredQuery {
    pub space: SpaceId,
    /// A valid filter over canonical topics.
    pub topics: SmolStr,
    /// See [`StoredMessage::holder`].
    pub holder: SmolStr,
}

/// One page of stored messages.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoredPage {
    /// In string order of their topics.
    pub messages: Vec<Arc<StoredMessage>>,
    /// Whether another page follows.
    pub more: bool,
}

impl StoredMessage {
    /// The ID of the entity that the message is attributed to: the owner of a permanent topic, or the device that
    /// published to a custom topic. Other retained messages are attributed to the registry or broker.
    pub fn holder<'a>(&'a self, space: &'a SpaceId) -> &'a str {
        if self.topic.starts_with('$') {
            return self.topic.split('/').nth(1).unwrap_or_default();
        }
        self.publishing_device().map_or(space.as_str(), |device| device.as_str())
    }
}

impl Catalog {
    /// Up to `size` stored messages after the topic `after`. Their total size is at most `bytes_max`, unless the page
    /// has only one message. May scan all messages of the space, so call this on a clone of the catalog, outside the
    /// lock.
    pub fn stored_page(&self, filter: &StoredQuery, after: &str, size: usize, bytes_max: u64) -> StoredPage {
        let mut page = StoredPage::default();
        let mut bytes = 0;
        let found = self.stored_messages_after(&filter.space, &filter.topics, after);
        for message in found {
            if !filter.holder.is_empty() && message.holder(&filter.space) != filter.holder {
                continue;
            }
            bytes += message.counted_bytes();
            if page.messages.len() == size || bytes > bytes_max && !page.messages.is_empty() {
                page.more = true;
                break;
            }
            page.messages.push(message);
        }
        page
    }

    /// The stored message of a topic, unless it has expired.
    pub fn stored_at(&self, space: &SpaceId, topic: &str, now: Timestamp) -> Option<Arc<StoredMessage>> {
        self.stored_message(space, topic).filter(|message| message.expires_at().is_none_or(|end| now < end))
    }

    /// Stores a message only if the topic's current message has the log index `given`. The caller must have read that
    /// index between two log entries, because all messages of one entry share an index.
    pub(in crate::domain::catalog) fn replace_stored(
        &mut self,
        position: LogPosition,
        message: SetPermanent,
        given: u64,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        let current = self.stored_at(&message.space, &message.topic, message.at).map_or(0, |it| it.index);
        if current != given {
            return Err(Rejection::OtherVersion { given, current });
        }
        self.set_permanent(position, message, events)?;
        Ok(Outcome::Stored { index: position.index })
    }
}
