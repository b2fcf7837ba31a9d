//! Estimates one connection's part of buffers whose payloads are shared with other connections.

use std::sync::Arc;

/// Only this many messages of a buffer are weighed, so that a buffer scan does not visit every message of the node.
const SAMPLED_MAX: usize = 8;

/// One reference's part of shared bytes.
pub(in crate::actors::shard) fn share_of(bytes: &Arc<[u8]>) -> usize {
    bytes.len().div_ceil(Arc::strong_count(bytes))
}

/// The weight of a buffer with `total_bytes`, judged by its first items. Each item is a size and a weight.
pub(in crate::actors::shard) fn extrapolated_weight(
    total_bytes: usize,
    items: impl Iterator<Item = (usize, usize)>,
) -> usize {
    let (bytes, weight) = items.take(SAMPLED_MAX).fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    usize::try_from(total_bytes as u128 * weight as u128 / bytes.max(1) as u128).unwrap_or(usize::MAX)
}
