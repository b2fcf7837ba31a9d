//! Compares the packed maps with `BTreeMap`.

use std::collections::BTreeMap;
use std::ops::Bound;

use proptest::collection::{btree_map, vec};
use proptest::prelude::{ProptestConfig, Strategy, any, prop_oneof, proptest};
use proptest::sample::select;
use smol_str::SmolStr;

use super::{Pack, PackedCounts, PackedMap, PageTree};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Debug, Clone)]
enum Step {
    Insert(Vec<u8>, Vec<u8>),
    Remove(Vec<u8>),
    /// Removes this many rows from a key on, which empties whole branches.
    RemoveRun(Vec<u8>, usize),
    HoldClone,
}

/// Keys that often begin with each other. A few are longer than a tiny page.
fn any_key() -> impl Strategy<Value = Vec<u8>> {
    (select(&[0, 0, 0, 0, 5, 130][..]), vec(select(&[0_u8, 1, 0x80, 0xff][..]), 0..6))
        .prop_map(|(padding, end)| [vec![1; padding], end].concat())
}

fn any_step() -> impl Strategy<Value = Step> {
    let value =
        (any::<u8>(), select(&[0, 1, 1, 9, 40, 200][..])).prop_map(|(byte, length)| vec![byte; length]);
    prop_oneof![
        150 => (any_key(), value).prop_map(|(key, value)| Step::Insert(key, value)),
        40 => any_key().prop_map(Step::Remove),
        1 => (any_key(), 0..150_usize).prop_map(|(key, count)| Step::RemoveRun(key, count)),
        2 => any::<bool>().prop_map(|_| Step::HoldClone),
    ]
}

/// Compares up to `count` rows from `start` on.
fn compare(tree: &PageTree, model: &Model, start: Bound<&[u8]>, count: usize) {
    let found: Vec<_> = tree.rows_from(start).take(count).map(|row| (row.key(), row.value)).collect();
    let expected = model.range::<[u8], _>((start, Bound::Unbounded)).take(count);
    assert_eq!(found, expected.map(|(key, value)| (key.clone(), &value[..])).collect::<Vec<_>>());
    assert_eq!(tree.len(), model.len());
}

fn run(steps: Vec<Step>) {
    let (mut tree, mut model, mut clones) = (PageTree::default(), Model::new(), Vec::new());
    for step in steps {
        let key = match step {
            Step::Insert(key, value) => {
                assert_eq!(tree.insert(&key, &value), model.insert(key.clone(), value).is_none());
                key
            }
            Step::Remove(key) => {
                assert_eq!(tree.remove(&key), model.remove(&key).is_some());
                key
            }
            Step::RemoveRun(key, count) => {
                let run: Vec<_> =
                    model.range(key.clone()..).take(count).map(|(key, _)| key.clone()).collect();
                run.iter().for_each(|key| assert!(tree.remove(key) && model.remove(key).is_some()));
                key
            }
            Step::HoldClone => {
                clones.push((tree.clone(), model.clone()));
                continue;
            }
        };
        assert_eq!(tree.get(&key), model.get(&key).map(Vec::as_slice));
        compare(&tree, &model, Bound::Included(&key), 2);
        compare(&tree, &model, Bound::Excluded(&key), 2);
    }
    clones.push((tree, model));
    for (tree, model) in &clones {
        compare(tree, model, Bound::Unbounded, usize::MAX);
    }
    let (mut tree, model) = clones.pop().unwrap();
    let mut rebuilt = PageTree::default();
    model.iter().for_each(|(key, value)| assert!(rebuilt.insert(key, value)));
    assert_eq!(rebuilt, tree, "trees compare by content");
    model.keys().rev().for_each(|key| assert!(tree.remove(key)));
    assert!(tree.leaf_bytes().is_empty() && (rebuilt == tree) == model.is_empty());
}

