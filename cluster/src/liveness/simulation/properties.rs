//! Safety and liveness properties of leases, checked under random faults.

use proptest::prelude::{ProptestConfig, any};
use proptest::{prop_assert, prop_assert_eq, proptest};

use super::{FaultRates, LEASE, MS, STEP, World};

pub(super) const NO_FAULTS: FaultRates = FaultRates {
    delay_max: 0,
    lost: 0,
    crashes: 0,
    pauses: 0,
    elections: 0,
    reports: 0,
    leases: 0,
    removals: 0,
    commits: 300,
    // Admitted nodes register immediately, because a random delay can exceed any deadline.
    // The backoff of `FlapDamping` is not simulated.
    registrations: 1000,
};

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 4, ..ProptestConfig::default() })]

    #[test]
    fn no_node_is_evicted_while_its_lease_is_valid(
        seed in any::<u64>(),
        is_large in any::<bool>(),
        delay_ms in 0_u64..1_500,
        lost in 0_u32..300,
        crashes in 0_u32..4,
        pauses in 0_u32..4,
        elections in 0_u32..3,
        reports in 0_u32..20,
        leases in 0_u32..10,
        removals in 0_u32..2,
        commits in 3_u32..200,
    ) {
        let delay_max = delay_ms * MS;
        let faults = FaultRates {
            delay_max, lost, crashes, pauses, elections, reports, leases, removals, commits, registrations: 50,
        };
        let mut world = World::new(seed, if is_large { 5 } else { 3 }, faults);
        world.run(90_000 * MS);
        prop_assert!(world.fault.is_none(), "{}", world.fault.unwrap());
    }

    #[test]
    fn a_node_that_is_fine_keeps_its_lease(seed in any::<u64>(), delay_ms in 0_u64..400) {
        // A round trip takes up to 0.8 s, so three of them and the intervals between them fit into one lease.
        let mut world = World::new(seed, 3, FaultRates { delay_max: delay_ms * MS, ..NO_FAULTS });
        world.run(15_000 * MS);
        prop_assert!((0..3).all(|index| world.has_lease(index)), "all have registered");
        while world.now < 40_000 * MS {
            let until = world.now + STEP;
            world.run(until);
            prop_assert!((0..3).all(|index| world.has_lease(index)));
        }
        prop_assert!(world.evicted.is_empty());
    }

    #[test]
    fn a_dead_node_is_evicted_and_the_others_keep_serving(seed in any::<u64>(), victim in 0_usize..3) {
        let mut world = World::new(seed, 3, FaultRates { delay_max: 20 * MS, ..NO_FAULTS });
        world.run(15_000 * MS);
        world.processes[victim].crash();
        let killed_at = world.now;
        world.run(killed_at + 20_000 * MS);
        prop_assert!(world.fault.is_none());
        let evicted: Vec<u64> = world.evicted.iter().map(|(_, node_id)| *node_id).collect();
        prop_assert_eq!(evicted, vec![victim as u64 + 1]);
        prop_assert!((0..3).all(|index| (index == victim) != world.has_lease(index)));
    }

    #[test]
    fn the_election_overlaps_the_wait_for_lease_expiry(seed in any::<u64>()) {
        // Commit immediately, because a random delay has no upper bound.
        let mut world = World::new(seed, 3, FaultRates { delay_max: 20 * MS, commits: 1000, ..NO_FAULTS });
        world.run(15_000 * MS);
        let leader = world.elections.last().unwrap().1.1;
        world.processes[leader as usize - 1].crash();
        let killed_at = world.now;
        world.run(killed_at + 30_000 * MS);
        prop_assert!(world.fault.is_none());
        let elected_at = world.elections.last().unwrap().0;
        prop_assert_eq!(world.evicted.len(), 1);
        let (evicted_at, node_id) = world.evicted[0];
        prop_assert_eq!(node_id, leader);
        // The margin is a second; the others get 2 s to find the new leader; the rest is for a request that times out.
        let expected = (killed_at + LEASE + 1_000 * MS).max(elected_at + 2_000 * MS);
        prop_assert!(evicted_at < expected + 1_500 * MS, "{} ms late", (evicted_at - expected) / MS);
        prop_assert!((0..3).all(|index| (index as u64 + 1 == leader) != world.has_lease(index)));
    }

    #[test]
    fn a_broken_link_evicts_exactly_one_node(seed in any::<u64>()) {
        let mut world = World::new(seed, 3, FaultRates { delay_max: 20 * MS, ..NO_FAULTS });
        world.run(15_000 * MS);
        let leader = world.elections.last().unwrap().1.1;
        let others: Vec<u64> = (1..=3).filter(|node_id| *node_id != leader).collect();
        world.processes[others[0] as usize - 1].unreachable.insert(others[1]);
        let cut_at = world.now;
        world.run(cut_at + 12_000 * MS);
        prop_assert!(world.fault.is_none());
        prop_assert_eq!(world.evicted.len(), 1, "and it stays away while the pair is cut");
        let (evicted_at, node_id) = world.evicted[0];
        prop_assert_eq!(node_id, others[1]);
        prop_assert!(evicted_at < cut_at + LEASE + 4_000 * MS, "it takes its leave, so nobody waits for its lease");
        world.processes[others[0] as usize - 1].unreachable.clear();
        let healed_at = world.now;
        world.run(healed_at + 5_000 * MS);
        prop_assert!((0..3).all(|index| world.has_lease(index)));
    }
}
