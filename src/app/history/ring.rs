//! Time series for one chart range, stored as averages over fixed-length time steps.
//!
//! A [`Ring`] lists the steps that have data, and how much of each step was sampled. Each associated [`RingCurve`]
//! stores a point only where its values change, so an idle registry costs one point however long it is idle.

use std::collections::VecDeque;

/// A curve's capacity grows by at most this many points. Doubling would waste a third of a full curve.
const GROWTH: usize = 8;

/// The values of a sample, or their averages. Counts are exact up to 16 million, which is enough for a chart.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Figures {
    /// Devices in the whole cluster.
    pub devices: f32,
    /// Online devices in the whole cluster.
    pub devices_online: f32,
    /// Queued messages in the partitions that this node leads.
    pub backlog: f32,
    /// The message rate on this node.
    pub messages_per_second: f32,
    /// The rejection rate on this node.
    pub refusals_per_second: f32,
}

/// A time step for which the node has samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RingStep {
    /// Steps since 1970.
    pub number: u32,
    /// The total duration of the step's samples.
    pub recorded_ms: u32,
    /// The part of `recorded_ms` during which the node had a lease, so its cluster-wide values were current.
    pub served_ms: u32,
}

/// The step that a sample belongs to, and the sample's weight in that step's average.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RingEntry {
    /// The step number.
    number: u32,
    /// The number of the oldest step that is kept.
    oldest: u32,
    /// The weight for node-local values: the sample's fraction of `recorded_ms`.
    share: f32,
    /// The weight for cluster-wide values: the sample's fraction of `served_ms`.
    served_share: f32,
}

/// The newest steps, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ring(pub VecDeque<RingStep>);

impl Ring {
    /// Registers a sample in step `number`. `duration_ms` must not be 0.
    ///
    /// Old steps are evicted by count rather than age, so a clock that briefly jumps far ahead evicts only as many
    /// steps as it creates. The future steps are discarded when the clock goes back.
    pub fn enter(&mut self, number: u32, duration_ms: u32, is_served: bool, steps_max: usize) -> RingEntry {
        // A small correction of the clock loses nothing: the step in progress lasts longer.
        let is_slightly_back = |newest: &u32| newest.checked_sub(number) == Some(1);
        let number = self.0.back().map(|step| step.number).filter(is_slightly_back).unwrap_or(number);
        while self.0.pop_back_if(|step| step.number > number).is_some() {}
        let new = RingStep { number, recorded_ms: 0, served_ms: 0 };
        let mut step = self.0.pop_back_if(|step| step.number == number).unwrap_or(new);
        let served_ms = if is_served { duration_ms } else { 0 };
        step.recorded_ms = step.recorded_ms.saturating_add(duration_ms);
        step.served_ms = step.served_ms.saturating_add(served_ms);
        self.0.drain(..(self.0.len() + 1).saturating_sub(steps_max));
        self.0.push_back(step);
        RingEntry {
            number,
            oldest: self.0.front().map_or(number, |step| step.number),
            share: duration_ms as f32 / step.recorded_ms.max(1) as f32,
            served_share: served_ms as f32 / step.served_ms.max(1) as f32,
        }
    }
}

/// Pairs of step number and values, in ascending order. Values apply until the next point, and are 0 before the first.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct RingCurve(pub VecDeque<(u32, Figures)>);

impl RingCurve {
    /// Adds a sample to its step's average. Must be called for every sample that is entered in the ring.
    pub fn add(&mut self, entry: RingEntry, sample: Figures) {
        while self.0.pop_back_if(|(number, _)| *number > entry.number).is_some() {}
        let average = blend(self.newest(), sample, entry);
        self.0.pop_back_if(|(number, _)| *number == entry.number);
        let differs = average != self.newest();
        // Keep the last point at or before the oldest step, because it defines that step's values.
        while self.0.get(1).is_some_and(|(number, _)| *number <= entry.oldest) {
            self.0.pop_front();
        }
        self.0.pop_front_if(|(_, figures)| *figures == Figures::default());
        if differs {
            if self.0.len() == self.0.capacity() {
                self.0.reserve_exact(self.0.len().clamp(1, GROWTH));
            }
            self.0.push_back((entry.number, average));
        } else if self.0.capacity() > self.0.len() + 2 * GROWTH {
            self.0.shrink_to_fit();
        }
    }

