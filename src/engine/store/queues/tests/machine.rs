//! Compares a partition with a model of plain lists, under random commands, checkpoints and restarts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rookery_cluster::partitions::simulation::MemoryDisk;
use rookery_cluster::partitions::{DigestScan as _, MachineRecords, Tree};

use crate::domain::queue::command::{Discard, NewHead, QueueBatch, QueueChange, QueueCommand, TrimReason};
use crate::domain::queue::envelope::{AppendPosition, MessageIdGenerator, MessageIdSource};
use crate::domain::queue::ledger::DropReason;
use crate::domain::queue::once::PublishTag;
use crate::domain::queue::{QueueAddress, QueueId, QueuePosition, QueuedMessage, READ_AHEAD_MAX};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;
use crate::store::queues::digest::PartitionDigest;
use crate::store::queues::saved::{SavedPartition, check_record};
use crate::store::wire::queue::{decode_batch, encode_batch};

struct Bench {
    tree: Arc<dyn Tree>,
    saved: SavedPartition,
    /// The commands applied since the bench was opened.
    applied: Vec<QueueCommand>,
}

fn stamp(index: u64) -> Stamp {
    Stamp { term: 1, index, serial: 0 }
}

fn message(payload: Vec<u8>) -> Arc<QueuedMessage> {
    Arc::new(QueuedMessage::new(
        Timestamp::default(),
        "t".into(),
        QoS::AtLeastOnce,
        Bytes::new(),
        payload.into(),
    ))
}

impl Bench {
    fn new() -> Self {
        Self::open(MemoryDisk::default().open().1)
    }

    fn open(tree: Arc<dyn Tree>) -> Self {
        Self {
            saved: SavedPartition::open(MachineRecords::new(Arc::clone(&tree), 1)).unwrap(),
            tree,
            applied: Vec::new(),
        }
    }

    fn apply_of(&mut self, origin: Option<(u32, u128)>, command: QueueCommand) {
        self.applied.push(command.clone());
        let batch = QueueBatch { stamp: stamp(1), commands: vec![command] };
        assert_eq!(decode_batch(encode_batch(&batch)).as_ref(), Ok(&batch));
        self.saved.machine.apply(origin, batch, |_, _| {});
    }

    fn change(&mut self, id: u64, change: QueueChange) {
        self.apply_of(None, QueueCommand::Change(QueueId(id), change));
    }

    /// Saves, and removes the garbage at once.
    fn save(&mut self) {
        let (records, mut changes) =
            (MachineRecords::new(Arc::clone(&self.tree), 1), self.saved.save().unwrap());
        for (from, to) in std::mem::take(&mut changes.garbage) {
            changes.writes.extend(records.scan(&from, &to).map(|found| (found.unwrap().0.to_vec(), None)));
        }
        records.change(changes, Vec::new());
    }

    fn read(&self, id: u64, skipped: usize) -> Vec<Arc<QueuedMessage>> {
        let (mut found, id) = (Vec::new(), QueueId(id));
        if let Some(queue) = self.saved.machine.queue(id) {
            let keep = |message| {
                found.push(message);
                true
            };
            self.saved.read(id, &queue, queue.state.head.number + skipped as u64, keep).unwrap();
        }
        found
    }

    /// Saves without removing garbage, and computes the digest in small slices.
    fn digest(&mut self) -> Bytes {
        let records = MachineRecords::new(Arc::clone(&self.tree), 1);
        records.change(self.saved.save().unwrap(), Vec::new());
        let mut scan = PartitionDigest::new(&records);
        std::iter::repeat_with(|| scan.advance(1000).unwrap()).flatten().next().unwrap()
    }

    fn bytes(&self) -> usize {
        self.tree.scan(&[0], &[255]).map(|found| found.unwrap().1.len()).sum()
    }
}

