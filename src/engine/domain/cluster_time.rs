//! How a node derives the cluster time from the system clocks of the voters.
//!
//! The cluster time advances with the node's uptime. It is corrected only when a majority of all voters' clocks is
//! ahead of it, or a majority is behind it, and only as far as that whole majority agrees. When all voters answer, that
//! is their median. When some are silent, a wrong clock still cannot move it without a correct one. The only
//! voter is its own majority, so it follows its clock at once. A clock that is not set moves nothing.
//!
//! Clocks are compared as *boot times*: what a clock shows minus this node's uptime, in nanoseconds. That value stays
//! constant while time passes, so readings need not be simultaneous.

use super::running_time::ExpiryPause;
use super::timestamp::Timestamp;

const SECOND_NS: i64 = 1_000_000_000;

/// The start of 2026, in seconds since 1970. A clock that shows an earlier time is not set: boards without a battery
/// start in 1970.
pub const EARLIEST_S: u64 = 1_767_225_600;

/// A system clock that is at least this far from the cluster time is reported.
pub const OFFSET_MAX_MS: u64 = 5000;
const OFFSET_MAX_NS: u64 = OFFSET_MAX_MS * 1_000_000;

/// The boot time according to one clock. It is a range, because the clock was read at some point during a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootTime {
    earliest: i64,
    latest: i64,
}

impl BootTime {
    /// Derives the boot time from a clock that showed `time_ns` between the uptimes `asked_ns` and `answered_ns`.
    pub fn new(time_ns: i64, asked_ns: i64, answered_ns: i64) -> Self {
        Self { earliest: time_ns.saturating_sub(answered_ns), latest: time_ns.saturating_sub(asked_ns) }
    }

    fn nearest_to(self, boot_time: i64) -> i64 {
        boot_time.max(self.earliest).min(self.latest)
    }
}

/// The clocks of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    pub system: BootTime,
    /// The node's cluster time, if known.
    pub cluster: Option<BootTime>,
    /// The cluster time saved by the node's previous run, in nanoseconds since 1970; 0 if there is none.
    pub saved_ns: i64,
    /// When the node last served clients, in this run or an earlier one; 0 if it never has.
    pub served_at: Timestamp,
}

impl ClockReading {
    /// Whether the node has served within the last seconds.
    pub fn is_serving(&self, uptime_ns: i64) -> bool {
        let idle_ns = |it: BootTime| {
            it.latest.saturating_add(uptime_ns).saturating_sub_unsigned(self.served_at.nanoseconds)
        };
        self.cluster.is_some_and(|it| idle_ns(it) < OFFSET_MAX_NS.cast_signed())
    }
}

/// The result of polling the voters once. Voters whose release has no cluster time are excluded.
#[derive(Debug, Clone)]
pub struct ClockPoll {
    /// This node's clocks.
    pub own: ClockReading,
    /// Whether this node votes.
    pub is_voter: bool,
    /// The answers of the other voters.
    pub answers: Vec<ClockReading>,
    /// The number of other voters that have not answered.
    pub silent: usize,
    /// Whether this node and the responding nodes, regardless of their release, are a majority of the voters.
    pub has_quorum: bool,
}

impl ClockPoll {
    /// The period up to `now` in which none of the responding nodes has served, if it is long enough to matter.
    pub fn downtime(&self, now: Timestamp) -> Option<ExpiryPause> {
        let from = self.answers.iter().map(|it| it.served_at).fold(self.own.served_at, Timestamp::max);
        let is_long = now.nanoseconds.saturating_sub(from.nanoseconds) >= OFFSET_MAX_NS;
        (is_long && from != Timestamp::default()).then_some(ExpiryPause { from, to: now })
    }
}

/// A node's estimate of the cluster time.
#[derive(Debug, Default)]
pub struct ClusterTime {
    boot_time: Option<i64>,
}

