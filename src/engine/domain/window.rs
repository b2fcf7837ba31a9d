//! The in-flight window: unacknowledged QoS 1 and 2 messages to a client, and the messages queued behind them.
//!
//! The window is a pure state machine. It assigns packet identifiers, keeps messages until their PUBACK or PUBREC, and
//! decides which to send or resend. Its state is discarded with the connection (U-M5).

use std::collections::VecDeque;

/// The limits of a window, from the `limits.*` settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WindowLimits {
    /// Maximum number of messages sent and not yet acknowledged. 1 to 65,535.
    pub in_flight_messages_max: u16,
    /// Maximum number of messages in flight and waiting, together.
    pub messages_max: usize,
    /// Maximum total size of in-flight and waiting messages.
    pub bytes_max: usize,
}

/// The result of [`Window::offer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// The caller must send the message now, with this packet identifier.
    Send(u16),
    /// The message is queued until the window has room.
    Queued,
    /// The message was not accepted, because it would have to wait and has already expired.
    Expired,
    /// The message was not accepted, because the window and its queue are full.
    Full,
}

/// A message in a window.
pub trait WindowMessage {
    /// Whether the message has QoS 2, so that the client responds with PUBREC and PUBCOMP instead of PUBACK.
    fn is_exactly_once(&self) -> bool;

    /// Whether the message must never be resent, because it is a retained message or a command with a deadline.
    fn is_sent_once(&self) -> bool;

    /// Whether the message has expired at this tick (MQTT5-3.3.2-5).
    fn is_expired(&self, tick: u32) -> bool;
}

/// An acknowledgement packet from the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// PUBACK.
    Acknowledged,
    /// PUBREC: the client has the message, so the window can free it.
    Received,
    /// PUBREC with an error code: the client rejects the message.
    Refused,
    /// PUBCOMP.
    Completed,
}

/// The acknowledgement does not match the message's QoS or delivery stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unexpected;

#[derive(Debug)]
struct InFlight<F> {
    packet_identifier: u16,
    first_sent_tick: u32,
    sent_tick: u32,
    stage: Stage<F>,
}

/// The delivery stage of an in-flight message.
#[derive(Debug)]
enum Stage<F> {
    /// The PUBLISH was sent. Holds the frame and its size in bytes.
    Sent(F, usize),
    /// The PUBLISH was sent, and its frame is dropped, so it cannot be resent.
    Dropped { is_exactly_once: bool },
    /// PUBREL was sent, and PUBCOMP is awaited (QoS 2).
    Released,
}

/// The window of one session over frames of type `F`. Time comes in as ticks of any unit.
#[derive(Debug)]
pub struct Window<F> {
    /// Unfinished exchanges, sorted by how soon `next_packet_identifier` wraps around to their identifier. This is the
    /// send order, except for keyed messages and for exchanges that stay open through a full cycle of identifiers.
    in_flight: VecDeque<InFlight<F>>,
    waiting: VecDeque<(F, usize)>,
    bytes: usize,
    /// How many of the first in-flight messages the client has skipped, by finishing a later one.
    skipped: u16,
    next_packet_identifier: u16,
    lowest_packet_identifier: u16,
}

impl<F> Default for Window<F> {
    fn default() -> Self {
        Self {
            in_flight: VecDeque::new(),
            waiting: VecDeque::new(),
            bytes: 0,
            skipped: 0,
            next_packet_identifier: 1,
            lowest_packet_identifier: 1,
        }
    }
}

/// The largest packet identifier (MQTT-2.3.1-1: never zero).
const PACKET_IDENTIFIER_MAX: u16 = u16::MAX;

impl<F: WindowMessage> Window<F> {
    /// A window whose packet identifiers are above `reserved`, a power of two, and begin near `first`. Its limits
    /// must allow fewer messages in flight than it has identifiers.
    pub fn above(reserved: u16, first: u16) -> Self {
        let lowest_packet_identifier = reserved + 1;
        let next_packet_identifier = (first | reserved).max(lowest_packet_identifier);
        Self { next_packet_identifier, lowest_packet_identifier, ..Self::default() }
    }

