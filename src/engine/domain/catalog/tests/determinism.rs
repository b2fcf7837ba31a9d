//! Checks that any command sequence gives the same state on every node, and that snapshots preserve all of that state.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::{ProptestConfig, Strategy, any, prop_assert_eq, prop_oneof, proptest};
use proptest::sample::select;

use super::mailbox::{report, send};
use super::persistent::at;
use super::provisioning::{add_authority, admit};
use super::wills::will;
use super::{
    Fixture, add_certificate, add_password, aliases, certificate, create_broker, create_registry, device,
    owner, password,
};
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, ChangeSubscriptions, CloseSession, Command, CreateDevice, EntriesPatch,
    Event, IdempotencyKey, MailboxStep, Mutation, NewCredentials, OpenSession, OutputChange, Put,
    PutCredentials, PutEntity, RegistryReference, Rejection, SessionRequest, SetRules, UpdateDevice,
};
use crate::domain::credential::CredentialReference;
use crate::domain::id::{BrokerId, DeviceId, FolderId, OperationId, PasswordId, RegistryId};
use crate::domain::last_backup::LastBackup;
use crate::domain::placement::plan::{HostPresence, PlanSize, ReplicaHost, plan};
use crate::domain::queue::QueueId;
use crate::domain::quota::CatalogLimits;
use crate::domain::rule::Rule;
use crate::domain::running_time::{ExpiryPause, PauseChange};
use crate::domain::session::{Session, SessionId};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

const REGISTRIES: &[&str] = &["r1", "r2"];
const DEVICES: &[&str] = &["d1", "d2", "d3"];
const OWNERS: &[&str] = &["r1", "r2", "d1", "d2", "b1"];
const NAMES: &[&str] = &["", "n1", "n2"];
const ALIASES: &[&str] = &["a", "ab", "b/", "c"];
const TOPICS: &[&str] =
    &["$devices/d1/state", "$devices/d2/config/x", "$registries/r1/state", "$devices/d1/events"];

fn change() -> impl Strategy<Value = Change> {
    let alias_pairs = proptest::collection::vec((select(ALIASES), any::<bool>()), 0..4);
    let alias_map = alias_pairs.prop_map(|pairs| {
        let target = |exact| if exact { "$devices/{id}/state" } else { "$devices/{id}/" };
        aliases(&pairs.iter().map(|(alias, exact)| (*alias, target(*exact))).collect::<Vec<_>>())
    });
    let alias_map = std::sync::Arc::new(alias_map);
    prop_oneof![
        (select(REGISTRIES), select(NAMES)).prop_map(|(id, name)| create_registry(id, name)),
        select(NAMES).prop_map(|name| create_broker("b1", name)),
        (select(DEVICES), select(REGISTRIES), select(NAMES), alias_map.clone(), any::<bool>()).prop_map(
            |(id, registry, name, topic_aliases, with_credentials)| {
                let credentials = if with_credentials {
                    NewCredentials { certificates: vec![certificate(1)], password: Some(password("p")) }
                } else {
                    NewCredentials::default()
                };
                let name = name.into();
                Change::CreateDevice(CreateDevice {
                    name,
                    topic_aliases,
                    credentials,
                    ..device(id, registry)
                })
            }
        ),
        (select(DEVICES), select(NAMES), proptest::option::of(alias_map)).prop_map(
            |(id, name, topic_aliases)| {
                let attributes = AttributesPatch { name: Some(name.into()), ..AttributesPatch::default() };
                Change::UpdateDevice(UpdateDevice {
                    id: DeviceId::new(id),
                    attributes,
                    topic_aliases,
                    disabled: Some(name == "n2"),
                })
            }
        ),
        (select(DEVICES), select(ALIASES), any::<bool>()).prop_map(|(id, alias, is_set)| {
            let target = is_set.then(|| "$devices/{id}/state".into());
            let entries =
                EntriesPatch { topic_aliases: [(alias.into(), target)].into(), ..EntriesPatch::default() };
            let attributes = AttributesPatch { entries, ..AttributesPatch::default() };
            Change::UpdateDevice(UpdateDevice {
                id: DeviceId::new(id),
                attributes,
                topic_aliases: None,
                disabled: None,
            })
        }),
        (select(REGISTRIES), 0_u64..4, any::<bool>()).prop_map(|(id, revision, hides)| {
            let pattern = if hides { "ab/#" } else { "plant/{name}" };
            let rules = vec![Rule { publish: vec![pattern.into()], ..Rule::default() }];
            Change::SetRules(SetRules { registry_id: RegistryId::new(id), rules, revision })
        }),
        select(DEVICES).prop_map(|id| Change::DeleteDevice { id: DeviceId::new(id) }),
        select(REGISTRIES).prop_map(|id| Change::DeleteRegistry { id: RegistryId::new(id) }),
        select(REGISTRIES).prop_map(|id| Change::DisableRegistry { id: RegistryId::new(id) }),
        select(&["b1"][..]).prop_map(|id| Change::DeleteBroker { id: BrokerId::new(id) }),
        (select(OWNERS), 0_u8..3).prop_map(|(id, number)| add_certificate(id, number)),
        (select(OWNERS), select(&["p", "q"][..])).prop_map(|(id, password)| add_password(id, password)),
        (select(OWNERS), 0_u8..3).prop_map(|(id, number)| Change::DeleteCertificate {
            owner: owner(id),
            fingerprint: certificate(number).fingerprint,
        }),
        select(OWNERS).prop_map(|id| Change::DeletePassword { owner: owner(id), id: PasswordId::new("p") }),
    ]
}

