//! Tests the in-flight window.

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
fn exactly_the_skipped_frames_are_kept_in_any_order_of_acknowledgements() {
    let limits = WindowLimits { in_flight_messages_max: 100, messages_max: 100, bytes_max: 100 };
    // Each pair of bits sends a message, or acknowledges one of the first three.
    for script in 0..1_usize << 16 {
        let (mut window, mut open, mut latest) = (Window::default(), Vec::<(u16, u32)>::new(), 0);
        for tick in 0..8_u32 {
            let choice = (script >> (2 * tick)) & 3;
            if choice == 3 || choice >= open.len() {
                let Offer::Send(identifier) = window.offer(|| 'a', 1, tick, &limits) else {
                    panic!("there is room")
                };
                open.push((identifier, tick));
            } else {
                let (identifier, _) = open.remove(choice);
                assert_eq!(window.answered(identifier, Answer::Acknowledged), Ok(()));
                latest = identifier.max(latest);
            }
        }
        let (skipped, unanswered): (Vec<_>, Vec<_>) = open.into_iter().partition(|it| it.0 < latest);
        assert_eq!(window.unanswered_ticks(50), unanswered.first().map_or(0, |it| 50 - it.1), "{script:#b}");
        assert_eq!(window.drop_sent_frames(|_| false), unanswered.len(), "{script:#b}");
        assert!(window.overdue(50, 1).map(|it| it.0).eq(skipped.iter().map(|it| it.0)), "{script:#b}");
    }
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
        let Offer::Send(identifier) = window.offer(|| 'x', 1, 0, &limits) else { panic!("{round} waits") };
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
    let limits = WindowLimits { in_flight_messages_max: u16::MAX, messages_max: 70_000, bytes_max: 70_000 };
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
