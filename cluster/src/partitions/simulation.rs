//! In-memory disks for simulations. They lose unsynced writes in a crash, and inject I/O errors and corruption.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::environment::{Scan, SegmentFiles, Tree, TreeSnapshot, TreeWrite, damaged};
use super::owner::RequestOrigin;
use super::records::{self, REPLICA};

/// The files of one node. A clone is the same disk; [`Self::crash`] gives another.
#[derive(Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<Content>>);

#[derive(Clone, Default)]
struct Content {
    /// Each segment's readable content and its fsynced content.
    segments: BTreeMap<u64, (Vec<u8>, Vec<u8>)>,
    mark: Vec<u8>,
    tree: BTreeMap<Vec<u8>, Bytes>,
    flushed: BTreeMap<Vec<u8>, Bytes>,
    /// After this many more writes, syncs and flushes, all of them fail.
    fails_after: Option<u32>,
    skips_syncs: bool,
    fails_reads: bool,
    /// Reads of the tree fail their checksum until the files are deleted.
    is_tree_damaged: bool,
    /// Reads that include one of these keys fail their checksum.
    damaged_keys: Vec<Vec<u8>>,
    has_read_damage: bool,
}

impl Content {
    fn check_read(&self) -> io::Result<()> {
        if self.fails_reads { Err(io::Error::other("simulated read error")) } else { Ok(()) }
    }

    fn check_tree_read(&mut self, includes: impl Fn(&[u8]) -> bool) -> io::Result<()> {
        self.check_read()?;
        let is_damaged = self.is_tree_damaged || self.damaged_keys.iter().any(|key| includes(key));
        self.has_read_damage |= is_damaged;
        if is_damaged { Err(damaged("simulated damage")) } else { Ok(()) }
    }

    fn work(&mut self) -> io::Result<()> {
        match &mut self.fails_after {
            Some(0) => return Err(io::ErrorKind::StorageFull.into()),
            Some(left) => *left -= 1,
            None => {}
        }
        Ok(())
    }

    fn segment(&mut self, segment: u64) -> io::Result<&mut (Vec<u8>, Vec<u8>)> {
        self.segments.get_mut(&segment).ok_or(io::ErrorKind::NotFound.into())
    }
}

fn without_padding(segment: &[u8]) -> &[u8] {
    &segment[..segment.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

impl MemoryDisk {
    /// The disk after a power loss. `chance` decides how much of each file's unsynced tail survives.
    #[must_use]
    pub fn crash(&self, chance: u64) -> MemoryDisk {
        let mut content = self.0.lock().clone();
        for (read, synced) in content.segments.values_mut() {
            let start = without_padding(synced).len();
            let unsynced =
                without_padding(read).get(start..).filter(|_| !content.skips_syncs).unwrap_or_default();
            let kept = &unsynced[..chance as usize % (unsynced.len() + 1)];
            synced.splice(start..synced.len().min(start + kept.len()), kept.iter().copied());
            read.clone_from(synced);
        }
        content.tree = content.flushed.clone();
        content.fails_after = None;
        content.fails_reads = false;
        MemoryDisk(Arc::new(Mutex::new(content)))
    }

    /// Opens the files as a new process would.
    #[must_use]
    pub fn open(&self) -> (Arc<dyn SegmentFiles>, Arc<dyn Tree>) {
        let content = &mut *self.0.lock();
        content.tree.clone_from(&content.flushed);
        content.has_read_damage = false;
        (Arc::new(self.clone()), Arc::new(self.clone()))
    }

    /// Deletes all files.
    pub fn wipe(&self) {
        *self.0.lock() = Content::default();
    }

    /// Makes writes fail after this many more operations. `None` makes them work again.
    pub fn fail_after(&self, operations: Option<u32>) {
        self.0.lock().fails_after = operations;
    }

    /// Makes all reads fail, or work again.
    pub fn fail_reads(&self, fails: bool) {
        self.0.lock().fails_reads = fails;
    }

    /// Makes reads of the tree report corruption until the files are deleted.
    pub fn damage_tree(&self) {
        self.0.lock().is_tree_damaged = true;
    }

    /// Makes reads that include one key of a replica's state machine report corruption, until the files are deleted.
    ///
    /// # Panics
    /// If the replica has never been saved.
    pub fn damage_key(&self, replica: u64, key: &[u8]) {
        let records = records::replica_records(self, REPLICA).unwrap_or_default();
        let (_, record) = records.iter().find(|(id, _)| *id == replica).expect("the replica has been saved");
        self.0.lock().damaged_keys.push([&record.prefix.to_be_bytes(), key].concat());
    }

    /// From now on a sync of the log does nothing.
    pub fn skip_syncs(&self) {
        self.0.lock().skips_syncs = true;
    }

    /// Modifies a segment's bytes directly, to simulate corruption.
    pub fn tamper(&self, segment: u64, change: impl FnOnce(&mut Vec<u8>)) {
        if let Some((read, synced)) = self.0.lock().segments.get_mut(&segment) {
            change(read);
            synced.clone_from(read);
        }
    }

    /// Whether a real disk would have files. A damaged tree is a file, even if it has no records.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.bytes() != (0, 0) || self.0.lock().is_tree_damaged
    }

    /// The bytes of the log, and those of the tree.
    #[must_use]
    pub fn bytes(&self) -> (usize, usize) {
        let content = self.0.lock();
        let log = content.segments.values().map(|(read, _)| read.len()).sum();
        (log, content.tree.iter().map(|(key, value)| key.len() + value.len()).sum())
    }
}

impl SegmentFiles for MemoryDisk {
    fn list(&self) -> io::Result<Vec<u64>> {
        Ok(self.0.lock().segments.keys().copied().collect())
    }

    fn create(&self, segment: u64) -> io::Result<()> {
        let mut content = self.0.lock();
        content.work()?;
        content
            .segments
            .insert(segment, Default::default())
            .map_or(Ok(()), |_| Err(io::ErrorKind::AlreadyExists.into()))
    }

    fn read(&self, segment: u64, offset: u64, bytes: usize) -> io::Result<Bytes> {
        let mut content = self.0.lock();
        content.check_read()?;
        let rest = content.segment(segment)?.0.get(offset as usize..).unwrap_or_default();
        Ok(Bytes::copy_from_slice(&rest[..bytes.min(rest.len())]))
    }

    fn write(&self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut content = self.0.lock();
        content.work()?;
        let (read, range) =
            (&mut content.segment(segment)?.0, offset as usize..offset as usize + bytes.len());
        read.resize(read.len().max(range.end), 0);
        read[range].copy_from_slice(bytes);
        Ok(())
    }

    fn truncate(&self, segment: u64, length: u64) -> io::Result<()> {
        self.0.lock().segment(segment).map(|(read, _)| read.truncate(length as usize))
    }

    fn sync(&self, segment: u64) -> io::Result<()> {
        let mut content = self.0.lock();
        content.work()?;
        if content.skips_syncs {
            return Ok(());
        }
        content.segment(segment).map(|(read, synced)| synced.clone_from(read))
    }

    fn read_mark(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.lock().mark.clone())
    }

    fn write_mark(&self, bytes: &[u8], _must_sync: bool) -> io::Result<()> {
        let mut content = self.0.lock();
        if !content.skips_syncs {
            content.mark = bytes.to_vec();
        }
        Ok(())
    }

    fn remove(&self, segment: u64) -> io::Result<()> {
        self.0.lock().segments.remove(&segment).map(drop).ok_or(io::ErrorKind::NotFound.into())
    }
}

