//! The in-flight window: what a session has sent with QoS 1 or 2 and not seen acknowledged, and what waits behind it.
//!
//! A pure machine: it hands out packet identifiers, keeps messages until their PUBACK or PUBREC, and says which to send
//! (again). It lives as long as the connection; no session state survives it (U-M5).

use std::collections::VecDeque;

/// The limits of a window. Where they come from: the configuration (`limits.*`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WindowLimits {
    /// Maximum number of messages sent and not yet acknowledged. 1 to 65,535.
    pub in_flight_messages_max: u16,
    /// Maximum number of messages in flight and waiting, together.
    pub messages_max: usize,
    /// Maximum number of their bytes, together.
    pub bytes_max: usize,
}

/// What to do with a message that was offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// Send it now, with this packet identifier.
    Send(u16),
    /// It waits until the window has room.
    Queued,
    /// The window is full, and so is the queue behind it; the message was not taken.
    Full,
}

/// A message in a window.
pub trait WindowMessage {
    /// Whether it is sent with QoS 2, so that the client answers with PUBREC and PUBCOMP instead of PUBACK.
    fn is_exactly_once(&self) -> bool;
}

/// A client's acknowledgement of a message that it was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// PUBACK.
    Acknowledged,
    /// PUBREC: it has the message, which need not be kept any more.
    Received,
    /// PUBREC with an error: it does not want the message.
    Refused,
    /// PUBCOMP.
    Completed,
}

/// The answer does not fit this message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unexpected;

#[derive(Debug)]
struct InFlight<F> {
    packet_identifier: u16,
    sent_tick: u32,
    stage: Stage<F>,
}

/// How far the delivery of a message is.
#[derive(Debug)]
enum Stage<F> {
    /// Sent, with its bytes.
    Sent(F, usize),
    /// The client has it: PUBREL was sent, and PUBCOMP is awaited (QoS 2).
    Released,
    /// Over. It is removed when all before it are over, too.
    Over,
}

/// The window of one session over frames of type `F`. Time comes in as ticks of any unit.
#[derive(Debug)]
pub struct Window<F> {
    in_flight: VecDeque<InFlight<F>>,
    waiting: VecDeque<(F, usize)>,
    bytes: usize,
    next_packet_identifier: u16,
}

impl<F> Default for Window<F> {
    fn default() -> Self {
        Self { in_flight: VecDeque::new(), waiting: VecDeque::new(), bytes: 0, next_packet_identifier: 1 }
    }
}

/// The largest packet identifier (MQTT-2.3.1-1: never zero).
const PACKET_IDENTIFIER_MAX: u16 = u16::MAX;

impl<F: WindowMessage> Window<F> {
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