    /// The messages that the client has not acknowledged, sent or not, in their order.
    pub fn frames(&self) -> impl Iterator<Item = &F> {
        let sent = self.in_flight.iter().filter_map(|entry| match &entry.stage {
            Stage::Sent(frame, _) => Some(frame),
            Stage::Dropped { .. } | Stage::Released => None,
        });
        sent.chain(self.waiting.iter().map(|(frame, _)| frame))
    }

    /// The age of the first in-flight message in ticks; 0 if there is none.
    pub fn oldest_ticks(&self, tick: u32) -> u32 {
        self.in_flight.front().map_or(0, |entry| tick.wrapping_sub(entry.first_sent_tick))
    }

    /// As [`Self::oldest_ticks`], without the messages that the client has skipped.
    pub fn unanswered_ticks(&self, tick: u32) -> u32 {
        let first = self.in_flight.get(usize::from(self.skipped));
        first.map_or(0, |entry| tick.wrapping_sub(entry.first_sent_tick))
    }

    /// The packet identifier of the first in-flight message.
    pub fn first_in_flight(&self) -> Option<u16> {
        self.in_flight.front().map(|entry| entry.packet_identifier)
    }

    /// The memory of the window's own entries, without their messages. 0 while the window is empty.
    pub fn entry_bytes(&self) -> usize {
        if self.in_flight.is_empty() {
            return 0;
        }
        self.in_flight.capacity() * size_of::<InFlight<F>>()
            + self.waiting.capacity() * size_of::<(F, usize)>()
    }

    /// Bytes of all messages in flight and waiting.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Messages in flight.
    pub fn in_flight_messages(&self) -> usize {
        self.in_flight.len()
    }

    /// Messages that wait for room in the window.
    pub fn waiting_messages(&self) -> usize {
        self.waiting.len()
    }

    /// Offers a message of `bytes` bytes. `make` is not called if there is no room.
    pub fn offer(
        &mut self,
        make: impl FnOnce() -> F,
        bytes: usize,
        tick: u32,
        limits: &WindowLimits,
    ) -> Offer {
        let messages = self.in_flight.len() + self.waiting.len();
        if messages >= limits.messages_max || self.bytes + bytes > limits.bytes_max {
            return Offer::Full;
        }
        if self.waiting.is_empty() && self.in_flight.len() < usize::from(limits.in_flight_messages_max) {
            self.bytes += bytes;
            return Offer::Send(self.start(make(), bytes, tick));
        }
        let frame = make();
        if frame.is_expired(tick) {
            return Offer::Expired;
        }
        self.bytes += bytes;
        self.waiting.push_back((frame, bytes));
        Offer::Queued
    }

    fn start(&mut self, frame: F, bytes: usize, tick: u32) -> u16 {
        if self.is_next_identifier_in_use() {
            self.skip_identifiers_in_use();
        }
        let packet_identifier = self.take_identifier();
        self.in_flight.push_back(InFlight {
            packet_identifier,
            first_sent_tick: tick,
            sent_tick: tick,
            stage: Stage::Sent(frame, bytes),
        });
        packet_identifier
    }

    /// Starts a message whose packet identifier derives from `key`, so that it is the same on every connection. If that
    /// identifier is in use, takes the next free one. The caller must have checked that the window has room.
    pub fn start_keyed(&mut self, key: u64, frame: F, bytes: usize, tick: u32) -> u16 {
        let mut packet_identifier = self.identifier_of(key);
        let position = loop {
            match self.search(packet_identifier) {
                Ok(_) => packet_identifier = self.identifier_after(packet_identifier),
                Err(position) => break position,
            }
        };
        let stage = Stage::Sent(frame, bytes);
        self.in_flight
            .insert(position, InFlight { packet_identifier, first_sent_tick: tick, sent_tick: tick, stage });
        self.bytes += bytes;
        packet_identifier
    }

