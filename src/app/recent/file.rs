//! The file that keeps the recent messages across a graceful stop. A start without it leaves the gap `restart`.
//!
//! The file is a sequence of [`SavedRecentRecord`]s, each after its length as a 32-bit big-endian number.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message as _;
use rookery_engine::actors::environment::Environment;
use rookery_engine::clock;
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::observe::recent::account::AdoptedPolicy;
use rookery_engine::observe::recent::table::{ListOwner, RecentTable};
use rookery_engine::store::Store;
use rookery_proto::rookery::node::v1::saved_recent_record::{Header, List, Record, Registry};
use rookery_proto::rookery::node::v1::{NodeRecentMessages, SavedRecentRecord};
use sha2::{Digest as _, Sha256};

use crate::api::convert::recent::{
    device_to_pb, rings_to_pb, sequence_from_pb, setting_from_pb, setting_to_pb,
};
use crate::app::file_access;
use crate::pki::files;

const FILE_NAME: &str = "recent-messages.bin";

/// A longer record is damaged.
const RECORD_BYTES_MAX: usize = 1 << 20;

/// The time for flushing the file, after which a stop no longer waits for it.
const FLUSH_WAIT: Duration = Duration::from_secs(2);
/// Even a stop that is late writes lists for this long.
const WRITE_TIME_MIN: Duration = Duration::from_millis(500);

pub struct RecentFile {
    path: PathBuf,
    /// Whether the node has lost nothing since its last graceful stop.
    is_continued: bool,
}

fn header_of(store: &Store) -> Header {
    let status = store.current_status();
    Header { cluster_id: status.cluster_id, node_id: status.node_id }
}

impl RecentFile {
    /// Fills an empty table from the file. A node that `is_new` has none, and misses nothing.
    pub async fn load(data_dir: &Path, table: &Arc<RecentTable>, store: &Store, is_new: bool) -> Self {
        let path = data_dir.join(FILE_NAME);
        if is_new {
            table.set_restart_until(Timestamp::default());
            return Self { path, is_continued: true };
        }
        let (source, filled, header) = (path.clone(), Arc::clone(table), header_of(store));
        let loaded =
            file_access::run(&path, move || read(BufReader::new(File::open(source)?), &filled, &header))
                .await;
        if let Err(error) = &loaded {
            table.clear();
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "the recent messages of devices cannot be loaded");
            }
        }
        Self { path, is_continued: loaded.is_ok() }
    }

    /// Deletes the file, once the node knows the time and is about to serve. A start that fails earlier keeps it.
    pub async fn consume(&self, table: &RecentTable) {
        let path = self.path.clone();
        let deleted = file_access::run(&self.path, move || delete(&path)).await;
        if let Err(error) = &deleted {
            tracing::warn!(path = %self.path.display(), %error, "the saved recent messages cannot be deleted");
        }
        // A file that stays may be from an earlier stop than the last.
        if !self.is_continued || deleted.is_err() {
            table.set_restart_until(clock::now());
        }
    }

    /// Writes the file, after the connections have closed. What is not written shortly before `deadline` is a gap.
    pub async fn save(&self, environment: &Environment, store: &Store, deadline: Instant) {
        if store.is_removed() {
            return;
        }
        let begun = clock::monotonic();
        let write_time =
            deadline.saturating_duration_since(begun).saturating_sub(FLUSH_WAIT).max(WRITE_TIME_MIN);
        let (path, table, header) = (self.path.clone(), Arc::clone(&environment.recent), header_of(store));
        let has_time = move || begun.elapsed() < write_time;
        let saving =
            file_access::run(&self.path, move || replace(&path, |out| write(out, &table, header, has_time)));
        let saved = tokio::time::timeout(write_time + FLUSH_WAIT, saving).await;
        if let Err(error) = saved.unwrap_or_else(|late| Err(late.into())) {
            tracing::warn!(path = %self.path.display(), %error, "the recent messages of devices cannot be saved");
        }
    }
}

fn temporary(path: &Path) -> PathBuf {
    path.with_added_extension("new")
}

