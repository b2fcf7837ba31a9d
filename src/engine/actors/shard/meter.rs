//! Counts the traffic of each connection, once per socket read or write.

use super::wheel::TICK_MS;
use crate::actors::address::slot::OutboxSlot;

/// The weight that past traffic keeps with each tick. Rates are moving averages over about ten seconds.
const DECAY_PER_TICK: f32 = 1.0 - TICK_MS as f32 / 10_000.0;

/// The traffic of one connection in one direction.
#[derive(Debug, Clone, Copy, Default)]
pub struct TrafficMeter {
    /// PUBLISH packets.
    pub messages: u64,
    /// The size of all MQTT packets, without TLS and WebSocket framing.
    pub bytes: u64,
    /// Exponentially decaying sums, as of `tick`.
    recent_messages: f32,
    recent_bytes: f32,
    tick: u32,
}

impl TrafficMeter {
    #[inline]
    pub fn add(&mut self, tick: u32, messages: u32, bytes: usize) {
        if tick != self.tick {
            self.advance(tick);
        }
        self.messages += u64::from(messages);
        self.bytes += bytes as u64;
        self.recent_messages += messages as f32;
        self.recent_bytes += bytes as f32;
    }

    #[cold]
    pub(super) fn advance(&mut self, tick: u32) {
        let decay = DECAY_PER_TICK.powf(tick.wrapping_sub(self.tick) as f32);
        self.recent_messages *= decay;
        self.recent_bytes *= decay;
        self.tick = tick;
    }

    pub fn messages_per_second(&self) -> f64 {
        per_second(self.recent_messages)
    }

    pub fn bytes_per_second(&self) -> f64 {
        per_second(self.recent_bytes)
    }
}

/// Converts a decaying sum to a rate, rounded to tenths.
fn per_second(recent: f32) -> f64 {
    let rate = f64::from(recent * (1.0 - DECAY_PER_TICK)) * 1000.0 / TICK_MS as f64;
    (rate * 10.0).round() / 10.0
}

/// The traffic of one connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConnectionMeters {
    /// From the client.
    pub received: TrafficMeter,
    /// To the client.
    pub sent: TrafficMeter,
    /// Messages that were put into the output buffer since the last write, which adds them to `sent`.
    pub buffered_messages: u32,
    /// The keep-alive from the client's CONNECT.
    pub keep_alive_s: u16,
}

/// The meters of some of a shard's connections.
#[derive(Debug)]
pub struct MeterPage {
    pub connections: Vec<(OutboxSlot, ConnectionMeters)>,
    /// Whether the shard has no slots after the requested ones.
    pub is_last: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_follow_recent_traffic_and_totals_remain() {
        let mut meter = TrafficMeter::default();
        (0..400).for_each(|tick| meter.add(tick, 50, 1000));
        assert_eq!((meter.messages_per_second(), meter.bytes_per_second()), (100.0, 2000.0));
        meter.advance(1000);
        assert_eq!((meter.messages_per_second(), meter.messages, meter.bytes), (0.0, 20_000, 400_000));
    }
}
