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
    next_packet_identifier: u16,
    lowest_packet_identifier: u16,
}

impl<F> Default for Window<F> {
    fn default() -> Self {
        Self {
            in_flight: VecDeque::new(),
            waiting: VecDeque::new(),
            bytes: 0,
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
        } else {
            self.in_flight.remove(position);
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

    /// Drops the frames of the messages in flight, unless they are `needed` for more than resending. The messages still
    /// await their acknowledgements. Returns the freed bytes.
    pub fn drop_sent_frames(&mut self, is_needed: impl Fn(&F) -> bool) -> usize {
        let before = self.bytes;
        for entry in &mut self.in_flight {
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
mod tests {
    use super::*;

    /// Capital letters are sent with QoS 2, `r` is retained, and a digit expires at that tick.
    impl WindowMessage for char {
        fn is_exactly_once(&self) -> bool {
            self.is_uppercase()
        }

        fn is_sent_once(&self) -> bool {
            *self == 'r'
        }

        fn is_expired(&self, tick: u32) -> bool {
            self.to_digit(10).is_some_and(|at| at <= tick)
        }
    }

    const LIMITS: WindowLimits = WindowLimits { in_flight_messages_max: 2, messages_max: 4, bytes_max: 100 };

    fn offer(window: &mut Window<char>, name: char) -> Offer {
        window.offer(|| name, 10, 0, &LIMITS)
    }

    #[test]
    fn messages_beyond_the_window_wait_in_order_and_then_it_is_full() {
        let mut window = Window::default();
        assert_eq!(offer(&mut window, 'a'), Offer::Send(1));
        assert_eq!(offer(&mut window, 'b'), Offer::Send(2));
        assert_eq!(offer(&mut window, 'c'), Offer::Queued);
        assert_eq!(offer(&mut window, 'd'), Offer::Queued);
        assert_eq!(offer(&mut window, 'e'), Offer::Full);
        assert_eq!(window.answered(1, Answer::Acknowledged), Ok(()));
        assert_eq!(window.next_to_send(0, &LIMITS), Some((3, &'c')));
        assert_eq!(window.next_to_send(0, &LIMITS), None);
        assert_eq!(window.bytes(), 30);
    }

    #[test]
    fn a_key_gives_the_same_identifier_in_every_window_unless_it_is_in_use() {
        for first in [0, 6, 7, 8, u16::MAX] {
            let mut window = Window::above(32_768, first);
            let limits = WindowLimits { in_flight_messages_max: 100, messages_max: 100, bytes_max: 100 };
            let mut used = vec![window.start_keyed(7, 'a', 1, 0), window.start_keyed(7 + 32_767, 'b', 1, 2)];
            assert_eq!(used, [32_776, 32_777]);
            assert_eq!([7, 8, 9].map(|key| window.identifier_busy_ticks(key, 5)), [Some(5), Some(3), None]);
            for _ in 0..12 {
                let Offer::Send(identifier) = window.offer(|| 'c', 1, 0, &limits) else {
                    panic!("there is room")
                };
                assert!(!used.contains(&identifier), "{identifier} from {first}");
                used.push(identifier);
            }
            used.into_iter().for_each(|it| window.answered(it, Answer::Acknowledged).expect("it has QoS 1"));
            assert_eq!((window.in_flight_messages(), window.bytes()), (0, 0));
        }
    }

    #[test]
    fn expired_messages_are_dropped_without_using_an_identifier() {
        let mut window = Window::default();
        for name in ['a', 'b', '1', 'd'] {
            offer(&mut window, name);
        }
        assert_eq!(window.answered(1, Answer::Acknowledged), Ok(()));
        assert_eq!(window.next_to_send(1, &LIMITS), Some((3, &'d')));
        assert_eq!((window.bytes(), window.waiting_messages()), (20, 0));
    }

    #[test]
    fn expired_messages_make_room_unless_they_are_in_flight() {
        let mut window = Window::default();
        let offers = ['0', '1', '0', 'c', '1', 'e'].map(|name| offer(&mut window, name));
        let expected =
            [Offer::Send(1), Offer::Send(2), Offer::Expired, Offer::Queued, Offer::Queued, Offer::Full];
        assert_eq!(offers, expected);
        window.drop_expired(1);
        assert_eq!((window.bytes(), window.in_flight_messages(), window.waiting_messages()), (30, 2, 1));
        assert_eq!(offer(&mut window, 'e'), Offer::Queued);
    }

    #[test]
    fn a_dropped_frame_is_not_resent_but_keeps_its_identifier() {
        let mut window = Window::default();
        assert_eq!(['a', 'b'].map(|name| offer(&mut window, name)), [Offer::Send(1), Offer::Send(2)]);
        let bytes = window.bytes() / 2;
        assert_eq!(window.drop_sent_frames(|name| *name == 'b'), bytes);
        assert_eq!(window.overdue(100, 1).collect::<Vec<_>>(), [(2, &'b')]);
        assert_eq!(window.answered(1, Answer::Received), Err(Unexpected));
        assert_eq!((window.in_flight_messages(), window.answered(1, Answer::Acknowledged)), (2, Ok(())));
        assert_eq!((window.in_flight_messages(), window.bytes()), (1, bytes));
    }

    #[test]
    fn with_qos_2_a_message_is_freed_by_pubrec_and_its_identifier_by_pubcomp() {
        let mut window = Window::default();
        offer(&mut window, 'A');
        offer(&mut window, 'B');
        for _ in 0..2 {
            assert_eq!(window.answered(1, Answer::Received), Ok(()), "the client may repeat PUBREC");
        }
        assert_eq!((window.bytes(), window.in_flight_messages()), (10, 2));
        assert!(window.awaits_receipt(3, 4) && !window.awaits_receipt(4, 4), "that of B, for a while");
        for _ in 0..2 {
            assert_eq!(window.answered(1, Answer::Completed), Ok(()));
        }
        assert_eq!(window.in_flight_messages(), 1);
        assert_eq!(window.answered(2, Answer::Refused), Ok(()));
        assert_eq!((window.bytes(), window.in_flight_messages()), (0, 0));
    }

    #[test]
    fn an_answer_to_another_qos_changes_nothing() {
        let mut window = Window::default();
        offer(&mut window, 'a');
        offer(&mut window, 'B');
        for (packet_identifier, answer) in [
            (1, Answer::Received),
            (1, Answer::Refused),
            (1, Answer::Completed),
            (2, Answer::Acknowledged),
            (2, Answer::Completed),
        ] {
            assert_eq!(window.answered(packet_identifier, answer), Err(Unexpected), "{answer:?}");
        }
        assert_eq!(window.answered(2, Answer::Received), Ok(()));
        for answer in [Answer::Acknowledged, Answer::Refused] {
            assert_eq!(window.answered(2, answer), Err(Unexpected), "{answer:?}");
        }
        assert_eq!((window.bytes(), window.in_flight_messages()), (10, 2));
    }

    #[test]
    fn bytes_are_a_limit_of_their_own() {
        let mut window = Window::default();
        assert_eq!(window.offer(|| 'a', 95, 0, &LIMITS), Offer::Send(1));
        assert_eq!(window.offer(|| 'b', 6, 0, &LIMITS), Offer::Full);
        assert_eq!(window.offer(|| 'b', 5, 0, &LIMITS), Offer::Send(2));
    }

    #[test]
    fn acknowledgements_may_come_out_of_order_twice_or_for_nothing() {
        let mut window = Window::default();
        offer(&mut window, 'a');
        offer(&mut window, 'b');
        for packet_identifier in [2, 2, 7] {
            assert_eq!(window.answered(packet_identifier, Answer::Acknowledged), Ok(()));
        }
        assert_eq!((window.in_flight_messages(), window.bytes()), (1, 10), "b has left its place");
        for _ in 0..2 {
            assert_eq!(window.answered(1, Answer::Acknowledged), Ok(()));
            assert_eq!((window.in_flight_messages(), window.bytes()), (0, 0));
        }
    }

    #[test]
    fn packet_identifiers_wrap_around_without_zero() {
        let mut window = Window::default();
        for round in 0..70_000_u32 {
            let expected = u16::try_from(round % 65_535 + 1).expect("at most 65,535");
            assert_eq!(offer(&mut window, 'x'), Offer::Send(expected));
            if round > 0 {
                let previous = if expected == 1 { 65_535 } else { expected - 1 };
                assert_eq!(window.answered(previous, Answer::Acknowledged), Ok(()));
                assert_eq!(window.in_flight_messages(), 1);
            }
        }
    }

    /// Acknowledged messages must not occupy the window behind an unacknowledged one, which would stop all delivery.
    #[test]
    fn open_messages_take_their_own_places_and_identifiers_only() {
        let limits = WindowLimits { in_flight_messages_max: 6, messages_max: 6, ..LIMITS };
        let (mut window, mut open) = (Window::default(), Vec::new());
        for round in 0..200_000 {
            let Offer::Send(identifier) = window.offer(|| 'x', 1, 0, &limits) else {
                panic!("{round} waits")
            };
            assert!(identifier != 0 && !open.contains(&identifier), "{identifier} in round {round}");
            if [0, 1, 40_000, 65_534, 70_000].contains(&round) {
                open.push(identifier);
            } else {
                assert_eq!(window.answered(identifier, Answer::Acknowledged), Ok(()));
            }
            assert_eq!(window.in_flight_messages(), open.len());
        }
        for (answered, position) in [3, 0, 4, 2, 1].into_iter().enumerate() {
            assert_eq!(window.answered(open[position], Answer::Acknowledged), Ok(()));
            assert_eq!(window.bytes(), 4 - answered);
        }
    }

    #[test]
    fn the_only_free_identifier_is_found() {
        let limits =
            WindowLimits { in_flight_messages_max: u16::MAX, messages_max: 70_000, bytes_max: 70_000 };
        let mut window = Window::default();
        for identifier in 1..=u16::MAX {
            assert_eq!(window.offer(|| 'x', 1, 0, &limits), Offer::Send(identifier));
        }
        for identifier in [30_000, 7, u16::MAX, u16::MAX] {
            assert_eq!(window.answered(identifier, Answer::Acknowledged), Ok(()));
            assert_eq!(window.offer(|| 'x', 1, 0, &limits), Offer::Send(identifier));
        }
        assert_eq!(window.offer(|| 'x', 1, 0, &limits), Offer::Queued);
    }

    /// A retransmission would make a paused `mosquitto_sub` print each QoS 2 message twice.
    #[test]
    fn messages_with_qos_2_and_retained_ones_are_never_overdue() {
        let mut window = Window::default();
        offer(&mut window, 'A');
        offer(&mut window, 'r');
        assert_eq!(window.overdue(1000, 40).count(), 0);
    }

    #[test]
    fn overdue_messages_come_once_per_interval_and_acknowledged_ones_never() {
        let mut window = Window::default();
        offer(&mut window, 'a');
        offer(&mut window, 'b');
        assert_eq!(window.answered(2, Answer::Acknowledged), Ok(()));
        assert_eq!(window.overdue(39, 40).count(), 0);
        assert_eq!(window.overdue(40, 40).collect::<Vec<_>>(), [(1, &'a')]);
        assert_eq!(window.overdue(41, 40).count(), 0);
    }
}