impl ClusterTime {
    /// Updates the estimate from a poll. Returns the boot time, if it is known.
    pub fn update(&mut self, poll: &ClockPoll, uptime_ns: i64) -> Option<i64> {
        let voting = poll.answers.iter().chain(poll.is_voter.then_some(&poll.own));
        let clocks: Vec<BootTime> = voting.map(|reading| reading.system).collect();
        let voters = clocks.len() + poll.silent;
        let current = self.boot_time.or_else(|| initial(poll, uptime_ns))?;
        let range = if poll.answers.is_empty() && poll.silent == 0 {
            Some(poll.own.system)
        } else if voters == 1 {
            // A learner follows the only voter's cluster time, even while that voter's clock is not set.
            poll.answers.iter().find_map(|it| it.cluster)
        } else {
            majority_range(clocks, voters / 2 + 1)
        };
        let corrected = range.map(|range| range.nearest_to(current));
        let corrected = corrected.filter(|it| is_set(*it, uptime_ns) || !is_set(current, uptime_ns));
        self.boot_time = corrected.or(Some(current));
        self.boot_time
    }
}

fn is_set(boot_time: i64, uptime_ns: i64) -> bool {
    boot_time.saturating_add(uptime_ns) / SECOND_NS >= EARLIEST_S.cast_signed()
}

/// The boot time to start from: that of a running voter, or else the earliest plausible clock, which expires nothing
/// too soon. A clock is implausible if it is behind a cluster time that was already reached. If no clock is set, the
/// time continues from the one that was saved.
fn initial(poll: &ClockPoll, uptime_ns: i64) -> Option<i64> {
    let running = poll.answers.iter().filter_map(|reading| reading.cluster);
    if let Some(adopted) = running.map(|it| it.nearest_to(poll.own.system.latest)).min() {
        return Some(adopted);
    }
    if !poll.has_quorum || !poll.is_voter && !poll.answers.is_empty() {
        return None;
    }
    let readings = || poll.answers.iter().chain([&poll.own]);
    let saved = readings().map(|it| it.saved_ns).max()? - uptime_ns;
    let floor = saved.max(EARLIEST_S.cast_signed() * SECOND_NS - uptime_ns) - OFFSET_MAX_NS.cast_signed();
    let clocks = || readings().map(|it| it.system.latest);
    let latest = clocks().max()?;
    let fallback = if is_set(latest, uptime_ns) { latest } else { latest.max(saved) };
    Some(clocks().filter(|clock| *clock >= floor).min().unwrap_or(fallback))
}

/// The boot times that no majority of clocks contradicts; `None` with fewer clocks than a majority.
fn majority_range(mut clocks: Vec<BootTime>, majority: usize) -> Option<BootTime> {
    clocks.sort_unstable_by_key(|clock| clock.earliest);
    let earliest = clocks.iter().rev().nth(majority - 1)?.earliest;
    clocks.sort_unstable_by_key(|clock| clock.latest);
    Some(BootTime { earliest, latest: clocks.get(majority - 1)?.latest })
}