impl MemoryDisk {
    /// Scans a copy of the tree, or else the tree itself.
    fn scan_version(&self, copy: Option<&BTreeMap<Vec<u8>, Bytes>>, from: &[u8], to: &[u8]) -> Scan {
        let mut content = self.0.lock();
        if let Err(error) = content.check_tree_read(|key| from <= key && key < to) {
            return Box::new(std::iter::once(Err(error)));
        }
        let found = copy.unwrap_or(&content.tree).range(from.to_vec()..to.to_vec());
        let found: Vec<_> = found.map(|(key, value)| Ok((key.clone().into(), value.clone()))).collect();
        Box::new(found.into_iter())
    }
}

impl Tree for MemoryDisk {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let mut content = self.0.lock();
        content.check_tree_read(|damaged_key| damaged_key == key)?;
        Ok(content.tree.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8]) -> Scan {
        self.scan_version(None, from, to)
    }

    fn snapshot(&self) -> TreeSnapshot {
        let (disk, tree) = (self.clone(), self.0.lock().tree.clone());
        Box::new(move |from, to| disk.scan_version(Some(&tree), from, to))
    }

    fn write(&self, writes: Vec<TreeWrite>) {
        let mut content = self.0.lock();
        for (key, value) in writes {
            match value {
                Some(value) => content.tree.insert(key, value),
                None => content.tree.remove(&key),
            };
        }
    }

    fn flush(&self) -> io::Result<()> {
        let content = &mut *self.0.lock();
        content.work()?;
        content.flushed.clone_from(&content.tree);
        Ok(())
    }

    fn compact(&self, _removed_bytes: u64) -> io::Result<()> {
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        self.bytes().1 as u64
    }

    fn range_disk_bytes(&self, from: &[u8], to: &[u8]) -> io::Result<u64> {
        let content = self.0.lock();
        let records = content.tree.range(from.to_vec()..to.to_vec());
        Ok(records.map(|(key, value)| (key.len() + value.len()) as u64).sum())
    }

    fn check(&self) -> io::Result<()> {
        if self.0.lock().has_read_damage { Err(damaged("simulated damage")) } else { Ok(()) }
    }
}

/// The origin of a request that a test passes to a leader directly.
#[must_use]
pub fn request_origin(node_id: u64) -> RequestOrigin {
    RequestOrigin { node_id, partition: 0, call: 1 }
}