#[test]
fn queues_match_a_list_model_and_leak_no_records() {
    for seed in 0..20 {
        let (mut chance, mut bench) = (StdRng::seed_from_u64(seed), Bench::new());
        let mut lists: BTreeMap<u64, VecDeque<Arc<QueuedMessage>>> = BTreeMap::new();
        // Applies the same commands, but saves at other times and keeps its garbage.
        let mut replica = Bench::new();
        for step in 0..400_u32 {
            let id = chance.random_range(0..4);
            if u64::from(step) == 25 * seed {
                bench.apply_of(None, QueueCommand::BeginLedgers);
                bench.applied.drain(..).for_each(|command| replica.apply_of(None, command));
            }
            match chance.random_range(0..20) {
                0..12 => {
                    let message = message(step.to_be_bytes().repeat(if chance.random() { 1 } else { 1200 }));
                    let ids: Vec<u64> = (0..4).filter(|other| *other == id || chance.random()).collect();
                    ids.iter().for_each(|id| lists.entry(*id).or_default().push_back(Arc::clone(&message)));
                    bench.apply_of(
                        None,
                        QueueCommand::Append(ids.into_iter().map(QueueId).collect(), message),
                    );
                }
                12..16 if let Some(queue) = bench.saved.machine.queue(QueueId(id)) => {
                    let list = lists.entry(id).or_default();
                    let gone = list.drain(..chance.random_range(0..=list.len()));
                    let position = gone.fold(queue.state.head, |position, message| position.after(&message));
                    let head = NewHead { position, oldest_at: Timestamp::default() };
                    let trim = QueueChange::Trim(head, TrimReason::Full, Timestamp::default());
                    bench.change(id, if chance.random() { QueueChange::Progress(head) } else { trim });
                }
                16 => {
                    lists.remove(&id);
                    bench.change(id, QueueChange::Drop);
                }
                17 => {
                    bench.save();
                    bench = Bench::open(bench.tree);
                }
                _ => bench.save(),
            }
            std::mem::take(&mut bench.applied)
                .into_iter()
                .for_each(|command| replica.apply_of(None, command));
            if step % 50 == 49 {
                bench.save();
                assert_eq!(bench.digest(), replica.digest(), "seed {seed}, step {step}");
            }
            let list = lists.entry(id).or_default();
            let skipped = chance.random_range(0..=list.len());
            assert!(bench.read(id, skipped).iter().eq(list.iter().skip(skipped)), "seed {seed}, step {step}");
            let bytes = bench.saved.machine.queue(QueueId(id)).map_or(0, |queue| queue.state.bytes());
            assert_eq!(bytes, list.iter().map(|message| message.bytes() as u64).sum::<u64>());
        }
        (0..4).for_each(|id| bench.change(id, QueueChange::Drop));
        bench.save();
        assert_eq!(
            bench.tree.scan(&[0], &[255]).count(),
            1,
            "seed {seed}: only the partition's own record stays"
        );
    }
}

#[test]
fn a_message_for_many_queues_is_saved_once_and_one_that_is_consumed_soon_never() {
    let mut bench = Bench::new();
    bench.apply_of(None, QueueCommand::Append((0..100).map(QueueId).collect(), message(vec![7; 100_000])));
    bench.apply_of(None, QueueCommand::Append(vec![QueueId(100)], message(vec![8; 100_000])));
    let position = bench.saved.machine.queue(QueueId(100)).unwrap().state.end;
    bench.change(100, QueueChange::Progress(NewHead { position, oldest_at: Timestamp::default() }));
    bench.save();
    assert!((100_000..120_000).contains(&bench.bytes()), "{} bytes", bench.bytes());
    assert_eq!(bench.read(99, 0), [message(vec![7; 100_000])]);
}

