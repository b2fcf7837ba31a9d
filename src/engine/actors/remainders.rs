//! Keeps a newer stored message from being overwritten by the remainder of a connection that has ended.
//!
//! A *remainder* is what the node has read from a client that has left, but not handled yet. Until it is proposed,
//! other connections wait before they store to one of its topics. A remainder itself waits only for earlier ones.
//! A connection that is taken over or stopped cannot wait. The catalog then skips the remainder's older messages.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rookery_thresholds::Threshold;

use crate::actors::store_pacing::Resume;
use crate::domain::principal::Principal;

/// A remainder with more topics makes its username wait on all topics.
const TOPICS_MAX: Threshold = Threshold::new(100_000, 64);

/// The remainders of this node.
#[derive(Default)]
pub struct Remainders {
    /// The usual case reads only this flag.
    has_any: AtomicBool,
    hasher: RandomState,
    table: Mutex<RemainderTable>,
}

#[derive(Default)]
struct RemainderTable {
    last_number: u64,
    /// The hash of each topic, with the number of a remainder that has it.
    topics: BTreeSet<(u64, u64)>,
    waiting: HashMap<u64, Vec<Resume>>,
}

/// Drop this when the remainder is proposed or discarded.
pub struct Remainder {
    remainders: Arc<Remainders>,
    number: u64,
    topics: HashSet<u64>,
}

impl Remainders {
    /// Topics are compared as their publishers wrote them, so `$me` differs between usernames.
    fn hash_topic(&self, publisher: &Principal, topic: &str) -> u64 {
        self.hasher.hash_one((publisher.space(), topic.starts_with("$me/").then(|| publisher.id()), topic))
    }

    fn hash_all_topics(&self, publisher: &Principal) -> u64 {
        self.hasher.hash_one(publisher.id())
    }

    /// Registers the topics that a remainder publishes to.
    pub fn add<T: AsRef<str>>(
        self: &Arc<Self>,
        publisher: &Principal,
        published: impl Iterator<Item = T>,
    ) -> Remainder {
        let mut topics = HashSet::new();
        for topic in published {
            topics.insert(self.hash_topic(publisher, topic.as_ref()));
            if topics.len() > TOPICS_MAX.get() {
                topics = HashSet::from([self.hash_all_topics(publisher)]);
                break;
            }
        }
        let mut table = self.table.lock();
        table.last_number += 1;
        let number = table.last_number;
        table.topics.extend(topics.iter().map(|topic| (*topic, number)));
        self.has_any.store(!table.topics.is_empty(), Ordering::Release);
        Remainder { remainders: Arc::clone(self), number, topics }
    }

    /// Whether a message must wait for an earlier remainder. If so, the callback from `resumer` is called on any thread
    /// when that remainder has ended. `own` is the remainder that the message belongs to, if any.
    pub fn must_wait(
        &self,
        publisher: &Principal,
        topic: &str,
        own: Option<&Remainder>,
        resumer: impl FnOnce() -> Resume,
    ) -> bool {
        if !self.has_any.load(Ordering::Acquire) {
            return false;
        }
        let own_number = own.map_or(u64::MAX, |own| own.number);
        let RemainderTable { topics, waiting, .. } = &mut *self.table.lock();
        let earlier = [self.hash_topic(publisher, topic), self.hash_all_topics(publisher)]
            .into_iter()
            .find_map(|hash| topics.range((hash, 0)..(hash, own_number)).next_back());
        let Some((_, number)) = earlier else { return false };
        waiting.entry(*number).or_default().push(resumer());
        true
    }
}

impl Drop for Remainder {
    fn drop(&mut self) {
        let mut table = self.remainders.table.lock();
        for topic in &self.topics {
            table.topics.remove(&(*topic, self.number));
        }
        self.remainders.has_any.store(!table.topics.is_empty(), Ordering::Release);
        let waiting = table.waiting.remove(&self.number);
        drop(table);
        waiting.into_iter().flatten().for_each(|resume| resume());
    }
}
