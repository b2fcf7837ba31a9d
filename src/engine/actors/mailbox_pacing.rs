//! Backpressure for publishers whose messages become commands.
//!
//! A burst can fill the mailbox of a healthy device. The publisher therefore waits while the mailbox is nearly full and
//! the device is acknowledging commands. Waiting also delays the publisher's other messages, so a device that is
//! offline, stalled or very slow holds nobody up: its mailbox fills, and further commands are refused.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock;
use crate::domain::id::DeviceId;
use crate::store::CatalogHandle;

/// How long a publisher waits before it asks again.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Counts the commands that this node has proposed and the catalog does not show yet.
#[derive(Default)]
pub struct MailboxPacing {
    /// Entries are removed at zero, so the proposal queue bounds the size of this map.
    proposed: Mutex<HashMap<DeviceId, u64>>,
}

/// Reserves room for one command. Drop it when the proposal has completed.
pub struct MailboxReservation {
    pacing: Arc<MailboxPacing>,
    device: DeviceId,
}

impl MailboxPacing {
    /// `None` if the publisher has to wait. A reservation does not guarantee that the catalog accepts the command.
    pub fn reserve(
        self: &Arc<Self>,
        catalog: &CatalogHandle,
        device: &DeviceId,
    ) -> Option<MailboxReservation> {
        // Count first: a command that is applied between the two steps then counts twice instead of not at all.
        let proposed = *self.proposed.lock().entry(device.clone()).and_modify(|it| *it += 1).or_insert(1);
        let reservation = MailboxReservation { pacing: Arc::clone(self), device: device.clone() };
        let must_wait = catalog.read(|catalog| catalog.delays_command(device, proposed - 1, clock::now()));
        (!must_wait).then_some(reservation)
    }
}

impl Drop for MailboxReservation {
    fn drop(&mut self) {
        let mut proposed = self.pacing.proposed.lock();
        if let Some((device, count @ 2..)) = proposed.remove_entry(&self.device) {
            proposed.insert(device, count - 1);
        }
    }
}