/// A checkpoint copied a payload for each output, but counted it once.
#[test]
fn outputs_share_a_saved_message_from_format_11_on_and_copies_are_counted_before() {
    let for_outputs = |byte| {
        let plain = Arc::unwrap_or_clone(message(vec![byte; 5000]));
        Arc::new(plain.enveloped(&MessageIdGenerator::default(), MessageIdSource::Node(1), None))
    };
    for (is_shared, copies) in [(false, 64), (true, 1)] {
        let (mut bench, mut replica) = (Bench::new(), Bench::new());
        let mut commands = vec![QueueCommand::BeginTerm(5)];
        commands.extend(is_shared.then_some(QueueCommand::BeginOutputSharing));
        // The first output is one message ahead.
        commands.push(QueueCommand::Append(vec![QueueId(0)], for_outputs(1)));
        commands.push(QueueCommand::BeginTerm(6));
        commands.iter().for_each(|command| bench.apply_of(None, command.clone()));
        commands.into_iter().for_each(|command| replica.apply_of(None, command));
        bench.apply_of(None, QueueCommand::Append((0..64).map(QueueId).collect(), for_outputs(2)));
        // A replica that has saved its own copy for each output.
        (0..64)
            .for_each(|id| replica.apply_of(None, QueueCommand::Append(vec![QueueId(id)], for_outputs(2))));

        let places = |bench: &Bench, id| {
            Vec::from_iter(
                bench.read(id, 0).iter().map(|it| (it.payload[0], it.envelope.as_ref().unwrap().place)),
            )
        };
        let at = |term, number| AppendPosition { term, number };
        let expected = [vec![(1, at(5, 0)), (2, at(6, 1))], vec![(2, at(6, 0))]];
        assert_eq!([places(&bench, 0), places(&bench, 63)], expected);
        let counted = bench.saved.machine.unsaved_bytes();
        assert_eq!(bench.digest(), replica.digest());
        for bytes in [counted, bench.bytes()] {
            assert!(
                ((copies + 1) * 5000..(copies + 4) * 5000).contains(&bytes),
                "{bytes} for {copies} copies"
            );
        }

        let mut bench = Bench::open(bench.tree);
        assert_eq!([places(&bench, 0), places(&bench, 63)], expected);
        (0..64).for_each(|id| bench.change(id, QueueChange::Drop));
        bench.save();
        assert_eq!(bench.tree.scan(&[0], &[255]).count(), 1, "only the partition's own record stays");
    }
}

#[test]
fn deleting_a_backlog_of_shared_messages_writes_no_record_for_each_message() {
    let mut bench = Bench::new();
    for _ in 0..100 {
        bench.apply_of(None, QueueCommand::Append(vec![QueueId(1), QueueId(2)], message(vec![7; 5000])));
    }
    bench.save();
    [1, 2].into_iter().for_each(|id| bench.change(id, QueueChange::Drop));
    let changes = bench.saved.save().unwrap();
    assert_eq!((changes.writes.len(), changes.garbage.len()), (3, 6));
}

/// Deleting one of two queues with a large common backlog read and wrote a record for each message in a single save.
#[test]
fn a_long_run_of_shared_messages_is_released_in_pieces_also_across_restarts() {
    let _tiny = rookery_thresholds::select_on_this_thread(true);
    let mut bench = Bench::new();
    bench.apply_of(None, QueueCommand::BeginOutputSharing);
    let messages = Vec::from_iter((0..100).map(|byte| message(vec![byte; 100])));
    for message in &messages {
        bench.apply_of(None, QueueCommand::Append(vec![QueueId(1), QueueId(2)], Arc::clone(message)));
    }
    bench.save();
    for (id, remaining) in [(1, &messages[..]), (2, &[])] {
        bench.change(id, QueueChange::Drop);
        let mut saves = 0;
        while saves == 0 || bench.saved.has_deferred_changes() {
            bench.save();
            bench.tree.scan(&[0], &[255]).map(Result::unwrap).for_each(|(key, value)| {
                check_record(&key[size_of::<u64>()..], value, &mut Timestamp::default()).unwrap();
            });
            bench = Bench::open(bench.tree);
            assert_eq!(bench.read(2, 0), remaining);
            saves += 1;
        }
        assert_eq!(saves, 13);
    }
    assert_eq!(bench.tree.scan(&[0], &[255]).count(), 1, "only the partition's own record stays");
}

/// A digest kept the hash of every shared message in memory.
#[test]
fn a_digest_rereads_the_shared_messages_that_it_cannot_remember_as_they_were_at_its_start() {
    let mut bench = Bench::new();
    for byte in 0..20 {
        bench.apply_of(None, QueueCommand::Append(vec![QueueId(1), QueueId(2)], message(vec![byte; 5000])));
    }
    let expected = bench.digest();
    let mut scan = PartitionDigest::new(&MachineRecords::new(Arc::clone(&bench.tree), 1));
    [1, 2].into_iter().for_each(|id| bench.change(id, QueueChange::Drop));
    bench.save();
    let _tiny = rookery_thresholds::select_on_this_thread(true);
    assert_eq!(scan.advance(usize::MAX).unwrap(), Some(expected));
}