fn delete(path: &Path) -> io::Result<()> {
    // An interrupted stop leaves this one.
    let _ = fs::remove_file(temporary(path));
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        deleted => deleted.and_then(|()| path.parent().map_or(Ok(()), files::sync_directory)),
    }
}

fn replace(path: &Path, fill: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) -> io::Result<()> {
    let temporary = temporary(path);
    let mut out =
        BufWriter::new(OpenOptions::new().write(true).create_new(true).mode(files::SECRET).open(&temporary)?);
    let written = fill(&mut out).and_then(|()| out.flush()).and_then(|()| out.get_ref().sync_all());
    written.and_then(|()| fs::rename(&temporary, path)).inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    path.parent().map_or(Ok(()), files::sync_directory)
}

fn put(out: &mut impl Write, checksum: &mut Sha256, record: Record) -> io::Result<()> {
    let bytes = SavedRecentRecord { record: Some(record) }.encode_to_vec();
    for part in [&(bytes.len() as u32).to_be_bytes()[..], &bytes[..]] {
        checksum.update(part);
        out.write_all(part)?;
    }
    Ok(())
}

fn write(
    out: &mut impl Write,
    table: &RecentTable,
    header: Header,
    has_time: impl Fn() -> bool,
) -> io::Result<()> {
    let mut checksum = Sha256::new();
    put(out, &mut checksum, Record::Header(header))?;
    for account in table.accounts() {
        let AdoptedPolicy { policy, off_until, index } = account.adopted();
        let registry = Registry {
            id: account.id.to_string(),
            setting: Some(setting_to_pb(policy, index)),
            off_until: off_until.nanoseconds,
            lost_until: account.lost_until().nanoseconds,
        };
        put(out, &mut checksum, Record::Registry(registry))?;
    }
    // An error of `None` means that the time is up.
    let listed = table.try_for_each::<Option<io::Error>>(|owner, rings| {
        if !has_time() {
            return Err(None);
        }
        let device = Some(device_to_pb(&owner.device, &owner.account.id, owner.created_at));
        let messages = Some(NodeRecentMessages { sequences: rings_to_pb(rings, false).collect() });
        put(out, &mut checksum, Record::List(List { device, messages })).map_err(Some)
    });
    let restart_until = match listed {
        Ok(true) => table.restart_until(),
        Ok(false) | Err(None) => {
            tracing::warn!("the grace period is too short to save all recent messages of devices");
            clock::now()
        }
        Err(Some(error)) => return Err(error),
    };
    put(out, &mut checksum, Record::RestartUntil(restart_until.nanoseconds))?;
    put(out, &mut Sha256::new(), Record::Checksum(checksum.finalize().to_vec().into()))
}

fn damaged() -> io::Error {
    io::Error::other("the file is damaged")
}