/// Describes the offset of a system clock from the cluster time, if it is large enough to report.
pub fn describe_offset(offset_ms: i64) -> Option<String> {
    let direction = if offset_ms > 0 { "ahead of" } else { "behind" };
    let distance_ms = offset_ms.unsigned_abs();
    let seconds = (distance_ms + 500) / 1000;
    (distance_ms >= OFFSET_MAX_MS)
        .then(|| format!("the system clock is {seconds} s {direction} the cluster time; check NTP"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRUE: i64 = 1_900_000_000 * SECOND_NS;
    const DAY: i64 = 86_400 * SECOND_NS;
    const SAVED: i64 = TRUE - DAY / 24;

    fn date(nanoseconds: i64) -> Timestamp {
        Timestamp::from_nanoseconds(nanoseconds.cast_unsigned())
    }

    fn reading(error: i64) -> ClockReading {
        ClockReading {
            system: BootTime::new(TRUE + error, 0, 0),
            cluster: None,
            saved_ns: SAVED,
            served_at: date(SAVED),
        }
    }

    /// `errors[0]` is the error of this node's clock.
    fn poll(errors: &[i64], silent: usize) -> ClockPoll {
        let answers = errors[1..].iter().copied().map(reading).collect();
        ClockPoll {
            own: reading(errors[0]),
            is_voter: true,
            answers,
            silent,
            has_quorum: errors.len() > silent,
        }
    }

    fn running() -> ClusterTime {
        ClusterTime { boot_time: Some(TRUE) }
    }

    #[test]
    fn a_minority_of_clocks_moves_nothing_while_running_or_at_a_cold_start() {
        for wrong in [DAY, -DAY, -TRUE, i64::MAX - TRUE] {
            let polls = [
                poll(&[wrong, 0, 0], 0),
                poll(&[0, wrong, 0], 0),
                poll(&[wrong, 0], 1),
                poll(&[0, wrong], 1),
                poll(&[wrong, 0], 0),
                poll(&[wrong, wrong, 0], 2),
            ];
            for poll in polls {
                assert_eq!(running().update(&poll, 0), Some(TRUE), "{poll:?}");
                assert_eq!(ClusterTime::default().update(&poll, 0), Some(TRUE), "{poll:?}");
            }
            assert_eq!(running().update(&poll(&[wrong], 2), DAY), Some(TRUE));
            assert_eq!(ClusterTime::default().update(&poll(&[wrong], 2), 0), None);
        }
    }

    #[test]
    fn a_majority_moves_the_time_as_far_as_all_of_it_agrees() {
        assert_eq!(running().update(&poll(&[0, 7, DAY], 0), 0), Some(TRUE + 7));
        assert_eq!(running().update(&poll(&[-DAY, -7], 1), 0), Some(TRUE - 7));
    }

    #[test]
    fn slow_answers_move_nothing() {
        let slow = ClockReading { system: BootTime::new(TRUE + 5, 0, SECOND_NS), ..reading(0) };
        assert_eq!(running().update(&ClockPoll { answers: vec![slow; 2], ..poll(&[DAY], 0) }, 0), Some(TRUE));
    }

    #[test]
    fn new_nodes_and_learners_adopt_the_time_of_a_running_voter() {
        let answers = vec![ClockReading { cluster: Some(reading(0).system), ..reading(DAY) }];
        let voter = ClockPoll { answers: answers.clone(), ..poll(&[-60 * SECOND_NS], 1) };
        assert_eq!(ClusterTime::default().update(&voter, 0), Some(TRUE));
        let learner = ClockPoll { answers, is_voter: false, ..poll(&[DAY], 0) };
        assert_eq!(ClusterTime::default().update(&learner, 0), Some(TRUE));
    }

    /// A single node ignored NTP for 15 minutes after each boot.
    #[test]
    fn a_single_node_follows_a_step_at_once() {
        let mut time = running();
        for error in [DAY, -DAY, SECOND_NS, 0] {
            assert_eq!(time.update(&poll(&[error], 0), 0), Some(TRUE + error));
        }
    }

    /// Nodes that booted in 1970 took that date for the disconnect time of their sessions.
    #[test]
    fn unset_clocks_leave_the_time_where_it_was_saved() {
        for voters in [1, 3] {
            let (unset, set) = (poll(&vec![-TRUE; voters], 0), poll(&vec![0; voters], 0));
            let mut time = ClusterTime::default();
            assert_eq!([0, 1].map(|uptime| time.update(&unset, uptime)), [Some(SAVED); 2]);
            assert_eq!(time.update(&set, 2), Some(TRUE));
            assert_eq!(time.update(&unset, DAY), Some(TRUE));
        }
    }

    #[test]
    fn a_new_node_uses_its_clock_until_the_clock_is_set() {
        let mut time = ClusterTime::default();
        let new = ClockPoll { own: ClockReading { saved_ns: 0, ..reading(-TRUE) }, ..poll(&[0], 0) };
        assert_eq!(time.update(&new, 0), Some(0));
        assert_eq!(time.update(&poll(&[0], 0), 1), Some(TRUE));
    }

    #[test]
    fn the_cluster_was_down_only_while_no_node_served() {
        let downtime = |own, other| {
            let [own, other] = [own, other].map(|it| ClockReading { served_at: date(it), ..reading(0) });
            ClockPoll { own, answers: vec![other], ..poll(&[0], 1) }.downtime(date(TRUE))
        };
        assert_eq!(downtime(TRUE - DAY, SAVED), Some(ExpiryPause { from: date(SAVED), to: date(TRUE) }));
        assert_eq!(downtime(TRUE - DAY, TRUE - SECOND_NS), None, "a rolling restart");
        assert_eq!(downtime(TRUE + DAY, SAVED), None, "the clocks are behind");
        assert_eq!(downtime(0, 0), None, "a new cluster");
    }
}
