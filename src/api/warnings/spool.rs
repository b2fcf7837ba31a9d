//! The notice about a spool that the partitions do not keep up with.

use rookery_engine::actors::store_pacing::{SpoolLag, StorePacing};
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::stamp::Stamp;

use super::clients::duration;
use super::kind::WarningKind;
use super::set::{Affected, WarningSet};

/// Adds the largest user of a lagging spool. All nodes have the same spool, so only one of them should call this.
pub fn add_lag(notices: &mut WarningSet<'_>, catalog: &Catalog, pacing: &StorePacing) {
    let items = catalog.spool_after(Stamp::default()).map(|(_, item)| &**item);
    if let Some(SpoolLag { seconds, largest_user, messages }) = pacing.lag(items, clock::now())
        && let Some(owner) = catalog.principal(largest_user.as_str())
    {
        let detail = format!(
            "the largest user of the spool, which is {} behind; messages: {messages}",
            duration(seconds)
        );
        notices.add(&WarningKind::SPOOL_LAGGING, Affected::Entity(&owner), seconds, &detail);
    }
}
