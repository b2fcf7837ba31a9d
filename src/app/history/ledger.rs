//! A node's chart history in memory: its totals, and the series of each registry or broker that had devices, messages,
//! rejections or a backlog in the last week.

use std::collections::BTreeMap;

use rookery_proto::rookery::fleet::v1::get_history_request::Range;
use rookery_proto::rookery::node::v1::{NodeStep, node_step::Devices};
use smol_str::SmolStr;

use super::ring::{Figures, Ring, RingCurve, RingStep};
use crate::api::grpc::history::step_s;

/// The chart ranges, each with its number of time steps.
pub const RANGES: [(Range, usize); 3] = [(Range::Hour, 360), (Range::Day, 288), (Range::Week, 168)];

/// Maximum registries and brokers with their own curves; the rest count only in the totals. A point takes 24 bytes, so
/// a space whose values change in every step takes 20 KiB, and all spaces together 40 MiB.
pub const SPACES_MAX: usize = 2000;

/// A curve for each of [`RANGES`].
pub type Curves = [RingCurve; RANGES.len()];

/// The measurements for the interval between two samples.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct SampledPeriod {
    /// Never 0.
    pub duration_ms: u32,
    /// Whether the node had a lease at the end of the interval.
    pub is_served: bool,
    /// Includes events that belong to no topic space, such as a CONNECT with an unknown username.
    pub total: Figures,
    /// Values by space ID. Spaces whose values are all 0 are omitted.
    pub spaces: BTreeMap<SmolStr, Figures>,
}

/// The history of a node.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Ledger {
    /// One for each of [`RANGES`].
    pub rings: [Ring; RANGES.len()],
    /// The totals of the node.
    pub total: Curves,
    /// Curves by space ID.
    pub spaces: BTreeMap<SmolStr, Curves>,
}

impl Ledger {
    /// Adds a period to the time steps that contain `at_s`. Returns how many spaces were skipped at [`SPACES_MAX`].
    pub fn record(&mut self, at_s: u64, period: &SampledPeriod) -> u64 {
        let mut left_out = 0;
        for id in period.spaces.keys() {
            match self.spaces.contains_key(id) {
                true => {}
                false if self.is_full() => left_out += 1,
                false => drop(self.spaces.insert(id.clone(), Curves::default())),
            }
        }
        let entries: [_; RANGES.len()] = std::array::from_fn(|index| {
            let (range, steps_max) = RANGES[index];
            self.rings[index].enter(number_at(at_s, range), period.duration_ms, period.is_served, steps_max)
        });
        let add = |curves: &mut Curves, sample: Figures| {
            curves.iter_mut().zip(entries).for_each(|(curve, entry)| curve.add(entry, sample));
        };
        add(&mut self.total, period.total);
        self.spaces.retain(|id, curves| {
            add(curves, period.spaces.get(id).copied().unwrap_or_default());
            curves.iter().any(|curve| !curve.0.is_empty())
        });
        left_out
    }

    /// Removes deleted spaces. Their contribution to the totals remains.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.spaces.retain(|id, _| exists(id));
    }

    /// The steps of the range that ends at `now_s`, oldest first: summed over `spaces`, or the totals if `None`.
    pub fn read(&self, range: Range, now_s: u64, spaces: Option<&[String]>) -> Vec<NodeStep> {
        let index = RANGES.iter().position(|(known, _)| *known == range).unwrap_or_default();
        let curves: Vec<&RingCurve> = match spaces {
            Some(ids) => ids.iter().filter_map(|id| Some(&self.spaces.get(id.as_str())?[index])).collect(),
            None => vec![&self.total[index]],
        };
        // The requested spaces may have been skipped because the ledger is full, so zeros could be wrong.
        if curves.is_empty() && self.is_full() {
            return Vec::new();
        }
        let oldest = number_at(now_s, range).saturating_sub(RANGES[index].1 as u32 - 1);
        let steps = self.rings[index].0.iter().filter(|step| step.number >= oldest);
        steps.map(|step| sum(step, range, &curves)).collect()
    }

    fn is_full(&self) -> bool {
        self.spaces.len() >= SPACES_MAX
    }
}

fn number_at(at_s: u64, range: Range) -> u32 {
    u32::try_from(at_s / u64::from(step_s(range))).unwrap_or(u32::MAX)
}