fn round_trip<T: Pack + PartialEq + std::fmt::Debug>(value: &T) {
    let mut bytes = Vec::new();
    value.pack(&mut bytes);
    bytes.push(0xff);
    let mut rest = &bytes[..];
    assert_eq!((&T::unpack(&mut rest), rest), (value, &[0xff][..]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_tree_and_its_clones_behave_like_ordinary_maps(steps in vec(any_step(), 0..900), is_tiny in any::<bool>()) {
        let _thresholds = rookery_thresholds::select_on_this_thread(is_tiny);
        run(steps);
    }

    #[test]
    fn typed_ranges_follow_the_order_of_the_keys(keys in vec(any::<u64>(), 2..200), shift in 0..64_u32) {
        let _tiny = rookery_thresholds::select_on_this_thread(true);
        let model: BTreeMap<u64, u64> = keys.iter().map(|key| (key >> shift, *key)).collect();
        let mut map = PackedMap::default();
        keys.iter().for_each(|key| _ = map.insert(&(key >> shift), key));
        let (low, high) = (keys[0].min(keys[1]) >> shift, keys[0].max(keys[1]) >> shift);
        assert!(map.range(low..high).eq(model.range(low..high).map(|(key, value)| (*key, *value))));
        assert!(map.range(low..=high).eq(model.range(low..=high).map(|(key, value)| (*key, *value))));
        assert!(map.range(..).eq(model));
    }

    #[test]
    fn sorted_runs_load_like_single_inserts(runs in vec(btree_map(any::<(i64, u16)>(), any::<u32>(), 0..400), 2)) {
        let _tiny = rookery_thresholds::select_on_this_thread(true);
        let (mut map, mut model) = (PackedMap::default(), BTreeMap::new());
        for run in runs {
            map.extend_sorted(run.clone());
            model.extend(run);
            assert!(map.range(..).eq(model.clone()) && map.len() == model.len());
            assert!(model.iter().all(|(key, value)| map.get(key) == Some(*value)));
        }
    }
}

#[test]
fn fields_are_unpacked_as_they_were() {
    for number in (0..64).flat_map(|bits| [(1 << bits) - 1, 1 << bits, u64::MAX >> bits]) {
        round_trip(&Stamp { term: number, index: !number, serial: number as u32 });
        round_trip(&Some(Timestamp::from_nanoseconds(number)));
    }
    round_trip(&None::<bool>);
    ["", "pump", &"ж".repeat(64)].into_iter().for_each(|text| round_trip(&SmolStr::new(text)));
}

#[test]
fn counts_are_added_to_earlier_ones_and_end_at_zero() {
    let mut counts = PackedCounts::<i64>::default();
    counts.add_all([3, -2, 3, 1].into_iter());
    counts.add_all([3, 7].into_iter());
    assert_eq!([1, 1, 3].map(|key| counts.remove(key)), [true, false, true]);
    assert_eq!(Vec::from_iter(counts.range(..)), [(-2, 1), (3, 2), (7, 1)]);
}

#[test]
fn rows_of_any_size_are_kept() {
    let key = |length: usize, last: u8| [vec![7; length], vec![last]].concat();
    let rows = [70_000, 3, 2048].into_iter().flat_map(|length| (0..3).map(move |last| (length, last)));
    run(rows.map(|(length, last)| Step::Insert(key(length, last), vec![last; length])).collect());
}

#[test]
fn ascending_keys_fill_their_pages_and_small_pages_merge() {
    let _normal = rookery_thresholds::select_on_this_thread(false);
    let (mut tree, key) = (PageTree::default(), |number: u32| format!("$devices/meter-{number:07}/state"));
    (0..10_000).for_each(|number| assert!(tree.insert(key(number).as_bytes(), &[0; 30])));
    let leaves = tree.leaf_bytes();
    assert!(leaves[1..leaves.len() - 1].iter().all(|bytes| (1850..=2048).contains(bytes)), "{leaves:?}");
    assert!(leaves.iter().sum::<usize>() < 10_000 * 46, "a page stores the common prefix once");
    (0..10_000).filter(|number| number % 50 > 0).for_each(|it| assert!(tree.remove(key(it).as_bytes())));
    assert!(tree.leaf_bytes().len() < 30, "{:?}", tree.leaf_bytes());
}
