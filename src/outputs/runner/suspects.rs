//! Guides the search for the records that made a target reject a request.
//!
//! A sensor that has sent a bad value usually sends more, so its records are *suspects*. This only decides how a
//! request is divided. A record becomes a dead letter only if the target rejects a request that has nothing else.

use std::collections::BTreeMap;

use rookery_engine::domain::queue::QueuedMessage;

use crate::record::device_of;

/// The size of the names that a lane remembers. At the limit, the sources with the most accepted messages go first.
const SOURCE_BYTES_MAX: usize = 16 * 1024;
/// The memory of an entry, beside its name.
const ENTRY_BYTES: usize = 48;
/// A source is forgotten after this many consecutive messages that were delivered.
const ACCEPTED_MESSAGES_MAX: u32 = 64;

/// How likely the target is to reject the next message of a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Suspicion {
    None,
    /// A recent message has become a dead letter.
    Recent,
    /// The last two messages have.
    Constant,
}

struct Suspect {
    suspicion: Suspicion,
    /// The messages since the last dead letter.
    accepted_messages: u32,
}

/// The sources of a lane's recent dead letters.
#[derive(Default)]
pub(super) struct Suspects {
    sources: BTreeMap<Box<[u8]>, Suspect>,
    bytes: usize,
}

/// The device, or the topic if another kind of client has published the message.
fn source_of(message: &QueuedMessage) -> &[u8] {
    match device_of(message) {
        "" => &message.topic,
        device => device.as_bytes(),
    }
}

impl Suspects {
    pub fn suspicion(&self, message: &QueuedMessage) -> Suspicion {
        self.sources.get(source_of(message)).map_or(Suspicion::None, |suspect| suspect.suspicion)
    }

    pub fn note_accepted(&mut self, message: &QueuedMessage) {
        let source = source_of(message);
        let Some(suspect) = self.sources.get_mut(source) else { return };
        suspect.suspicion = Suspicion::Recent;
        suspect.accepted_messages += 1;
        if suspect.accepted_messages == ACCEPTED_MESSAGES_MAX {
            self.forget(source);
        }
    }

    pub fn note_dead_letter(&mut self, message: &QueuedMessage) {
        let source = source_of(message);
        let is_repeated = self.forget(source).is_some_and(|known| known.accepted_messages == 0);
        self.bytes += source.len() + ENTRY_BYTES;
        while self.bytes > SOURCE_BYTES_MAX
            && let Some((evicted, _)) = self.sources.iter().max_by_key(|(_, it)| it.accepted_messages)
        {
            let evicted = evicted.clone();
            self.forget(&evicted);
        }
        let suspicion = if is_repeated { Suspicion::Constant } else { Suspicion::Recent };
        self.sources.insert(source.into(), Suspect { suspicion, accepted_messages: 0 });
    }

    fn forget(&mut self, source: &[u8]) -> Option<Suspect> {
        let known = self.sources.remove(source)?;
        self.bytes -= source.len() + ENTRY_BYTES;
        Some(known)
    }
}

/// Divides records into at most `groups_max` groups, and at least two, and returns the group of each record. A record
/// is given as its sequence and whether it is a suspect. `None` if all records are in one sequence.
///
/// A *sequence* consists of the records that must stay in order, so it is never divided. The sequences without suspects
/// share one group, unless there are no others. Neighbours stay together, so that most lanes are finished at once.
pub(super) fn groups<K: Ord>(
    records: impl Iterator<Item = (K, bool)>,
    groups_max: usize,
) -> Option<Vec<usize>> {
    let mut numbers = BTreeMap::new();
    let mut has_suspects = Vec::new();
    let mut sequences = Vec::new();
    for (sequence, is_suspect) in records {
        let number = *numbers.entry(sequence).or_insert(has_suspects.len());
        has_suspects.resize(numbers.len(), false);
        has_suspects[number] |= is_suspect;
        sequences.push(number);
    }
    if has_suspects.len() < 2 {
        return None;
    }
    if !has_suspects.contains(&true) {
        has_suspects.fill(true);
    }
    let searched = has_suspects.iter().filter(|it| **it).count();
    let first = usize::from(searched < has_suspects.len());
    let mut group_of = vec![0; has_suspects.len()];
    for (rank, (group, _)) in group_of.iter_mut().zip(has_suspects).filter(|(_, it)| *it).enumerate() {
        *group = first + rank * (groups_max.max(2) - first) / searched;
    }
    Some(sequences.into_iter().map(|number| group_of[number]).collect())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rookery_engine::domain::timestamp::Timestamp;
    use rookery_engine::mqtt::qos::QoS;

    use super::*;

    fn message(topic: String) -> QueuedMessage {
        QueuedMessage::new(Timestamp::default(), topic.into(), QoS::AtLeastOnce, Bytes::new(), Bytes::new())
    }

    #[test]
    fn suspects_are_separated_from_the_rest_and_sequences_stay_whole() {
        let of = |records: &str, max| groups(records.chars().map(|it| (it, it.is_uppercase())), max);
        assert_eq!(of("aaa", 16), None);
        assert_eq!(of("abcdab", 1), Some(vec![0, 0, 1, 1, 0, 0]));
        assert_eq!(of("abcdab", 4), Some(vec![0, 1, 2, 3, 0, 1]));
        assert_eq!(of("aBcdaB", 16), Some(vec![0, 1, 0, 0, 0, 1]));
        assert_eq!(of("aBcD", 3), Some(vec![0, 1, 0, 2]));
        assert_eq!(of("AB", 2), Some(vec![0, 1]));
    }

    #[test]
    fn suspicion_follows_the_latest_messages_of_a_source() {
        let (mut suspects, bad) = (Suspects::default(), message("bad".into()));
        suspects.note_dead_letter(&bad);
        assert_eq!(suspects.suspicion(&bad), Suspicion::Recent);
        suspects.note_dead_letter(&bad);
        assert_eq!(suspects.suspicion(&bad), Suspicion::Constant);
        assert_eq!(suspects.suspicion(&message("good".into())), Suspicion::None);
        suspects.note_accepted(&bad);
        assert_eq!(suspects.suspicion(&bad), Suspicion::Recent);
        (1..ACCEPTED_MESSAGES_MAX).for_each(|_| suspects.note_accepted(&bad));
        assert_eq!((suspects.suspicion(&bad), suspects.bytes), (Suspicion::None, 0));
    }

    #[test]
    fn a_target_that_rejects_everything_costs_bounded_memory() {
        let mut suspects = Suspects::default();
        for number in 0..2000 {
            let latest = message(format!("site/{number}"));
            suspects.note_dead_letter(&latest);
            assert!(suspects.bytes <= SOURCE_BYTES_MAX && suspects.suspicion(&latest) == Suspicion::Recent);
        }
    }
}
