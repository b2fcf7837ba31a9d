//! Creates, verifies and restores backups of the catalog and, optionally, the queues.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rookery_cluster::interface::disk_space::{DiskProbe as _, DiskReserve, StatvfsProbe};
use rookery_cluster::partitions::backup::{self as pieces, BackupPiece};
use rookery_cluster::recovery::attachment::AttachmentWriter;
pub use rookery_cluster::recovery::attachment::{BackupBytes, snapshot_bytes};
use rookery_cluster::recovery::backup::{self, BackupFacts, RestoreTarget};
pub use rookery_cluster::recovery::backup::{BackupError, BackupSource};
pub use rookery_cluster::recovery::lineage::{BackupOrigin, HistoryPoint};
use rookery_cluster::{
    ClusterStartError, FileOwner, Formats, NodeSnapshotError, Recovered, RestoreError, SnapshotView,
};
use sha2::{Digest as _, Sha256};

use super::clock_file::SavedClock;
use super::markers;
use crate::clock;
use crate::domain::amount::rounded_bytes;
use crate::domain::catalog::{Catalog, PortableRecords, Record};
use crate::domain::output::Output;
use crate::domain::placement::Placement;
use crate::domain::running_time::ExpiryPause;
use crate::domain::timestamp::Timestamp;
use crate::store::STORAGE_DIRECTORY;
use crate::store::hashing::hash_of;
use crate::store::open::Store;
use crate::store::queues::{QueueError, Queues, check_record, is_partition_record};
use crate::store::replica::{View, read_catalog, restore_error};
use crate::store::wire;

/// The time that a restore allows for starting the nodes and for clients to reconnect.
const RECONNECT_TIME_S: u64 = 3600;

impl Store {
    /// Takes a snapshot of the catalog. Returns its log index and the open file.
    ///
    /// # Errors
    /// If the snapshot cannot be written or opened.
    pub async fn backup(&self) -> Result<(u64, File), NodeSnapshotError> {
        self.node.backup().await
    }

    /// Starts exporting the queues, which follow the snapshot in a backup file. Call this after [`Self::backup`].
    pub fn queue_backup(&self) -> QueueBackup {
        let mut partitions: Vec<u32> = self.catalog().read(replicas).into_keys().collect();
        partitions.reverse();
        let (queues, epoch) = (self.queues(), self.lease().epoch().unwrap_or(0));
        QueueBackup {
            queues,
            epoch,
            began_at: clock::now(),
            partitions,
            copy: None,
            restarts: 0,
            sum: Some(AttachmentWriter::default()),
        }
    }
}

/// How often, per backup, partition exports may restart because of leader changes.
const RESTARTS_MAX: u32 = 64;

/// Reads the partitions from their leaders, one after another.
pub struct QueueBackup {
    queues: Queues,
    epoch: u64,
    began_at: Timestamp,
    /// The remaining partitions, in reverse order.
    partitions: Vec<u32>,
    /// The transfer ID of the export in progress, and the number of its next piece.
    copy: Option<(u64, u64)>,
    restarts: u32,
    sum: Option<AttachmentWriter>,
}

impl QueueBackup {
    /// The next bytes of the file; `None` at its end.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn next(&mut self) -> Result<Option<Bytes>, QueueError> {
        let Some(partition) = self.partitions.last().map(|number| *number as u16) else {
            return Ok(self.sum.take().map(AttachmentWriter::trailer));
        };
        if self.copy.is_none() {
            self.queues.catch_up(partition, self.epoch).await?;
        }
        let (transfer, number) = self.copy.unwrap_or_else(|| (rand::random(), 0));
        let piece = self.queues.export(partition, transfer, number).await?;
        self.restarts += u32::from(piece.number != number);
        if self.restarts > RESTARTS_MAX {
            return Err(QueueError::Unavailable { partition });
        }
        self.copy = (!piece.is_last).then_some((transfer, piece.number + 1));
        self.partitions.pop_if(|_| piece.is_last);
        let bytes = pieces::encode(&BackupPiece { backup_began_at: self.began_at.nanoseconds, ..piece });
        self.sum.iter_mut().for_each(|sum| sum.add(&bytes));
        Ok(Some(bytes))
    }
}

