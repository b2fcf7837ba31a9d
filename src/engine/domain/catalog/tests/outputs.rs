//! Outputs in the catalog.

use std::assert_matches;
use std::sync::Arc;

use super::{Fixture, create_registry};
use crate::domain::catalog::{Change, Command, Limit, OutputChange, Rejection};
use crate::domain::id::RegistryId;
use crate::domain::output::{Intake, Output, OutputSizeLimit, StatedLimits};
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueLimits;
use crate::domain::queue::policy::QueuePolicy;
use crate::domain::quota::CatalogLimits;
use crate::domain::timestamp::Timestamp;

/// The first revision of the output of a registry, whose ID follows from the registry's.
pub(super) fn output(registry: &str, topics: &[&str]) -> Output {
    Output {
        id: Output::id_of(registry.bytes().map(u64::from).sum::<u64>() << 8),
        space: SpaceId::Registry(RegistryId::new(registry)),
        name: "history".into(),
        created_at: Timestamp::from_nanoseconds(3),
        revision: 1,
        intake: Intake::Topics(topics.iter().copied().map(Into::into).collect()),
        limits: QueueLimits { messages_max: None, bytes_max: 4096, age_max_s: 60 },
        stated_limits: StatedLimits::default(),
        is_paused: false,
        is_paused_by_restore: false,
        alarm: None,
        is_trusted: true,
        reads_client_id: false,
        removed_filters: Vec::new(),
        definition: "{}".into(),
        secrets: [("password".into(), "sealed".into())].into(),
    }
}

fn put(fixture: &mut Fixture, output: Output) -> Result<(), Rejection> {
    fixture
        .apply(Command::ChangeOutput(OutputChange::Put { output: Arc::new(output), partitions: 2 }))
        .map(drop)
}

fn with_output() -> (Fixture, Output) {
    let (mut fixture, first) = (Fixture::empty(), output("r1", &["#"]));
    fixture.mutate(create_registry("r1", "")).unwrap();
    put(&mut fixture, first.clone()).unwrap();
    (fixture, first)
}

#[test]
fn of_two_changes_of_one_revision_the_second_is_refused_and_neither_ends_a_pause() {
    let (mut fixture, first) = with_output();
    fixture.apply(Command::ChangeOutput(OutputChange::Pause(first.id, true))).unwrap();
    let next = Output { revision: 2, ..first.clone() };
    assert_eq!(put(&mut fixture, next.clone()), Ok(()));
    assert_matches!(put(&mut fixture, next), Err(Rejection::ChangedConcurrently { .. }));
    assert!(fixture.catalog.output_of_queue(first.dead_letters()).is_some_and(|it| it.is_paused));
}

#[test]
fn a_registry_stays_while_it_has_an_output() {
    let (mut fixture, first) = with_output();
    let delete = || Change::DeleteRegistry { id: RegistryId::new("r1") };
    assert_matches!(fixture.mutate(delete()), Err(Rejection::HasOutput { .. }));
    fixture.apply(Command::ChangeOutput(OutputChange::Delete(first.id))).unwrap();
    assert!(fixture.mutate(delete()).is_ok());
}

#[test]
fn quotas_reject_new_outputs_but_allow_updates() {
    let limits = [
        (
            CatalogLimits { outputs_per_space_max: Some(1), ..CatalogLimits::default() },
            Limit::OutputsPerSpace,
        ),
        (CatalogLimits { outputs_max: 1, ..CatalogLimits::default() }, Limit::Outputs),
    ];
    for (limits, limit) in limits {
        let (mut fixture, first) = with_output();
        fixture.apply(Command::SetLimits(limits)).unwrap();
        let second = Output { id: Output::id_of(2), name: "other".into(), ..first.clone() };
        assert_eq!(put(&mut fixture, second), Err(Rejection::TooMany { limit, max: 1 }));
        assert_eq!(put(&mut fixture, Output { revision: 2, ..first }), Ok(()));
    }
}

/// An output dropped acknowledged messages at 1 GiB or after a week, beside an empty disk.
#[test]
fn only_stated_limits_make_an_output_drop_messages() {
    use OutputSizeLimit::{Auto, Exact, Unlimited};

    let policies = |bytes, age, has_auto| {
        let output = Output { stated_limits: StatedLimits { bytes, age }, ..output("r1", &[]) };
        [output.id, output.dead_letters()].map(|id| output.queue_policy(id, has_auto))
    };
    let [messages, dead] = policies(Auto, true, true);
    assert!(messages.is_auto() && !messages.is_unbounded() && dead == policies(Unlimited, true, true)[1]);
    assert_eq!(messages.ceiling, QueueLimits { age_max_s: 60, ..QueueLimits::UNLIMITED });
    let [messages, dead] = policies(Unlimited, false, true);
    assert_eq!(messages, QueuePolicy::exactly(QueueLimits::UNLIMITED));
    assert_eq!((dead.floor.bytes_max, dead.ceiling), (4096, QueueLimits::UNLIMITED));
    let of_bytes = QueuePolicy::exactly(QueueLimits { bytes_max: 4096, ..QueueLimits::UNLIMITED });
    assert_eq!(policies(Exact, false, true), [of_bytes; 2]);
    assert!(policies(Unlimited, true, true).iter().all(|it| it.ceiling.age_max_s == 60));
    assert_eq!(policies(Unlimited, false, false), policies(Exact, true, true));
}