fn sum(step: &RingStep, range: Range, curves: &[&RingCurve]) -> NodeStep {
    let mut sums = NodeStep {
        begins_s: u64::from(step.number) * u64::from(step_s(range)),
        recorded_ms: step.recorded_ms,
        ..NodeStep::default()
    };
    let (mut devices, mut online) = (0.0, 0.0);
    for figures in curves.iter().map(|curve| curve.at(step.number)) {
        devices += f64::from(figures.devices);
        online += f64::from(figures.devices_online);
        sums.backlog += f64::from(figures.backlog);
        sums.messages_per_second += f64::from(figures.messages_per_second);
        sums.refusals_per_second += f64::from(figures.refusals_per_second);
    }
    NodeStep { devices: (step.served_ms > 0).then_some(Devices { all: devices, online }), ..sums }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The beginning of a step in every range.
    pub const START_S: u64 = 500_000 * 3600;

    /// Five seconds in which each of these spaces has as many devices as messages per second.
    pub fn period(spaces: &[(&str, f32)]) -> SampledPeriod {
        let figures = |value| Figures { devices: value, messages_per_second: value, ..Figures::default() };
        SampledPeriod {
            duration_ms: 5000,
            is_served: true,
            total: figures(spaces.iter().map(|(_, value)| value).sum()),
            spaces: spaces.iter().map(|(id, value)| (SmolStr::new(id), figures(*value))).collect(),
        }
    }

    fn rates(ledger: &Ledger, range: Range, now_s: u64, ids: Option<&[&str]>) -> Vec<f64> {
        let ids: Option<Vec<String>> = ids.map(|ids| ids.iter().map(ToString::to_string).collect());
        ledger.read(range, now_s, ids.as_deref()).iter().map(|step| step.messages_per_second).collect()
    }

    #[test]
    fn spaces_are_summed_as_asked_in_every_range() {
        let mut ledger = Ledger::default();
        ledger.record(START_S, &period(&[("a", 2.0), ("b", 10.0)]));
        ledger.record(START_S + 10, &period(&[("a", 4.0), ("c", 100.0)]));
        let now_s = START_S + 12;
        assert_eq!(rates(&ledger, Range::Hour, now_s, None), [12.0, 104.0]);
        assert_eq!(rates(&ledger, Range::Unspecified, now_s, Some(&["a", "b"])), [12.0, 4.0]);
        assert_eq!(rates(&ledger, Range::Hour, now_s, Some(&[])), [0.0, 0.0]);
        assert_eq!(rates(&ledger, Range::Day, now_s, Some(&["b"])), [5.0]);
        assert_eq!(rates(&ledger, Range::Week, now_s, Some(&["c", "unknown"])), [50.0]);
        assert_eq!(rates(&ledger, Range::Hour, START_S + 3600, None), [104.0], "the first is too old");
        ledger.retain(|id| id == "a");
        assert_eq!(rates(&ledger, Range::Hour, now_s, Some(&["a", "b"])), [2.0, 4.0]);
        assert_eq!(rates(&ledger, Range::Hour, now_s, None), [12.0, 104.0]);
    }

    #[test]
    fn a_step_without_a_lease_has_no_devices() {
        let mut ledger = Ledger::default();
        ledger.record(START_S, &period(&[("a", 2.0)]));
        ledger.record(START_S + 10, &SampledPeriod { is_served: false, ..period(&[]) });
        let devices: Vec<_> = ledger
            .read(Range::Hour, START_S + 10, None)
            .iter()
            .map(|it| it.devices.map(|it| (it.all, it.online)))
            .collect();
        assert_eq!(devices, [Some((2.0, 0.0)), None]);
    }

    #[test]
    fn spaces_idle_for_a_week_make_room_for_new_ones() {
        let mut ledger = Ledger::default();
        let ids: Vec<String> = (0..SPACES_MAX + 3).map(|number| format!("{number:05}")).collect();
        let all: Vec<_> = ids.iter().map(|id| (id.as_str(), 1.0)).collect();
        assert_eq!(ledger.record(START_S, &period(&all)), 3);
        let last = &all[all.len() - 1..];
        assert_eq!(rates(&ledger, Range::Hour, START_S, Some(&[last[0].0])), [0.0; 0]);
        assert_eq!(rates(&ledger, Range::Hour, START_S, None), [all.len() as f64]);
        for hour in 1..=362 {
            ledger.record(START_S + hour * 3600, &period(last));
        }
        assert_eq!(ledger.spaces.keys().collect::<Vec<_>>(), [last[0].0]);
    }
}
