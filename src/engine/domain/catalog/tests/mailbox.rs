//! Tests of device commands: assignment to connections, and the status after disconnects and late reports.

use bytes::Bytes;

use super::persistent::at;
use super::sessions::{fixture, id};
use super::{Fixture, owner};
use crate::domain::catalog::{Change, Command, Event, MailboxChange, MailboxStep};
use crate::domain::device_command::{CommandId, CommandReply, CommandStatus, MailboxCommand};
use crate::domain::id::{DeviceId, PasswordId};
use crate::domain::session::SessionId;
use crate::mqtt::qos::QoS;
use crate::mqtt::reason::Reason;

/// Accepts a command that expires after a minute. Commands with an even ID expect a reply.
pub(super) fn send(number: u64, seconds: u32) -> Command {
    let command = MailboxCommand::new(CommandId(number), Bytes::from_static(b"open"), at(seconds), 60);
    let command = MailboxCommand { expects_reply: number.is_multiple_of(2), ..command };
    Command::ChangeMailbox(MailboxChange::send(DeviceId::new("d1"), command))
}

pub(super) fn report(number: u64, seconds: u32, step: MailboxStep) -> Command {
    Command::ChangeMailbox(MailboxChange {
        device: DeviceId::new("d1"),
        id: CommandId(number),
        at: at(seconds),
        step,
    })
}

impl Fixture {
    pub(super) fn listen(&mut self, connection: SessionId, client_id: &str, qos: QoS) {
        self.open(connection, "d1", client_id);
        self.change(connection, &[("$devices/d1/commands/#", qos)], &[], 10).expect("it may subscribe");
    }

    pub(super) fn take(&mut self, command: Command) {
        self.apply(command).expect("it is taken");
    }

    fn statuses(&self) -> Vec<(CommandStatus, u32)> {
        self.catalog.commands_of(&DeviceId::new("d1")).iter().map(|it| (it.status, it.attempts)).collect()
    }

    /// The (connection, command ID) assignments since the last call.
    pub(super) fn handovers(&mut self) -> Vec<(SessionId, u64)> {
        let sent = self.events.drain(..).filter_map(|event| match event {
            Event::CommandSent(it) => Some((it.carrier.connection, it.command.id.0)),
            _ => None,
        });
        sent.collect()
    }
}

#[test]
fn commands_go_to_the_newest_connection_and_to_the_next_when_its_node_is_lost() {
    let mut fixture = fixture();
    fixture.listen(id(1, 0), "older", QoS::AtLeastOnce);
    fixture.listen(id(2, 0), "newer", QoS::AtLeastOnce);
    [5, 3, 1, 3].into_iter().for_each(|number| fixture.take(send(number, 1)));
    assert_eq!(fixture.handovers(), [(id(2, 0), 5), (id(2, 0), 3), (id(2, 0), 1)]);

    fixture.take(report(3, 2, MailboxStep::Acknowledged));
    fixture.register(2, None);
    assert_eq!(fixture.handovers(), [(id(1, 0), 5), (id(1, 0), 1)]);
    fixture.register(1, None);
    let waiting = (CommandStatus::Waiting, 2);
    assert_eq!(fixture.statuses(), [waiting, (CommandStatus::Delivered, 1), waiting]);
}

#[test]
fn a_command_with_qos_0_is_not_repeated_when_its_node_is_lost() {
    let mut fixture = fixture();
    fixture.listen(id(1, 0), "a", QoS::AtMostOnce);
    fixture.take(send(1, 1));
    fixture.register(1, None);
    fixture.listen(id(2, 0), "a", QoS::AtMostOnce);
    assert_eq!(fixture.handovers(), [(id(1, 0), 1)]);
    assert_eq!(fixture.statuses(), [(CommandStatus::Sent, 1)]);
}

#[test]
fn a_revoked_connection_gets_nothing_from_one_that_ends_before_it() {
    for (older, newer) in [(0, 1), (1, 0)] {
        let mut fixture = fixture();
        fixture.listen(id(1, older), "older", QoS::AtLeastOnce);
        fixture.listen(id(1, newer), "newer", QoS::AtLeastOnce);
        fixture.take(send(1, 1));
        fixture.done(Change::DeletePassword { owner: owner("d1"), id: PasswordId::new("p") });
        assert_eq!(fixture.handovers(), [(id(1, newer), 1)]);
        assert_eq!(fixture.statuses(), [(CommandStatus::Waiting, 1)]);
    }
}

#[test]
fn a_reply_counts_once_the_command_was_sent_and_until_its_deadline() {
    let reply =
        |number, seconds| report(number, seconds, MailboxStep::Replied(CommandReply::new(b"ok", 2), false));
    let mut fixture = fixture();
    [send(2, 1), send(4, 1), reply(2, 2)].into_iter().for_each(|command| fixture.take(command));
    assert_eq!(fixture.statuses(), [(CommandStatus::Waiting, 0); 2]);

    fixture.listen(id(1, 0), "a", QoS::AtLeastOnce);
    [reply(2, 60), reply(4, 61), report(2, 60, MailboxStep::Acknowledged)]
        .into_iter()
        .for_each(|it| fixture.take(it));
    assert_eq!(fixture.statuses(), [(CommandStatus::Succeeded, 1), (CommandStatus::Expired, 1)]);
}

