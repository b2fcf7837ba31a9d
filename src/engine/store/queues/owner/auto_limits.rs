//! Reports the sizes of `auto` queues, and lowers their limits while their space is short of disk.

use std::collections::BTreeMap;

use super::{QueueOwner, Replica};
use crate::domain::catalog::Catalog;
use crate::domain::principal::SpaceId;
use crate::domain::queue::policy::QueuePolicy;
use crate::domain::queue::{QueueAddress, QueueId, QueueLimits};
use crate::store::queues::metrics::SizeClass;

/// Sizes with the same leading bits form a class, which bounds a node's report however many queues are large.
const SIZE_CLASS_BITS: u32 = 5;

fn size_class(bytes: u64) -> u64 {
    let ignored_bits = (u64::BITS - bytes.leading_zeros()).saturating_sub(SIZE_CLASS_BITS);
    bytes >> ignored_bits << ignored_bits
}

impl QueueOwner {
    /// The limits of each queue of a shared subscription, an output or its dead letters. `sizes` has the messages and
    /// bytes of those on this node.
    pub(super) fn limits_of_parts(
        &self,
        id: QueueId,
        space: &SpaceId,
        policy: QueuePolicy,
        sizes: &[(u64, u64)],
    ) -> QueueLimits {
        let each =
            QueuePolicy { floor: policy.floor.shared_by(sizes), ceiling: policy.ceiling.shared_by(sizes) };
        let (messages, bytes) = sizes.iter().fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1));
        if !policy.is_auto() || !policy.floor.is_exceeded_by(messages, bytes, 0) {
            return each.ceiling;
        }
        let level = self.directory.allowance(space).and_then(|allowance| allowance.joint_level(id));
        level.map_or(each.ceiling, |level_bytes| each.at_level(level_bytes))
    }

    /// Visits the sessions that may exceed their floor, in the partitions that this node leads.
    pub(super) fn check_large_sessions(&mut self, catalog: &Catalog) {
        let mut classes = BTreeMap::<(SpaceId, u64), (u64, u64)>::new();
        for (&partition, Replica { saved, leader }) in &mut self.replicas {
            let Some(leader) = leader else { continue };
            for &id in &leader.statistics.large {
                let policy = catalog.queue_policy(QueueAddress { partition, queue: id }.session());
                let Some((space, policy)) = policy.filter(|(_, policy)| policy.is_auto()) else { continue };
                if let Some(level_bytes) = self.directory.allowance(&space).and_then(|it| it.session_level())
                {
                    self.lowered_limits.insert(id, policy.at_level(level_bytes));
                    leader.maintenance.mark_ready(id);
                }
                let bytes = saved.machine.queue(id).map_or(0, |queue| queue.state.bytes());
                if bytes > policy.floor.bytes_max {
                    let (queues, total) = classes.entry((space, size_class(bytes))).or_default();
                    *queues += 1;
                    *total += bytes;
                }
            }
        }
        let classes =
            classes.into_iter().map(|((space, _), (queues, bytes))| SizeClass { space, queues, bytes });
        *self.metrics.grown_sessions.lock() = classes.collect();
    }
}
