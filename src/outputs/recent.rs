//! The last names that the target `child` has ignored. They can quote payloads, so they must never reach a log or a
//! metric.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use parking_lot::Mutex;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::outputs::v1::IgnoredName;

/// The oldest entry is dropped first.
const ENTRIES_MAX: usize = 10;
/// Longer texts are truncated.
const NAME_BYTES_MAX: usize = 128;
const DETAIL_BYTES_MAX: usize = 256;

/// One output's distinct names on this node, newest first.
#[derive(Default)]
pub(crate) struct RecentNames(Mutex<VecDeque<IgnoredName>>);

impl fmt::Debug for RecentNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecentNames").finish_non_exhaustive()
    }
}

impl RecentNames {
    pub fn note(&self, name: &str, reason: &str, publisher_id: &str, at: Timestamp) {
        let entry = IgnoredName {
            name: truncated(name, NAME_BYTES_MAX),
            reason: truncated(reason, DETAIL_BYTES_MAX),
            publisher_id: publisher_id.to_owned(),
            time: Some(time_of(at)),
        };
        let mut entries = self.0.lock();
        entries.retain(|known| known.name != entry.name);
        entries.truncate(ENTRIES_MAX - 1);
        entries.push_front(entry);
    }

    pub fn list(&self) -> Vec<IgnoredName> {
        self.0.lock().iter().cloned().collect()
    }
}

fn truncated(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}

fn time_of(at: Timestamp) -> prost_types::Timestamp {
    prost_types::Timestamp { seconds: at.seconds() as i64, nanos: at.subsecond_nanoseconds() as i32 }
}

/// Combines the lists of several nodes into one list with the same limit.
pub fn newest<'a>(entries: impl Iterator<Item = &'a IgnoredName>) -> Vec<IgnoredName> {
    let (mut entries, mut seen) = (entries.collect::<Vec<_>>(), BTreeSet::new());
    entries.sort_by_key(|entry| Reverse(entry.time.map(|time| (time.seconds, time.nanos))));
    entries.into_iter().filter(|&entry| seen.insert(&entry.name)).take(ENTRIES_MAX).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_of_two_nodes_give_the_newest_distinct_names() {
        let nodes = [RecentNames::default(), RecentNames::default()];
        for (at, name) in (0..40).chain([35, 35, 35]).enumerate() {
            nodes[at % 2].note(&name.to_string(), "unknown", "hub", Timestamp::from_nanoseconds(at as u64));
        }
        let lists = nodes.map(|node| node.list());
        assert_eq!(lists.each_ref().map(Vec::len), [ENTRIES_MAX; 2]);
        let names: Vec<_> = newest(lists.iter().flatten()).into_iter().map(|entry| entry.name).collect();
        assert_eq!(names.join(" "), "35 39 38 37 36 34 33 32 31 30");
    }
}
