//! Commands: which connection gets one, and what the end of a connection or a late report makes of its status.

use bytes::Bytes;

use super::persistent::at;
use super::sessions::{fixture, id};
use super::{Fixture, owner};
use crate::domain::catalog::{Change, Command, Event, MailboxChange, MailboxStep};
use crate::domain::device_command::{CommandId, CommandStatus, MailboxCommand};
use crate::domain::id::{DeviceId, PasswordId};
use crate::domain::session::SessionId;
use crate::mqtt::qos::QoS;

/// Accepts a command that lives for a minute. Those with an even id expect a reply.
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
    fn listen(&mut self, connection: SessionId, client_id: &str, qos: QoS) {
        self.open(connection, "d1", client_id);
        self.change(connection, &[("$devices/d1/commands/#", qos)], &[], 10).expect("it may subscribe");
    }

    fn take(&mut self, command: Command) {
        self.apply(command).expect("it is taken");
    }

    fn statuses(&self) -> Vec<(CommandStatus, u32)> {
        self.catalog.commands_of(&DeviceId::new("d1")).iter().map(|it| (it.status, it.attempts)).collect()
    }

    /// Who was handed which command since the last call.
    fn handovers(&mut self) -> Vec<(SessionId, u64)> {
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
        |number, seconds| report(number, seconds, MailboxStep::Replied(Bytes::from_static(b"ok"), false));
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
