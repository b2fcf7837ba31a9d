//! A shard's counters. Only the shard's thread writes them, so an update is a plain load and store, never a locked
//! instruction. Any thread may read them.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::observe::metrics::Sample;

/// A number with one writer.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `n`; only the shard's own thread may call it.
    pub fn add(&self, n: u64) {
        self.0.store(self.0.load(Ordering::Relaxed).wrapping_add(n), Ordering::Relaxed);
    }

    /// Sets the number; only the shard's own thread may call it.
    pub fn set(&self, n: u64) {
        self.0.store(n, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

macro_rules! counters {
    ($(#[doc = $help:literal] $kind:ident $name:ident),+ $(,)?) => {
        /// The counters of one shard.
        #[derive(Debug, Default)]
        #[repr(align(128))]
        pub struct ShardCounters {
            $(#[doc = $help] pub $name: Counter,)+
        }

        /// The sums of the counters over all shards.
        #[derive(Debug, Default, Clone, PartialEq, Eq)]
        pub struct CounterTotals {
            $(#[doc = $help] pub $name: u64,)+
        }

        impl CounterTotals {
            /// Adds the counters of one more shard.
            pub fn add(&mut self, shard: &ShardCounters) {
                $(self.$name += shard.$name.get();)+
            }

            /// The totals as metrics. Field names become metric names, and doc comments become help texts.
            pub fn samples(&self) -> Vec<Sample> {
                let all = [$((MetricKind::$kind, stringify!($name), $help, self.$name)),+];
                all.into_iter().filter_map(|(kind, name, help, value)| kind.sample(name, help, value)).collect()
            }
        }
    };
}

/// How a number is shown as a metric.
#[allow(non_camel_case_types, reason = "the table below reads like one")]
#[derive(Clone, Copy)]
enum MetricKind {
    counter,
    gauge,
    /// Not exported, or only summed with others.
    internal,
}

impl MetricKind {
    fn sample(self, name: &'static str, help: &'static str, value: u64) -> Option<Sample> {
        let help = help.trim().trim_end_matches('.');
        match self {
            Self::counter => Some(Sample::counter(name, help, value)),
            Self::gauge => Some(Sample::gauge(name, help, value)),
            Self::internal => None,
        }
    }
}

counters! {
    /// Open MQTT connections, before and after CONNECT.
    gauge connections_open,
    /// Connections accepted, after their TLS handshake.
    counter connections_accepted,
    /// CONNECTs accepted.
    counter connects_accepted,
    /// CONNECTs refused.
    counter connects_refused,
    /// PUBLISH packets from clients.
    counter messages_received,
    /// PUBLISH packets to clients.
    counter messages_sent,
    /// MQTT bytes received, without TLS.
    counter bytes_received,
    /// MQTT bytes sent, without TLS.
    counter bytes_sent,
    /// QoS 0 messages dropped for slow subscribers.
    counter messages_dropped_outbox_full,
    /// Messages above their subscriber's maximum packet size.
    counter messages_dropped_too_large,
    /// Messages that expired in a subscriber's queue.
    counter messages_dropped_expired,
    /// QoS 0 messages above their publisher's rate.
    counter messages_dropped_over_rate,
    /// Messages of paused publishers that a revocation, an error or low memory discarded when the connection closed.
    counter messages_dropped_at_close,
    /// Pauses of up to 0.5 s for publishers above their rate.
    counter publishers_slowed,
    /// Large packets that had to wait for memory before they were read.
    counter reads_paused,
    /// Times that a publish, read, write or backlog had to wait for memory.
    counter memory_waits,
    /// Times that a connection thread shrank the receive buffers of its clients.
    counter receive_buffers_shrunk,
    /// Times that a publisher of stored messages was paused until the log or the queues caught up.
    counter stored_publishes_paused,
    /// Messages put on their way to other nodes, once for each node.
    internal messages_forwarded,
    /// QoS 0 messages not sent to a node that cannot be reached, because too much waits for it.
    internal messages_dropped_link_full,
    /// Sessions closed because their queue was full.
    counter sessions_closed_slow,
    /// Publishes refused: forbidden, with characters that clients reject, or over a quota.
    counter publishes_refused,
    /// Filters refused in SUBACK.
    counter filters_refused,
    /// Messages sent again with DUP.
    counter messages_redelivered,
    /// Members of groups that have left a message unacknowledged for 5 s.
    gauge group_members_slow,
    /// Messages of groups that went to another member, because the first was busy or gone.
    counter group_messages_passed_on,
    /// QoS 1 messages dropped by in-memory shared subscriptions without a member that may receive them.
    counter group_messages_dropped,
    /// Messages without a subscriber.
    counter messages_unmatched,
    /// Stored messages that a new subscriber had no room for.
    counter stored_messages_left_out,
    /// Connections closed for breaking the protocol.
    counter protocol_violations,
    /// Connections closed by a keep-alive timeout.
    counter keep_alive_timeouts,
    /// Wills published.
    counter wills_published,
    /// Wills to forbidden topics.
    counter wills_refused,
    /// Wills that queues missed because the spool was full, or that a node without a lease lost during an upgrade.
    counter wills_lost,
    /// CONNECTs refused for too many takeovers.
    counter takeovers_refused,
    /// Connections closed by a bug; please report it.
    counter connection_panics,
    /// Bytes unwritten or unacknowledged; see `limits.outboxes_bytes_max`.
    gauge outbox_bytes,
    /// Routes computed for publishers, other nodes and stored messages; many if topics or devices keep changing.
    counter route_misses,
    /// When the shard's clock last ticked, in seconds since 1970.
    internal heartbeat_s,
}