/// One step of a generated test case.
#[allow(clippy::large_enum_variant, reason = "a few dozen steps per case")]
#[derive(Debug, Clone)]
enum Step {
    /// An API change, an optional idempotency key, and the hours since the previous step.
    Change(Change, Option<u8>, u64),
    /// Applies one entity of a fleet file.
    Put(Put),
    /// Stores a message on a topic, or clears the topic.
    Message(&'static str, bool),
    /// A node begins an epoch or ends it.
    Node(u32, Option<u64>),
    /// Opens a session: ID, epoch, entity, client ID, and a choice of certificate or password.
    Open(SessionId, u64, &'static str, &'static str, bool),
    /// Opens a persistent session with a password: ID, entity, client ID, clean start, expiry and will delay.
    Resume(SessionId, &'static str, &'static str, bool, u32, u32),
    /// Closes a session, with or without publishing its last will.
    Close(SessionId, u64, bool),
    /// A command from a leader, operator or device, selected by number.
    Duty(u8),
    /// Adds and removes subscriptions of a session.
    Subscribe(SessionId, u64, Vec<&'static str>, Vec<&'static str>),
}

fn session_id() -> impl Strategy<Value = SessionId> {
    (1_u32..3, 0_u32..3).prop_map(|(node, index)| SessionId { node, shard: 0, index, generation: 0 })
}

fn filters() -> impl Strategy<Value = Vec<&'static str>> {
    proptest::collection::vec(
        select(&["a", "b/#", "$share/g/a", "$devices/d1/commands", "$devices/+/events/of/some/length"][..]),
        0..3,
    )
}

