//! The breakdown of a node's memory. The figures are estimates from counters, and may differ between nodes, so the
//! catalog never decides by them.

use std::cmp::Reverse;

/// What a part of the memory holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryPart {
    /// Devices, registries and brokers.
    Devices,
    /// Certificates, passwords and provisioning records.
    Credentials,
    /// The sessions, subscriptions and last wills of the whole cluster.
    Sessions,
    /// Retained messages, states, configs and alarms.
    StoredMessages,
    /// Pending and finished commands.
    Commands,
    /// The device records of rollouts.
    Rollouts,
    /// API operations and idempotency keys.
    OperationHistory,
    /// This node's connections and their send buffers.
    Connections,
    /// Messages on their way to the disk or to other nodes.
    Queues,
    /// The last messages of the devices that this node has served.
    RecentMessages,
    /// Data that the node can read or compute again.
    Caches,
    /// The measured memory that no estimate explains.
    Other,
}

impl MemoryPart {
    /// All parts, in the order of their declaration.
    pub const ALL: [Self; 12] = [
        Self::Devices,
        Self::Credentials,
        Self::Sessions,
        Self::StoredMessages,
        Self::Commands,
        Self::Rollouts,
        Self::OperationHistory,
        Self::Connections,
        Self::Queues,
        Self::RecentMessages,
        Self::Caches,
        Self::Other,
    ];

    /// The name in the API and in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Devices => "devices",
            Self::Credentials => "credentials",
            Self::Sessions => "sessions",
            Self::StoredMessages => "stored_messages",
            Self::Commands => "commands",
            Self::Rollouts => "rollouts",
            Self::OperationHistory => "operation_history",
            Self::Connections => "connections",
            Self::Queues => "queues",
            Self::RecentMessages => "recent_messages",
            Self::Caches => "caches",
            Self::Other => "other",
        }
    }

    /// The inverse of [`Self::as_str`].
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|part| part.as_str() == name)
    }

    /// What an operator can do if this part is too large.
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Devices => "delete unused devices, or shorten their labels",
            Self::Credentials => "delete unused certificates and passwords",
            Self::Sessions => "delete unused sessions, or lower session_expiry",
            Self::StoredMessages => "delete retained messages, states or configs",
            Self::Commands => "cancel commands, or lower quotas.command_bytes_max",
            Self::Rollouts => "lower quotas.rollout_records_max",
            Self::OperationHistory => "lower quotas.operations_max",
            Self::Connections => "add nodes, or disconnect slow subscribers",
            Self::Queues => "add nodes, or use faster disks",
            Self::RecentMessages => "lower limits.recent_messages_bytes_max",
            Self::Caches => "caches are bounded, so add memory",
            Self::Other => "add memory, or restart the node",
        }
    }
}

/// The estimated bytes of each part.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryBreakdown([u64; MemoryPart::ALL.len()]);

impl MemoryBreakdown {
    pub fn add(&mut self, part: MemoryPart, bytes: u64) {
        self.0[part as usize] += bytes;
    }

    pub fn get(&self, part: MemoryPart) -> u64 {
        self.0[part as usize]
    }

    /// All parts, largest first. The rest of `used_bytes` counts as [`MemoryPart::Other`]. Estimates that exceed
    /// `used_bytes` shrink in proportion, so the parts always add up to the measurement.
    pub fn ranked(mut self, used_bytes: u64) -> [(MemoryPart, u64); MemoryPart::ALL.len()] {
        let estimated: u64 = self.0.iter().sum();
        // The measurement is 0 on systems that do not report one.
        if (1..estimated).contains(&used_bytes) {
            self.0 =
                self.0.map(|it| (u128::from(it) * u128::from(used_bytes) / u128::from(estimated)) as u64);
        }
        self.add(MemoryPart::Other, used_bytes.saturating_sub(self.0.iter().sum()));
        let mut parts = MemoryPart::ALL.map(|part| (part, self.get(part)));
        parts.sort_by_key(|(_, bytes)| Reverse(*bytes));
        parts
    }
}

/// A count of bytes that depends on how this node has laid out its records. The count is not part of the replicated
/// state, so all counts are equal.
#[derive(Clone, Copy, Default)]
pub(super) struct LocalBytes(pub(super) u64);

impl PartialEq for LocalBytes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LocalBytes {}

impl std::fmt::Debug for LocalBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LocalBytes").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_add_up_to_the_measurement() {
        // `usage` showed 235 MiB of connections in a process of 36 MiB.
        let mut breakdown = MemoryBreakdown::default();
        breakdown.add(MemoryPart::Connections, 900);
        breakdown.add(MemoryPart::Devices, 300);
        for (used_bytes, expected) in [(1300, [900, 300, 100, 0]), (102, [76, 25, 1, 0])] {
            assert_eq!(breakdown.ranked(used_bytes).map(|(_, bytes)| bytes)[..4], expected);
        }
    }
}
