//! Tests of the log and snapshot encoding of device commands, provisioning and expiring credentials.

use bytes::Bytes;

use super::sample;
use crate::domain::authority::{Applicant, Authority};
use crate::domain::catalog::tests::revocations::{link, upload};
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, Command, CrlUpload, MailboxChange, MailboxStep, OpenSession,
    ProvisioningChange, RevocationChange, SpaceSettingsPatch, TokenCondition, UpdateDevice, UpdateRegistry,
};
use crate::domain::credential::{Certificate, Fingerprint};
use crate::domain::device_command::{CommandId, CommandReply, MailboxCommand};
use crate::domain::device_naming::{FieldValues, NamingRule};
use crate::domain::id::{DeviceId, OperationId, RegistryId, TokenId};
use crate::domain::revocation::{CrlKind, SerialNumber};
use crate::domain::timestamp::Timestamp;
use crate::domain::token::Role;
use crate::store::wire;

const NOW: Timestamp = Timestamp::from_nanoseconds(7_000_000_000_000_000);

fn certificate(number: u8) -> Certificate {
    Certificate::new([number; 32], Fingerprint::from_sha1(&[number; 20]), "text", NOW)
}

fn mutate(operation: &str, change: Change) -> Command {
    let Some(Command::Mutate(mut mutation)) = sample::history().into_iter().next() else {
        panic!("it begins with one")
    };
    (mutation.change, mutation.operation_id, mutation.idempotency_key) =
        (change, OperationId::new(operation), None);
    Command::Mutate(mutation)
}

fn mailbox() -> Vec<Command> {
    let device = || DeviceId::new("d1");
    let send = |id| {
        let command = MailboxCommand {
            subtopic: Some("door".into()),
            key: "lock".into(),
            payload_digest: 7,
            properties: b"\x03\0\x01x"[..].into(),
            expects_reply: true,
            ..MailboxCommand::new(CommandId(id), Bytes::from_static(b"\0\xff"), NOW, 60)
        };
        MailboxChange::send(device(), command)
    };
    let connection = sample::open_session(2, 100).id;
    let then = |id, step| MailboxChange { step, ..send(id) };
    let changes = [
        send(1),
        then(1, MailboxStep::Skipped(connection)),
        send(u64::MAX),
        then(u64::MAX, MailboxStep::Written(connection)),
        then(u64::MAX, MailboxStep::Acknowledged),
        then(u64::MAX, MailboxStep::Replied(CommandReply { kept: "no".into(), original_bytes: 0 }, true)),
        send(2),
        then(2, MailboxStep::Skipped(connection)),
        then(2, MailboxStep::Cancel),
        send(3),
    ];
    changes.map(Command::ChangeMailbox).into()
}

fn provisioning() -> Vec<Command> {
    let change = |change| Command::ChangeOnboarding(RegistryId::new("r1"), change);
    let authority = Authority {
        name: "factory".into(),
        certificate: certificate(90),
        subject_digest: [1; 32],
        key_digest: [2; 32],
        admits_any: true,
        renew_registered: None,
        strict: None,
        naming: NamingRule::default(),
        labels: sample::labels(),
        per_minute: 9,
        rested_at: Timestamp::default(),
    };
    let applicant = Applicant {
        key_digest: [2; 32],
        certificate: certificate(91),
        not_before_s: -5,
        name: "pump".into(),
        identifiers: FieldValues::default(),
        prefers_serial_numbers: false,
        same_key_as: None,
        registered: None,
        serial_number: None,
        fresh_id: DeviceId::new("d9"),
    };
    vec![
        change(ProvisioningChange::Add(Box::new(authority))),
        change(ProvisioningChange::Admit(Box::new(applicant))),
        mutate("delete", Change::DeleteDevice { id: DeviceId::new("d9") }),
        change(ProvisioningChange::Unblock("pump".into())),
        change(ProvisioningChange::Remove("factory".into())),
    ]
}

