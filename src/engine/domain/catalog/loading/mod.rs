//! Rebuilds a catalog from its records, and checks them against each other.
//!
//! No record depends on the device indices, the operations or the stored messages. Each of these *sections* is
//! therefore a job on a clone of the catalog, which the caller can give to another thread.
//!
//! Reading order: [`single`] records; [`runs`] of records, of [`certificates`], [`operations`], [`messages`] and
//! [`persistent_sessions`]; this file, which schedules them.

mod certificates;
mod messages;
mod operations;
mod persistent_sessions;
mod runs;
mod single;

use std::iter::Peekable;

pub use self::runs::ImportError;
use self::runs::{ActivityRun, activity, device, take_run};
use super::record::Record;
use super::resources::device_table::DeviceRecords;
use super::state::Catalog;
use crate::domain::stamp::Stamp;

/// Yields a catalog in which one section is complete.
pub type LoadJob = Box<dyn FnOnce() -> Result<Catalog, ImportError> + Send>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    DeviceIndices,
    Operations,
    Messages,
}

impl Catalog {
    /// Rebuilds a catalog from the output of [`Self::records`]. `stamp` is the position at which they were taken.
    ///
    /// # Errors
    /// [`ImportError`] if a record contradicts an earlier one; limits are not applied.
    pub fn from_records(
        stamp: impl Into<Stamp>,
        records: impl IntoIterator<Item = Record>,
    ) -> Result<Self, ImportError> {
        Self::from_records_with(stamp.into(), &mut records.into_iter(), |job| job)
    }

    /// As [`Self::from_records`]. `start` may begin a job elsewhere, and returns a job that waits for the result.
    ///
    /// # Errors
    /// See [`Self::from_records`].
    pub fn from_records_with(
        stamp: Stamp,
        records: &mut dyn Iterator<Item = Record>,
        start: fn(LoadJob) -> LoadJob,
    ) -> Result<Self, ImportError> {
        let mut loader = Loader {
            catalog: Self { stamp, ..Self::new() },
            start,
            jobs: Vec::new(),
            activities: Vec::new(),
        };
        let mut records = (0..).zip(records).peekable();
        while loader.load_next(&mut records)? {}
        loader.join()?;
        loader.activities.into_iter().try_for_each(|run| loader.catalog.load_activities(run))?;
        let index = &mut loader.catalog.index;
        index.labels.advance(&index.devices_by_registry, usize::MAX);
        Ok(loader.catalog)
    }
}

struct Loader {
    catalog: Catalog,
    start: fn(LoadJob) -> LoadJob,
    /// At most one for each section.
    jobs: Vec<(Section, LoadJob)>,
    /// These are loaded last. While the jobs share the device table, a change would copy every record.
    activities: Vec<ActivityRun>,
}

impl Loader {
    /// Loads a run or a single record. Returns false at the end.
    fn load_next(
        &mut self,
        records: &mut Peekable<impl Iterator<Item = (u64, Record)>>,
    ) -> Result<bool, ImportError> {
        if let Some(run) = take_run(records, device) {
            self.catalog.load_devices(&run)?;
            self.begin(Section::DeviceIndices, |catalog| catalog.index_devices(run))?;
        } else if let Some(run) = take_run(records, certificates::certificate) {
            self.catalog.load_certificates(&run)?;
        } else if let Some(run) = operations::take_operations(records, &self.catalog.devices) {
            self.begin(Section::Operations, |catalog| catalog.load_operations(run))?;
        } else if let Some(run) = messages::take_messages(records) {
            self.begin(Section::Messages, |catalog| catalog.load_messages(run))?;
        } else if let Some(run) = take_run(records, activity) {
            self.activities.push(run);
        } else if records.peek().is_some_and(persistent_sessions::is_persistent_session) {
            self.catalog.load_persistent(records)?;
        } else {
            let Some((position, record)) = records.next() else { return Ok(false) };
            self.catalog.insert_record(record).map_err(ImportError::at(position))?;
        }
        Ok(true)
    }

    fn begin(
        &mut self,
        section: Section,
        load: impl FnOnce(&mut Catalog) -> Result<(), ImportError> + Send + 'static,
    ) -> Result<(), ImportError> {
        // A second run of a kind must be checked against the first.
        if self.jobs.iter().any(|(begun, _)| *begun == section) {
            self.join()?;
        }
        let mut clone = self.catalog.clone();
        if section == Section::DeviceIndices {
            // Credentials are added to the table meanwhile.
            clone.devices = DeviceRecords::default();
        }
        self.jobs.push((section, (self.start)(Box::new(move || load(&mut clone).map(|()| clone)))));
        Ok(())
    }

    /// Waits for the jobs, and takes over their sections.
    fn join(&mut self) -> Result<(), ImportError> {
        let catalog = &mut self.catalog;
        for (section, job) in self.jobs.drain(..) {
            let loaded = job()?;
            match section {
                Section::DeviceIndices => {
                    catalog.index.devices_by_name = loaded.index.devices_by_name;
                    catalog.index.devices_by_registry = loaded.index.devices_by_registry;
                }
                Section::Operations => catalog.operations = loaded.operations,
                Section::Messages => {
                    catalog.messages = loaded.messages;
                    catalog.usage.stored_bytes = loaded.usage.stored_bytes;
                }
            }
        }
        Ok(())
    }
}
