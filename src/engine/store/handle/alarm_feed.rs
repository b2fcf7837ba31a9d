//! Passes the events of alarms to the watches of this node.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::domain::alarm::event::AlarmNotice;

/// How many events the slowest watch may be behind. All watches share them, and one has at most about 2.5 kB.
const WATCH_EVENTS_MAX: usize = 8192;

/// The events for all watches of this node. There is no channel while nobody watches.
#[derive(Default)]
pub(in crate::store) struct AlarmFeed(Mutex<Option<broadcast::Sender<Arc<AlarmNotice>>>>);

impl AlarmFeed {
    pub(super) fn send(&self, notice: &Arc<AlarmNotice>) {
        self.0.lock().take_if(|sender| sender.send(Arc::clone(notice)).is_err());
    }

    /// Ends all watches, because a snapshot has no events.
    pub(super) fn interrupt(&self) {
        *self.0.lock() = None;
    }

    pub(super) fn subscribe(&self) -> AlarmWatch {
        AlarmWatch(self.0.lock().get_or_insert_with(|| broadcast::Sender::new(WATCH_EVENTS_MAX)).subscribe())
    }
}

/// Why a watch would skip events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AlarmWatchError {
    #[error("the watch is more than {WATCH_EVENTS_MAX} events behind")]
    Lagged,
    #[error("the node has loaded a snapshot, which has no events")]
    SnapshotLoaded,
}

/// The events of all alarms, in the order of the log.
pub struct AlarmWatch(broadcast::Receiver<Arc<AlarmNotice>>);

impl AlarmWatch {
    /// Waits for the next event. Canceling the call loses none.
    ///
    /// # Errors
    /// [`AlarmWatchError`]. Start a new watch then.
    pub async fn next(&mut self) -> Result<Arc<AlarmNotice>, AlarmWatchError> {
        self.0.recv().await.map_err(|error| match error {
            RecvError::Lagged(_) => AlarmWatchError::Lagged,
            RecvError::Closed => AlarmWatchError::SnapshotLoaded,
        })
    }

    /// Whether all events so far have been read.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::domain::alarm::event::AlarmEventKind;
    use crate::domain::alarm::{Alarm, AlarmKey};
    use crate::domain::id::{DeviceId, FolderId, RegistryId};

    fn notice(number: usize) -> Arc<AlarmNotice> {
        let (start, fields, labels) = Default::default();
        Arc::new(AlarmNotice {
            registry: RegistryId::new("r"),
            folder: FolderId::new("f"),
            device: DeviceId::new("d"),
            device_name: "".into(),
            name: "hot".into(),
            key: AlarmKey::new(&number.to_string()),
            kind: AlarmEventKind::Raised,
            alarm: Alarm { start, arrival: None, fields, labels, activation: None },
        })
    }

    fn next_number(watch: &mut AlarmWatch) -> Result<usize, AlarmWatchError> {
        Ok(watch.next().now_or_never().unwrap()?.key.as_str().parse().unwrap())
    }

    #[test]
    fn a_watch_that_lags_fails_instead_of_skipping_and_others_continue() {
        let feed = AlarmFeed::default();
        let [mut prompt, mut slow, mut stalled] = [(); 3].map(|()| feed.subscribe());
        for number in 0..=WATCH_EVENTS_MAX {
            feed.send(&notice(number));
            assert_eq!(next_number(&mut prompt), Ok(number));
            if number == 0 {
                assert_eq!(next_number(&mut slow), Ok(0));
            }
        }
        for number in 1..=WATCH_EVENTS_MAX {
            assert_eq!(next_number(&mut slow), Ok(number), "this watch is exactly at the limit");
        }
        assert_eq!(next_number(&mut stalled), Err(AlarmWatchError::Lagged));
    }
}
