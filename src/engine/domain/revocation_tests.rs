//! How lists combine, and when their deadlines cause a warning.

use super::*;

fn serial(number: u8) -> SerialNumber {
    SerialNumber::new(&[number])
}

fn list(point: u8, this_update_s: i64, revoked: &[u8], held: &[u8]) -> RevocationList {
    RevocationList {
        kind: CrlKind::PLAIN,
        distribution_point: [point; 16],
        this_update_s,
        next_update_s: Some(this_update_s + 100),
        revoked: revoked.iter().copied().map(serial).collect(),
        held: held.iter().copied().map(serial).collect(),
    }
}

fn delta(this_update_s: i64, revoked: &[u8], held: &[u8], released: &[u8]) -> RevocationList {
    let kind = CrlKind::Delta { released: released.iter().copied().map(serial).collect() };
    RevocationList { kind, ..list(0, this_update_s, revoked, held) }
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
fn a_delta_list_releases_only_what_it_removes_and_keeps_the_deadline() {
    let complete = list(0, 10, &[1], &[2, 3]);
    let state = stored(&[complete.clone(), delta(20, &[4], &[5], &[1, 2])]);
    assert_eq!(rejected(&state), [1, 3, 4, 5]);
    assert_eq!(state.validity(&[0; 16]), stored(&[complete]).validity(&[0; 16]));
    assert_eq!(Revocations::default().merged(&state.lists(), true, 0), state);

    let alone = stored(&[delta(20, &[4], &[5], &[])]);
    assert_eq!((rejected(&alone), alone.validity(&[0; 16])), (vec![4, 5], None));
    assert_eq!(Revocations::default().merged(&alone.lists(), true, 0), alone);
}

#[test]
fn a_repeated_or_late_list_undoes_no_later_one() {
    let (complete, releasing) = (list(0, 10, &[], &[1]), delta(20, &[], &[2], &[1]));
    for (next, expected) in [
        (vec![complete.clone()], &[2][..]),
        (vec![list(0, 15, &[], &[])], &[2]),
        (vec![list(0, 20, &[], &[])], &[2]),
        (vec![list(0, 30, &[], &[]), releasing.clone()], &[]),
        (vec![delta(30, &[], &[1], &[]), releasing.clone()], &[1, 2]),
        (vec![list(0, 30, &[], &[1]), delta(30, &[], &[], &[1])], &[1]),
        (vec![delta(5, &[7], &[8], &[2])], &[2, 7]),
    ] {
        let lists = [vec![complete.clone(), releasing.clone()], next].concat();
        assert_eq!(rejected(&stored(&lists)), expected, "{lists:?}");
    }
    let one_file = Revocations::default().merged(&[releasing.clone(), complete.clone()], true, 0);
    assert_eq!(one_file, stored(&[complete.clone(), releasing.clone()]));
    assert_eq!(one_file, stored(&[releasing.clone(), complete, releasing]));
}

/// A complete list released no hold once a delta list from the same second was stored, even if both came together.
#[test]
fn a_complete_list_releases_holds_together_with_a_delta_list_from_the_same_second() {
    let (complete, amending) = (list(0, 20, &[], &[2]), delta(20, &[], &[3], &[]));
    let before = stored(&[list(0, 10, &[], &[1, 2]), amending.clone()]);
    let both = [complete.clone(), amending.clone()];
    // The hold of the delta list may be later than the complete list, so neither list releases anything alone.
    let apart = before.merged(&[complete], true, 0).merged(&[amending], true, 0);
    assert_eq!(rejected(&apart), [1, 2, 3]);
    for state in [before, apart] {
        assert_eq!(rejected(&state.merged(&both, true, 0)), [2, 3]);
    }
}

const MINUTE: i64 = 60;
const HOUR: i64 = 3600;
const DAY: i64 = 86_400;

/// A CA that publishes every `period_s`, with the manual's job.
#[derive(Clone, Copy)]
struct Schedule {
    period_s: i64,
    overlap_s: i64,
    announces_successor: bool,
}

const AD_CS: Schedule =
    Schedule { period_s: 7 * DAY, overlap_s: 12 * HOUR + 10 * MINUTE, announces_successor: true };
const EJBCA: Schedule =
    Schedule { period_s: DAY - 10 * MINUTE, overlap_s: 10 * MINUTE, announces_successor: false };
/// With `auto_rebuild`.
const VAULT: Schedule = Schedule { period_s: 60 * HOUR, overlap_s: 12 * HOUR, announces_successor: false };
/// An operator who runs `gen-crl` in time.
const EASY_RSA: Schedule = Schedule { period_s: 160 * DAY, overlap_s: 20 * DAY, announces_successor: false };

impl Schedule {
    /// How long before the deadline the first warning comes, within three periods. The CA publishes `lists` lists, and
    /// the job runs until `job_ends_s`.
    fn notice_s(self, lists: i64, job_ends_s: i64) -> Option<i64> {
        let mut state = Revocations::default();
        (0..3 * self.period_s / MINUTE).map(|minute| minute * MINUTE).find_map(|now_s| {
            let validity = state.validity(&[0; 16]).copied().filter(|it| it.is_expiring(now_s));
            // At the worst moment: each list appears just after a run.
            if now_s % (5 * MINUTE) == 0 && now_s <= job_ends_s {
                let this_update_s = ((now_s - 1).max(0) / self.period_s).min(lists - 1) * self.period_s;
                let due_s = this_update_s + self.period_s;
                let next_publish_s = self.announces_successor.then_some(due_s);
                let newest = [RevocationList {
                    kind: CrlKind::Complete { next_publish_s, has_delta: false },
                    next_update_s: Some(due_s + self.overlap_s),
                    ..list(0, this_update_s, &[], &[])
                }];
                state = state.merged(&newest, true, now_s);
                state.postpone_warnings(&newest, now_s);
            }
            Some(validity?.deadline_s()? - now_s + MINUTE)
        })
    }
}

/// AD CS caused a warning for six hours every week, and EJBCA for two hours every day.
#[test]
fn a_punctual_ca_causes_no_warning() {
    for schedule in [AD_CS, EJBCA, VAULT, EASY_RSA] {
        assert_eq!(schedule.notice_s(3, i64::MAX), None);
    }
}

#[test]
fn a_stopped_job_or_a_late_ca_causes_a_warning() {
    let stopped_job = [AD_CS, EJBCA, VAULT, EASY_RSA].map(|it| it.notice_s(3, HOUR));
    assert_eq!(stopped_job, [610 * MINUTE, 144 * MINUTE, 432 * MINUTE, 18 * DAY].map(Some));
    let late_ca = [AD_CS, EJBCA, VAULT, EASY_RSA].map(|it| it.notice_s(1, i64::MAX));
    assert_eq!(late_ca, [610 * MINUTE, 0, 432 * MINUTE, 18 * DAY].map(Some));
    let offline_root =
        Schedule { period_s: 100 * DAY - 12 * HOUR, overlap_s: 12 * HOUR, announces_successor: true };
    assert_eq!(offline_root.notice_s(1, i64::MAX), Some(10 * DAY));
}

#[test]
fn repeating_a_daily_list_changes_nothing_before_its_last_hours() {
    let daily = [RevocationList { next_update_s: Some(DAY), ..list(0, 0, &[], &[]) }];
    let first = stored(&daily);
    let is_changed = |now_s| {
        let mut state = first.clone();
        state.postpone_warnings(&daily, now_s);
        state != first
    };
    assert_eq!([0, 21 * HOUR, 22 * HOUR].map(is_changed), [false, false, true]);
}
