//! Deduplicates the QoS 2 messages that a persistent session publishes, without a transaction across receivers.
//!
//! Before a message is published, its packet identifier gets a *serial*, which is committed in the session's queue. If
//! the client resends the message, any node finds the same serial there. Each receiver ignores a serial that it has
//! [`Seen`], so the retry only completes what the first attempt left undone.
//!
//! Most clients increment their packet identifiers. Each release therefore *reserves* the next identifier: the serial
//! is committed ahead of the message, which saves the message one commit.
//!
//! A client that restarts may reuse an unreleased identifier for a new message. The queue therefore also records a
//! *fingerprint* of each message, and a different message gets a new serial.
//!
//! After a crash, an identifier can stay open although the client knows nothing of it. Receivers could then never
//! forget a later serial. A client resends its open messages as soon as it reconnects (MQTT-4.4.0-1), so an identifier
//! that the client has ignored through a week of other exchanges is *abandoned*, and is released.

use std::collections::{BTreeMap, BTreeSet};

use rangemap::RangeSet;

use super::QueueAddress;

/// The maximum number of serial ranges that a receiver remembers. A client has no more packet identifiers than this.
const SEEN_RUNS_MAX: usize = 1 << 16;

/// A week. Serials follow the time of day in microseconds, so this is also a distance between serials.
const ABANDONED_AFTER_US: u64 = 7 * 24 * 60 * 60 * 1_000_000;

/// Identifies one QoS 2 message of a persistent session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishTag {
    /// The queue of the session.
    pub publisher: QueueAddress,
    /// The serial of the message.
    pub serial: u64,
    /// The lowest serial that the client may still repeat.
    pub lowest: u64,
}

/// The messages of one session that a receiver has already accepted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seen {
    /// Messages below this serial are released, so any copy that still arrives is a duplicate.
    pub lowest: u64,
    /// The accepted serials from `lowest` on.
    pub serials: RangeSet<u64>,
}

impl Seen {
    /// Whether the message is a duplicate.
    pub fn has(&self, tag: &PublishTag) -> bool {
        tag.serial < self.lowest || self.serials.contains(&tag.serial)
    }

    /// Records a message. Returns whether the message is new.
    pub fn insert(&mut self, tag: &PublishTag) -> bool {
        let Some(end) = tag.serial.checked_add(1).filter(|_| !self.has(tag)) else { return false };
        self.serials.insert(tag.serial..end);
        if tag.lowest > self.lowest {
            self.serials.remove(self.lowest..tag.lowest);
            self.lowest = tag.lowest;
        }
        // The client never releases one of its messages. Forgetting a range risks a duplicate, whereas raising `lowest`
        // would risk a loss.
        if let Some(oldest) = self.serials.first().filter(|_| self.serials.len() > SEEN_RUNS_MAX).cloned() {
            self.serials.remove(oldest);
        }
        true
    }
}

/// The serials of a session, as its queue records them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Serials {
    /// The serial of each packet identifier that the client has not released.
    pub unreleased: BTreeMap<u16, u64>,
    /// The fingerprint of the message that has used each of those serials, if known.
    pub fingerprints: BTreeMap<u16, u64>,
    /// Greater than every serial assigned so far.
    pub next: u64,
}

impl Serials {
    /// Assigns consecutive serials to these identifiers, starting with `first`.
    pub fn receive(&mut self, first: u64, identifiers: &[u16]) {
        self.unreleased.extend(identifiers.iter().copied().zip(first..));
        self.next = self.next.max(first + identifiers.len() as u64);
        for identifier in identifiers {
            self.fingerprints.remove(identifier);
        }
    }

    /// Frees an identifier, and returns its serial.
    pub(super) fn release(&mut self, identifier: u16) -> Option<u64> {
        self.fingerprints.remove(&identifier);
        self.unreleased.remove(&identifier)
    }

    /// Records the message that uses a serial. Returns whether anything has changed.
    pub(super) fn set_fingerprint(&mut self, identifier: u16, serial: u64, fingerprint: u64) -> bool {
        self.unreleased.get(&identifier) == Some(&serial)
            && self.fingerprints.insert(identifier, fingerprint) != Some(fingerprint)
    }
}

/// Assigns serials on the session's current connection.
#[derive(Debug)]
pub struct Numbering {
    serials: Serials,
    /// Serials that the queue may still record as unreleased.
    open: BTreeSet<u64>,
    recorded_below: u64,
    /// Lower serials were assigned by earlier connections.
    inherited_below: u64,
    /// The inherited serials, with their identifiers, that the client has not mentioned on this connection.
    ignored: BTreeMap<u64, u16>,
    started_at_us: u64,
    /// Whether the client has released a message that it first sent on this connection. By then, the messages that it
    /// resent after CONNACK have arrived.
    has_completed_exchange: bool,
    /// The identifiers that this connection has reserved, and the client has not used.
    reserved: BTreeSet<u16>,
    /// The last identifier that got a serial.
    last: Option<u16>,
    /// Whether the client has skipped a reserved identifier, which disables further reservations.
    skips_identifiers: bool,
}