/// Maps each bootstrapped partition to one of its voters. A restored node stores the partition under that replica ID.
fn replicas(catalog: &Catalog) -> BTreeMap<u32, u64> {
    replicas_in(catalog.placements())
}

fn replicas_in(placements: &[Placement]) -> BTreeMap<u32, u64> {
    (0..).zip(placements).filter_map(|(number, it)| Some((number, *it.voters.first()?))).collect()
}

/// What [`check_queues`] has found.
#[derive(Debug, Clone, Copy, Default)]
struct QueueSummary {
    messages: u64,
    /// When the backup began. Before release 0.12.0, only the time of its newest message is known.
    taken_at: Timestamp,
    /// The sum of the results of `measure`.
    bytes: u64,
}

/// Validates the queues of a backup.
fn check_queues(
    placements: &[Placement],
    source: &mut dyn BufRead,
    measure: impl Fn(&BackupPiece) -> u64,
) -> Result<QueueSummary, RestoreError> {
    let (mut partitions, mut taken_at) = (BTreeMap::new(), Timestamp::default());
    let whole = pieces::read(source, |piece| {
        let (messages, bytes) = partitions.entry(piece.partition).or_insert((0, 0));
        if piece.number == 0 {
            (*messages, *bytes) = (0, 0);
        }
        *bytes += measure(&piece);
        taken_at = taken_at.max(Timestamp::from_nanoseconds(piece.backup_began_at));
        for record in piece.records {
            *messages += check_record(&record.key, record.value, &mut taken_at)?;
        }
        Ok(())
    });
    let whole = whole.map_err(|error: io::Error| RestoreError::Invalid { rule: error.to_string() })?;
    if let Some(partition) = replicas_in(placements).into_keys().find(|partition| !whole.contains(partition))
    {
        return Err(RestoreError::Invalid { rule: format!("partition {partition} is missing") });
    }
    let (messages, bytes) = partitions.values().fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    Ok(QueueSummary { messages, taken_at, bytes })
}

/// A summary of a backup's content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupContent {
    /// The file's metadata.
    pub facts: BackupFacts,
    /// Number of registries.
    pub registries: usize,
    /// Number of devices.
    pub devices: usize,
    /// Number of brokers.
    pub brokers: usize,
    /// Number of stored messages.
    pub stored_messages: u64,
    /// The numbers of persistent sessions and queued messages, if the backup includes queues.
    pub queues: Option<(u64, u64)>,
    /// A hash of all records except sessions. It is equal for a backup and the cluster restored from it.
    pub hash: [u8; 32],
}

/// Reads a whole backup and validates every record. `formats` are the data formats that this release supports.
///
/// # Errors
/// If the backup is unreadable or invalid.
pub fn verify(backup: BackupSource<'_>, formats: Formats) -> Result<BackupContent, BackupError> {
    let (mut content, mut found) = (Catalog::new(), None);
    let facts = backup::verify(backup, |body, queues| {
        (content, _) = read_catalog(body, formats)?;
        found = queues.map(|queues| check_queues(content.placements(), queues, |_| 0)).transpose()?;
        Ok(())
    })?;
    let sessions = (0..content.partition_count()).flat_map(|it| content.sessions_of_partition(it)).count();
    let queues = found.map(|it| (sessions as u64, it.messages));
    let content = content.without_sessions();
    let (registries, devices, brokers) = content.counts();
    let (stored_messages, _) = content.stored_message_totals();
    Ok(BackupContent {
        facts,
        registries,
        devices,
        brokers,
        stored_messages,
        queues,
        hash: hash_of(content.records().filter_map(comparable)),
    })
}