/// One slice of a digest read all shared messages of a page, however large they were.
#[test]
fn a_slice_of_a_digest_ends_within_a_page_of_shared_messages() {
    let mut bench = Bench::new();
    for byte in 0..20 {
        bench.apply_of(None, QueueCommand::Append(vec![QueueId(1), QueueId(2)], message(vec![byte; 5000])));
    }
    let sliced = bench.digest();
    let scan = || PartitionDigest::new(&MachineRecords::new(Arc::clone(&bench.tree), 1));
    assert_eq!(scan().advance(usize::MAX).unwrap(), Some(sliced));
    let mut paused = scan();
    assert!((0..20).all(|_| paused.advance(5000).unwrap().is_none()));
}

/// A checkpoint read one reference record for each device that had received a small broadcast, or was deleted.
#[test]
fn a_small_broadcast_is_shared_only_by_queues_with_more_messages() {
    let (mut bench, small) = (Bench::new(), message(vec![7; 100]));
    bench.apply_of(None, QueueCommand::Append((0..200).map(QueueId).collect(), Arc::clone(&small)));
    bench.apply_of(None, QueueCommand::Append((100..200).map(QueueId).collect(), message(vec![8; 200])));
    bench.save();
    for id in 0..200 {
        assert_eq!(bench.saved.machine.queue(QueueId(id)).unwrap().saved.has_shared, id >= 100);
        assert_eq!(bench.read(id, 0)[0], small);
        bench.change(id, QueueChange::Drop);
    }
    bench.save();
    assert_eq!(bench.tree.scan(&[0], &[255]).count(), 1, "only the state of the partition is left");
}

#[test]
fn the_sent_position_is_exact_after_a_detach_and_an_upper_bound_after_a_loss() {
    let mut bench = Bench::new();
    let append = |bench: &mut Bench, epoch: Stamp, count| {
        let command = QueueCommand::Append(vec![QueueId(1)], message(Vec::new()));
        (0..count).for_each(|_| bench.apply_of(Some((7, epoch.entry())), command.clone()));
    };
    let state = |bench: &Bench| bench.saved.machine.queue(QueueId(1)).unwrap().state.clone();
    append(&mut bench, stamp(1), 10);
    bench.change(1, QueueChange::Attach { connection: stamp(2), node: 7 });
    bench.change(1, QueueChange::Detach { connection: stamp(2), sent: 4 });
    bench.change(1, QueueChange::Attach { connection: stamp(3), node: 7 });
    bench.change(1, QueueChange::Detach { connection: stamp(2), sent: 9 });
    assert_eq!((state(&bench).sent, state(&bench).node), (4, Some(7)), "an older connection has no say");

    bench.apply_of(None, QueueCommand::Fence(7, stamp(5)));
    append(&mut bench, stamp(1), 1);
    assert_eq!((state(&bench).sent, state(&bench).messages()), (10, 10), "the old epoch adds nothing");

    append(&mut bench, stamp(5), 2 * READ_AHEAD_MAX);
    bench.change(1, QueueChange::Attach { connection: stamp(6), node: 7 });
    bench.apply_of(None, QueueCommand::Fence(7, stamp(5)));
    assert_eq!(state(&bench).sent, 10, "a fence does not end the connections of the next epoch");
    bench.change(1, QueueChange::Attach { connection: stamp(7), node: 8 });
    assert_eq!(state(&bench).sent, READ_AHEAD_MAX);
}

#[test]
fn a_repeated_message_is_skipped_in_all_its_forms_also_after_a_restart_and_its_payload_is_written_once() {
    let (mut bench, published) = (Bench::new(), message(vec![7; 10_000]));
    let renamed = Arc::new(QueuedMessage { name: "alias".into(), ..QueuedMessage::clone(&published) });
    for serial in [5, 5, 6] {
        let publisher = QueueAddress { partition: 9, queue: QueueId(3) };
        let commands = vec![
            QueueCommand::Once(PublishTag { publisher, serial, lowest: 5 }, 2),
            QueueCommand::Append(vec![QueueId(1)], Arc::clone(&published)),
            QueueCommand::Append(vec![QueueId(2)], Arc::clone(&renamed)),
            QueueCommand::Append(vec![QueueId(2)], message(Vec::new())),
        ];
        let batch = QueueBatch { stamp: stamp(1), commands };
        assert!(encode_batch(&batch).len() < 11_000);
        assert_eq!(decode_batch(encode_batch(&batch)).as_ref(), Ok(&batch));
        bench.saved.machine.apply(None, batch, |_, _| {});
        bench.save();
        bench = Bench::open(bench.tree);
    }
    let messages = [1, 2, 3].map(|id| bench.saved.machine.queue(QueueId(id)).unwrap().state.messages());
    assert_eq!(messages, [2, 5, 0]);
}

