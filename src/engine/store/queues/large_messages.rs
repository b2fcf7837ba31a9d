//! Gives all persistent sessions of a node the same copy of a large message.
//!
//! Each session fetches a broadcast by itself. Without sharing, the node would allocate and fill the payload once for
//! each session, and keep all those copies until the clients have read them.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rookery_cluster::partitions::LeaderAnswer;

use crate::domain::queue::QueuedMessage;
use crate::domain::queue::feed::QueuePage;
use crate::domain::timestamp::Timestamp;
use crate::store::wire::queue_request::QueueAnswer;

/// How many messages are remembered. Sessions that download a firmware are at different chunks.
const REMEMBERED_MAX: usize = 64;

/// The large messages that connections have fetched last. An entry keeps no payload in memory.
#[derive(Default)]
pub(super) struct LargeMessages(Mutex<VecDeque<(Timestamp, Weak<QueuedMessage>)>>);

impl LargeMessages {
    /// The page in the response to a fetch; `None` if it cannot be decoded.
    pub(super) fn page(&self, answer: LeaderAnswer, partition: u16) -> Option<QueuePage> {
        // The leader's own messages are parts of whole commands, which a slow client must not keep in memory.
        let must_copy = matches!(answer, LeaderAnswer::Local(_));
        let mut page = QueueAnswer::from_leader(answer, partition)?.page;
        for message in &mut page.messages {
            if let Some(known) = self.find(message) {
                *message = known;
                continue;
            }
            if must_copy {
                *message = Arc::new(message.with_own_memory());
            }
            self.remember(message);
        }
        Some(page)
    }

    fn find(&self, message: &QueuedMessage) -> Option<Arc<QueuedMessage>> {
        let remembered = message.is_large().then(|| self.0.lock())?;
        let candidates = remembered.iter().rev().filter(|(at, _)| *at == message.at);
        candidates.filter_map(|(_, known)| known.upgrade()).find(|known| **known == *message)
    }

    fn remember(&self, message: &Arc<QueuedMessage>) {
        if message.is_large() {
            let mut remembered = self.0.lock();
            remembered.retain(|(_, known)| known.strong_count() > 0);
            if remembered.len() == REMEMBERED_MAX {
                remembered.pop_front();
            }
            remembered.push_back((message.at, Arc::downgrade(message)));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::mqtt::qos::QoS;

    fn page(payload: Vec<u8>) -> QueuePage {
        let message = QueuedMessage::new(
            Timestamp::default(),
            "t".into(),
            QoS::AtLeastOnce,
            Bytes::new(),
            payload.into(),
        );
        QueuePage { messages: vec![Arc::new(message)], ..QueuePage::default() }
    }

    /// Each session had three copies of a broadcast made.
    #[test]
    fn equal_messages_from_any_leader_share_one_copy_while_it_is_in_use() {
        let (large, original) = (LargeMessages::default(), page(vec![7; 100_000]));
        let fetch = |answer| large.page(answer, 0).unwrap().messages.remove(0);
        let local = |page: &QueuePage| LeaderAnswer::Local(Box::new(page.clone()));
        let first = fetch(local(&original));
        assert_eq!(first, original.messages[0]);
        assert!(!first.is_form_of(&original.messages[0]), "it does not keep the leader's command in memory");
        let encoded = QueueAnswer { page: original.clone(), ..QueueAnswer::default() }.encode();
        for answer in [local(&original), LeaderAnswer::Encoded(encoded)] {
            assert!(Arc::ptr_eq(&fetch(answer), &first));
        }
        let mut other = vec![7; 100_000];
        other[99_999] = 8;
        assert_eq!(fetch(local(&page(other.clone()))).payload, other);
        assert_eq!(Arc::strong_count(&first), 1);
    }
}