/// As [`verify`], in constant memory. Checks the checksums and decodes every record, but does not check the records
/// against each other, for example that each device has a registry.
///
/// # Errors
/// If the backup is unreadable or invalid.
pub fn verify_as_stream(backup: BackupSource<'_>, formats: Formats) -> Result<BackupContent, BackupError> {
    let (mut summary, mut found) = (RecordSummary::default(), None);
    let facts = backup::verify(backup, |body, queues| {
        wire::scan_snapshot(body, formats.newest(), |record| summary.add(record)).map_err(restore_error)?;
        found = queues.map(|queues| check_queues(&summary.placements, queues, |_| 0)).transpose()?;
        Ok(())
    })?;
    let RecordSummary { registries, devices, brokers, stored_messages, sessions, hasher, .. } = summary;
    let (queues, hash) = (found.map(|it| (sessions, it.messages)), hasher.finalize().into());
    Ok(BackupContent { facts, registries, devices, brokers, stored_messages, queues, hash })
}

/// What [`verify_as_stream`] keeps of the records that it has read.
#[derive(Default)]
struct RecordSummary {
    registries: usize,
    devices: usize,
    brokers: usize,
    stored_messages: u64,
    sessions: u64,
    placements: Arc<Vec<Placement>>,
    portable: PortableRecords,
    hasher: Sha256,
}

impl RecordSummary {
    fn add(&mut self, record: Record) {
        match &record {
            Record::Registry(_) => self.registries += 1,
            Record::Device(_) => self.devices += 1,
            Record::Broker(_) => self.brokers += 1,
            Record::Message { .. } => self.stored_messages += 1,
            Record::PersistentSession { .. } => self.sessions += 1,
            Record::Partitions { placements, .. } => self.placements = Arc::clone(placements),
            _ => {}
        }
        let records = self.portable.convert(record).filter_map(comparable);
        wire::encode_records(records, |bytes| self.hasher.update(bytes));
    }
}

/// How to restore a backup.
#[derive(Debug, Clone, Copy, Default)]
pub struct RestoreOptions<'a> {
    /// The name of a sibling directory to which existing storage is moved. If `None`, existing storage is an error.
    pub aside: Option<&'a str>,
    /// Whether the outputs that connect to another system start paused.
    pub pauses_outputs: bool,
    /// Whether all queues start empty. Sessions and their subscriptions are kept.
    pub discards_messages: bool,
}

/// What a restored backup contained.
#[derive(Debug, Default)]
pub struct RestoredContent {
    /// The numbers of registries, devices and brokers.
    pub counts: (usize, usize, usize),
    /// The outputs that connect to another system and were not paused in the backup, each as `FOLDER/OWNER/NAME`.
    pub active_outputs: Vec<String>,
    /// Whether the backup includes sessions and queues.
    pub has_queues: bool,
    /// How much more free space the node needs in order to keep all restored messages, and accept new ones.
    pub missing_bytes: u64,
}

impl RestoredContent {
    fn of(catalog: &Catalog, has_queues: bool) -> Self {
        let active =
            catalog.outputs().filter(|output| !output.is_paused && is_external(output)).map(|output| {
                let folder = catalog.folder_of_space(&output.space).map_or("", |folder| folder.as_str());
                let owner = match catalog.name_of(&output.space.owner()) {
                    "" => output.space.as_str(),
                    name => name,
                };
                format!("{folder}/{owner}/{}", output.name)
            });
        Self { counts: catalog.counts(), active_outputs: active.collect(), has_queues, missing_bytes: 0 }
    }
}

/// Whether an output connects to another system. Only `republish`, `child` and `alarm` stay within the cluster.
fn is_external(output: &Output) -> bool {
    let settings = output.settings();
    settings.get("republish").is_none() && settings.get("child").is_none() && output.alarm.is_none()
}

