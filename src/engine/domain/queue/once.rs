//! What makes a message with QoS 2 of a persistent session arrive once, although its receivers share no transaction.
//!
//! Before a message is published, its packet identifier gets a *serial*, which is recorded in the session's queue. If
//! the client repeats the message, on any node, it finds the same serial there. Each receiver ignores a serial that it
//! has [`Seen`], so the repetition completes what the first attempt has left undone.
//!
//! Most clients count their identifiers upwards. So with each release the next identifier is *reserved*: it gets its
//! serial ahead of its message, which then waits for one commit less.

use std::collections::{BTreeMap, BTreeSet};

use rangemap::RangeSet;

use super::QueueAddress;

/// Most runs of serials that a receiver remembers: a client has no more packet identifiers.
const SEEN_RUNS_MAX: usize = 1 << 16;

/// Names a message among all that a persistent session publishes with QoS 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishTag {
    /// The queue of the session.
    pub publisher: QueueAddress,
    /// The serial of the message.
    pub serial: u64,
    /// The lowest serial that the client may still repeat.
    pub lowest: u64,
}

/// The messages of one session that a receiver has had.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seen {
    /// Messages below this serial are released, so a copy of one can only be late.
    pub lowest: u64,
    /// The others.
    pub serials: RangeSet<u64>,
}

impl Seen {
    /// Whether the message has been here.
    pub fn has(&self, tag: &PublishTag) -> bool {
        tag.serial < self.lowest || self.serials.contains(&tag.serial)
    }

    /// Notes a message. Returns whether it is new.
    pub fn insert(&mut self, tag: &PublishTag) -> bool {
        let Some(end) = tag.serial.checked_add(1).filter(|_| !self.has(tag)) else { return false };
        self.serials.insert(tag.serial..end);
        if tag.lowest > self.lowest {
            self.serials.remove(self.lowest..tag.lowest);
            self.lowest = tag.lowest;
        }
        // The client has left a message open for good. Forgetting risks a duplicate; raising `lowest` would risk a
        // loss.
        if let Some(oldest) = self.serials.first().filter(|_| self.serials.len() > SEEN_RUNS_MAX).cloned() {
            self.serials.remove(oldest);
        }
        true
    }
}

/// The serials of a session, as its queue records them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Serials {
    /// By the packet identifiers that the client has not released.
    pub unreleased: BTreeMap<u16, u64>,
    /// Above all that were ever given out.
    pub next: u64,
}

impl Serials {
    /// These identifiers have consecutive serials from `first` on.
    pub fn receive(&mut self, first: u64, identifiers: &[u16]) {
        self.unreleased.extend(identifiers.iter().copied().zip(first..));
        self.next = self.next.max(first + identifiers.len() as u64);
    }
}

/// The serials of a session, as its connection gives them out.
#[derive(Debug)]
pub struct Numbering {
    serials: Serials,
    /// Those that the record may have as unreleased.
    open: BTreeSet<u64>,
    recorded_below: u64,
    /// The identifiers that this connection has reserved, and the client has not used.
    reserved: BTreeSet<u16>,
    /// The last that got a serial.
    last: Option<u16>,
    /// Whether the client has passed over a reserved one. No more are reserved then.
    is_erratic: bool,
}

/// What is known of a packet identifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Numbered {
    /// It has no serial.
    No,
    /// Its serial is not on record yet.
    Soon,
    /// Its serial, and the lowest that the client may repeat.
    As(u64, u64),
}

impl Numbering {
    /// Continues what is on record. New serials begin at the time of day in microseconds if that is more: they then
    /// keep rising even if the session's partition is put back to an older state than the receivers have.
    pub fn new(mut serials: Serials, now_us: u64) -> Self {
        let (open, recorded_below) = (serials.unreleased.values().copied().collect(), serials.next);
        serials.next = serials.next.max(now_us);
        Self { serials, open, recorded_below, reserved: BTreeSet::new(), last: None, is_erratic: false }
    }

    /// What is known of the packet identifier of a message that has come.
    pub fn find(&mut self, identifier: u16) -> Numbered {
        self.reserved.remove(&identifier);
        match self.serials.unreleased.get(&identifier) {
            None => Numbered::No,
            Some(serial) if *serial >= self.recorded_below => Numbered::Soon,
            Some(serial) => Numbered::As(*serial, *self.open.first().unwrap_or(serial)),
        }
    }

    /// Gives serials to the identifiers that have none. Returns the first, and these identifiers.
    pub fn number(&mut self, identifiers: impl Iterator<Item = u16>) -> (u64, Vec<u16>) {
        let (first, mut new) = (self.serials.next, Vec::new());
        for identifier in identifiers {
            self.reserved.remove(&identifier);
            if !self.serials.unreleased.contains_key(&identifier) {
                self.open.insert(self.serials.next);
                self.serials.receive(self.serials.next, &[identifier]);
                self.last = Some(identifier);
                new.push(identifier);
            }
        }
        (first, new)
    }