#[test]
fn serials_of_an_older_connection_are_ignored() {
    let mut bench = Bench::new();
    let receive = |index, first_serial| QueueChange::Receive {
        connection: stamp(index),
        first_serial,
        identifiers: vec![1, 2],
    };
    bench.change(1, QueueChange::Attach { connection: stamp(5), node: 1 });
    bench.change(1, receive(5, 10));
    bench.change(1, QueueChange::Attach { connection: stamp(6), node: 2 });
    bench.change(1, receive(5, 20));
    bench.change(1, QueueChange::Release { connection: stamp(5), identifiers: vec![1] });
    bench.change(1, QueueChange::Release { connection: stamp(6), identifiers: vec![2] });
    bench.save();
    let bench = Bench::open(bench.tree);
    let queue = bench.saved.machine.queue(QueueId(1)).unwrap();
    let serials = &queue.state.exchanges.as_ref().unwrap().serials;
    assert_eq!((&serials.unreleased, serials.next), (&BTreeMap::from([(1, 10)]), 12));
}

#[test]
fn the_digest_covers_shared_payloads_order_and_queue_state_and_is_stable() {
    let digest = |payloads: [u8; 2], node| {
        let mut bench = Bench::new();
        for byte in payloads {
            bench.apply_of(
                None,
                QueueCommand::Append(vec![QueueId(1), QueueId(2)], message(vec![byte; 5000])),
            );
        }
        bench.change(1, QueueChange::Attach { connection: stamp(2), node });
        u64::from_be_bytes(*bench.digest().first_chunk().unwrap())
    };
    let original = digest([1, 2], 1);
    assert!(![digest([1, 3], 1), digest([2, 1], 1), digest([1, 2], 2)].contains(&original));
    assert_eq!(original, 4_858_439_220_182_313_207, "a different digest needs a new cluster format");
}

#[test]
fn a_queue_of_format_3_gets_a_balanced_ledger_at_the_switch_and_keeps_it_across_restarts() {
    let mut bench = Bench::new();
    let at = |number| QueuePosition { number, offset: number };
    let now = Timestamp::default();
    let state = |bench: &Bench| bench.saved.machine.queue(QueueId(1)).unwrap().state.clone();
    let exactly_once =
        Arc::new(QueuedMessage { qos: QoS::ExactlyOnce, ..QueuedMessage::clone(&message(Vec::new())) });
    (0..9).for_each(|_| {
        bench.apply_of(None, QueueCommand::Append(vec![QueueId(1)], Arc::clone(&exactly_once)))
    });
    bench.change(1, QueueChange::Attach { connection: stamp(2), node: 1 });
    bench.change(1, QueueChange::Receipt { acknowledged: vec![at(2)..at(3)], received: vec![at(5)..at(6)] });
    bench.change(1, QueueChange::Trim(NewHead { position: at(2), oldest_at: now }, TrimReason::Full, now));
    assert_eq!((state(&bench).ledger, state(&bench).head), (None, at(2)));

    bench.apply_of(None, QueueCommand::BeginLedgers);
    let mut discard = Discard::new(DropReason::Removed, now);
    discard.add(at(4)..at(6), QoS::ExactlyOnce);
    // Applying a drop twice counts it once.
    (0..2).for_each(|_| bench.change(1, discard.clone().into()));
    bench.change(1, QueueChange::AddMissed(vec![message(Vec::new())]));
    let before = state(&bench);
    bench.save();
    assert_eq!(state(&Bench::open(bench.tree)), before);
    let totals = before.ledger.as_ref().unwrap().totals();
    assert_eq!((totals.accepted, totals.delivered, before.messages(), before.head), (8, 1, 4, at(3)));
    assert_eq!(Vec::from_iter(totals.drops()), [(DropReason::Removed, 1), (DropReason::Unrecorded, 2)]);
    assert_eq!(Vec::from_iter(before.exchanges.unwrap().abandoned), [0..2, 4..6]);
}
