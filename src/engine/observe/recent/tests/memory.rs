//! The budget, and its division.

use super::*;

const BUDGET_BYTES: usize = 16 << 20;

/// Each of `count` devices of a registry publishes. A round of the upkeep follows each `per_round` of them.
fn chatter(
    fleet: &mut Fleet,
    node: &mut Node,
    (registry, count, per_round): (&str, usize, usize),
    messages: usize,
) {
    for number in 0..count {
        let device = format!("{registry}.{number}");
        node.visit(fleet, &device, &vec![message(&[7; 200]); messages]);
        fleet.reports.insert(DeviceId::new(&device), fleet.now.get());
        if number % per_round == per_round - 1 {
            assert!(node.table.used_bytes() <= BUDGET_BYTES, "{} bytes", node.table.used_bytes());
            fleet.pass(1000 * MS);
            node.keep_up(fleet);
        }
    }
}

#[test]
fn a_tenant_with_100_000_chatty_devices_takes_nothing_from_a_small_one_nor_from_its_own_dead() {
    let (mut fleet, mut node) = (Fleet::new(), Node::new(Some(BUDGET_BYTES)));
    let history = [message(&[1; 200]); MESSAGES_MAX];
    node.keep_up(&fleet);
    for device in ["a1.dead", "a2.dead", "b1.dead"] {
        node.visit(&fleet, device, &history);
    }
    fleet.pass(24 * 3_600_000 * MS);
    chatter(&mut fleet, &mut node, ("a1", 100_000, 10_000), 2);
    // The large tenant has just taken all that it can, and the next division is yet to come.
    chatter(&mut fleet, &mut node, ("a1", 9000, 10_000), 2);
    for device in ["a2.new", "b1.new", "c1.new"] {
        node.visit(&fleet, device, &history);
    }
    (0..=10).for_each(|_| node.keep_up(&fleet));
    for device in ["a2.dead", "b1.dead", "a2.new", "b1.new", "c1.new"] {
        assert_eq!(listed(&fleet, &node, device), (vec![vec![1; 200]; MESSAGES_MAX], vec![]), "{device}");
    }
    // The lowest cap keeps the start of the last message.
    assert_eq!(listed(&fleet, &node, "a1.dead"), (vec![vec![1; 94]], vec![(GapCause::Memory, 0)]));
    assert_eq!(listed(&fleet, &node, "a1.99999"), (vec![], vec![(GapCause::Memory, 0)]));
    assert!((BUDGET_BYTES * 3 / 4..=BUDGET_BYTES * 7 / 8).contains(&node.table.used_bytes()));
}

#[test]
fn a_folder_gains_nothing_by_having_more_registries() {
    let (mut fleet, mut node) = (Fleet::new(), Node::new(Some(BUDGET_BYTES)));
    node.keep_up(&fleet);
    for registry in ["a1", "a2", "a3", "a4", "b1"] {
        chatter(&mut fleet, &mut node, (registry, 1500, 100), MESSAGES_MAX);
    }
    let [of_many, of_one] = ["a1.0", "b1.0"].map(|device| listed(&fleet, &node, device).0.len());
    // A quarter of the share, rounded down to a cap that is a power of two.
    assert_eq!([of_many, of_one], [2, 17]);
}

#[test]
fn connected_devices_are_evicted_before_a_silent_one() {
    let (mut fleet, mut node) = (Fleet::new(), Node::new(Some(100_000)));
    node.visit(&fleet, "a.dead", &[message(b"last")]);
    for number in 0..1000 {
        let connection = node.connect(&fleet, &format!("a.{number}"));
        let at = node.handle(&fleet, connection, In, &[message(b"chatter")]);
        fleet.reports.insert(DeviceId::new(format!("a.{number}")), at);
    }
    node.keep_up(&fleet);
    assert!(node.table.used_bytes() < 100_000);
    assert_eq!(listed(&fleet, &node, "a.dead"), (vec![b"last".to_vec()], vec![]));
    assert_eq!(listed(&fleet, &node, "a.999"), (vec![], vec![(GapCause::Memory, 0)]));
}

#[test]
fn the_lists_give_way_when_memory_runs_low_and_return_afterwards() {
    let (mut fleet, mut node) = (Fleet::new(), Node::new(None));
    let used = |percent: u64| MemoryUse { used_bytes: (512 << 20) / 100 * percent, limit_bytes: 512 << 20 };
    node.memory = used(74);
    chatter(&mut fleet, &mut node, ("a", 1500, 100), MESSAGES_MAX);
    assert!(node.table.used_bytes() > BUDGET_BYTES / 2);
    node.memory = used(75);
    for halvings in 1..=12 {
        node.keep_up(&fleet);
        let budget_bytes = BUDGET_BYTES >> halvings.min(8);
        assert!(
            (budget_bytes / 4..=budget_bytes).contains(&node.table.used_bytes()),
            "after {halvings} rounds"
        );
    }
    node.memory = used(85);
    node.keep_up(&fleet);
    node.visit(&fleet, "a.late", &[message(b"lost")]);
    assert_eq!(
        (node.table.used_bytes(), listed(&fleet, &node, "a.late").1),
        (0, vec![(GapCause::Memory, 0)])
    );
    node.memory = used(50);
    (0..20).for_each(|_| node.keep_up(&fleet));
    fleet.pass(2000 * MS);
    node.visit(&fleet, "a.late", &[message(&[1; 1000]); MESSAGES_MAX]);
    assert_eq!(listed(&fleet, &node, "a.late").0, vec![vec![1; 1000]; MESSAGES_MAX]);
}
