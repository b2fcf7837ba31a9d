//! Tests of the fairness rule and folder quotas, which stop one registry from exhausting the storage of all folders.

use bytes::Bytes;

use super::{Fixture, create_registry, device};
use crate::domain::catalog::{
    Catalog, Change, Command, CreateRegistry, Limit, MailboxChange, MailboxStep, Rejection, SetPermanent,
};
use crate::domain::device_command::{CommandId, MailboxCommand};
use crate::domain::fairness::SharedResource::{CommandBytes, StoredBytes};
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::quota::CatalogLimits;
use crate::mqtt::qos::QoS;

const LIMIT: u64 = 100_000;

/// One registry for each name, with the device `d-NAME`. The first letter of a name is its folder.
fn teams(names: &[&str]) -> Fixture {
    let mut fixture = Fixture::empty();
    let limits =
        CatalogLimits { permanent_bytes_max: LIMIT, command_bytes_max: LIMIT, ..CatalogLimits::default() };
    fixture.apply(Command::SetLimits(limits)).unwrap();
    for name in names {
        let Change::CreateRegistry(registry) = create_registry(name, "") else { unreachable!() };
        fixture.done(Change::CreateRegistry(CreateRegistry {
            folder_id: FolderId::new(&name[..1]),
            ..registry
        }));
        fixture.done(Change::CreateDevice(device(&format!("d-{name}"), name)));
    }
    fixture
}

/// Stores a message that uses `bytes` of the quota.
fn store(fixture: &mut Fixture, name: &str, number: usize, bytes: usize) -> Result<(), Rejection> {
    let topic = format!("$devices/d-{name}/state/{number}");
    let message = SetPermanent {
        space: SpaceId::Registry(RegistryId::new(name)),
        payload: vec![0; bytes - 128 - topic.len()].into(),
        topic: topic.into(),
        properties: Bytes::new(),
        qos: QoS::AtLeastOnce,
        at: fixture.now(),
        origin: None,
        publisher: None,
        tag: None,
    };
    fixture.apply(Command::SetPermanent(message)).map(drop)
}

/// The percentage of the limit that a registry can fill.
fn fill(fixture: &mut Fixture, name: &str) -> usize {
    (0..200).take_while(|number| store(fixture, name, *number, 1000).is_ok()).count()
}

fn send(fixture: &mut Fixture, name: &str, id: u64, bytes: usize) -> Result<(), Rejection> {
    let command = MailboxCommand::new(CommandId(id), vec![0; bytes].into(), fixture.now(), 60);
    let change = MailboxChange::send(DeviceId::new(format!("d-{name}")), command);
    fixture.apply(Command::ChangeMailbox(change)).map(drop)
}

fn assert_indices_are_exact(Fixture { catalog, .. }: &Fixture) {
    assert_eq!(Catalog::from_records(catalog.stamp(), catalog.records()).unwrap().usage, catalog.usage);
}

#[test]
fn the_only_registry_gets_the_whole_limit_and_so_does_any_in_format_3() {
    assert_eq!(fill(&mut teams(&["a1"]), "a1"), 100);
    assert_eq!(fill(&mut teams(&["a1", "b1"]).in_format(3), "a1"), 100);
}

#[test]
fn the_largest_user_is_refused_first_and_can_still_replace_its_messages() {
    let mut fixture = teams(&["a1", "b1"]);
    assert_eq!(fill(&mut fixture, "a1"), 88);
    assert_eq!(fill(&mut fixture, "b1"), 10);
    let refused = Err(Rejection::TooMany { limit: Limit::FairShare(StoredBytes), max: LIMIT });
    assert_eq!(store(&mut fixture, "a1", 0, 2025), refused);
    assert_eq!(store(&mut fixture, "a1", 0, 1000), Ok(()));
    fixture.done(Change::DeleteDevice { id: DeviceId::new("d-a1") });
    assert_eq!(fill(&mut fixture, "b1"), 88);
    assert_indices_are_exact(&fixture);
}