fn put() -> impl Strategy<Value = Put> {
    let credentials = (0_u8..3, select(&["p", "q"][..]), any::<bool>());
    (select(NAMES), proptest::option::of(select(OWNERS)), credentials, select(REGISTRIES), 0_u8..3).prop_map(
        |(name, id, (number, password_id, is_all), registry, kind)| {
            let folder_id = FolderId::new("f");
            let entity = match kind {
                0 => PutEntity::Registry {
                    folder_id,
                    disabled: Some(is_all),
                    log_options: None,
                    rules: None,
                    authorities: None,
                },
                1 => PutEntity::Broker { folder_id, log_options: None, retained: Some(is_all) },
                _ => PutEntity::Device {
                    device_type: None,
                    registry: RegistryReference::Id(RegistryId::new(registry)),
                    topic_aliases: is_all.then(|| aliases(&[("ab", "$devices/{id}/")])),
                    disabled: Some(number == 0),
                },
            };
            let (certificates, passwords) = (vec![certificate(number)], vec![password(password_id)]);
            let mut put = Put {
                entity,
                credentials: PutCredentials { certificates, passwords, is_all, kept_kind: None },
                ..super::put::device(name)
            };
            put.attributes.id = id.map(Into::into);
            put
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => put().prop_map(Step::Put),
        8 => (change(), proptest::option::of(0_u8..3), 0_u64..40)
            .prop_map(|(change, key, hours)| Step::Change(change, key, hours)),
        2 => (select(TOPICS), any::<bool>()).prop_map(|(topic, clear)| Step::Message(topic, clear)),
        2 => (1_u32..3, proptest::option::weighted(0.8, 1_u64..3))
            .prop_map(|(node, epoch)| Step::Node(node, epoch)),
        6 => (session_id(), 1_u64..3, select(OWNERS), select(&["", "c"][..]), any::<bool>()).prop_map(
            |(id, epoch, entity, client_id, by_certificate)| {
                Step::Open(id, epoch, entity, client_id, by_certificate)
            }
        ),
        10 => (session_id(), select(OWNERS), select(&["", "c", "e"][..]), proptest::bool::weighted(0.2), 0_u32..9, 0_u32..3)
            .prop_map(|(id, entity, client_id, is_clean, expiry_s, delay_s)| {
                Step::Resume(id, entity, client_id, is_clean, expiry_s, delay_s)
            }),
        4 => (session_id(), 1_u64..3, any::<bool>()).prop_map(|(id, epoch, will)| Step::Close(id, epoch, will)),
        15 => (0_u8..20).prop_map(Step::Duty),
        3 => (session_id(), 1_u64..3, filters(), filters())
            .prop_map(|(id, epoch, added, removed)| Step::Subscribe(id, epoch, added, removed)),
    ]
}

fn open(
    fixture: &mut Fixture,
    id: SessionId,
    epoch: u64,
    entity: &'static str,
    client_id: &'static str,
    by_certificate: bool,
) -> Result<(), Rejection> {
    let Some(principal) = fixture.catalog.principal(entity) else { return Ok(()) };
    let credential = if by_certificate {
        CredentialReference::Certificate(certificate(1).digest)
    } else {
        CredentialReference::Password(PasswordId::new("p"))
    };
    let (client_id, at) = (client_id.into(), fixture.now());
    let version = Version::V5;
    let session = OpenSession {
        id,
        epoch,
        principal,
        client_id,
        credential,
        peer: None,
        at,
        version,
        request: None,
        will: None,
        notes_use: false,
    };
    fixture.apply(Command::OpenSession(session)).map(|_| ())
}

/// The command for a step that involves persistent sessions. Its time is derived from the log index.
fn persistent_command(catalog: &Catalog, step: &Step) -> Option<Command> {
    let seconds = u32::try_from(catalog.applied_index()).ok()?;
    let now = at(seconds);
    let hosts =
        |node| [ReplicaHost { node, is_candidate: true, presence: HostPresence::Serves, zone: "".into() }];
    Some(match *step {
        Step::Resume(id, entity, client_id, clean_start, expiry_s, delay_s) => {
            Command::OpenSession(OpenSession {
                id,
                epoch: catalog.epoch_of_node(id.node)?,
                principal: catalog.principal(entity)?,
                client_id: client_id.into(),
                credential: CredentialReference::Password(PasswordId::new("p")),
                peer: None,
                at: now,
                version: if delay_s == 0 { Version::V3_1_1 } else { Version::V5 },
                request: Some(SessionRequest {
                    clean_start,
                    expiry_s,
                    queue: QueueId(now.seconds()),
                    partitions: 2,
                    stopped_partitions: 0,
                    displace: None,
                }),
                will: will("$devices/d1/state", delay_s),
                notes_use: false,
            })
        }
        Step::Close(id, epoch, publishes_will) => Command::CloseSession(CloseSession {
            id,
            epoch,
            at: now,
            publishes_will,
            expiry_s: None,
            reason: None,
        }),
        Step::Duty(0) if now.seconds().is_multiple_of(3) => {
            Command::DiscardSpooled(catalog.newest_spooled().into_iter().collect())
        }
        Step::Duty(0) => Command::SpoolTaken(vec![(now.seconds() as u16 % 2, catalog.stamp())]),
        Step::Duty(1) => Command::DeleteSession { id: catalog.all_persistent_sessions().next()?.id() },
        Step::Duty(2) => {
            let hosts = hosts(1 + now.seconds() as u32 % 2);
            let size = PlanSize { partitions: catalog.partition_count(), replicas: 3 };
            Command::Place(plan(catalog.placements(), size, &hosts, || 1))
        }
        Step::Duty(3) => Command::SettlePartitions(vec![(0, catalog.placements().first()?.version)]),
        Step::Duty(4) => {
            let output =
                Arc::new(super::outputs::output(["r1", "r2"][now.seconds() as usize % 2], &["$lifecycle/#"]));
            Command::ChangeOutput(OutputChange::Put { output, partitions: 2 })
        }
        Step::Duty(5) => Command::ChangeOutput(OutputChange::Delete(catalog.outputs().next()?.id)),
        Step::Duty(6..=8) => send(now.seconds() % 5, seconds),
        Step::Duty(9) => report(now.seconds() % 5, seconds, MailboxStep::Acknowledged),
        Step::Duty(10) => report(now.seconds() % 5, seconds, MailboxStep::Cancel),
        Step::Duty(16..) => super::rollouts::any_change(seconds),
        Step::Duty(11) => add_authority(REGISTRIES[seconds as usize % 2]),
        Step::Duty(12 | 13) => admit(
            REGISTRIES[seconds as usize % 2],
            ["n1", "n2", "n3"][seconds as usize % 3],
            (seconds % 7) as u8,
        ),
        Step::Duty(14) if seconds.is_multiple_of(3) => {
            Command::ChangePauses(PauseChange::Add(ExpiryPause { from: now, to: now.plus_seconds(20) }))
        }
        Step::Duty(14) if seconds.is_multiple_of(5) => {
            Command::RecordBackup(LastBackup { at: now, is_incomplete: seconds.is_multiple_of(2) })
        }
        _ => Command::Tick { now },
    })
}

/// Sets up entities with passwords and session expiry, and serving nodes. Random steps rarely reach this state.
fn prepared() -> Vec<Step> {
    let (mut registry, mut broker) = (create_registry("r1", ""), create_broker("b1", ""));
    if let (Change::CreateRegistry(registry), Change::CreateBroker(broker)) = (&mut registry, &mut broker) {
        (registry.session_expiry_s, broker.session_expiry_s) = (5, 5);
    }
    let changes = [registry, broker, Change::CreateDevice(device("d1", "r1"))].into_iter();
    let changes = changes.chain(["r1", "b1", "d1"].map(|entity| add_password(entity, "p")));
    changes
        .map(|change| Step::Change(change, None, 0))
        .chain([1, 2].map(|node| Step::Node(node, Some(1))))
        .collect()
}

/// Reconstructs the sessions from events alone.
fn sessions_from_events(events: &[Event]) -> BTreeMap<SessionId, Arc<Session>> {
    let mut known = BTreeMap::new();
    for event in events {
        match event {
            Event::SessionOpened { session } => {
                assert_eq!(known.insert(session.id, Arc::clone(session)), None, "it was not there");
            }
            Event::AttachmentChanged { session } => {
                let before = known.insert(session.id, Arc::clone(session));
                assert_eq!(
                    before.map(|it| it.subscriptions.clone()).unwrap_or_default(),
                    session.subscriptions
                );
            }
            Event::SubscriptionsChanged { session, added, removed } => {
                // The first event of a shared subscription is its subscription change.
                let new_group = || Session { subscriptions: Default::default(), ..Session::clone(session) };
                let before = known.insert(session.id, Arc::clone(session));
                let before = before
                    .or_else(|| session.id.is_shared_subscription().then(|| new_group().into()))
                    .expect("it was there");
                for (filter, options) in removed {
                    assert_eq!(before.subscriptions.get(filter), Some(*options));
                }
                let mut after: BTreeMap<_, _> = before.subscriptions.iter().collect();
                removed.iter().for_each(|(filter, _)| assert!(after.remove(filter.as_str()).is_some()));
                after.extend(added.iter().map(|(filter, options)| (filter.as_str(), *options)));
                assert_eq!(after, session.subscriptions.iter().collect());
            }
            Event::SessionClosed { session, .. } | Event::PersistentSessionEnded { session } => {
                assert_eq!(known.remove(&session.id).as_ref(), Some(session), "it is told as it was");
            }
            _ => {}
        }
    }
    known
}

fn run(steps: &[Step]) -> Fixture {
    const HOUR: u64 = 60 * 60 * 1_000_000_000;
    let mut fixture = Fixture::empty();
    let limits = CatalogLimits {
        operations_per_resource_max: 3,
        operations_max: 10,
        idempotency_keys_max: 2,
        sessions_per_device_max: 2,
        sessions_per_login_max: 2,
        ..CatalogLimits::default()
    };
    fixture.apply(Command::SetLimits(limits)).expect("always allowed");
    let mut now = 0;
    for (number, step) in steps.iter().enumerate() {
        // Rejections are expected. The fixture checks that they change nothing.
        let _ = match step.clone() {
            Step::Message(topic, clear) => {
                fixture.set_permanent(topic, if clear { "" } else { "x" }).map(|_| ())
            }
            Step::Put(mut put) => {
                put.at = Timestamp::from_nanoseconds(now);
                put.operation_id = OperationId::new(format!("o{number}"));
                fixture.apply(Command::Put(put)).map(|_| ())
            }
            Step::Node(node, epoch) => {
                fixture.step += 1;
                fixture.catalog.node_changed(fixture.step, node, epoch, &mut fixture.events);
                Ok(())
            }
            Step::Open(id, epoch, entity, client_id, by_certificate) => {
                open(&mut fixture, id, epoch, entity, client_id, by_certificate)
            }
            Step::Resume(..) | Step::Close(..) | Step::Duty(_) => {
                persistent_command(&fixture.catalog, step).map_or(Ok(()), |it| fixture.apply(it).map(|_| ()))
            }
            Step::Subscribe(id, epoch, added, removed) => {
                let added =
                    added.into_iter().map(|filter| (filter.into(), QoS::AtLeastOnce.into())).collect();
                let removed = removed.into_iter().map(Into::into).collect();
                let change = ChangeSubscriptions {
                    id,
                    epoch,
                    added,
                    wants_stored: vec![true],
                    removed,
                    subscriptions_max: 2,
                };
                fixture.apply(Command::ChangeSubscriptions(change)).map(|_| ())
            }
            Step::Change(change, key, hours) => {
                now += hours * HOUR;
                let mutation = Mutation {
                    at: Timestamp::from_nanoseconds(now),
                    operation_id: OperationId::new(format!("o{number}")),
                    subject: "tester".into(),
                    idempotency_key: key
                        .map(|key| IdempotencyKey { method: "m".into(), key: key.to_string().into() }),
                    change,
                };
                fixture.apply(Command::Mutate(mutation)).map(|_| ())
            }
        };
    }
    fixture
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn same_commands_same_state_and_records_carry_all_of_it(steps in proptest::collection::vec(step(), 0..80), is_prepared in any::<bool>()) {
        let steps = if is_prepared { [prepared(), steps].concat() } else { steps };
        let fixture = run(&steps);
        let again = run(&steps);
        prop_assert_eq!(&fixture.catalog, &again.catalog);
        prop_assert_eq!(&fixture.events, &again.events);
        let sessions = fixture.catalog.all_sessions().chain(fixture.catalog.shared_subscriptions().map(|group| &group.session)).cloned();
        let persistent = fixture.catalog.all_persistent_sessions().map(|row| row.session().into_owned());
        let sessions = sessions.chain(persistent).map(|session| (session.id, session));
        prop_assert_eq!(sessions_from_events(&fixture.events), sessions.collect());
        // Tables and every index, rebuilt from the records alone.
        let rebuilt = Catalog::from_records(fixture.catalog.stamp(), fixture.catalog.records());
        prop_assert_eq!(rebuilt.as_ref(), Ok(&fixture.catalog));
        let records = |catalog: &Catalog| catalog.records().collect::<Vec<_>>();
        prop_assert_eq!(records(&rebuilt.expect("checked")), records(&again.catalog));
        let mut portable = crate::domain::catalog::PortableRecords::default();
        let streamed: Vec<_> = fixture.catalog.records().flat_map(|record| portable.convert(record)).collect();
        prop_assert_eq!(streamed, records(&fixture.catalog.without_sessions()));
    }
}
