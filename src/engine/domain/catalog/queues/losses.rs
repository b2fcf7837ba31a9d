//! Data losses of partitions, which stay on record until an operator acknowledges them.

use crate::domain::catalog::event::Event;
use crate::domain::catalog::state::Catalog;
use crate::domain::placement::{DataLoss, PlacementChange, PlacementKind};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// The unacknowledged losses, at most one per partition.
    pub fn data_losses(&self) -> impl Iterator<Item = &DataLoss> {
        self.losses.values()
    }

    /// Whether a change applies to the current placement and abandons replicas that may have had unique messages.
    pub fn loses_data(&self, change: &PlacementChange) -> bool {
        let Some(before) = self.placements.get(usize::from(change.partition)) else { return false };
        let gives_up_replicas = match change.kind {
            PlacementKind::Restart => true,
            PlacementKind::Continue(survivor) => before.voters != [survivor],
            PlacementKind::Move | PlacementKind::Found => false,
        };
        gives_up_replicas && before.version == change.replaces
    }

    pub(in crate::domain::catalog) fn place_after_loss(
        &mut self,
        changes: Vec<PlacementChange>,
        at: Timestamp,
        events: &mut Vec<Event>,
    ) {
        for change in &changes {
            if !self.loses_data(change) {
                continue;
            }
            let partition = change.partition;
            let loss = DataLoss {
                partition,
                stamp: self.next_stamp(),
                at,
                is_total: change.kind == PlacementKind::Restart,
                sessions: self.sessions_of_partition(partition).count() as u64,
            };
            // A later loss must not hide a total one.
            let loss = match self.losses.get(&partition).filter(|earlier| earlier.is_total) {
                Some(earlier) if loss.is_total => {
                    DataLoss { sessions: earlier.sessions + loss.sessions, ..loss }
                }
                Some(earlier) => DataLoss { stamp: loss.stamp, ..*earlier },
                None => loss,
            };
            self.losses.insert(partition, loss);
        }
        self.place(changes, events);
    }

    pub(in crate::domain::catalog) fn acknowledge_losses(&mut self, seen: &[(u16, Stamp)]) {
        for (partition, stamp) in seen {
            if self.losses.get(partition).is_some_and(|loss| loss.stamp == *stamp) {
                self.losses.remove(partition);
            }
        }
    }
}