/// Fills the table. After an error, the table may have wrong entries.
fn read(mut input: impl Read, table: &RecentTable, own: &Header) -> io::Result<()> {
    let (mut checksum, mut accounts, mut bytes) = (Sha256::new(), HashMap::new(), Vec::new());
    let mut restart_until = None;
    loop {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        let record_bytes = Some(u32::from_be_bytes(length) as usize).filter(|it| *it <= RECORD_BYTES_MAX);
        bytes.resize(record_bytes.ok_or_else(damaged)?, 0);
        input.read_exact(&mut bytes)?;
        match SavedRecentRecord::decode(&bytes[..]).map_err(|_| damaged())?.record {
            Some(Record::Header(header)) if header != *own => {
                return Err(io::Error::other("the file is from another node, or from before a restore"));
            }
            // A later release may add records.
            Some(Record::Header(_)) | None => {}
            Some(Record::Registry(registry)) => {
                let (policy, index) =
                    registry.setting.as_ref().and_then(setting_from_pb).ok_or_else(damaged)?;
                let off_until = Timestamp::from_nanoseconds(registry.off_until);
                let account =
                    table.account(&RegistryId::new(&registry.id), AdoptedPolicy { policy, off_until, index });
                account.note_loss(Timestamp::from_nanoseconds(registry.lost_until));
                accounts.insert(registry.id, account);
            }
            Some(Record::List(List { device, messages })) => {
                let device = device.ok_or_else(damaged)?;
                let owner = ListOwner {
                    device: DeviceId::new(&device.id),
                    created_at: Timestamp::from_nanoseconds(device.created_at),
                    account: Arc::clone(accounts.get(&device.registry_id).ok_or_else(damaged)?),
                };
                for sequence in &messages.unwrap_or_default().sequences {
                    let sequence = sequence_from_pb("", sequence);
                    table.restore(&owner, sequence.direction.ok_or_else(damaged)?, &sequence.entries);
                }
            }
            Some(Record::RestartUntil(until)) => restart_until = Some(Timestamp::from_nanoseconds(until)),
            Some(Record::Checksum(stored)) => {
                let is_whole = stored[..] == checksum.finalize()[..];
                table.set_restart_until(restart_until.filter(|_| is_whole).ok_or_else(damaged)?);
                return Ok(());
            }
        }
        checksum.update(length);
        checksum.update(&bytes);
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::recent_messages::{KeptMessages, RecentPolicy};
    use rookery_engine::observe::recent::entry::{GapCause, RecentEntry, RecentMessage};

    use super::*;

    const SINCE: Timestamp = Timestamp::from_nanoseconds(3);

    fn header(node_id: u64) -> Header {
        Header { cluster_id: "cluster".to_owned(), node_id }
    }

    fn owner(table: &RecentTable) -> ListOwner {
        let policy = RecentPolicy { kept: KeptMessages::Reports, since: SINCE };
        let account = table.current_account(&RegistryId::new("plant"), (policy, 1), SINCE);
        ListOwner { device: DeviceId::new("pump"), created_at: SINCE, account }
    }

    fn saved(has_time: bool) -> (RecentTable, Vec<u8>) {
        let (table, mut bytes) = (RecentTable::default(), Vec::new());
        table.set_restart_until(Timestamp::from_nanoseconds(5));
        owner(&table).account.note_loss(Timestamp::from_nanoseconds(7));
        for at in [10, 11].map(Timestamp::from_nanoseconds) {
            let message = RecentMessage {
                at,
                topic: b"t",
                payload: b"\xff",
                payload_bytes: 9,
                ..RecentMessage::default()
            };
            table.add(&owner(&table), message);
        }
        write(&mut bytes, &table, header(1), || has_time).unwrap();
        (table, bytes)
    }

    #[test]
    fn lists_and_gaps_return_unchanged() {
        let ((before, bytes), after) = (saved(true), RecentTable::default());
        read(&bytes[..], &after, &header(1)).unwrap();
        let [old, new] = [&before, &after].map(|table| table.read(&owner(table), SINCE, clock::now()));
        assert_eq!(new.rings[0].entries().count(), 3);
        assert!(old.rings[0].entries().eq(new.rings[0].entries()));
        assert_eq!((old.gaps, before.used_bytes()), (new.gaps, after.used_bytes()));
        assert!(read(&bytes[..], &RecentTable::default(), &header(2)).is_err());
    }

    #[test]
    fn lists_that_there_was_no_time_for_leave_a_gap() {
        let (begun, (_, bytes), after) = (clock::now(), saved(false), RecentTable::default());
        read(&bytes[..], &after, &header(1)).unwrap();
        let gaps = after.read(&owner(&after), SINCE, clock::now()).gaps;
        let covers = |it: &RecentEntry<'_>| matches!(it, RecentEntry::Gap(it) if it.cause == GapCause::Restart && it.until >= begun);
        assert!(gaps.iter().any(covers), "{gaps:?}");
    }

    #[test]
    fn every_truncation_and_every_flipped_bit_is_noticed() {
        let (_, bytes) = saved(true);
        let is_loaded = |bytes: &[u8]| read(bytes, &RecentTable::default(), &header(1)).is_ok();
        for position in 0..bytes.len() {
            assert!(!is_loaded(&bytes[..position]), "cut at {position}");
            let mut changed = bytes.clone();
            changed[position] ^= 1 << (position % 8);
            assert!(!is_loaded(&changed), "changed at {position}");
        }
    }
}
