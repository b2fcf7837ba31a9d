//! Tests of calls: their outcomes, and how long a retry finds them.

use bytes::Bytes;

use super::Fixture;
use super::mailbox::{report, send};
use super::persistent::at;
use super::sessions::{fixture, id};
use crate::domain::catalog::{
    Catalog, Command, Event, Limit, MailboxChange, MailboxStep, Outcome, Rejection,
};
use crate::domain::device_call::CallOutcome::{self, Answered, NotSent, Unknown};
use crate::domain::device_command::{CommandId, CommandReply, MailboxCommand};
use crate::domain::id::DeviceId;
use crate::domain::not_sent::NotSentCause::{NotSubscribed, NotWritten, Offline};
use crate::mqtt::qos::QoS;

/// A call at second 1, with a timeout of 10 s.
fn call(number: u64, expects_reply: bool) -> Command {
    let call = MailboxCommand::call(CommandId(number), Bytes::from_static(b"open"), at(1), 10);
    Command::ChangeMailbox(MailboxChange::send(DeviceId::new("d1"), MailboxCommand { expects_reply, ..call }))
}

fn reply(number: u64) -> Command {
    report(number, 2, MailboxStep::Replied(CommandReply::new(b"done", 100), false))
}

impl Fixture {
    fn outcome(&self, number: u64) -> Option<CallOutcome> {
        let found = self.catalog.require_command(&DeviceId::new("d1"), CommandId(number));
        found.ok().map(|call| call.call_outcome())
    }
}

#[test]
fn a_call_without_a_recipient_is_never_sent_even_by_its_retry() {
    let mut fixture = fixture();
    fixture.take(call(1, true));
    fixture.open(id(1, 0), "d1", "deaf");
    fixture.take(call(2, true));
    fixture.listen(id(1, 1), "listening", QoS::AtLeastOnce);
    [call(1, true), call(2, true)].into_iter().for_each(|it| fixture.take(it));
    assert_eq!(
        [fixture.outcome(1), fixture.outcome(2)],
        [Some(NotSent(Offline)), Some(NotSent(NotSubscribed))]
    );
    assert_eq!(fixture.handovers(), []);
    assert!(fixture.catalog.commands_of(&DeviceId::new("d1")).iter().all(|it| it.attempts == 0));
}

#[test]
fn a_call_goes_to_one_connection_whatever_happens_to_it() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        let mut fixture = fixture();
        fixture.listen(id(1, 0), "older", qos);
        fixture.listen(id(2, 0), "newer", qos);
        (1..=6).for_each(|number| fixture.take(call(number, number <= 3)));
        let sent = fixture.events.iter().filter_map(|event| match event {
            Event::CommandSent(it) => Some(it.carrier.qos),
            _ => None,
        });
        assert_eq!(sent.collect::<Vec<_>>(), [[QoS::AtMostOnce; 3], [qos; 3]].concat());
        fixture.events.clear();

        let written =
            if qos == QoS::AtMostOnce { MailboxStep::Written(id(2, 0)) } else { MailboxStep::Acknowledged };
        fixture.take(report(4, 2, written));
        [1, 5].into_iter().for_each(|number| fixture.take(report(number, 2, MailboxStep::Skipped(id(2, 0)))));
        fixture.register(2, None);
        // The device may reply through another node, but a late report proves nothing.
        [reply(2), report(3, 2, MailboxStep::Skipped(id(2, 0)))].into_iter().for_each(|it| fixture.take(it));
        fixture.tick(11);
        let expected = [NotSent(NotWritten), Answered, Unknown, Answered, NotSent(NotWritten), Unknown];
        assert_eq!((1..=6).filter_map(|it| fixture.outcome(it)).collect::<Vec<_>>(), expected, "{qos:?}");
        assert_eq!(fixture.handovers(), []);
    }
}