    /// For how many ticks the identifier of `key` has been in use; `None` if it is free.
    pub fn identifier_busy_ticks(&self, key: u64, tick: u32) -> Option<u32> {
        let position = self.position(self.identifier_of(key))?;
        Some(tick.wrapping_sub(self.in_flight[position].first_sent_tick))
    }

    fn identifier_of(&self, key: u64) -> u16 {
        let count = u64::from(PACKET_IDENTIFIER_MAX - self.lowest_packet_identifier) + 1;
        self.lowest_packet_identifier + (key % count) as u16
    }

    fn identifier_after(&self, identifier: u16) -> u16 {
        if identifier == PACKET_IDENTIFIER_MAX { self.lowest_packet_identifier } else { identifier + 1 }
    }

    fn take_identifier(&mut self) -> u16 {
        let taken = self.next_packet_identifier;
        self.next_packet_identifier = self.identifier_after(taken);
        taken
    }

    fn is_next_identifier_in_use(&self) -> bool {
        self.in_flight.front().is_some_and(|first| first.packet_identifier == self.next_packet_identifier)
    }

    /// The loop terminates, because a message is started only while fewer than 65,535 are in flight.
    #[cold]
    fn skip_identifiers_in_use(&mut self) {
        while self.is_next_identifier_in_use() {
            self.take_identifier();
            self.in_flight.rotate_left(1);
            self.skipped = self.skipped.saturating_sub(1);
        }
    }

    /// Handles an acknowledgement. An unknown packet identifier is ignored: MQTT 3.1.1 does not make that an error, and
    /// clients may send duplicates.
    ///
    /// # Errors
    /// [`Unexpected`]; nothing has changed then.
    pub fn answered(&mut self, packet_identifier: u16, answer: Answer) -> Result<(), Unexpected> {
        let Some(position) = self.position(packet_identifier) else { return Ok(()) };
        let stage = &mut self.in_flight[position].stage;
        let (freed, is_over) = match (&*stage, answer) {
            (Stage::Sent(frame, bytes), Answer::Acknowledged) if !frame.is_exactly_once() => (*bytes, true),
            (Stage::Sent(frame, bytes), Answer::Refused) if frame.is_exactly_once() => (*bytes, true),
            (Stage::Sent(frame, bytes), Answer::Received) if frame.is_exactly_once() => (*bytes, false),
            (Stage::Released | Stage::Dropped { is_exactly_once: true }, Answer::Received) => (0, false),
            (Stage::Released, Answer::Completed)
            | (Stage::Dropped { is_exactly_once: false }, Answer::Acknowledged)
            | (Stage::Dropped { is_exactly_once: true }, Answer::Refused) => (0, true),
            _ => return Err(Unexpected),
        };
        self.bytes -= freed;
        if !is_over {
            *stage = Stage::Released;
        } else if position == 0 {
            self.in_flight.pop_front();
            self.skipped = self.skipped.saturating_sub(1);
        } else {
            self.in_flight.remove(position);
            self.skipped = self.skipped.saturating_sub(1).max(position as u16);
        }
        Ok(())
    }

    /// Checks the first message before searching, because most acknowledgements arrive in order.
    #[inline]
    fn position(&self, packet_identifier: u16) -> Option<usize> {
        let is_first = self.in_flight.front()?.packet_identifier == packet_identifier;
        if is_first { Some(0) } else { self.search(packet_identifier).ok() }
    }

    #[inline(never)]
    fn search(&self, packet_identifier: u16) -> Result<usize, usize> {
        let distance = |identifier: u16| identifier.wrapping_sub(self.next_packet_identifier);
        let wanted = distance(packet_identifier);
        self.in_flight.binary_search_by_key(&wanted, |entry| distance(entry.packet_identifier))
    }