#[test]
fn commands_expire_by_their_deadlines_and_are_forgotten_a_week_later() {
    const WEEK_S: u32 = 7 * 24 * 60 * 60;
    let mut fixture = fixture();
    [send(1, 30), send(3, 10), send(5, 20)].into_iter().for_each(|command| fixture.take(command));
    let catalog = &mut fixture.catalog;
    let steps =
        [(70, 2, 3), (80, 1, 3), (90, 0, 3), (WEEK_S + 70, 0, 2), (WEEK_S + 80, 0, 1), (WEEK_S + 90, 0, 0)];
    for (seconds, open, known) in steps {
        assert_eq!(catalog.next_command_due(), Some(at(seconds)));
        assert!(!catalog.advance_commands(at(seconds - 1), &mut Vec::new()));
        assert!(catalog.advance_commands(at(seconds), &mut Vec::new()));
        assert_eq!(
            (catalog.command_totals().0, catalog.commands_of(&DeviceId::new("d1")).len()),
            (open, known)
        );
    }
    assert_eq!((catalog.next_command_due(), catalog.command_totals()), (None, (0, 0)));
}

fn send_with(number: u64, key: &str, attempts_max: u32) -> Command {
    let command = MailboxCommand::new(CommandId(number), Bytes::new(), at(1), 3600);
    let command = MailboxCommand { key: key.into(), attempts_max, ..command };
    Command::ChangeMailbox(MailboxChange::send(DeviceId::new("d1"), command))
}

/// Format 4 must not resend a replaced command when its dead connection closes. Format 3 must still do so.
#[test]
fn sent_commands_are_replaced_and_canceled_from_format_4_on() {
    for (has_format_4, status) in [(false, CommandStatus::Waiting), (true, CommandStatus::Canceled)] {
        let mut fixture = fixture().in_format(if has_format_4 { 4 } else { 3 });
        fixture.listen(id(1, 0), "a", QoS::AtLeastOnce);
        (1..=3).for_each(|number| fixture.take(send_with(number, "valve", 0)));
        fixture.take(report(1, 2, MailboxStep::Acknowledged));
        assert_eq!(fixture.apply(report(3, 2, MailboxStep::Cancel)).is_ok(), has_format_4);
        fixture.register(1, None);
        assert_eq!(fixture.statuses(), [(CommandStatus::Delivered, 1), (status, 1), (status, 1)]);
        let commands = fixture.catalog.commands_of(&DeviceId::new("d1"));
        let successors: Vec<_> = commands.iter().map(|it| it.successor()).collect();
        assert_eq!(successors, [None, has_format_4.then_some(CommandId(3)), None]);
    }
}

#[test]
fn only_a_command_that_was_written_uses_up_an_attempt() {
    let mut fixture = fixture();
    fixture.listen(id(1, 0), "a", QoS::AtLeastOnce);
    (1..=3).for_each(|number| fixture.take(send_with(number, "", 1)));
    fixture.take(report(1, 2, MailboxStep::Skipped(id(1, 0))));
    fixture.take(report(2, 2, MailboxStep::Rejected(Reason::NotAuthorized)));
    fixture.register(1, None);
    let failed = (CommandStatus::Failed, 1);
    assert_eq!(fixture.statuses(), [(CommandStatus::Waiting, 0), failed, failed]);
}

#[test]
fn publishers_wait_only_for_a_device_that_keeps_acknowledging() {
    let (mut fixture, device) = (fixture(), DeviceId::new("d1"));
    (1..=100).for_each(|number| fixture.take(send_with(number, "", 0)));
    assert_eq!(fixture.catalog.full_mailboxes().collect::<Vec<_>>(), [(&device, 100)]);
    assert!(!fixture.catalog.delays_command(&device, 50, at(1)), "the device is offline");

    fixture.listen(id(1, 0), "a", QoS::AtLeastOnce);
    let sent_at = fixture.catalog.session(id(1, 0)).unwrap().opened_at.max(at(1));
    let delays = |it: &Fixture, seconds| it.catalog.delays_command(&device, 0, sent_at.plus_seconds(seconds));
    assert_eq!([4, 5].map(|seconds| delays(&fixture, seconds)), [true, false]);
    for (number, seconds, is_fast_enough) in [(1, 10, true), (2, 30, false)] {
        let (id, at) = (CommandId(number), sent_at.plus_seconds(seconds));
        let change = MailboxChange { device: device.clone(), id, at, step: MailboxStep::Acknowledged };
        fixture.take(Command::ChangeMailbox(change));
        assert_eq!(delays(&fixture, seconds + 1), is_fast_enough);
    }
    assert_eq!(fixture.catalog.full_mailboxes().count(), 0);
}
