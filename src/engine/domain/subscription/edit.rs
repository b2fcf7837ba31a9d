//! Applies SUBSCRIBE and UNSUBSCRIBE to a session's list, within the session's limits.

use std::collections::{BTreeMap, BTreeSet};

use smol_str::SmolStr;

use super::list::Subscriptions;
use super::options::SubscriptionOptions;
use super::packed;
use crate::mqtt::packet::subscribe::SubackCode;

/// Maximum bytes of all topic filters of one session; beyond it filters are rejected.
const SUBSCRIPTION_BYTES_MAX: usize = 512 * 1024;

/// From format 4 on, a backend may exceed [`SUBSCRIPTION_BYTES_MAX`] up to this stored size. A session is one snapshot
/// record, and a record is limited to 5 MiB.
const BACKEND_STORED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The most that a snapshot stores for a subscription in addition to its filter.
const SUBSCRIPTION_OVERHEAD_BYTES: usize = 64;

#[derive(Debug, Clone, Copy)]
pub struct SubscriptionLimits {
    pub count_max: usize,
    /// Whether [`BACKEND_STORED_BYTES_MAX`] applies.
    pub may_be_large: bool,
}

impl SubscriptionLimits {
    fn admit(self, count: usize, bytes: usize) -> bool {
        let stored_bytes = bytes + count * SUBSCRIPTION_OVERHEAD_BYTES;
        count <= self.count_max
            && (bytes <= SUBSCRIPTION_BYTES_MAX
                || self.may_be_large && stored_bytes <= BACKEND_STORED_BYTES_MAX)
    }
}

/// The effect of one command on the subscriptions of a session.
pub struct SubscriptionEdit<'a> {
    pub(super) before: &'a Subscriptions,
    /// The filters that the command unsubscribes from, even if it then subscribes to them again.
    pub(super) ended: BTreeSet<&'a str>,
    /// The new and the repeated subscriptions.
    pub added: Vec<(SmolStr, SubscriptionOptions)>,
    /// The ended and the repeated subscriptions, with their earlier options.
    pub removed: Vec<(SmolStr, SubscriptionOptions)>,
    /// The result for each requested subscription.
    pub codes: Vec<SubackCode>,
}

impl<'a> SubscriptionEdit<'a> {
    /// Unsubscribes first, and then subscribes. A request is `None` if the caller has rejected it.
    pub fn new(
        before: &'a Subscriptions,
        unsubscribed: &'a [SmolStr],
        requests: impl Iterator<Item = Option<(&'a SmolStr, SubscriptionOptions)>>,
        limits: SubscriptionLimits,
    ) -> Self {
        let (known, mut count, mut bytes) = (before.lookup(), before.len(), before.filter_bytes());
        let (mut ended, mut added, mut removed) = (BTreeSet::new(), Vec::new(), Vec::new());
        for filter in unsubscribed {
            if let Some(options) = known(filter)
                && ended.insert(filter.as_str())
            {
                (count, bytes) = (count - 1, bytes - filter.len());
                removed.push((filter.clone(), options));
            }
        }
        let mut positions: BTreeMap<&str, usize> = BTreeMap::new();
        let mut add = |(filter, options): (&'a SmolStr, SubscriptionOptions)| {
            if let Some(&position) = positions.get(filter.as_str()) {
                added[position] = (filter.clone(), options);
                return SubackCode::Granted(options.qos);
            }
            match known(filter).filter(|_| !ended.contains(filter.as_str())) {
                Some(earlier) => removed.push((filter.clone(), earlier)),
                None if limits.admit(count + 1, bytes + filter.len()) && !filter.contains(packed::END) => {
                    (count, bytes) = (count + 1, bytes + filter.len());
                }
                None => return SubackCode::Failure,
            }
            positions.insert(filter, added.len());
            added.push((filter.clone(), options));
            SubackCode::Granted(options.qos)
        };
        let codes = requests.map(|request| request.map_or(SubackCode::Failure, &mut add)).collect();
        Self { before, ended, added, removed, codes }
    }

    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }

    /// The session's subscriptions after the command.
    pub fn result(&self) -> Subscriptions {
        self.before.changed(&self.ended, &self.added)
    }
}