/// A state that grew by one byte was refused, and then acknowledged and dropped, although the quota had room.
#[test]
fn from_format_5_on_a_small_update_is_exempt_from_the_fair_share_but_not_from_quotas() {
    let mut fixture = teams(&["a1", "b1"]).in_format(4);
    store(&mut fixture, "a1", 1000, 40_000).unwrap();
    assert_eq!(fill(&mut fixture, "a1"), 48);
    let refused = |limit, max| Err(Rejection::TooMany { limit, max });
    let over_share = refused(Limit::FairShare(StoredBytes), LIMIT);
    assert_eq!(store(&mut fixture, "a1", 0, 2000), over_share);
    fixture.catalog.enter_format(5);
    assert_eq!(store(&mut fixture, "a1", 0, 2000), Ok(()));
    assert_eq!(store(&mut fixture, "a1", 0, 2001), Ok(()));
    // A large step, a new topic, and a large message.
    for (number, bytes) in [(1, 2025), (500, 200), (1000, 40_001)] {
        assert_eq!(store(&mut fixture, "a1", number, bytes), over_share);
    }
    let quota = |max| Command::ChangeQuotas(FolderId::new("a"), [(StoredBytes, max)].into());
    fixture.apply(quota(Some(89_001))).unwrap();
    assert_eq!(store(&mut fixture, "a1", 0, 2002), refused(Limit::FolderQuota(StoredBytes), 89_001));
    fixture.apply(quota(None)).unwrap();
    let first_refusal = (1..48).map(|number| store(&mut fixture, "a1", number, 2000)).find(Result::is_err);
    assert_eq!(first_refusal, Some(refused(Limit::PermanentBytes, LIMIT)));
    assert_indices_are_exact(&fixture);
}

#[test]
fn a_registry_leaves_room_for_its_folder_and_more_registries_gain_a_folder_nothing() {
    let names = ["a1", "a2", "a3", "b1"];
    let mut fixture = teams(&names);
    assert_eq!(names.map(|name| fill(&mut fixture, name)), [80, 8, 0, 10]);
}

#[test]
fn a_quota_covers_all_registries_of_its_folder() {
    let mut fixture = teams(&["a1", "a2", "b1"]);
    let quota = |max| Command::ChangeQuotas(FolderId::new("a"), [(StoredBytes, max)].into());
    fixture.apply(quota(Some(5000))).unwrap();
    assert_eq!(fill(&mut fixture, "a1"), 5);
    let refused = Err(Rejection::TooMany { limit: Limit::FolderQuota(StoredBytes), max: 5000 });
    assert_eq!(store(&mut fixture, "a2", 0, 200), refused);
    assert_eq!(store(&mut fixture, "b1", 0, 9000), Ok(()));
    assert_indices_are_exact(&fixture);
    fixture.apply(quota(None)).unwrap();
    assert_eq!(fixture.catalog.folder_quotas().count(), 0);
    assert_eq!(store(&mut fixture, "a2", 0, 200), Ok(()));
}

#[test]
fn the_commands_of_one_folder_neither_block_nor_evict_those_of_another() {
    let mut fixture = teams(&["a1", "b1"]);
    for (id, name) in (0..).zip(["b1"].into_iter().chain(["a1"; 15])) {
        send(&mut fixture, name, id, 1000).unwrap();
        let device = DeviceId::new(format!("d-{name}"));
        let cancel =
            MailboxChange { device, id: CommandId(id), at: fixture.now(), step: MailboxStep::Cancel };
        fixture.apply(Command::ChangeMailbox(cancel)).unwrap();
    }
    let refused = (100..200).find_map(|id| send(&mut fixture, "a1", id, 1000).err());
    assert_eq!(refused, Some(Rejection::TooMany { limit: Limit::FairShare(CommandBytes), max: LIMIT }));
    send(&mut fixture, "b1", 200, 7000).unwrap();
    let is_kept =
        |device: &str, id| fixture.catalog.require_command(&DeviceId::new(device), CommandId(id)).is_ok();
    assert!(is_kept("d-b1", 0));
    assert!(!is_kept("d-a1", 1));
    assert_indices_are_exact(&fixture);
}