/// Whether a packet identifier has a serial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SerialStatus {
    /// The identifier has no serial.
    Unassigned,
    /// The serial is not committed yet.
    Pending,
    /// The committed serial, and the lowest serial that the client may still resend.
    Committed(u64, u64),
}

impl Numbering {
    /// Continues from the committed serials. New serials start no lower than the time of day in microseconds, so they
    /// keep rising even if the session's partition is restored to an older state than the receivers have.
    pub fn new(mut serials: Serials, now_us: u64) -> Self {
        let open = serials.unreleased.values().copied().collect();
        let ignored = serials.unreleased.iter().map(|(identifier, serial)| (*serial, *identifier)).collect();
        let recorded_below = serials.next;
        serials.next = serials.next.max(now_us);
        Self {
            serials,
            open,
            recorded_below,
            inherited_below: recorded_below,
            ignored,
            started_at_us: now_us,
            has_completed_exchange: false,
            reserved: BTreeSet::new(),
            last: None,
            skips_identifiers: false,
        }
    }

    /// Whether an earlier connection left the identifier open for another message. Without a recorded fingerprint, the
    /// DUP flag decides (MQTT-3.3.1-1).
    pub fn is_reused(&self, identifier: u16, fingerprint: u64, has_dup: bool) -> bool {
        self.serials.unreleased.get(&identifier).is_some_and(|serial| *serial < self.inherited_below)
            && self.serials.fingerprints.get(&identifier).map_or(!has_dup, |known| *known != fingerprint)
    }

    /// Records the message that uses a serial. Returns whether the queue must record it too.
    pub fn set_fingerprint(&mut self, identifier: u16, serial: u64, fingerprint: u64) -> bool {
        self.serials.set_fingerprint(identifier, serial, fingerprint)
    }

    /// Looks up the packet identifier of a received message.
    pub fn find(&mut self, identifier: u16) -> SerialStatus {
        self.reserved.remove(&identifier);
        self.note_mention(identifier);
        match self.serials.unreleased.get(&identifier) {
            None => SerialStatus::Unassigned,
            Some(serial) if *serial >= self.recorded_below => SerialStatus::Pending,
            Some(serial) => SerialStatus::Committed(*serial, *self.open.first().unwrap_or(serial)),
        }
    }

    /// Assigns serials to the identifiers that have none. Returns the first new serial and those identifiers.
    pub fn number(&mut self, identifiers: impl Iterator<Item = u16>) -> (u64, Vec<u16>) {
        let first = self.serials.next;
        let mut new = Vec::new();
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
        let next = self.last.filter(|_| !self.skips_identifiers)? % u16::MAX + 1;
        let free = (!self.serials.unreleased.contains_key(&next)).then_some(next);
        let (serial, new) = self.number(free.into_iter());
        self.reserved.extend(&new);
        Some((serial, *new.first()?))
    }

    /// Ends the reservations, because the client has skipped them or has disconnected. Unused reservations would keep
    /// the lowest serial from rising. Returns their identifiers, for [`Self::refuse`].
    pub fn take_unused(&mut self) -> BTreeSet<u16> {
        self.skips_identifiers |= !self.reserved.is_empty();
        std::mem::take(&mut self.reserved)
    }

    /// Records that the serials below `end` are committed.
    pub fn recorded(&mut self, end: u64) {
        self.recorded_below = self.recorded_below.max(end);
    }

    /// Handles a PUBREL. Returns whether the release must be committed in the queue.
    pub fn release(&mut self, identifier: u16) -> bool {
        if self.reserved.contains(&identifier) {
            return false;
        }
        self.note_mention(identifier);
        let Some(serial) = self.serials.release(identifier) else { return false };
        self.has_completed_exchange |= serial >= self.inherited_below;
        self.open.remove(&serial)
    }

    fn note_mention(&mut self, identifier: u16) {
        if !self.ignored.is_empty()
            && let Some(serial) = self.serials.unreleased.get(&identifier)
        {
            self.ignored.remove(serial);
        }
    }

    /// Takes the oldest abandoned identifier, for [`Self::refuse`]. Time offline does not count: either an earlier
    /// connection has published a week after the identifier was opened, or this connection has lasted a week.
    pub fn take_abandoned(&mut self, now_us: u64) -> Option<u16> {
        let oldest = self.ignored.first_entry().filter(|_| self.has_completed_exchange)?;
        let by_earlier_us = self.inherited_below.saturating_sub(*oldest.key());
        let ignored_us = by_earlier_us.max(now_us.saturating_sub(self.started_at_us));
        (ignored_us >= ABANDONED_AFTER_US).then(|| oldest.remove())
    }

    /// Frees the identifier of a rejected message, which the client may reuse immediately. Returns the serial, which
    /// stays open until [`Self::forget`]: another node could still find the serial in the queue and use it for the next
    /// message.
    pub fn refuse(&mut self, identifier: u16) -> Option<u64> {
        self.note_mention(identifier);
        self.serials.release(identifier)
    }

    /// Records that the release of a rejected message is committed.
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

