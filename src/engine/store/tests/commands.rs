//! Tests of the encoding of commands in the log.

use std::assert_matches;

use bytes::Bytes;
use proptest::prelude::{any, proptest};
use prost::Message as _;
use rookery_proto::rookery::storage::v1 as pb;

use super::sample::{self, decode_command, encode_command};
use crate::domain::catalog::{Catalog, Command, OpenSession, TokenCondition};
use crate::domain::credential::CredentialReference;
use crate::domain::id::{FolderId, TokenId};
use crate::domain::token::{FolderGrant, Role, TokenProof};
use crate::store::wire::{self, WireError};

#[test]
fn every_command_reads_back_and_has_one_encoding() {
    for command in sample::history().into_iter().chain(sample::sessions(5)) {
        let bytes = wire::encode_command(&command, 2);
        assert_eq!(sample::decode_up_to(bytes.clone(), 2).as_ref(), Ok(&command));
        assert_eq!(wire::encode_command(&command, 2), bytes);
    }
}

#[test]
fn newer_commands_are_for_releases_that_know_them() {
    let by_token = Command::OpenSession(OpenSession {
        credential: CredentialReference::Token(TokenId::new("t")),
        ..sample::open_session(1, 5)
    });
    let mut key = sample::token(9, Role::Editor, TokenCondition::Always);
    key.token.proof =
        TokenProof::Key { public_key: Bytes::from_static(b"public half"), service_account_id: "".into() };
    let mut contractor = sample::token(10, Role::Viewer, TokenCondition::Always);
    contractor.token.role = None;
    contractor.token.grants = vec![FolderGrant { folder_id: FolderId::new("f1"), role: Role::DeviceWriter }];
    let auditor = sample::token(11, Role::Auditor, TokenCondition::Always);
    let others = [by_token, Command::CreateToken(key), Command::CreateToken(contractor)];
    let others = others.into_iter().chain([Command::CreateToken(auditor)]);
    for command in sample::entry_changes().into_iter().chain(sample::puts()).chain(others) {
        let bytes = wire::encode_command(&command, 2);
        assert_eq!(sample::decode_up_to(bytes.clone(), 2), Ok(command));
        // A release that knows only format 1 must reject these commands. Skipping them would make it diverge.
        assert_eq!(decode_command(bytes), Err(WireError::UnknownVersion { found: 2, newest_known: 1 }));
    }
}

#[test]
fn the_sample_history_applies_without_rejections() {
    let mut catalog = Catalog::new();
    for (command, index) in sample::history().into_iter().zip(1..) {
        let text = format!("{command:?}");
        assert!(catalog.apply(index, command, &mut Vec::new()).is_ok(), "{text}");
    }
}

#[test]
fn what_a_newer_version_wrote_is_refused_and_not_skipped() {
    let newer = pb::Command { version: 2, body: Some(pb::command::Body::SetLimits(pb::Limits::default())) };
    let refused = WireError::UnknownVersion { found: 2, newest_known: 1 };
    assert_eq!(decode_command(newer.encode_to_vec().into()), Err(refused));
    let limits = Command::SetLimits(crate::domain::quota::CatalogLimits::default());
    for format in 1..=2 {
        let read = sample::decode_up_to(wire::encode_command(&limits, format), 2);
        assert_eq!(read, Ok(limits.clone()), "a release that knows a format reads it and the older ones");
    }
    // An unknown kind of body decodes as a missing body.
    let unknown_body = Bytes::from_static(&[0x08, 0x01, 0xfa, 0x7f, 0x00]);
    assert_eq!(decode_command(unknown_body), Err(WireError::Missing { field: "command body" }));
    let revoke = Command::RevokeToken { id: crate::domain::id::TokenId::new("t") };
    let mut cut = encode_command(&revoke).to_vec();
    cut.pop();
    assert_matches!(decode_command(cut.into()), Err(WireError::Encoding(_)));
}

#[test]
fn whatever_qos_a_message_has_its_command_reads_back() {
    // A command is logged before it is decoded, so one that cannot be decoded stops the node at every start.
    let message = crate::domain::catalog::SetPermanent {
        space: crate::domain::principal::SpaceId::Registry(crate::domain::id::RegistryId::new("r")),
        topic: "$registries/r/state".into(),
        payload: Bytes::from_static(b"x"),
        properties: Bytes::new(),
        qos: crate::mqtt::qos::QoS::ExactlyOnce,
        at: crate::domain::timestamp::Timestamp::default(),
        origin: None,
        publisher: None,
        tag: None,
    };
    let command = Command::SetPermanent(message);
    assert_eq!(sample::decode_up_to(wire::encode_command(&command, 2), 2), Ok(command));
}

proptest! {
    #[test]
    fn no_bytes_make_decoding_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = decode_command(bytes.into());
    }

    #[test]
    fn no_damage_makes_decoding_panic(which in any::<proptest::sample::Index>(), at in any::<proptest::sample::Index>(), bit in 0_u8..8) {
        let history = [sample::history(), sample::sessions(5)].concat();
        let mut bytes = encode_command(&history[which.index(history.len())]).to_vec();
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << bit;
        let _ = decode_command(bytes.into());
    }
}
