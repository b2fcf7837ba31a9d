//! The digest of a partition's logical content: its state, the state of each queue, and each queued message.
//!
//! Replicas checkpoint at different times, so their records differ in page boundaries, in which messages are shared,
//! and in garbage. The digest covers none of that.
//!
//! The digest is part of the cluster's format: nodes that computed it differently would rebuild healthy replicas.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use rookery_cluster::partitions::{DigestScan, MachineRecords, Scan, TreeSnapshot};
use rookery_thresholds::Threshold;
use sha2::{Digest as _, Sha256};

use super::saved::{PAGE_KEY, PARTITION_KEY, QUEUE_KEY, SHARED_KEY, damaged, key, last_number};
use crate::domain::queue::QueuedMessage;
use crate::store::wire::queue::{self as wire, PageItem};

/// The cost of handling one record or message, in addition to its bytes.
const ITEM_COST_BYTES: usize = 64;
/// The hashes of this many shared messages are kept, in 5 MiB. Further messages are read again for each queue.
const SHARED_HASHES_MAX: Threshold = Threshold::new(100_000, 4);

type MessageHash = [u8; 32];

pub(super) struct PartitionDigest {
    /// One scan per kind of record. Pages come last, because reading them needs all other kinds.
    scans: VecDeque<Scan>,
    snapshot: TreeSnapshot,
    /// A failed read of a shared message, which unlike a record that cannot be decoded ends the digest.
    read_error: Option<io::Error>,
    hasher: Sha256,
    shift: u64,
    /// Whether an envelope's number is hashed apart from its message, so that a shared message is hashed only once.
    has_output_sharing: bool,
    /// The numbers of the messages in each non-empty queue.
    queued: HashMap<u64, Range<u64>>,
    shared: HashMap<u64, MessageHash>,
    spent_bytes: usize,
}

fn hash_of(message: Arc<QueuedMessage>) -> MessageHash {
    Sha256::digest(wire::encode_page(&[PageItem::Own(message)])).into()
}

impl PartitionDigest {
    pub(super) fn new(records: &MachineRecords) -> Self {
        let snapshot = records.snapshot();
        let scans = [PARTITION_KEY, QUEUE_KEY, PAGE_KEY].map(|kind| snapshot(&[kind], &[kind + 1]));
        Self {
            scans: scans.into(),
            snapshot,
            read_error: None,
            hasher: Sha256::new(),
            shift: 0,
            has_output_sharing: false,
            queued: HashMap::new(),
            shared: HashMap::new(),
            spent_bytes: 0,
        }
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.hasher.update(key);
        self.hasher.update((value.len() as u64).to_be_bytes());
        self.hasher.update(value);
    }

    fn add_record(&mut self, key: &[u8], value: Bytes) -> io::Result<()> {
        match key.first().copied() {
            Some(PARTITION_KEY) => {
                let (state, _next_shared) = wire::decode_partition(value).map_err(damaged)?;
                self.shift = state.shift;
                self.has_output_sharing = state.has_output_sharing;
                self.add(key, &wire::encode_partition(&state, 0));
            }
            Some(QUEUE_KEY) => {
                let (state, _has_shared) = wire::decode_queue(value).map_err(damaged)?;
                if state.head.number < state.end.number {
                    self.queued.insert(last_number(key)?, state.head.number..state.end.number);
                }
                self.add(key, &wire::encode_queue(&state, false));
            }
            _ => self.add_page(key, value)?,
        }
        Ok(())
    }

    fn shared_hash(&mut self, number: u64) -> Option<MessageHash> {
        if let Some(hash) = self.shared.get(&number) {
            return Some(*hash);
        }
        let [from, to] = [number, number.checked_add(1)?].map(|number| key(SHARED_KEY, &[number]));
        let found = (self.snapshot)(&from, &to).next()?;
        let (_, page) = found.map_err(|error| self.read_error = Some(error)).ok()?;
        self.spent_bytes += page.len();
        let PageItem::Own(message) = wire::decode_page(page).ok()?.pop()? else { return None };
        let hash = hash_of(message);
        if self.shared.len() < SHARED_HASHES_MAX.get() {
            self.shared.insert(number, hash);
        }
        Some(hash)
    }

    fn add_page(&mut self, key: &[u8], page: Bytes) -> io::Result<()> {
        let end = last_number(key)?.saturating_add(self.shift).saturating_add(1);
        let queue_key = &key[..key.len() - size_of::<u64>()];
        let queued = self.queued.get(&last_number(queue_key)?).filter(|queued| queued.start < end);
        let Some(queued) = queued.cloned() else { return Ok(()) };
        let items = wire::decode_page(page).map_err(damaged)?;
        self.spent_bytes += items.len() * ITEM_COST_BYTES;
        let numbers = end.saturating_sub(items.len() as u64)..end;
        for (number, item) in numbers.zip(items).filter(|(number, _)| queued.contains(number)) {
            let (hash, envelope_number) = match item {
                PageItem::Own(message) if self.has_output_sharing => {
                    let envelope_number = message.envelope.as_ref().map(|it| it.place.number);
                    (hash_of(message.numbered(0)), envelope_number)
                }
                PageItem::Own(message) => (hash_of(message), None),
                PageItem::Shared { number: id, envelope_number } => (
                    self.shared_hash(id).ok_or_else(|| damaged("a shared message is missing"))?,
                    envelope_number,
                ),
            };
            self.add(queue_key, &hash);
            for number in std::iter::once(number).chain(envelope_number) {
                self.hasher.update(number.to_be_bytes());
            }
        }
        Ok(())
    }
}

impl DigestScan for PartitionDigest {
    fn advance(&mut self, bytes: usize) -> io::Result<Option<Bytes>> {
        self.spent_bytes = 0;
        while self.spent_bytes < bytes {
            let Some(scan) = self.scans.front_mut() else {
                return Ok(Some(Bytes::copy_from_slice(&self.hasher.finalize_reset())));
            };
            let Some((key, value)) = scan.next().transpose()? else {
                self.scans.pop_front();
                continue;
            };
            self.spent_bytes += ITEM_COST_BYTES + value.len();
            // A record that cannot be decoded makes the digest differ, so that the replica is rebuilt.
            if self.add_record(&key, value.clone()).is_err() {
                self.read_error.take().map_or(Ok(()), Err)?;
                self.add(&key, &value);
            }
        }
        Ok(None)
    }
}