    /// Publishes and releases one message, and returns its tag.
    fn exchange(numbering: &mut Numbering, identifier: u16) -> PublishTag {
        let (serial, _) = numbering.number([identifier].into_iter());
        numbering.recorded(serial + 1);
        let SerialStatus::Committed(serial, lowest) = numbering.find(identifier) else { panic!("committed") };
        assert!(numbering.release(identifier));
        tag(serial, lowest)
    }

    /// A reservation that a crash had left open made every later connection add a range to `Seen`, forever.
    #[test]
    fn an_identifier_that_the_client_ignores_for_a_week_is_released() {
        const HOUR_US: u64 = 3_600_000_000;
        let (mut serials, mut seen, mut longest) = (Serials::default(), Seen::default(), 0);
        serials.receive(1, &[2]);
        for now_us in (1..1000).map(|hour| hour * HOUR_US) {
            let mut numbering = Numbering::new(serials, now_us);
            assert!(seen.insert(&exchange(&mut numbering, 1)));
            if let Some(identifier) = numbering.take_abandoned(now_us) {
                numbering.refuse(identifier);
            }
            longest = longest.max(seen.serials.len());
            serials = numbering.serials;
        }
        assert_eq!((longest, seen.serials.len(), serials.unreleased.len()), (7 * 24 + 1, 1, 0));
    }

    #[test]
    fn a_client_that_resends_keeps_its_serial_however_long_it_was_offline() {
        let year_us = 52 * ABANDONED_AFTER_US;
        let mut serials = Serials::default();
        serials.receive(1, &[5]);
        // The client sends a new message first, and loses the connection before it resends the old one.
        let mut first = Numbering::new(serials, year_us);
        exchange(&mut first, 6);
        assert_eq!(first.take_abandoned(year_us), None);

        let mut second = Numbering::new(first.serials, 2 * year_us);
        assert_eq!(second.take_abandoned(2 * year_us), None, "the resend may still be on its way");
        assert_eq!(second.find(5), SerialStatus::Committed(1, 1));
        exchange(&mut second, 7);
        assert_eq!(second.take_abandoned(3 * year_us), None, "the client has yet to send PUBREL");
    }

    #[test]
    fn a_connection_that_lasts_a_week_releases_what_it_has_ignored() {
        let mut serials = Serials::default();
        serials.receive(1, &[5]);
        let mut numbering = Numbering::new(serials, 10);
        exchange(&mut numbering, 1);
        let taken = [9, 10, 11].map(|us| numbering.take_abandoned(ABANDONED_AFTER_US + us));
        assert_eq!(taken, [None, Some(5), None]);
    }

    #[test]
    fn the_next_identifier_is_reserved_until_the_client_passes_one_over() {
        let mut numbering = Numbering::new(Serials::default(), 0);
        assert_eq!(numbering.reserve(), None);
        numbering.number([u16::MAX].into_iter());
        assert_eq!([numbering.reserve(), numbering.reserve()], [Some((1, 1)), Some((2, 2))]);
        numbering.recorded(3);
        assert!(numbering.release(u16::MAX) && !numbering.release(2));
        assert_eq!(numbering.find(1), SerialStatus::Committed(1, 1));
        assert_eq!(numbering.number([3].into_iter()), (3, vec![3]));
        assert_eq!((numbering.take_unused(), numbering.reserve()), (BTreeSet::from([2]), None));
    }

    #[test]
    fn a_reused_identifier_is_recognized_by_its_fingerprint_or_else_by_dup() {
        let mut record = Serials::default();
        record.receive(10, &[1, 2]);
        assert!(record.set_fingerprint(1, 10, 77) && !record.set_fingerprint(2, 9, 77));
        let mut numbering = Numbering::new(record, 0);
        assert!(numbering.is_reused(1, 78, true) && !numbering.is_reused(1, 77, false));
        assert!(numbering.is_reused(2, 77, false) && !numbering.is_reused(2, 77, true));
        numbering.refuse(1);
        numbering.number([1].into_iter());
        assert!(!numbering.is_reused(1, 78, false));
    }

    #[test]
    fn a_repeated_identifier_keeps_its_serial_and_a_new_one_waits_for_the_record() {
        let mut record = Serials::default();
        record.receive(10, &[1, 2]);
        let mut numbering = Numbering::new(record, 500);
        assert_eq!(
            (numbering.find(2), numbering.find(3)),
            (SerialStatus::Committed(11, 10), SerialStatus::Unassigned)
        );
        assert_eq!(numbering.number([2, 3, 4, 3].into_iter()), (500, vec![3, 4]));
        assert_eq!(numbering.find(3), SerialStatus::Pending);
        numbering.recorded(502);
        assert!(numbering.release(1) && !numbering.release(1));
        assert_eq!(numbering.refuse(2), Some(11));
        assert_eq!(
            (numbering.find(2), numbering.find(4)),
            (SerialStatus::Unassigned, SerialStatus::Committed(501, 11))
        );
        numbering.forget(11);
        assert_eq!(numbering.find(4), SerialStatus::Committed(501, 500));
    }
}
