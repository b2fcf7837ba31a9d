//! Answers a waking device that subscribes to its `config` again, without a log entry in the catalog or a partition.
//!
//! A persistent session normally gets stored messages through its queue, which orders them with their updates. That
//! costs three commits. If the queue was empty when the device connected, and the config is older than that, no earlier
//! value can still be on its way. The config then goes directly from this node's catalog to the connection. An update
//! that this node has not applied yet follows through the queue, as it would after a slightly earlier SUBSCRIBE.
//!
//! If the connection ends before the PUBACK, its shard has the config queued for the next connection.

use rookery_thresholds::Threshold;

use super::SpaceActor;
use super::messages::Subscribe;
use crate::domain::catalog::{Catalog, ChangeSubscriptions};
use crate::domain::connection_event::SubscriptionFault;
use crate::domain::interest::Interest;
use crate::domain::session::Session;
use crate::mqtt::qos::QoS;
use crate::store::ChangedSubscriptions;

/// Larger selections go through the queue, which sends them at the client's pace.
const MESSAGES_MAX: Threshold = Threshold::new(8, 1);
const BYTES_MAX: usize = 32 * 1024;

impl SpaceActor {
    /// If the request qualifies: its result, and the catalog from which to read the config.
    pub(super) fn repeat_config(
        &self,
        session: &Session,
        request: &Subscribe,
        interests: &[Result<Interest, SubscriptionFault>],
        change: &ChangeSubscriptions,
    ) -> Option<(ChangedSubscriptions, Catalog)> {
        let delivered_through = request.delivered_through.filter(|_| session.principal.device().is_some())?;
        let wanted = change.added.iter().zip(interests.iter().flatten()).zip(&change.wants_stored);
        let mut selections = Vec::new();
        for (((filter, options), interest), _) in wanted.filter(|(_, wants)| **wants) {
            // The device itself may be changing any other topic. A QoS 2 exchange must outlive the connection.
            if !filter.starts_with('$') || !interest.stores_only_config() || options.qos == QoS::ExactlyOnce {
                return None;
            }
            selections.extend(interest.stored()?.filters);
        }
        if selections.is_empty() {
            return None;
        }
        self.services.catalog.read(|catalog| {
            let (mut count, mut bytes) = (0, 0);
            let select =
                |filter| catalog.stored_messages(&self.space.id, filter, MESSAGES_MAX.get() + 1).messages;
            let is_delivered = selections.iter().flat_map(|it| select(it.filter())).all(|message| {
                count += 1;
                bytes += message.payload.len();
                message.index <= delivered_through && count <= MESSAGES_MAX.get() && bytes <= BYTES_MAX
            });
            let fits =
                self.services.settings.stored_messages_per_subscribe_max.is_none_or(|max| count <= max);
            (is_delivered && fits && catalog.repeats_subscriptions(change))
                .then(|| (ChangedSubscriptions::repeated(change, catalog), catalog.for_stored_messages()))
        })
    }
}