    /// Offers a message of `bytes` bytes. `make` is called only if the message is taken.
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
        self.bytes += bytes;
        if self.waiting.is_empty() && self.in_flight.len() < usize::from(limits.in_flight_messages_max) {
            Offer::Send(self.start(make(), bytes, tick))
        } else {
            self.waiting.push_back((make(), bytes));
            Offer::Queued
        }
    }

    fn start(&mut self, frame: F, bytes: usize, tick: u32) -> u16 {
        let packet_identifier = self.next_packet_identifier;
        self.next_packet_identifier =
            if packet_identifier == PACKET_IDENTIFIER_MAX { 1 } else { packet_identifier + 1 };
        self.in_flight.push_back(InFlight {
            packet_identifier,
            sent_tick: tick,
            stage: Stage::Sent(frame, bytes),
        });
        packet_identifier
    }

    /// Takes an answer. One to a message that is not in flight is ignored: MQTT 3.1.1 does not make it an error, and a
    /// client may repeat itself.
    ///
    /// # Errors
    /// [`Unexpected`]; nothing has changed then.
    pub fn answered(&mut self, packet_identifier: u16, answer: Answer) -> Result<(), Unexpected> {
        let Some((position, entry)) = self.entry(packet_identifier) else { return Ok(()) };
        let next = match (&entry.stage, answer) {
            (Stage::Over, _) | (Stage::Released, Answer::Received) => return Ok(()),
            (Stage::Sent(frame, _), Answer::Acknowledged) if !frame.is_exactly_once() => Stage::Over,
            (Stage::Sent(frame, _), Answer::Refused) if frame.is_exactly_once() => Stage::Over,
            (Stage::Sent(frame, _), Answer::Received) if frame.is_exactly_once() => Stage::Released,
            (Stage::Released, Answer::Completed) => Stage::Over,
            _ => return Err(Unexpected),
        };
        // Most answers are to the first message and end it.
        let before = match next {
            Stage::Over if position == 0 => self.in_flight.pop_front().map(|entry| entry.stage),
            next => Some(std::mem::replace(&mut entry.stage, next)),
        };
        if let Some(Stage::Sent(_, bytes)) = before {
            self.bytes -= bytes;
        }
        while self.in_flight.front().is_some_and(|entry| matches!(entry.stage, Stage::Over)) {
            self.in_flight.pop_front();
        }
        Ok(())
    }

    #[inline]
    fn entry(&mut self, packet_identifier: u16) -> Option<(u16, &mut InFlight<F>)> {
        let first = self.in_flight.front()?;
        // Identifiers in flight follow one another without gaps, so the position is the distance from the first.
        let first = first.packet_identifier;
        let position = if packet_identifier >= first {
            packet_identifier - first
        } else {
            packet_identifier.wrapping_add(PACKET_IDENTIFIER_MAX - first)
        };
        let entry = self.in_flight.get_mut(usize::from(position))?;
        (entry.packet_identifier == packet_identifier).then_some((position, entry))
    }

    /// The next waiting message that the window has room for now, if any: its identifier and itself. Expired ones are
    /// dropped.
    pub fn next_to_send(
        &mut self,
        tick: u32,
        limits: &WindowLimits,
        is_late: impl Fn(&F) -> bool,
    ) -> Option<(u16, &F)> {
        if self.waiting.is_empty() || self.in_flight.len() >= usize::from(limits.in_flight_messages_max) {
            return None;
        }
        let (frame, bytes) = loop {
            let (frame, bytes) = self.waiting.pop_front()?;
            if !is_late(&frame) {
                break (frame, bytes);
            }
            self.bytes -= bytes;
        };
        let packet_identifier = self.start(frame, bytes, tick);
        match &self.in_flight.back()?.stage {
            Stage::Sent(frame, _) => Some((packet_identifier, frame)),
            Stage::Released | Stage::Over => None,
        }
    }

    /// The messages that have been in flight for `age_ticks` or more, oldest first, to be sent again with DUP
    /// (MQTT-3.3.1-1); each counts as sent at `tick`.
    pub fn overdue(&mut self, tick: u32, age_ticks: u32) -> impl Iterator<Item = (u16, &F)> {
        self.in_flight.iter_mut().filter_map(move |entry| {
            if tick.wrapping_sub(entry.sent_tick) < age_ticks {
                return None;
            }
            entry.sent_tick = tick;
            match &entry.stage {
                Stage::Sent(frame, _) => Some((entry.packet_identifier, frame)),
                Stage::Released | Stage::Over => None,
            }
        })
    }

    /// Gives the memory of emptied queues back; for sessions that have gone quiet.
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

    /// Capital letters are sent with QoS 2.
    impl WindowMessage for char {
        fn is_exactly_once(&self) -> bool {
            self.is_uppercase()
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
        assert_eq!(window.next_to_send(0, &LIMITS, |_| false), Some((3, &'c')));
        assert_eq!(window.next_to_send(0, &LIMITS, |_| false), None);
        assert_eq!(window.bytes(), 30);
    }

    #[test]
    fn what_is_too_late_is_dropped_without_an_identifier() {
        let mut window = Window::default();
        for name in ['a', 'b', 'c', 'd'] {
            offer(&mut window, name);
        }
        assert_eq!(window.answered(1, Answer::Acknowledged), Ok(()));
        assert_eq!(window.next_to_send(0, &LIMITS, |name| *name == 'c'), Some((3, &'d')));
        assert_eq!((window.bytes(), window.waiting_messages()), (20, 0));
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
        assert_eq!(window.overdue(40, 40).collect::<Vec<_>>(), [(2, &'B')], "the client has A");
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
        assert_eq!(window.in_flight_messages(), 2, "the place of b stays until a is acknowledged");
        assert_eq!(window.bytes(), 10);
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
