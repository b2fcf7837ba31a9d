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
    page: Option<OpenPage>,
    hasher: Sha256,
    shift: u64,
    /// Whether an envelope's number is hashed apart from its message, so that a shared message is hashed only once.
    has_output_sharing: bool,
    /// The numbers of the messages in each non-empty queue.
    queued: HashMap<u64, Range<u64>>,
    shared: HashMap<u64, MessageHash>,
    spent_bytes: usize,
}

/// A page whose messages are being hashed. It can span several slices, because its shared messages can be far larger
/// than the page itself.
struct OpenPage {
    key: Vec<u8>,
    value: Bytes,
    /// The remaining messages, with their numbers.
    items: VecDeque<(u64, PageItem)>,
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
            page: None,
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
            _ => self.open_page(key, value)?,
        }
        Ok(())
    }

    /// `None` if the message is missing or cannot be decoded. A failed read ends the digest instead.
    fn shared_hash(&mut self, number: u64) -> io::Result<Option<MessageHash>> {
        if let Some(hash) = self.shared.get(&number) {
            return Ok(Some(*hash));
        }
        let Some(next) = number.checked_add(1) else { return Ok(None) };
        let [from, to] = [number, next].map(|number| key(SHARED_KEY, &[number]));
        let Some((_, page)) = (self.snapshot)(&from, &to).next().transpose()? else { return Ok(None) };
        self.spent_bytes += page.len();
        let Some(PageItem::Own(message)) = wire::decode_page(page).unwrap_or_default().pop() else {
            return Ok(None);
        };
        let hash = hash_of(message);
        if self.shared.len() < SHARED_HASHES_MAX.get() {
            self.shared.insert(number, hash);
        }
        Ok(Some(hash))
    }

    fn open_page(&mut self, key: &[u8], value: Bytes) -> io::Result<()> {
        let end = last_number(key)?.saturating_add(self.shift).saturating_add(1);
        let queued = self.queued.get(&last_number(queue_key(key))?).filter(|queued| queued.start < end);
        let Some(queued) = queued.cloned() else { return Ok(()) };
        let items = wire::decode_page(value.clone()).map_err(damaged)?;
        self.spent_bytes += items.len() * ITEM_COST_BYTES;
        let numbers = end.saturating_sub(items.len() as u64)..end;
        let items = numbers.zip(items).filter(|(number, _)| queued.contains(number)).collect();
        self.page = Some(OpenPage { key: key.to_vec(), value, items });
        Ok(())
    }

    /// Hashes messages until the page ends or the slice has reached `bytes`.
    fn continue_page(&mut self, mut page: OpenPage, bytes: usize) -> io::Result<()> {
        while self.spent_bytes < bytes {
            let Some((number, item)) = page.items.pop_front() else { return Ok(()) };
            let (hash, envelope_number) = match item {
                PageItem::Own(message) if self.has_output_sharing => {
                    let envelope_number = message.envelope.as_ref().map(|it| it.place.number);
                    (Some(hash_of(message.numbered(0))), envelope_number)
                }
                PageItem::Own(message) => (Some(hash_of(message)), None),
                PageItem::Shared { number: id, envelope_number } => (self.shared_hash(id)?, envelope_number),
            };
            let Some(hash) = hash else {
                // A missing message makes the digest differ, as a record that cannot be decoded does.
                self.add(&page.key, &page.value);
                return Ok(());
            };
            self.add(queue_key(&page.key), &hash);
            for number in std::iter::once(number).chain(envelope_number) {
                self.hasher.update(number.to_be_bytes());
            }
        }
        self.page = Some(page);
        Ok(())
    }
}

/// A page's key without its last number, which the key must have.
fn queue_key(page_key: &[u8]) -> &[u8] {
    &page_key[..page_key.len() - size_of::<u64>()]
}

impl DigestScan for PartitionDigest {
    fn advance(&mut self, bytes: usize) -> io::Result<Option<Bytes>> {
        self.spent_bytes = 0;
        while self.spent_bytes < bytes {
            if let Some(page) = self.page.take() {
                self.continue_page(page, bytes)?;
                continue;
            }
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
                self.add(&key, &value);
            }
        }
        Ok(None)
    }
}
