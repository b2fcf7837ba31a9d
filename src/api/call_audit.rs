//! What a handler adds to the audit records of its call: a detail, the payloads that it has read, and the resources
//! that it has changed.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::FolderId;
use smol_str::SmolStr;

use super::audit::{AuditedCall, Auditor};

/// A call that reads the payloads of more resources or folders gets one record for each of the first, and one for all.
const READS_MAX: usize = 1000;

/// So many records of changes are handed to the log's writer at once. Its queue holds 16 times as many.
const CHANGES_PER_FLUSH: usize = 1024;

/// What a handler has read payloads of.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum PayloadSource {
    Resource(SmolStr),
    Folder(SmolStr),
}

/// What a handler has reported.
#[derive(Debug, Default)]
pub struct HandlerNotes {
    /// Replaces the detail that the request gave.
    pub detail: Option<String>,
    /// Whether the changed resources have their own records.
    pub has_recorded_changes: bool,
    sources: BTreeSet<PayloadSource>,
    has_further_sources: bool,
}

impl HandlerNotes {
    /// The reads to record for `call`. `is_read` says that its method always returns payloads.
    pub fn reads(self, call: AuditedCall, is_read: bool, catalog: impl Fn() -> Catalog) -> Vec<AuditedCall> {
        let call = AuditedCall { is_read: true, ..call };
        if self.sources.is_empty() {
            return is_read.then_some(call).into_iter().collect();
        }
        let catalog = catalog();
        let of_source = |source: PayloadSource| {
            let mut read = call.clone();
            match source {
                // The request's own resource can have a longer name, such as `plant/hook`.
                PayloadSource::Resource(id) if id == read.resource_id.as_str() => {}
                PayloadSource::Resource(id) => read.set_resource(&id, &catalog),
                PayloadSource::Folder(folder) => read.folder_id = folder.into(),
            }
            read
        };
        let further = self.has_further_sources.then(|| call.clone());
        self.sources.into_iter().map(of_source).chain(further).collect()
    }
}

/// The audit of one call. The access layer puts it into the request's extensions, and reads the notes when the call
/// ends. Clones share them.
#[derive(Clone, Default)]
pub struct CallAudit(Arc<SharedAudit>);

#[derive(Default)]
struct SharedAudit {
    auditor: Arc<Auditor>,
    call: AuditedCall,
    notes: Mutex<HandlerNotes>,
}

impl CallAudit {
    pub fn new(auditor: Arc<Auditor>, call: AuditedCall) -> Self {
        Self(Arc::new(SharedAudit { auditor, call, notes: Mutex::default() }))
    }

    /// Sets the `detail` of the call's record: `key=value` pairs, never a payload.
    pub fn set_detail(&self, detail: String) {
        self.0.notes.lock().detail = Some(detail);
    }

    /// Reports that the response contains payloads of this device, registry or broker, or is computed from them.
    pub fn read_payloads_of(&self, id: &str) {
        self.add_source(PayloadSource::Resource(id.into()));
    }

    /// As [`Self::read_payloads_of`], for a whole folder.
    pub fn read_payloads_in(&self, folder: &FolderId) {
        self.add_source(PayloadSource::Folder(folder.as_str().into()));
    }

    fn add_source(&self, source: PayloadSource) {
        let mut notes = self.0.notes.lock();
        if notes.sources.len() < READS_MAX {
            notes.sources.insert(source);
        } else {
            notes.has_further_sources |= !notes.sources.contains(&source);
        }
    }

    /// Writes one record for each changed resource, given as its ID and a detail. They replace the call's own record,
    /// unless the call fails. They are written even if the caller stops waiting.
    pub async fn record_changes(&self, catalog: Catalog, changes: Vec<(SmolStr, String)>) {
        if changes.is_empty() {
            return;
        }
        self.0.notes.lock().has_recorded_changes = true;
        let shared = Arc::clone(&self.0);
        let writing = tokio::task::spawn_blocking(move || {
            for (number, (id, detail)) in (1_usize..).zip(changes) {
                let mut change = AuditedCall { detail, ..shared.call.clone() };
                change.set_resource(&id, &catalog);
                shared.auditor.note(change, Ok(()));
                if number.is_multiple_of(CHANGES_PER_FLUSH) {
                    shared.auditor.flush();
                }
            }
        });
        if writing.await.is_err() {
            self.0.notes.lock().has_recorded_changes = false;
        }
    }

    /// Takes what the handler has reported so far.
    pub fn take_notes(&self) -> HandlerNotes {
        std::mem::take(&mut *self.0.notes.lock())
    }
}

impl fmt::Debug for CallAudit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallAudit").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::observe::audit_log::{AuditLog, AuditQuery};

    use super::*;
    use crate::api::access::fixture::fleet;

    #[tokio::test]
    async fn more_changes_than_the_writer_queues_are_all_recorded() {
        let directory = tempfile::tempdir().expect("a directory");
        let log = AuditLog::open(directory.path()).expect("it opens");
        let audit = CallAudit::new(Arc::new(Auditor::new(log.clone())), AuditedCall::default());
        let changes = (0..20_000).map(|number| ("d2".into(), format!("alarm={number}"))).collect();
        audit.record_changes(fleet(), changes).await;
        assert!(audit.take_notes().has_recorded_changes);
        assert_eq!(log.lost(), 0);
        let found = log.read(&AuditQuery { limit: 1, ..AuditQuery::default() }).expect("it is read");
        assert_eq!((found[0].resource_id.as_str(), found[0].folder_id.as_str()), ("d2", "other"));
    }

    #[test]
    fn each_source_of_payloads_is_a_read_in_its_own_folder() {
        let audit = CallAudit::default();
        let reads = |is_read| audit.take_notes().reads(AuditedCall::default(), is_read, fleet);
        assert_eq!((reads(false).len(), reads(true).len()), (0, 1));
        for id in ["r1", "d2", "r1"] {
            audit.read_payloads_of(id);
        }
        let folders: Vec<_> = reads(false).into_iter().map(|read| read.folder_id).collect();
        assert_eq!(folders, ["other", "own"]);
        for number in 0..2 * READS_MAX {
            audit.read_payloads_in(&FolderId::new(number.to_string()));
        }
        assert_eq!(reads(false).len(), READS_MAX + 1);
    }
}
