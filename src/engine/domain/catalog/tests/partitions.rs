//! The spool, and the placement as the catalog records it.

use std::assert_matches;

use bytes::Bytes;

use super::Fixture;
use super::persistent::{PARTITIONS, at, keeping};
use super::sessions::{EPOCH, id, open};
use super::wills::will;
use crate::domain::catalog::{
    ChangeSubscriptions, Command, OpenSession, Outcome, Rejection, SPOOL_BYTES_MAX, SetPermanent, SpoolItem,
};
use crate::domain::id::RegistryId;
use crate::domain::placement::{PlacementChange, PlacementKind};
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueAddress;
use crate::domain::session::CloseCause;
use crate::domain::stamp::Stamp;
use crate::mqtt::qos::QoS;

const CONFIG: &str = "$devices/d1/config";

impl Fixture {
    fn spooled(&self) -> Vec<(Stamp, SpoolItem)> {
        self.catalog
            .spool_after(Stamp::default())
            .map(|(stamp, item)| (stamp, SpoolItem::clone(item)))
            .collect()
    }

    fn store(&mut self, payload: &Bytes) -> Result<Outcome, Rejection> {
        self.apply(Command::SetPermanent(SetPermanent {
            space: SpaceId::Registry(RegistryId::new("r")),
            topic: CONFIG.into(),
            payload: payload.clone(),
            properties: Bytes::new(),
            qos: QoS::AtMostOnce,
            at: at(0),
            origin: Some(id(1, 1)),
            publisher: None,
            tag: None,
        }))
    }

    /// Returns the stamp of the spool item that queues the stored messages.
    fn subscribe(&mut self, added: &[(&str, QoS, bool)]) -> Result<Option<Stamp>, Rejection> {
        let change = ChangeSubscriptions {
            id: id(1, 1),
            epoch: EPOCH,
            added: added.iter().map(|(filter, qos, _)| ((*filter).into(), (*qos).into())).collect(),
            wants_stored: added.iter().map(|(.., wants)| *wants).collect(),
            removed: Vec::new(),
            subscriptions_max: 9,
        };
        match self.apply(Command::ChangeSubscriptions(change))? {
            Outcome::SubscriptionsChanged { spooled, .. } => Ok(spooled),
            other => panic!("unexpected outcome {other:?}"),
        }
    }

    pub(super) fn place(&mut self, partitions: &[u16], wanted: &[u64], kind: PlacementKind) {
        let change = |partition: &u16| PlacementChange {
            partition: *partition,
            replaces: self
                .catalog
                .placements()
                .get(usize::from(*partition))
                .map(|it| it.version)
                .unwrap_or_default(),
            wanted: wanted.to_vec(),
            kind,
        };
        self.apply(Command::Place(partitions.iter().map(change).collect())).unwrap();
    }

    fn settle(&mut self, partition: u16, version: Stamp) {
        self.apply(Command::SettlePartitions(vec![(partition, version)])).unwrap();
    }
}

#[test]
fn stored_messages_stay_in_the_spool_until_every_partition_has_them() {
    let mut fixture = keeping();
    fixture.resume(id(2, 1), "b", "of another space", 0);
    fixture.set_permanent(CONFIG, "0").unwrap();
    assert!(fixture.spooled().is_empty(), "its space has no queues");
    let session = fixture.resume(id(1, 1), "r", "c", 0);
    for payload in ["1", ""] {
        fixture.store(&Bytes::from(payload)).unwrap();
    }
    let [(first, item), (second, _)] = &fixture.spooled()[..] else { panic!("two were stored") };
    assert_matches!(item, SpoolItem::Message { is_stored: true, retain: false, origin, .. } if *origin == Some(session));
    assert_eq!(fixture.catalog.spool_after(*first).count(), 1);
    for (reports, left) in
        [(vec![(0, *second)], 2), (vec![(1, *first), (0, *first), (9, *first)], 1), (vec![(1, *second)], 0)]
    {
        fixture.apply(Command::SpoolTaken(reports)).unwrap();
        assert_eq!((fixture.spooled().len(), fixture.catalog.spool_taken(0)), (left, *second));
    }
    assert_eq!(fixture.catalog.spool_bytes(), 0);
}

