//! How a share of 800 GiB is divided. Sizes are in GiB.

use super::*;
use crate::domain::queue::QueueLimits;
use crate::domain::queue::policy::QueueSettings;

const GIB: u64 = 1 << 30;
const SHARE: u64 = 800 * GIB;

fn backlog(outputs: &[u64], sessions: &[u64]) -> SpaceBacklog {
    let held_bytes = outputs.iter().chain(sessions).sum::<u64>() * GIB;
    let policy = QueuePolicy::exactly(QueueLimits::UNLIMITED);
    let output = |(id, size): (u64, &u64)| JointBacklog { id: QueueId(id), policy, parts: vec![size * GIB] };
    SpaceBacklog {
        held_bytes,
        headroom_bytes: SHARE - held_bytes,
        lasting_headroom_bytes: SHARE - held_bytes,
        undisturbed_headroom_bytes: SHARE - held_bytes,
        joint: (0..).zip(outputs).map(output).collect(),
        grown_sessions: sessions.iter().map(|size| (size * GIB, 1)).collect(),
    }
}

fn settled(backlog: &SpaceBacklog) -> QueuePressure {
    let mut gauge = PressureGauge::default();
    (0..AGREEING_MEASUREMENTS).map(|_| gauge.update(backlog)).collect::<Vec<_>>().pop().unwrap()
}

fn full(pressure: &QueuePressure) -> Vec<u64> {
    pressure.full_outputs().map(|id| id.0).collect()
}

fn level(backlog: &SpaceBacklog) -> Option<u64> {
    settled(backlog).trim.map(|it| it.level_bytes / GIB)
}

#[test]
fn only_large_outputs_are_full_once_all_take_half_of_the_share() {
    assert_eq!(settled(&backlog(&[100], &[])).fills[&QueueId(0)], 0.25);
    assert!(full(&settled(&backlog(&[398, 1], &[]))).is_empty());
    assert_eq!(full(&settled(&backlog(&[399, 1], &[]))), [0]);
    assert_eq!(full(&settled(&backlog(&[200, 0, 200], &[]))), [0, 2]);
}

#[test]
fn outputs_that_fail_one_after_another_leave_room() {
    let mut outputs = Vec::new();
    for id in 0..16 {
        outputs.push(0);
        while !full(&settled(&backlog(&outputs, &[]))).contains(&id) {
            outputs[id as usize] += 1;
        }
    }
    assert!(outputs.iter().sum::<u64>() < 600, "{outputs:?}");
}

#[test]
fn the_largest_auto_queues_are_trimmed_above_three_quarters() {
    assert_eq!(level(&backlog(&[], &[450, 100])), None);
    assert_eq!(level(&backlog(&[], &[550, 100])), Some(500));
    assert_eq!(level(&backlog(&[], &[350, 300, 100])), Some(250));
    let only_exact_queues = SpaceBacklog { grown_sessions: Vec::new(), ..backlog(&[], &[700]) };
    assert_eq!(level(&only_exact_queues), Some(0));
}

/// The level ended with each trim, so a forgotten session filled a small share again and again, and stopped its space.
#[test]
fn the_level_stays_in_force_near_the_bound_and_leaves_the_rest_of_the_room() {
    let mut gauge = PressureGauge::default();
    let sizes = [510, 520, 530, 540, 500, 499, 500, 480, 500];
    let levels =
        sizes.map(|size| gauge.update(&backlog(&[], &[size, 100])).trim.map(|it| it.level_bytes / GIB));
    assert_eq!(levels[AGREEING_MEASUREMENTS - 1..], [Some(500); 6]);
}

#[test]
fn an_output_is_full_before_its_growth_causes_a_trim() {
    for session in [0, 100, 300, 500, 600] {
        let at_bound = backlog(&[(800 - session) / 2], &[session]);
        assert_eq!(full(&settled(&at_bound)), [0], "{session}");
        assert!(level(&at_bound).is_none_or(|level| level >= session), "{session}");
    }
    let beside_another_space = SpaceBacklog { lasting_headroom_bytes: 100 * GIB, ..backlog(&[], &[600]) };
    assert_eq!(level(&beside_another_space), Some(600));
}

#[test]
fn a_forgotten_session_beside_a_full_output_does_not_stop_the_space() {
    assert_eq!(level(&backlog(&[400], &[350])), Some(300));
}

#[test]
fn a_joint_queue_is_trimmed_in_its_largest_partitions() {
    let policy = QueueSettings::AUTO.policy(QueueLimits::BACKEND, 0);
    let joint = vec![JointBacklog { id: QueueId(7), policy, parts: vec![600 * GIB, 100 * GIB] }];
    let trim = settled(&SpaceBacklog { joint, grown_sessions: Vec::new(), ..backlog(&[], &[700]) }).trim;
    assert_eq!(trim.unwrap().joint, BTreeMap::from([(QueueId(7), 500 * GIB)]));
}

#[test]
fn one_wrong_measurement_neither_trims_nor_reopens() {
    let mut gauge = PressureGauge::default();
    for sessions in [&[390][..], &[390, 390], &[390, 390], &[390], &[390, 390]] {
        assert_eq!(gauge.update(&backlog(&[], sessions)).trim, None);
    }
    let sizes = [399, 400, 0, 360, 360, 360, 360, 340, 340, 340, 340, 399];
    let is_full = sizes.map(|size| full(&gauge.update(&backlog(&[size], &[]))).len());
    assert_eq!(is_full, [0, 1, 1, 1, 1, 1, 1, 1, 1, 1, 0, 0]);
}
