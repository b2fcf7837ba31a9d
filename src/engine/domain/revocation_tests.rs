//! How lists combine, and when their deadlines cause a warning.

use super::*;

fn serial(number: u8) -> SerialNumber {
    SerialNumber::new(&[number])
}

fn list(point: u8, this_update_s: i64, revoked: &[u8], held: &[u8]) -> RevocationList {
    RevocationList {
        distribution_point: [point; 16],
        this_update_s,
        next_update_s: Some(this_update_s + 100),
        revoked: revoked.iter().copied().map(serial).collect(),
        held: held.iter().copied().map(serial).collect(),
    }
}

/// Stores the lists one at a time, through their edits.
fn stored(lists: &[RevocationList]) -> Revocations {
    let mut state = Revocations::default();
    for list in lists {
        let (before, after) = (state.clone(), state.merged(std::slice::from_ref(list), true, 0));
        after.edits_since(&before).for_each(|edit| state.apply(edit));
        assert_eq!(state, after);
    }
    state
}

fn rejected(state: &Revocations) -> Vec<u8> {
    (0..10).filter(|number| state.rejects(serial(*number))).collect()
}

#[test]
fn serial_numbers_are_compared_without_leading_zeros() {
    assert_eq!(SerialNumber::new(&[0, 0, 0x80, 0]), SerialNumber::new(&[0x80, 0]));
    assert_ne!(SerialNumber::new(&[0x80, 0]), SerialNumber::new(&[0x80]));
    assert_ne!(SerialNumber::new(&[7; 21]), SerialNumber::new(&[7; 22]));
    for integer in [&[][..], &[0], &[0xff; 20], &[7; 300]] {
        let number = SerialNumber::new(integer);
        assert_eq!(SerialNumber::new(number.as_bytes()), number);
    }
}

#[test]
fn the_order_of_lists_does_not_matter() {
    let lists = [list(0, 1, &[1], &[2, 3]), list(0, 2, &[3], &[1, 4]), list(7, 1, &[5], &[6])];
    let expected = Revocations::default().merged(&lists, true, 0);
    assert_eq!(rejected(&expected), [1, 3, 4, 5, 6]);
    assert_eq!((expected.revoked_count(), expected.held_count()), (3, 2));
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let lists = order.map(|index| lists[index].clone());
        assert_eq!(stored(&lists), expected, "{order:?}");
        assert_eq!(expected.merged(&lists, true, 0).edits_since(&expected).count(), 0);
    }
    assert_eq!(Revocations::default().merged(&expected.lists(), true, 0), expected);
}

#[test]
fn only_a_later_list_of_the_same_distribution_point_releases_a_hold() {
    let held = list(0, 5, &[], &[1]);
    for (next, expected) in [
        (list(0, 6, &[], &[]), &[][..]),
        (list(0, 5, &[], &[2]), &[1, 2]),
        (list(0, 4, &[], &[2]), &[1]),
        (list(7, 6, &[], &[]), &[1]),
    ] {
        assert_eq!(rejected(&stored(&[held.clone(), next])), expected);
    }
}

#[test]
fn any_distribution_point_can_be_outdated() {
    let current = [list(7, 1000, &[], &[])];
    let state = stored(&[list(0, 0, &[], &[]), current[0].clone()]);
    let status = |now_s| (state.is_expiring(now_s), state.is_outdated(now_s));
    assert_eq!(
        [90, 91, 100, 101].map(status),
        [(false, false), (true, false), (true, false), (true, true)]
    );

    let lifted = state.merged(&current, false, 1000);
    assert_eq!((lifted.deadline_s(), lifted.is_expiring(5000)), (None, false));
    assert_eq!(lifted.merged(&current, true, 1000).deadline_s(), Some(1100));
}
