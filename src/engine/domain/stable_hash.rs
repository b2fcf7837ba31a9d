//! A hash that is equal on all nodes and in all releases, so that replicated state may depend on it.

/// FNV-1a with 64 bits. Clients can provoke collisions, so a collision must be harmless.
pub fn stable_hash(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

/// The hash of a topic of a username or a topic space.
pub fn topic_hash(owner: &str, topic: &str) -> u64 {
    stable_hash(owner.bytes().chain([0]).chain(topic.bytes()))
}
