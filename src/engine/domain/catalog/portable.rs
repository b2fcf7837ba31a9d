//! Selects the records that a backup carries into another cluster, without building a catalog.

use std::sync::Arc;

use super::record::Record;
use super::silence::silence_table::SilenceItem;
use crate::domain::rollout::progress::RolloutState;
use crate::domain::stamp::Stamp;

/// Converts the records of a catalog, one at a time, into the records of [`super::Catalog::without_sessions`].
#[derive(Debug, Default)]
pub struct PortableRecords {
    /// The number of partitions, until the first output needs it.
    partitions: Option<usize>,
}

impl PortableRecords {
    /// The records that stand for `record`. Call this in the order of [`super::Catalog::records`].
    pub fn convert(&mut self, mut record: Record) -> impl Iterator<Item = Record> + use<> {
        let mut before = None;
        let is_kept = match &mut record {
            Record::Partitions { taken, .. } => {
                self.partitions = Some(taken.len());
                false
            }
            Record::Output(_) => {
                before = self.partitions.take().map(|count| Record::Partitions {
                    taken: Arc::new(vec![Stamp::default(); count]),
                    placements: Arc::default(),
                });
                true
            }
            Record::Command { command, .. } => {
                Arc::make_mut(command).leave_carrier(None);
                true
            }
            Record::Rollout(rollout) if rollout.state == RolloutState::Running => {
                Arc::make_mut(rollout).state = RolloutState::PausedByRestore;
                true
            }
            Record::Silence(SilenceItem::Clock(clock)) => {
                *clock = clock.after_restore();
                true
            }
            Record::Alarm(item) => {
                item.note_restore();
                true
            }
            Record::Epoch { .. }
            | Record::Sweep(_)
            | Record::Spared { .. }
            | Record::Session(_)
            | Record::DeferredClose { .. }
            | Record::CertificatesAreClean
            | Record::Part(_)
            | Record::Evacuation { .. }
            | Record::DataLoss(_)
            | Record::Storage { .. }
            | Record::PersistentSession { .. }
            | Record::ExpiryCap { .. }
            | Record::Pause(_)
            | Record::Group(_)
            | Record::Will(_)
            | Record::LastWill(_)
            | Record::Spooled { .. } => false,
            _ => true,
        };
        before.into_iter().chain(is_kept.then_some(record))
    }
}