#[test]
fn only_a_queued_subscription_that_wants_stored_messages_is_spooled() {
    let mut fixture = keeping();
    let session = fixture.resume(id(1, 1), "d1", "c", 0);
    assert_eq!(fixture.subscribe(&[("a", QoS::AtLeastOnce, true)]), Ok(None), "nothing is stored");
    fixture.set_permanent(CONFIG, "x").unwrap();
    assert_eq!(fixture.subscribe(&[("b", QoS::AtMostOnce, true), ("c", QoS::AtLeastOnce, false)]), Ok(None));
    let stamp =
        fixture.subscribe(&[("b", QoS::AtMostOnce, true), ("d", QoS::ExactlyOnce, true)]).unwrap().unwrap();
    let item = SpoolItem::Subscribed { session, filters: vec!["d".into()], position: fixture.step.into() };
    assert_eq!(fixture.spooled().last(), Some(&(stamp, item)));
    let list = &fixture.catalog.session(session).unwrap().subscriptions;
    assert!(
        fixture.catalog.persistence(session).unwrap().subscribed.iter(list).all(|(_, since)| since < stamp)
    );
}

#[test]
fn a_full_spool_refuses_what_can_be_repeated_and_takes_wills_and_fences() {
    let mut fixture = keeping();
    fixture.resume(id(1, 1), "d1", "c", 0);
    let large = Bytes::from(vec![1; 1 << 20]);
    let item = |size: usize| large.slice(..size);
    for size in [1 << 20, 16 << 10] {
        while fixture.catalog.spool_bytes() + size as u64 + 512 <= SPOOL_BYTES_MAX {
            fixture.store(&item(size)).unwrap();
        }
    }
    while fixture.store(&item(1)).is_ok() {}
    assert_eq!(fixture.store(&item(2)), Err(Rejection::SpoolFull));
    assert_eq!(fixture.subscribe(&[(CONFIG, QoS::AtLeastOnce, true)]), Err(Rejection::SpoolFull));
    assert_eq!(fixture.subscribe(&[(CONFIG, QoS::AtLeastOnce, false)]), Ok(None));
    let before = fixture.spooled().len();
    fixture.admit(OpenSession { will: will("$devices/d2/events", 0), ..open(&fixture, id(2, 1), "d2", "") });
    fixture.register(2, None);
    fixture.tick(1);
    assert_eq!(fixture.spooled().len(), before + 2);
}

#[test]
fn stamps_rise_within_an_entry_and_with_the_term() {
    let mut fixture = keeping();
    let mut stamps = Vec::new();
    for (number, (term, index)) in (0..).zip([(3, 50), (3, 50), (3, 51), (9, 20)]) {
        let command = Command::OpenSession(fixture.asking(id(1, number), "d1", "c", 0));
        fixture.catalog.enter(term, index);
        let before = fixture.catalog.stamp();
        fixture.catalog.apply(index, command, &mut Vec::new()).unwrap();
        let session = fixture.catalog.persistent_session_of(id(1, number)).unwrap();
        let attached = fixture.catalog.persistence(session).unwrap().attached;
        assert!(before < attached && attached <= fixture.catalog.stamp());
        stamps.push(attached);
    }
    assert!(stamps.is_sorted_by(|earlier, later| earlier < later), "{stamps:?}");
}

#[test]
fn plans_and_reports_count_for_their_version_only() {
    let mut fixture = keeping();
    fixture.resume(id(1, 1), "d1", "c", 0);
    fixture.place(&[0], &[1], PlacementKind::Found);
    assert!(fixture.catalog.placements().is_empty(), "the first plan names all");
    fixture.place(&[0, 1], &[1], PlacementKind::Found);
    let first = fixture.catalog.placements()[0].version;
    fixture.settle(0, first);
    fixture.place(&[0], &[1, 2], PlacementKind::Move);
    fixture.place(&[0], &[1, 3], PlacementKind::Move);
    fixture.settle(0, first);
    let stale =
        PlacementChange { partition: 0, replaces: first, wanted: vec![4], kind: PlacementKind::Restart };
    fixture.apply(Command::Place(vec![stale])).unwrap();
    let moving = fixture.catalog.placements()[0].clone();
    assert_eq!((moving.wanted, moving.voters, moving.replicas), (vec![1, 3], vec![1], vec![1, 2, 3]));
    assert!(!moving.is_settled);
    fixture.settle(0, moving.version);
    let settled = &fixture.catalog.placements()[0];
    assert!(settled.is_settled && settled.voters == [1, 3] && settled.replicas == [1, 3]);
}