/// After 101 further commands, the same idempotency key delivered a command again.
#[test]
fn a_displaced_call_keeps_its_outcome_for_two_minutes_after_its_deadline() {
    let mut fixture = fixture();
    fixture.listen(id(1, 0), "a", QoS::AtLeastOnce);
    for number in 1..=120 {
        [call(number, true), reply(number)].into_iter().for_each(|it| fixture.take(it));
    }
    let device = DeviceId::new("d1");
    assert!(fixture.catalog.commands_of(&device).iter().all(|it| it.id != CommandId(1)));
    fixture.tick(130);
    fixture.events.clear();
    let Ok(Outcome::Command(first)) = fixture.apply(call(1, true)) else { panic!("the retry is accepted") };
    assert_eq!(
        (first.call_outcome(), first.reply(), first.original_reply_bytes()),
        (Answered, &[][..], Some(4))
    );
    assert_eq!(fixture.handovers(), []);

    let mut deleted = fixture.catalog.clone();
    deleted.change_commands_of(&device, |mailboxes| mailboxes.remove_device(&device));
    assert_eq!(deleted.mailboxes, Catalog::new().mailboxes);

    while fixture.catalog.advance_commands(at(131), &mut Vec::new()) {}
    assert_eq!((fixture.outcome(1), fixture.outcome(120)), (None, Some(Answered)));
    assert_eq!(fixture.catalog.command_totals().1, fixture.catalog.finished_command_totals().1);
}

#[test]
fn a_call_without_room_for_its_outcome_is_rejected() {
    let mut fixture = fixture();
    fixture.catalog.limits.command_bytes_max = 3000;
    let accepted = (1..100).take_while(|number| fixture.apply(call(*number, true)).is_ok()).count() as u64;
    // The next one may be accepted only by displacing a finished call, which stays as an outcome.
    assert!((9..=11).contains(&accepted), "{accepted}");
    let full = Rejection::TooMany { limit: Limit::CommandBytes, max: 3000 };
    assert_eq!(fixture.apply(call(100, true)), Err(full));
    assert!((1..=accepted).all(|number| fixture.outcome(number) == Some(NotSent(Offline))));
}

/// Polling a device with calls erased the outcome of its commands.
#[test]
fn no_number_of_calls_displaces_a_command() {
    for (format, calls_of_ten) in [(11, 9), (12, 9), (12, 8), (12, 7), (12, 4)] {
        let (mut fixture, mut sent) = (fixture().in_format(format), Vec::new());
        for number in 0..400 {
            if number * 7 % 10 < calls_of_ten {
                fixture.take(call(number, true));
            } else {
                fixture.take(send(number, 1));
                fixture.take(report(number, 1, MailboxStep::Cancel));
                sent.push(CommandId(number));
            }
        }
        let (calls, commands): (Vec<_>, Vec<_>) =
            fixture.catalog.commands_of(&DeviceId::new("d1")).iter().partition(|it| it.is_call());
        let keeps_newest = commands.iter().map(|it| &it.id).eq(&sent[sent.len().saturating_sub(100)..]);
        assert_eq!(keeps_newest, format == 12, "{calls_of_ten} calls of ten");
        assert_eq!(
            calls.len(),
            (100 - commands.len()).max(if format == 12 { 20 } else { 0 }),
            "{calls_of_ten} calls of ten"
        );
    }
}

/// A full mailbox rejected the calls to a connected device.
#[test]
fn pending_calls_and_commands_have_separate_quotas() {
    let mut fixture = fixture();
    fixture.listen(id(1, 0), "a", QoS::AtLeastOnce);
    for number in 0..100 {
        [send(number, 1), call(100 + number, true)].into_iter().for_each(|it| fixture.take(it));
    }
    let full = Err(Rejection::TooMany { limit: Limit::CommandsPerDevice, max: 100 });
    assert_eq!([fixture.apply(send(200, 1)), fixture.apply(call(201, true))], [full.clone(), full]);
}