fn others() -> Vec<Command> {
    let mut token = sample::token(9, Role::Viewer, TokenCondition::Always);
    token.token.expires_at = Some(NOW);
    let sessions = SpaceSettingsPatch { mailbox_s: Some(5), ..SpaceSettingsPatch::default() };
    let attributes = AttributesPatch { sessions, ..AttributesPatch::default() };
    let disable = UpdateDevice {
        id: DeviceId::new("d1"),
        attributes: AttributesPatch::default(),
        topic_aliases: None,
        disabled: Some(true),
    };
    vec![
        Command::CreateToken(token),
        Command::TokenUsed { id: TokenId::new("t9"), at: NOW },
        Command::OpenSession(OpenSession { notes_use: true, ..sample::open_session(20, 100) }),
        Command::ReplaceStored(sample::permanent("$devices/d1/config", b"{}"), 0),
        mutate(
            "mailbox",
            Change::UpdateRegistry(UpdateRegistry {
                id: RegistryId::new("r1"),
                attributes,
                log_options: None,
            }),
        ),
        mutate("disable", Change::UpdateDevice(disable)),
    ]
}

#[test]
fn every_command_reads_back_and_so_does_every_state_on_the_way() {
    let mut state = sample::state();
    for (command, index) in [mailbox(), provisioning(), others()].concat().into_iter().zip(200..) {
        assert_eq!(sample::decode_up_to(wire::encode_command(&command, 3), 3).as_ref(), Ok(&command));
        state.apply(index, command, &mut Vec::new()).unwrap();
        let mut bytes = Vec::new();
        wire::write_snapshot(&state, 3, &mut bytes).unwrap();
        assert_eq!(wire::read_snapshot(&mut &bytes[..], 3).unwrap().0, state, "after entry {index}");
    }
}

#[test]
fn the_defaults_of_format_11_read_back() {
    let Change::CreateRegistry(mut registry) = sample::create_registry("new") else { unreachable!() };
    registry.settings = SpaceSettingsPatch::default().for_new_registry(false);
    let decisions = Command::DecideStrictness(vec![([1; 32], true), ([2; 32], false)]);
    for command in [mutate("create", Change::CreateRegistry(registry)), decisions] {
        assert_eq!(sample::decode_up_to(wire::encode_command(&command, 11), 11), Ok(command));
    }
}

#[test]
fn revocations_read_back_and_so_does_every_state_on_the_way() {
    let mut first = CrlUpload { adds_authority: true, ..upload("r1", 0..2500) };
    first.authority.strict = Some(true);
    first.lists[0].held.push(SerialNumber::new(&[0xff; 30]));
    let mut releasing = upload("r1", []);
    (releasing.lists[0].this_update_s, releasing.lists[0].next_update_s) = (5, None);
    let mut delta = upload("r1", [3000]);
    (delta.lists[0].kind, delta.lists[0].this_update_s) = (CrlKind::Delta { released: Vec::new() }, 6);
    let mut postponing = upload("r1", []);
    (postponing.lists[0].this_update_s, postponing.lists[0].next_update_s) = (7, Some(100));
    let decisions = [link(3, Some(2)), CrlUpload { is_locked_out: Some(true), ..link(4, None) }]
        .map(|it| CrlUpload { registry: RegistryId::new("r1"), ..it });
    let (mut state, mut index) = (sample::state(), 200);
    let mut apply = |state: &mut Catalog, command: Command| {
        assert_eq!(sample::decode_up_to(wire::encode_command(&command, 11), 11).as_ref(), Ok(&command));
        index += 1;
        state.apply(index, command, &mut Vec::new()).unwrap();
        let mut bytes = Vec::new();
        wire::write_snapshot(state, 11, &mut bytes).unwrap();
        assert_eq!(wire::read_snapshot(&mut &bytes[..], 11).unwrap().0, *state, "after entry {index}");
    };
    for upload in [first, releasing, delta].into_iter().chain(decisions) {
        for change in state.plan_revocations(&upload, 0).unwrap().changes {
            apply(&mut state, Command::ChangeRevocations(change));
        }
    }
    let mut admit = provisioning().remove(1);
    if let Command::ChangeOnboarding(_, ProvisioningChange::Admit(applicant)) = &mut admit {
        applicant.serial_number = Some(SerialNumber::new(&[0xff; 30]));
    }
    apply(&mut state, admit);
    // After the admission, which its deadline would prevent.
    for change in state.plan_revocations(&postponing, 0).unwrap().changes {
        apply(&mut state, Command::ChangeRevocations(change));
    }
    apply(&mut state, Command::ChangeRevocations(RevocationChange::Clear([2; 32])));
}
