//! Collects the node's metrics. They are Rookery's own, and differ from those of Yandex IoT Core (U-I9).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::forward::ForwardingCounters;
use rookery_engine::actors::shard::counters::CounterTotals;
use rookery_engine::actors::shard::{ShardHandle, Shards};
use rookery_engine::actors::space::traffic::Traffic;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::net::listener::ListenerCounters;
use rookery_engine::net::websocket::WebSockets;
use rookery_engine::observe::histogram::{Distribution, Histogram};
use rookery_engine::observe::metrics::{Family, Metrics, Sample, SampleValue};
use rookery_engine::store::{NodeStatus, Store};
use rookery_engine::verify::password::PasswordVerifier;

use super::{
    backup_samples, call_samples, fleet_samples, health, identity_samples, login_samples, output_samples,
    problem_samples, queue_samples, shared_subscription_samples, usage_samples,
};
use crate::app::monitor::serving;
use crate::app::parts::ListenerParts;
use crate::app::setup::certificates::CertificateState;
use crate::logging;
use crate::ops::Operations;

/// Assembles the metrics and health checks for the operations listener.
pub fn operations(
    parts: &ListenerParts<'_>,
    listeners: Vec<(&'static str, Arc<ListenerCounters>)>,
    websockets: Arc<WebSockets>,
    certificate: Arc<CertificateState>,
) -> Operations {
    let (shards, all_shards) = (parts.environment.shards.clone(), parts.environment.shards.clone());
    let forwarding = Arc::clone(&parts.environment.forwarding);
    let ready = health::readiness(parts, &certificate);
    let store = Arc::clone(parts.store);
    let verifier = Arc::clone(parts.verifier);
    let sync_times = Arc::clone(parts.store.sync_times());
    let monitor = Arc::clone(parts.monitor);
    let storage = move || {
        let mut samples = storage_samples(&store.current_status());
        samples.push(Sample::histogram(
            "log_sync_seconds",
            "Syncs of the replicated log; keep p99 below 25 ms",
            sync_times.distribution(),
        ));
        samples.push(Sample::gauge(
            "fsync_latency_milliseconds",
            "Recent fsync latency of the slower log; keeps rising while an fsync hangs",
            monitor.sync_latency().as_millis() as u64,
        ));
        samples.extend(busy_samples(&store));
        samples
    };
    let passwords = move || password_samples(&verifier);
    let audit_log = parts.audit_log.clone();
    let audit = move || {
        let lost = audit_log.lost();
        vec![Sample::counter("audit_records_lost", "Audit log records not written", lost)]
    };
    let environment = Arc::clone(parts.environment);
    let for_traffic = Arc::clone(&environment);
    let topic_spaces = Arc::clone(&environment.spaces);
    let spaces = move || space_samples(&environment);
    let partitions = parts.store.queues();
    let (queues, drops) = queue_samples::sources(parts.store);
    let (fleet, of_spaces) = fleet_samples::sources(parts);
    let sources: Vec<rookery_engine::observe::metrics::Source> = vec![
        Arc::new(move || {
            let mut totals = totals(&shards);
            totals.wills_lost += partitions.metrics().discarded_wills.load(Ordering::Relaxed);
            totals.route_misses += topic_spaces.route_misses.load(Ordering::Relaxed);
            totals.samples()
        }),
        Arc::new(move || forwarding_samples(&all_shards, &forwarding.counters)),
        Arc::new(move || listener_samples(&listeners, &websockets)),
        Arc::new(storage),
        usage_samples::memory(parts),
        Arc::new(passwords),
        Arc::new(audit),
        Arc::new(spaces),
        Arc::new(problem_samples::clock_offset),
        queues,
        fleet,
        Arc::new(move || certificate.samples()),
    ];
    let families = vec![
        drops,
        of_spaces,
        login_samples::source(parts),
        backup_samples::source(parts),
        call_samples::source(parts),
        usage_samples::resources(parts),
        usage_samples::memory_parts(parts),
        problem_samples::source(Arc::clone(parts.monitor)),
        shared_subscription_samples::source(parts.store),
        output_samples::source(parts),
        identity_samples::source(parts),
        Arc::new(move || traffic(&for_traffic)),
    ];
    let in_sync = health::with_replicas(ready.clone(), parts);
    Operations { metrics: Metrics::new(sources, families), alive: health::liveness(parts), ready, in_sync }
}

fn password_samples(verifier: &PasswordVerifier) -> Vec<Sample> {
    let (waiting, remembered) = (verifier.waiting() as u64, verifier.remembered() as u64);
    vec![
        Sample::gauge("password_checks_waiting", "Password checks waiting for a thread", waiting),
        Sample::gauge(
            "passwords_remembered",
            "Recently verified passwords, which need no hashing",
            remembered,
        ),
        Sample::counter("password_hashes", "Slow hashes computed to check passwords", verifier.slow_hashes()),
        Sample::counter(
            "password_checks_abandoned",
            "Password checks skipped because the client left or timed out",
            verifier.abandoned(),
        ),
    ]
}

fn space_samples(environment: &Environment) -> Vec<Sample> {
    let spaces = environment.spaces.all();
    let subscriptions: usize = spaces.iter().map(|space| space.subscriptions()).sum();
    vec![
        Sample::counter(
            "messages_not_stored",
            "Messages not stored: full disk, full queue or quota",
            environment.dispatcher.messages_not_stored.load(Ordering::Relaxed),
        ),
        Sample::counter(
            "messages_superseded",
            "Stored messages skipped because their topic was written while they waited",
            environment.dispatcher.messages_superseded.load(Ordering::Relaxed),
        ),
        Sample::counter(
            "connection_log_records_lost",
            "Connection log records not written",
            environment.event_log.records.lost(),
        ),
        Sample::counter("log_lines_lost", "Lines not written to standard error", logging::lines_lost()),
        Sample::histogram(
            "delivery_seconds",
            "From PUBLISH to a connected subscriber's socket, for one live, queued or stored message in 64",
            total(environment, |shard| &shard.delivery_times),
        ),
        Sample::histogram(
            "forward_seconds",
            "Time until another node has taken QoS 1 messages, sampled",
            total(environment, |shard| &shard.forward_times),
        ),
        Sample::histogram(
            "subscribe_seconds",
            "From SUBSCRIBE to SUBACK",
            environment.subscribe_times.distribution(),
        ),
        Sample::histogram(
            "commit_seconds",
            "API changes, from proposed to applied",
            environment.catalog.commit_times().distribution(),
        ),
        Sample::gauge("topic_spaces", "Registries and brokers in use", spaces.len() as u64),
        Sample::gauge("subscriptions", "Subscriptions of the whole cluster", subscriptions as u64),
        Sample::gauge(
            "serving",
            "1 while the node may serve clients",
            u64::from(environment.lease.is_valid()),
        ),
        Sample::gauge(
            "draining",
            "1 while a drain rejects clients",
            u64::from(environment.gate.is_draining()),
        ),
        Sample::gauge(
            "fenced_since_timestamp_seconds",
            "When the node was fenced and its cluster metrics became stale; 0 while it serves",
            serving::fenced_since(&environment.lease).map_or(0, |since| since.seconds()),
        ),
        Sample::gauge(
            "sessions_closing",
            "Ended sessions that are not yet committed",
            environment.session_leases.closing_count() as u64,
        ),
    ]
}

/// Merges one latency histogram across all shards.
fn total(environment: &Environment, times: impl Fn(&ShardHandle) -> &Histogram) -> Distribution {
    let shards = environment.shards.iter().map(|shard| times(shard).distribution());
    shards.fold(Histogram::default().distribution(), Distribution::plus)
}

/// The traffic of each registry and broker, under Yandex IoT Core's metric names where they exist (U-I9).
fn traffic(environment: &Environment) -> Vec<Family> {
    let mut families = TRAFFIC.map(|(name, help, _)| Family { name, help, values: Vec::new() });
    let mut spaces = environment.spaces.all();
    // Sort, so that every scrape truncates to the same spaces.
    spaces.sort_unstable_by(|one, other| one.id.as_str().cmp(other.id.as_str()));
    for space in spaces.iter().take(fleet_samples::SPACES_MAX) {
        let (first, label, id) = match &space.id {
            SpaceId::Registry(id) => (0, "registry", id.as_str()),
            SpaceId::Broker(id) => (1, "broker", id.as_str()),
        };
        for number in (first..TRAFFIC.len()).step_by(2) {
            let labels = vec![("service", "iot-core".to_owned()), (label, id.to_owned())];
            families[number].values.push((labels, (TRAFFIC[number].2)(&space.traffic)));
        }
    }
    families.into()
}

/// Reads one metric from a topic space's traffic counters.
type Reading = fn(&Traffic) -> SampleValue;

/// The traffic metrics, alternating between registries and brokers.
const TRAFFIC: [(&str, &str, Reading); 6] = [
    ("iot_registry_connections", "Connections of the registry and its devices", connections),
    ("iot_broker_connections", "Connections of the broker", connections),
    ("iot_registry_received_bytes", "Received from clients of the registry", received_bytes),
    ("iot_broker_received_bytes", "Received from clients of the broker", received_bytes),
    ("iot_registry_sent_bytes", "Sent to clients of the registry", sent_bytes),
    ("iot_broker_sent_bytes", "Sent to clients of the broker", sent_bytes),
];

fn connections(traffic: &Traffic) -> SampleValue {
    SampleValue::Gauge(traffic.connections())
}

fn received_bytes(traffic: &Traffic) -> SampleValue {
    SampleValue::Counter(traffic.received_bytes())
}

fn sent_bytes(traffic: &Traffic) -> SampleValue {
    SampleValue::Counter(traffic.sent_bytes())
}

fn storage_samples(status: &NodeStatus) -> Vec<Sample> {
    vec![
        Sample::gauge("raft_term", "Raft term; grows with each election", status.term),
        Sample::gauge("raft_log_index", "Last log entry", status.log_index.unwrap_or(0)),
        Sample::gauge("raft_applied_index", "Last applied entry", status.applied_index.unwrap_or(0)),
        Sample::gauge("raft_snapshot_index", "Last entry in a snapshot", status.snapshot_index.unwrap_or(0)),
        Sample::gauge(
            "disk_size_bytes",
            "Size of the file system of the data directory",
            status.disk_total_bytes,
        ),
        Sample::gauge("disk_free_bytes", "Free space for the data directory", status.disk_free_bytes),
        Sample::gauge(
            "disk_reserve_bytes",
            "Free space below which changes are refused",
            status.disk_reserve_bytes,
        ),
    ]
}

fn busy_samples(store: &Store) -> [Sample; 2] {
    [
        Sample::counter(
            "catalog_apply_milliseconds",
            "Time spent applying the replicated log; at most 1,000 per second",
            store.catalog().apply_time().as_millis() as u64,
        ),
        Sample::counter(
            "partitions_busy_milliseconds",
            "Time that the thread of the partitions was busy; at most 1,000 per second",
            store.queues().metrics().storage.busy_time().as_millis() as u64,
        ),
    ]
}

fn totals(shards: &Shards) -> CounterTotals {
    let mut totals = CounterTotals::default();
    for shard in shards.iter() {
        totals.add(&shard.counters);
    }
    totals
}

fn forwarding_samples(shards: &Shards, forwarding: &ForwardingCounters) -> Vec<Sample> {
    let totals = totals(shards);
    let outside = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let counter = Sample::counter;
    vec![
        counter(
            "messages_forwarded",
            "Messages sent to other nodes",
            totals.messages_forwarded + outside(&forwarding.messages_forwarded),
        ),
        counter(
            "messages_dropped_link_full",
            "Messages for an unreachable node dropped at `limits.node_backlog_bytes_max`",
            totals.messages_dropped_link_full + outside(&forwarding.messages_dropped_link_full),
        ),
        counter(
            "messages_from_nodes",
            "Messages received from other nodes",
            outside(&forwarding.messages_from_nodes),
        ),
        counter(
            "chunks_malformed",
            "Unreadable chunks of other nodes; please report them",
            outside(&forwarding.chunks_malformed),
        ),
    ]
}

fn listener_samples(
    listeners: &[(&'static str, Arc<ListenerCounters>)],
    websockets: &WebSockets,
) -> Vec<Sample> {
    let sum = |read: fn(&ListenerCounters) -> &std::sync::atomic::AtomicU64| {
        listeners.iter().map(|(_, counters)| read(counters).load(Ordering::Relaxed)).sum()
    };
    let times = listeners.iter().map(|(_, counters)| counters.handshake_times.distribution());
    let handshakes = times.reduce(Distribution::plus).unwrap_or_else(|| Histogram::default().distribution());
    let counter = Sample::counter;
    vec![
        Sample::histogram("tls_handshake_seconds", "Duration of successful handshakes", handshakes),
        counter(
            "accept_errors",
            "Failed accepts, mostly for lack of file descriptors",
            sum(|c| &c.accept_errors),
        ),
        counter(
            "websockets_opened",
            "Connections with MQTT over WebSocket",
            websockets.opened.load(Ordering::Relaxed),
        ),
        counter(
            "proxy_headers_refused",
            "Connections of load balancers without a valid PROXY header",
            sum(|c| &c.proxy_headers_refused),
        ),
        counter(
            "connections_over_limit",
            "Connections closed at `limits.connections_max` or the open-file limit",
            sum(|c| &c.refused),
        ),
        counter("tls_handshakes_failed", "Handshakes that failed", sum(|c| &c.handshakes_failed)),
        counter(
            "tls_handshakes_timed_out",
            "Handshakes closed at `limits.handshake_timeout_s`",
            sum(|c| &c.handshakes_timed_out),
        ),
        counter(
            "tls_handshakes_evicted",
            "Slow handshakes closed at `limits.handshakes_max`",
            sum(|c| &c.handshakes_evicted),
        ),
        counter(
            "tls_handshakes_resumed",
            "Handshakes that resumed a session",
            sum(|c| &c.handshakes_resumed),
        ),
    ]
}
