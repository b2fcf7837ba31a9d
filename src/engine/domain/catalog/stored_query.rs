//! Listing stored messages: by topic, and by whom they count for.

use std::sync::Arc;

use smol_str::SmolStr;

use super::command::{LogPosition, SetPermanent};
use super::entity::StoredMessage;
use super::event::{Event, Outcome};
use super::rejection::Rejection;
use super::state::Catalog;
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;

/// Which stored messages are meant. What is empty selects all; what is given must all hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredQuery {
    /// The space that they are in.
    pub space: SpaceId,
    /// A valid filter over canonical topics.
    pub topics: SmolStr,
    /// See [`StoredMessage::holder`].
    pub holder: SmolStr,
}

/// A part of the stored messages.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoredPage {
    /// In string order of their topics.
    pub messages: Vec<Arc<StoredMessage>>,
    /// Whether there are more after the last one.
    pub more: bool,
}

impl StoredMessage {
    /// The id of the entity that the message counts for: the device or registry that a permanent topic belongs to, or
    /// the device that published to a free one. Other free topics are those of the space itself.
    pub fn holder<'a>(&'a self, space: &'a SpaceId) -> &'a str {
        if self.topic.starts_with('$') {
            return self.topic.split('/').nth(1).unwrap_or_default();
        }
        self.publisher.as_ref().map_or(space.as_str(), |device| device.as_str())
    }
}

impl Catalog {
    /// The stored messages after the topic `after`: at most `size`, and no more than have `bytes_max` bytes together
    /// unless it is one alone. May scan all messages of the space, so do this on a view.
    pub fn stored_page(&self, filter: &StoredQuery, after: &str, size: usize, bytes_max: u64) -> StoredPage {
        let mut page = StoredPage::default();
        let mut bytes = 0;
        let found = self.stored_behind(&filter.space, &filter.topics, after);
        for message in found {
            if !filter.holder.is_empty() && message.holder(&filter.space) != filter.holder {
                continue;
            }
            bytes += message.counted_bytes();
            if page.messages.len() == size || bytes > bytes_max && !page.messages.is_empty() {
                page.more = true;
                break;
            }
            page.messages.push(Arc::clone(message));
        }
        page
    }

    /// The stored message of a topic, unless it has expired.
    pub fn stored_at(&self, space: &SpaceId, topic: &str, now: Timestamp) -> Option<&Arc<StoredMessage>> {
        self.stored_message(space, topic).filter(|message| message.expires_at().is_none_or(|end| now < end))
    }

    /// Stores a message in place of the one with this index. Whoever has read that must have done so between two
    /// entries of the log, because the messages of one entry share their index.
    pub(super) fn replace_stored(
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