#[test]
fn the_sessions_of_a_partition_end_if_it_is_lost_but_not_if_it_was_never_founded() {
    let mut fixture = keeping();
    let sessions: Vec<_> =
        (0..20).map(|number| fixture.resume(id(1, number), "b", &number.to_string(), 0)).collect();
    fixture.place(&[0, 1], &[1], PlacementKind::Found);
    fixture.settle(0, fixture.catalog.placements()[0].version);
    fixture.place(&[0, 1], &[2], PlacementKind::Found);
    assert_eq!(fixture.catalog.placements()[0].voters, [1], "it was founded while the plan was made");
    fixture.place(&[0], &[2], PlacementKind::Restart);
    for session in &sessions {
        assert_eq!(fixture.lasts(*session), QueueAddress::of(*session).unwrap().partition == 1);
    }
    let ended = fixture.ended();
    assert!((1..20).contains(&ended.len()) && ended.iter().all(|(_, cause)| *cause == CloseCause::QueueLost));
    assert!(fixture.catalog.placements().iter().all(|it| !it.is_founded() && it.replicas == [2]));
    assert_eq!(fixture.catalog.partition_count(), PARTITIONS);
    assert_eq!(fixture.catalog.without_sessions().partition_count(), 0);
}

#[test]
fn recovery_from_a_survivor_keeps_sessions_and_closes_their_connections() {
    let mut fixture = keeping();
    let session = fixture.resume(id(1, 1), "d1", "c", 0);
    fixture.place(&[0, 1], &[1, 2, 3], PlacementKind::Found);
    let partition = QueueAddress::of(session).unwrap().partition;
    let placement = |fixture: &Fixture| fixture.catalog.placements()[usize::from(partition)].clone();
    fixture.settle(partition, placement(&fixture).version);
    fixture.place(&[partition], &[7], PlacementKind::Continue(2));
    assert!(fixture.lasts(session) && fixture.catalog.persistence(session).unwrap().connection.is_none());
    let decided = placement(&fixture).version;
    fixture.place(&[partition], &[7, 8], PlacementKind::Move);
    let moving = placement(&fixture);
    assert_eq!((moving.voters, moving.replicas, moving.survivor), (vec![7], vec![7, 8], Some((2, decided))));
    fixture.settle(partition, moving.version);
    assert_eq!(placement(&fixture).survivor, None);
}

#[test]
fn a_loss_is_neither_hidden_by_a_later_one_nor_cleared_by_an_earlier_acknowledgement() {
    let mut fixture = keeping();
    fixture.resume(id(1, 1), "d1", "c", 0);
    fixture.place(&[0, 1], &[1, 2, 3], PlacementKind::Found);
    let losses = [PlacementKind::Restart, PlacementKind::Continue(2)].map(|kind| {
        let replaces = fixture.catalog.placements()[0].version;
        let change = PlacementChange { partition: 0, replaces, wanted: vec![7], kind };
        let outdated = PlacementChange { partition: 1, ..change.clone() };
        fixture.apply(Command::PlaceAfterLoss(vec![change, outdated], at(5))).unwrap();
        *fixture.catalog.data_losses().next().unwrap()
    });
    assert!(losses[1].is_total);
    for (loss, left) in losses.into_iter().zip([1, 0]) {
        fixture.apply(Command::AcknowledgeLosses(vec![(0, loss.stamp)])).unwrap();
        assert_eq!(fixture.catalog.data_losses().count(), left);
    }
}