    /// The averages of a step.
    pub fn at(&self, number: u32) -> Figures {
        let later = self.0.partition_point(|(from, _)| *from <= number);
        later.checked_sub(1).map(|index| self.0[index].1).unwrap_or_default()
    }

    fn newest(&self) -> Figures {
        self.0.back().map(|(_, figures)| *figures).unwrap_or_default()
    }
}

fn blend(average: Figures, sample: Figures, entry: RingEntry) -> Figures {
    // This formula keeps a constant value exact, so rounding creates no new points.
    let mix = |old: f32, new: f32, share: f32| if share >= 1.0 { new } else { old + (new - old) * share };
    Figures {
        devices: mix(average.devices, sample.devices, entry.served_share),
        devices_online: mix(average.devices_online, sample.devices_online, entry.served_share),
        backlog: mix(average.backlog, sample.backlog, entry.share),
        messages_per_second: mix(average.messages_per_second, sample.messages_per_second, entry.share),
        refusals_per_second: mix(average.refusals_per_second, sample.refusals_per_second, entry.share),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEPS_MAX: usize = 4;

    #[derive(Default)]
    struct Chart(Ring, RingCurve);

    impl Chart {
        fn add(&mut self, number: u32, duration_ms: u32, is_served: bool, value: f32) {
            let sample = Figures { devices_online: value, messages_per_second: value, ..Figures::default() };
            self.1.add(self.0.enter(number, duration_ms, is_served, STEPS_MAX), sample);
        }

        fn rates(&self) -> Vec<(u32, f32)> {
            self.0.0.iter().map(|step| (step.number, self.1.at(step.number).messages_per_second)).collect()
        }
    }

    #[test]
    fn samples_are_weighted_by_duration_and_online_counts_need_a_lease() {
        let mut chart = Chart::default();
        chart.add(7, 1000, true, 8.0);
        chart.add(7, 3000, true, 4.0);
        chart.add(7, 4000, false, 1.0);
        assert_eq!((chart.1.at(7).devices_online, chart.1.at(7).messages_per_second), (5.0, 3.0));
        chart.add(8, 5000, false, 0.0);
        chart.add(8, 5000, true, 2.0);
        assert_eq!((chart.1.at(8).devices_online, chart.1.at(8).messages_per_second), (2.0, 1.0));
    }

    #[test]
    fn constant_values_need_one_point_and_zeros_need_none() {
        let mut chart = Chart::default();
        (0..300).for_each(|sample| chart.add(sample / 3, 3333, true, 50_001.0));
        assert_eq!(chart.1.0.len(), 1);
        assert_eq!(chart.rates(), [96, 97, 98, 99].map(|number| (number, 50_001.0)));
        (100..104).for_each(|number| chart.add(number, 5000, true, 0.0));
        chart.add(103, 5000, true, 0.0);
        assert_eq!(chart.1, RingCurve::default());
    }

    #[test]
    fn the_oldest_steps_make_room() {
        let mut chart = Chart::default();
        for number in 1..100 {
            chart.add(number, 5000, true, number as f32);
            assert!(chart.1.0.len() <= STEPS_MAX + 1);
        }
        assert_eq!(chart.rates(), [(96, 96.0), (97, 97.0), (98, 98.0), (99, 99.0)]);
    }

    #[test]
    fn a_clock_that_jumps_ahead_and_back_leaves_the_past_as_it_was() {
        let mut chart = Chart::default();
        for (number, value) in [(10, 1.0), (11, 2.0), (9_000_000, 3.0), (12, 4.0)] {
            chart.add(number, 5000, true, value);
        }
        assert_eq!(chart.rates(), [(10, 1.0), (11, 2.0), (12, 4.0)]);
        chart.add(11, 5000, true, 6.0);
        assert_eq!(chart.rates(), [(10, 1.0), (11, 2.0), (12, 5.0)], "a small step back");
        chart.add(3, 5000, true, 7.0);
        assert_eq!(chart.rates(), [(3, 7.0)]);
    }
}
