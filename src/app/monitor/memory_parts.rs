//! Estimates what this node's memory holds: the catalog, and everything that only this node has.

use std::sync::atomic::Ordering;

use rookery_engine::actors::environment::Environment;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::memory_parts::{MemoryBreakdown, MemoryPart};
use rookery_engine::net::transport::open_tls_streams;
use rookery_engine::store::{Store, cached_log_bytes};

/// A subscription in its session and in the index.
const SUBSCRIPTION_BYTES: u64 = 400;
/// A subscription to the built-in topics of one device or of the registry.
const COMPACT_SUBSCRIPTION_BYTES: u64 = 60;
/// A further pattern of a subscription, such as a listed filter, without the levels of a wildcard filter.
const INDEX_ENTRY_BYTES: u64 = 150;
const IDLE_CONNECTION_BYTES: u64 = 2400;
/// What TLS adds to a connection.
const TLS_BYTES: u64 = 8000;
const CACHED_PASSWORD_BYTES: u64 = 50;

/// Reads only counters: a few for each thread, topic space and peer.
pub fn estimate(catalog: &Catalog, environment: &Environment, store: &Store) -> MemoryBreakdown {
    let mut parts = catalog.memory_breakdown();
    for space in environment.spaces.all() {
        let compact = space.compact_subscriptions() as u64;
        let others = (space.subscriptions() as u64).saturating_sub(compact);
        parts.add(MemoryPart::Sessions, compact * COMPACT_SUBSCRIPTION_BYTES + others * SUBSCRIPTION_BYTES);
        parts.add(MemoryPart::Sessions, space.filter_level_bytes());
        parts.add(MemoryPart::Sessions, space.additional_index_entries() as u64 * INDEX_ENTRY_BYTES);
    }
    parts.add(MemoryPart::Sessions, environment.spaces.groups.memory_bytes());
    parts.add(MemoryPart::StoredMessages, environment.catalog.bytes_held_by_snapshot());

    for shard in environment.shards.iter() {
        parts.add(MemoryPart::Connections, shard.counters.connections_open.get() * IDLE_CONNECTION_BYTES);
        parts.add(MemoryPart::Connections, shard.buffered_bytes.get());
    }
    parts.add(MemoryPart::Connections, open_tls_streams() * TLS_BYTES);
    parts.add(MemoryPart::Connections, environment.read_ahead.bytes() as u64);

    let storage = &environment.queues.metrics().storage;
    parts.add(MemoryPart::Queues, storage.unsaved_bytes.load(Ordering::Relaxed));
    for link in store.links().statistics() {
        parts.add(MemoryPart::Queues, link.load.backlog_bytes as u64);
    }

    parts.add(MemoryPart::RecentMessages, environment.recent.used_bytes() as u64);

    parts.add(MemoryPart::Caches, storage.cached_bytes.load(Ordering::Relaxed));
    parts.add(MemoryPart::Caches, cached_log_bytes());
    parts.add(MemoryPart::Caches, environment.dispatcher.route_bytes());
    let cached_passwords = environment.authenticator.verifier().remembered() as u64;
    parts.add(MemoryPart::Caches, cached_passwords * CACHED_PASSWORD_BYTES);
    parts
}