    /// Gives a serial to the identifier that the client is likely to use next, and returns both.
    pub fn reserve(&mut self) -> Option<(u64, u16)> {
        let next = self.last.filter(|_| !self.is_erratic)? % u16::MAX + 1;
        let free = (!self.serials.unreleased.contains_key(&next)).then_some(next);
        let (serial, new) = self.number(free.into_iter());
        self.reserved.extend(&new);
        Some((serial, *new.first()?))
    }

    /// Ends the reservations, because the client has passed them over or is gone. Left on record they would keep the
    /// lowest serial from rising. Returns their identifiers, for [`Self::refuse`].
    pub fn take_unused(&mut self) -> BTreeSet<u16> {
        self.is_erratic |= !self.reserved.is_empty();
        std::mem::take(&mut self.reserved)
    }

    /// The serials below `end` are on record.
    pub fn recorded(&mut self, end: u64) {
        self.recorded_below = self.recorded_below.max(end);
    }

    /// Takes a PUBREL. Returns whether the record has to be told.
    pub fn release(&mut self, identifier: u16) -> bool {
        !self.reserved.contains(&identifier)
            && self.serials.unreleased.remove(&identifier).is_some_and(|serial| self.open.remove(&serial))
    }

    /// A message is refused, so the client may use its identifier again at once. Its serial is returned, and counts for
    /// the lowest until [`Self::forget`]: another node could still find it on record, and give it to the next message.
    pub fn refuse(&mut self, identifier: u16) -> Option<u64> {
        self.serials.unreleased.remove(&identifier)
    }

    /// The release of a refused message is on record.
    pub fn forget(&mut self, serial: u64) {
        self.open.remove(&serial);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::queue::QueueId;

    fn tag(serial: u64, lowest: u64) -> PublishTag {
        PublishTag { publisher: QueueAddress { partition: 0, queue: QueueId(1) }, serial, lowest }
    }

    #[test]
    fn a_serial_is_new_once_in_any_order_and_released_ones_take_no_room() {
        let mut seen = Seen::default();
        let news = [(7, 5), (5, 5), (7, 5), (4, 4), (6, 5)]
            .map(|(serial, lowest)| seen.insert(&tag(serial, lowest)));
        assert_eq!(news, [true, true, false, false, true]);
        assert!(seen.insert(&tag(20, 20)) && !seen.insert(&tag(9, 5)));
        assert_eq!(seen.serials.iter().cloned().collect::<Vec<_>>(), vec![20..21]);
    }

    #[test]
    fn a_message_that_stays_open_neither_fills_the_memory_nor_is_lost() {
        let mut seen = Seen::default();
        (1..=SEEN_RUNS_MAX as u64 + 9).for_each(|run| assert!(seen.insert(&tag(2 * run, 1))));
        assert_eq!(seen.serials.len(), SEEN_RUNS_MAX);
        assert!(seen.insert(&tag(1, 1)));
    }

    #[test]
    fn the_next_identifier_is_reserved_until_the_client_passes_one_over() {
        let mut numbering = Numbering::new(Serials::default(), 0);
        assert_eq!(numbering.reserve(), None);
        numbering.number([u16::MAX].into_iter());
        assert_eq!([numbering.reserve(), numbering.reserve()], [Some((1, 1)), Some((2, 2))]);
        numbering.recorded(3);
        assert!(numbering.release(u16::MAX) && !numbering.release(2));
        assert_eq!(numbering.find(1), Numbered::As(1, 1));
        assert_eq!(numbering.number([3].into_iter()), (3, vec![3]));
        assert_eq!((numbering.take_unused(), numbering.reserve()), (BTreeSet::from([2]), None));
    }

    #[test]
    fn a_repeated_identifier_keeps_its_serial_and_a_new_one_waits_for_the_record() {
        let mut record = Serials::default();
        record.receive(10, &[1, 2]);
        let mut numbering = Numbering::new(record, 500);
        assert_eq!((numbering.find(2), numbering.find(3)), (Numbered::As(11, 10), Numbered::No));
        assert_eq!(numbering.number([2, 3, 4, 3].into_iter()), (500, vec![3, 4]));
        assert_eq!(numbering.find(3), Numbered::Soon);
        numbering.recorded(502);
        assert!(numbering.release(1) && !numbering.release(1));
        assert_eq!(numbering.refuse(2), Some(11));
        assert_eq!((numbering.find(2), numbering.find(4)), (Numbered::No, Numbered::As(501, 11)));
        numbering.forget(11);
        assert_eq!(numbering.find(4), Numbered::As(501, 500));
    }
}