/// Restores a backup into the data directory of a new cluster's first node. All files get the directory's owner.
///
/// # Errors
/// [`BackupError`]; the directory's content is unchanged.
pub fn restore(
    backup: BackupSource<'_>,
    data_dir: &Path,
    RestoreOptions { aside, pauses_outputs, discards_messages }: RestoreOptions<'_>,
    formats: Formats,
) -> Result<(Recovered, RestoredContent), BackupError> {
    let storage = data_dir.join(STORAGE_DIRECTORY);
    let using = |source| ClusterStartError::Io { action: "use", path: data_dir.to_owned(), source };
    let owner = FileOwner::of_node(data_dir, &storage).map_err(using)?;
    let now = clock::now();
    let (held, found) = (RefCell::new(BTreeMap::new()), Cell::new(QueueSummary::default()));
    let mut content = RestoredContent::default();
    let check = |body: &mut dyn Read, queues: Option<&mut dyn BufRead>| {
        let (catalog, format) = read_catalog(body, formats)?;
        content = RestoredContent::of(&catalog, queues.is_some());
        let catalog = if pauses_outputs { catalog.with_outputs_paused(is_external) } else { catalog };
        // A restore drops last wills, whose connections ended long ago, pauses rollouts and restarts silence timers.
        let is_changed = (pauses_outputs && !content.active_outputs.is_empty())
            || catalog.has_wills()
            || catalog.unfinished_rollouts().next().is_some()
            || catalog.listening_clock().is_some();
        // Keep sessions only if the backup has their queues.
        let rest = match queues {
            _ if catalog.partition_count() == 0 && !is_changed => return Ok(None),
            Some(queues) => {
                let measure =
                    |piece: &_| if discards_messages { 0 } else { pieces::restored_bytes_min(piece) };
                found.set(check_queues(catalog.placements(), queues, measure)?);
                let downtime = ExpiryPause { from: found.get().taken_at, to: now };
                catalog.restored_with_sessions(downtime, now.plus_seconds(RECONNECT_TIME_S))
            }
            None => catalog.without_sessions(),
        };
        held.replace(replicas(&rest));
        Ok(Some(Box::new(View { catalog: rest, format }) as Box<dyn SnapshotView>))
    };
    let keeps = |key: &[u8]| !discards_messages || is_partition_record(key);
    let unpack = |directory: &Path, queues: &mut dyn BufRead| {
        let QueueSummary { taken_at, bytes, .. } = found.get();
        check_room(directory, bytes)?;
        pieces::restore(directory, queues, &held.borrow(), keeps)?;
        // The first start records the rest of the downtime.
        SavedClock { cluster_ns: now.max(taken_at).nanoseconds.cast_signed(), offset_ms: 0 }
            .create(data_dir, owner)
    };
    let had_clock = SavedClock::read(data_dir).is_some();
    let target = RestoreTarget { storage: &storage, owner, aside };
    // Remove the markers first: they would make the next start discard the restored directory.
    let mark = markers::lift(data_dir).map_err(using)?;
    let restored = backup::restore(target, backup, check, unpack);
    if restored.is_err() {
        mark.put_back().map_err(using)?;
        if !had_clock {
            SavedClock::remove(data_dir).map_err(using)?;
        }
    }
    Ok((restored?, RestoredContent { missing_bytes: missing_bytes(&storage, found.get().bytes), ..content }))
}

/// Fails if queues that take at least `needed_bytes` certainly do not fit.
fn check_room(directory: &Path, needed_bytes: u64) -> io::Result<()> {
    let space = StatvfsProbe.measure(directory)?;
    if space.total_bytes == 0 || needed_bytes <= space.free_bytes {
        return Ok(());
    }
    let (needed, free) = (rounded_bytes(needed_bytes), rounded_bytes(space.free_bytes));
    let reason = format!("its queued messages need at least {needed}, and {free} are free");
    Err(io::Error::new(io::ErrorKind::StorageFull, reason))
}

/// Queues may take three quarters of the space above the reserve (`domain::queue::pressure`).
fn missing_bytes(storage: &Path, queue_bytes: u64) -> u64 {
    StatvfsProbe.measure(storage).map_or(0, |space| {
        let reserve_bytes = DiskReserve::new(space.total_bytes, None, None, 0).queue_bytes;
        (reserve_bytes + queue_bytes / 3).saturating_sub(space.free_bytes)
    })
}

/// Clears what a backup or a restore itself changes, so that the hash stays the same: a token's last use, the pause
/// of an output, and the time of the last backup.
fn comparable(mut record: Record) -> Option<Record> {
    match &mut record {
        Record::LastBackup(_) => return None,
        Record::Token(token) => Arc::make_mut(token).last_used_at = None,
        Record::Output(output) if output.is_paused_by_restore => {
            let output = Arc::make_mut(output);
            (output.is_paused, output.is_paused_by_restore) = (false, false);
        }
        _ => {}
    }
    Some(record)
}