    /// Moves the next waiting message into the window if there is room, and returns it with its packet identifier.
    /// Drops expired messages on the way.
    pub fn next_to_send(&mut self, tick: u32, limits: &WindowLimits) -> Option<(u16, &F)> {
        if self.waiting.is_empty() || self.in_flight.len() >= usize::from(limits.in_flight_messages_max) {
            return None;
        }
        let (frame, bytes) = loop {
            let (frame, bytes) = self.waiting.pop_front()?;
            if !frame.is_expired(tick) {
                break (frame, bytes);
            }
            self.bytes -= bytes;
        };
        let packet_identifier = self.start(frame, bytes, tick);
        match &self.in_flight.back()?.stage {
            Stage::Sent(frame, _) => Some((packet_identifier, frame)),
            Stage::Dropped { .. } | Stage::Released => None,
        }
    }

    /// Scans all waiting messages, and drops the expired ones.
    pub fn drop_expired(&mut self, tick: u32) {
        self.waiting.retain(|(frame, bytes)| {
            let is_expired = frame.is_expired(tick);
            if is_expired {
                self.bytes -= bytes;
            }
            !is_expired
        });
    }

    /// Drops the frames of the messages in flight, unless they are `needed` for more than resending, or the client has
    /// skipped them and so may expect a resend. The messages still await their acknowledgements. Returns the freed
    /// bytes.
    pub fn drop_sent_frames(&mut self, is_needed: impl Fn(&F) -> bool) -> usize {
        let before = self.bytes;
        for entry in self.in_flight.iter_mut().skip(usize::from(self.skipped)) {
            if let Stage::Sent(frame, bytes) = &entry.stage
                && !is_needed(frame)
            {
                self.bytes -= bytes;
                entry.stage = Stage::Dropped { is_exactly_once: frame.is_exactly_once() };
            }
        }
        before - self.bytes
    }

    /// Whether a message with QoS 2 that was sent less than `age_ticks` ago still lacks its PUBREC.
    pub fn awaits_receipt(&self, tick: u32, age_ticks: u32) -> bool {
        self.in_flight.iter().rev().any(|entry| {
            tick.wrapping_sub(entry.sent_tick) < age_ticks
                && match &entry.stage {
                    Stage::Sent(frame, _) => frame.is_exactly_once(),
                    Stage::Dropped { is_exactly_once } => *is_exactly_once,
                    Stage::Released => false,
                }
        })
    }

    /// The messages that have been in flight for `age_ticks` or more, to be sent again with DUP (MQTT-3.3.1-1); each
    /// counts as sent at `tick`.
    ///
    /// The first copy is still in transit, so messages are skipped if a duplicate would be harmful. Client libraries
    /// pass both copies of a QoS 2 message to the application, and a duplicate retained message could follow a newer
    /// value.
    pub fn overdue(&mut self, tick: u32, age_ticks: u32) -> impl Iterator<Item = (u16, &F)> {
        self.in_flight.iter_mut().filter_map(move |entry| {
            let Stage::Sent(frame, _) = &entry.stage else { return None };
            if frame.is_exactly_once()
                || frame.is_sent_once()
                || tick.wrapping_sub(entry.sent_tick) < age_ticks
            {
                return None;
            }
            entry.sent_tick = tick;
            Some((entry.packet_identifier, frame))
        })
    }

    /// As [`Self::shrink`], but keeps a capacity that a session needs all the time.
    pub fn shrink_if_large(&mut self) {
        const KEPT_ENTRIES_MAX: usize = 32;
        if self.in_flight.capacity() + self.waiting.capacity() > KEPT_ENTRIES_MAX {
            self.shrink();
        }
    }

    /// Frees the memory of empty queues. Called for idle sessions.
    pub fn shrink(&mut self) {
        if self.in_flight.is_empty() && self.waiting.is_empty() {
            self.in_flight = VecDeque::new();
            self.waiting = VecDeque::new();
        }
    }
}

#[cfg(test)]
#[path = "window_tests.rs"]
mod tests;
