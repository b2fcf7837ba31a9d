//! The last names that the target `child` has ignored. They come from payloads, so they must never reach a log or a
//! metric.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use parking_lot::Mutex;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::outputs::v1::IgnoredName;

/// The oldest name is dropped first.
const NAMES_MAX: usize = 10;
/// Longer texts are truncated.
const NAME_BYTES_MAX: usize = 128;
const REASON_BYTES_MAX: usize = 256;

/// One output's distinct ignored names on this node, newest first.
#[derive(Default)]
pub(crate) struct IgnoredNames(Mutex<VecDeque<IgnoredName>>);

impl fmt::Debug for IgnoredNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IgnoredNames").finish_non_exhaustive()
    }
}

impl IgnoredNames {
    pub fn note(&self, name: &str, reason: &str, publisher_id: &str, at: Timestamp) {
        let entry = IgnoredName {
            name: name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned(),
            reason: reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned(),
            publisher_id: publisher_id.to_owned(),
            time: Some(prost_types::Timestamp {
                seconds: at.seconds() as i64,
                nanos: at.subsecond_nanoseconds() as i32,
            }),
        };
        let mut names = self.0.lock();
        names.retain(|known| known.name != entry.name);
        names.truncate(NAMES_MAX - 1);
        names.push_front(entry);
    }

    pub fn list(&self) -> Vec<IgnoredName> {
        self.0.lock().iter().cloned().collect()
    }
}

/// Combines the lists of several nodes into one list with the same limit.
pub fn newest<'a>(names: impl Iterator<Item = &'a IgnoredName>) -> Vec<IgnoredName> {
    let (mut names, mut seen) = (names.collect::<Vec<_>>(), BTreeSet::new());
    names.sort_by_key(|entry| Reverse(entry.time.map(|time| (time.seconds, time.nanos))));
    names.into_iter().filter(|entry| seen.insert(entry.name.as_str())).take(NAMES_MAX).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_of_two_nodes_give_the_newest_distinct_names() {
        let nodes = [IgnoredNames::default(), IgnoredNames::default()];
        for (at, name) in (0..40).chain([35, 35, 35]).enumerate() {
            nodes[at % 2].note(&name.to_string(), "unknown", "hub", Timestamp::from_nanoseconds(at as u64));
        }
        let lists = nodes.map(|node| node.list());
        assert_eq!(lists.each_ref().map(Vec::len), [NAMES_MAX; 2]);
        let names: Vec<_> = newest(lists.iter().flatten()).into_iter().map(|entry| entry.name).collect();
        assert_eq!(names.join(" "), "35 39 38 37 36 34 33 32 31 30");
    }
}
