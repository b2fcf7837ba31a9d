//! A model test of `apply`: random files, outside changes, reverts and renames, checked against a plain map.
//!
//! [`cluster`] applies a file as the API does, and makes the outside changes. `PROPTEST_CASES` sets the number of runs.

mod cluster;

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::{Just, Strategy, any, prop_oneof, proptest};
use proptest::sample::select;

use self::cluster::{ApplyFlags, ModelCluster, ModelFile, ModelKey, ModelReport, ModelValues};

const REGISTRY_PARTS: &[&str] = &[
    "description",
    "label a",
    "mailbox",
    "refused_publish",
    "rule x",
    "rule y",
    "CA",
    "password p",
    "output",
];
const DEVICE_PARTS: &[&str] = &[
    "",
    "",
    "description",
    "label a",
    "label b",
    "disabled",
    "password p",
    "password q",
    "certificate 1",
    "certificate 2",
];

/// The new value of a part. The part without a name is the device itself.
type Edit = (ModelKey, Option<&'static str>);

#[derive(Debug, Clone)]
enum Step {
    /// Edits the file that has the part.
    Edit(Edit),
    Outside(Edit),
    /// Applies a file. An outside change may overtake its commands, and it may stop after some objects.
    Apply {
        file: usize,
        prunes: bool,
        race: Option<Edit>,
        stop: Option<usize>,
    },
    /// Applies a file, an edited version, and the file again.
    Revert(usize, Vec<Edit>),
    /// Applies a file with the flags that its report recommends.
    Resolve(usize),
    Commute,
    Rename(usize),
    Export,
    Wait {
        hours: u64,
    },
    Reload,
    SwitchFormat,
}

fn edit() -> impl Strategy<Value = Edit> {
    let key = prop_oneof![2 => (Just(0), select(REGISTRY_PARTS)), 3 => (1..=4_u8, select(DEVICE_PARTS))];
    (key, option::weighted(0.6, select(&["1", "2"][..]))).prop_map(|(key, value)| {
        let has_one_value = cluster::is_item(key.1) && !["CA", "output"].contains(&key.1);
        (key, value.map(|it| if has_one_value { "1" } else { it }))
    })
}

fn step() -> impl Strategy<Value = Step> {
    let apply = (0..3_usize, any::<bool>(), option::weighted(0.2, edit()), option::weighted(0.1, 0..3_usize));
    prop_oneof![
        8 => edit().prop_map(Step::Edit),
        8 => edit().prop_map(Step::Outside),
        8 => apply.prop_map(|(file, prunes, race, stop)| Step::Apply { file, prunes, race, stop }),
        4 => (0..2_usize, vec(edit(), 1..6)).prop_map(|(file, edits)| Step::Revert(file, edits)),
        1 => (0..2_usize).prop_map(Step::Resolve),
        1 => Just(Step::Commute),
        1 => (0..2_usize).prop_map(Step::Rename),
        1 => Just(Step::Export),
        1 => select(&[25, 31 * 24][..]).prop_map(|hours| Step::Wait { hours }),
        1 => Just(Step::Reload),
        1 => Just(Step::SwitchFormat),
    ]
}

struct Model {
    cluster: ModelCluster,
    /// The main file has the registry and two devices, the second one the other devices, and the third is an export.
    files: [ModelFile; 3],
    /// The parts that were last changed outside, each with the number of its change and its value.
    outside: BTreeMap<ModelKey, (u64, Option<String>)>,
    /// The parts that were changed outside, and with which no file has certainly agreed since.
    contested: BTreeSet<ModelKey>,
    /// The values of the credentials that were deleted outside.
    deleted: BTreeSet<String>,
    /// The values of pruned passwords, each with whether a day has passed since.
    pruned: BTreeMap<String, bool>,
    /// The number of outside changes, and that number when the export was made.
    changes: (u64, u64),
    /// Whether every device was created by the file that lists it.
    has_own_devices: bool,
}

impl Model {
    fn new(starts_in_old_format: bool, edits: &[Edit]) -> Self {
        let file = |name: &str, devices: &[u8]| ModelFile {
            name: name.to_owned(),
            values: devices.iter().map(|it| ((*it, ""), "1".to_owned())).collect(),
            seen: None,
        };
        let mut model = Self {
            cluster: ModelCluster::new(starts_in_old_format),
            files: [file("main", &[1, 2]), file("team", &[3, 4]), file("export", &[])],
            outside: BTreeMap::new(),
            contested: BTreeSet::new(),
            deleted: BTreeSet::new(),
            pruned: BTreeMap::new(),
            changes: (0, 0),
            has_own_devices: !starts_in_old_format,
        };
        for edit in edits {
            model.files[usize::from(edit.0.0 > 2)].edit(*edit);
        }
        for file in model.files.clone().iter().take(2) {
            model.apply(file, &ApplyFlags::default());
        }
        model.files[2] = model.cluster.export();
        model
    }

    fn step(&mut self, step: &Step) {
        let pruning = ApplyFlags { prunes: true, ..ApplyFlags::default() };
        match *step {
            Step::Edit(edit) => self.files[usize::from(edit.0.0 > 2)].edit(edit),
            Step::Outside(edit) => {
                let before = self.cluster.values();
                self.cluster.change_outside(edit);
                self.note_outside(edit, &before, &self.cluster.values());
            }
            Step::Apply { file, prunes, race, stop } => {
                self.has_own_devices &= file < 2;
                self.apply(
                    &self.files[file].clone(),
                    &ApplyFlags { prunes, race, stop, ..ApplyFlags::default() },
                );
            }
            Step::Revert(file, ref edits) => self.revert(file, edits),
            Step::Resolve(file) => self.resolve(&self.files[file].clone()),
            // A file that has never listed a device prunes all of them.
            Step::Commute
                if self.has_own_devices
                    && self.files[..2].iter().all(|it| it.values.keys().any(|key| key.0 > 0)) =>
            {
                let [one, other] = [[0, 1], [1, 0]].map(|order| {
                    let mut copy = self.cluster.clone();
                    for file in order {
                        copy.apply(&self.files[file], &pruning);
                    }
                    copy.values()
                        .into_iter()
                        .map(|(key, value)| (key, cluster::stated_form(key, &value)))
                        .collect::<Vec<_>>()
                });
                assert_eq!(one, other, "files with different devices commute");
            }
            Step::Commute => {}
            Step::Rename(file) => self.files[file].name.push('+'),
            Step::Export => (self.files[2], self.changes.1) = (self.cluster.export(), self.changes.0),
            Step::Wait { hours } => {
                self.cluster.wait(hours);
                self.pruned.values_mut().for_each(|is_late| *is_late = true);
            }
            Step::Reload => self.cluster.reload(),
            Step::SwitchFormat => self.cluster.switch_format(),
        }
    }

    fn note_outside(&mut self, (key, value): Edit, before: &ModelValues, after: &ModelValues) {
        let gone = before.iter().filter(|(key, _)| cluster::is_credential(key.1) && !after.contains_key(key));
        let is_remembered =
            |key: &ModelKey| self.cluster.records_writers() || key.1.starts_with("certificate");
        let gone: Vec<_> = gone.filter(|(key, _)| is_remembered(key)).collect();
        self.deleted.extend(gone.into_iter().map(|(_, value)| value.clone()));
        let disables = key.1 == "disabled" && value == Some("1") && after.contains_key(&key);
        if before.get(&key) == after.get(&key) && !disables || !self.cluster.records_writers() {
            return;
        }
        if key.1.is_empty() {
            self.outside.retain(|other, _| other.0 != key.0);
        }
        let is_creation = key.1 == "output" && !before.contains_key(&key) && !self.outside.contains_key(&key);
        self.changes.0 += 1;
        self.contested.insert(key);
        match key.1 == "disabled" && !disables || is_creation {
            true => self.outside.remove(&key),
            false => self.outside.insert(key, (self.changes.0, after.get(&key).cloned())),
        };
    }

    /// Applies a file without a flag that allows anything, and checks every property of a single run.
    fn apply(&mut self, file: &ModelFile, flags: &ApplyFlags) -> ModelReport {
        let (ids, before) = (self.cluster.ids.clone(), self.cluster.values());
        let report = self.cluster.apply(file, flags);
        if let (Some(edit), Some((earlier, later))) = (flags.race, &report.race) {
            self.note_outside(edit, earlier, later);
        }
        let after = self.cluster.values();
        self.forget_replaced(file, &ids, &after);
        self.check_pruned(file, &before, &after);
        let agrees = |key: ModelKey| {
            key.1 != "disabled"
                && report.applied.contains(&key.0)
                && after
                    .get(&key)
                    .is_some_and(|it| file.values.get(&key) == Some(&cluster::stated_form(key, it)))
        };
        for (key, (number, old)) in self.outside.clone() {
            // A pruned device keeps its outside changes until it comes back.
            if key.0 != 0 && !after.contains_key(&(key.0, "")) {
                continue;
            }
            let (new, is_item) = (after.get(&key).cloned(), cluster::is_item(key.1));
            let is_deletion = is_item && old.is_none();
            let is_seen =
                file.seen.is_some() && number <= self.changes.1 && key.1 != "disabled" && !is_deletion;
            let other_rule = (0, if key.1 == "rule x" { "rule y" } else { "rule x" });
            let may_be_replacement = key.1.starts_with("rule")
                && file.values.contains_key(&other_rule)
                && report.skipped.contains(&other_rule);
            let is_unlisted = is_item && !file.values.contains_key(&key) && !may_be_replacement;
            // A generated password never has the value of a deleted one, and a restored one has that of its file.
            let is_new_value = key.1.starts_with("password") && (file.seen.is_none() || !is_deletion);
            assert!(
                old == new || is_seen || is_unlisted || is_new_value,
                "{key:?} was undone: {old:?} -> {new:?}"
            );
            if old != new || agrees(key) && file.seen.is_none() {
                self.outside.remove(&key);
            }
        }
        self.contested.retain(|key| !agrees(*key) || file.seen.is_some() || flags.race.is_some());
        let revived: Vec<_> = after.values().filter(|it| self.deleted.contains(*it)).collect();
        assert!(revived.is_empty(), "deleted credentials are back: {revived:?}");
        if flags.race.is_none() && flags.stop.is_none() {
            self.check_report(file, &report, &after);
            let again = self.cluster.apply(file, flags);
            assert_eq!(
                (again.log_entries, self.cluster.values()),
                (0, after),
                "a second run changes nothing"
            );
        }
        report
    }

    /// A day after a prune, a generated password may be that of a stolen device's replacement.
    fn check_pruned(&mut self, file: &ModelFile, before: &ModelValues, after: &ModelValues) {
        let passwords = |values: &ModelValues| -> BTreeSet<String> {
            values.iter().filter(|(key, _)| key.1.starts_with("password")).map(|it| it.1.clone()).collect()
        };
        let (before, after) = (passwords(before), passwords(after));
        for value in after.difference(&before) {
            let is_late = self.pruned.remove(value) == Some(true);
            assert!(!is_late || file.seen.is_some(), "the pruned password {value} is back");
        }
        self.pruned.extend(before.difference(&after).map(|value| (value.clone(), false)));
    }

    /// A device with a new ID has no past. Only new credentials may replace a deleted one.
    fn forget_replaced(&mut self, file: &ModelFile, ids: &BTreeMap<u8, String>, after: &ModelValues) {
        for device in (1..=4).filter(|it| after.contains_key(&(*it, ""))) {
            let was_deleted = self.outside.contains_key(&(device, ""));
            let has_credential =
                file.values.keys().any(|key| key.0 == device && cluster::is_credential(key.1));
            assert!(!was_deleted || has_credential, "device {device} is back");
            if was_deleted
                || ids.get(&device) != self.cluster.ids.get(&device)
                || self.cluster.started_empty.contains(&device)
            {
                self.outside.retain(|key, _| key.0 != device);
            }
        }
    }

    /// Exactly the stated parts that differ are skipped.
    fn check_report(&self, file: &ModelFile, report: &ModelReport, after: &ModelValues) {
        for (key, stated) in &file.values {
            let value = after.get(key).map(|it| cluster::stated_form(*key, it));
            let is_skipped =
                report.skipped.contains(key) || key.0 != 0 && report.skipped.contains(&(key.0, ""));
            assert_eq!(
                value != Some(cluster::stated_form(*key, stated)),
                is_skipped,
                "{key:?} in {report:?}"
            );
            let has_reason =
                self.contested.contains(key) || cluster::is_credential(key.1) || key.1.is_empty();
            assert!(!report.skipped.contains(key) || has_reason, "nobody has changed {key:?} outside");
        }
    }

    fn revert(&mut self, file: usize, edits: &[Edit]) {
        let pruning = ApplyFlags { prunes: true, ..ApplyFlags::default() };
        let (first, mut second) = (self.files[file].clone(), self.files[file].clone());
        edits.iter().filter(|it| usize::from(it.0.0 > 2) == file).for_each(|it| second.edit(*it));
        let mut reports = vec![self.apply(&first, &pruning)];
        self.cluster.store_twins();
        let (before, outside) = (self.cluster.values(), self.contested.clone());
        reports.extend([&second, &first].map(|it| self.apply(it, &pruning)));
        let after = self.cluster.values();
        let is_reported = |key: ModelKey| {
            outside.contains(&key)
                || reports.iter().any(|it| it.skipped.contains(&key) || it.left.contains(&key))
        };
        for key in before.keys().chain(after.keys()).filter(|_| self.cluster.records_writers()) {
            // A value that another writer gave, and that the edit has replaced, is known only for a setting.
            let is_foreign = before.contains_key(key)
                && !first.values.contains_key(key)
                && !["mailbox", "refused_publish", "twin"].contains(&key.1)
                && (key.1 != "disabled" || before[key] == "1");
            let is_excused = is_foreign
                || is_reported(*key)
                || key.0 != 0
                    && (is_reported((key.0, ""))
                        || !first.values.contains_key(&(key.0, "")) && before.contains_key(&(key.0, "")));
            assert!(
                is_excused || before.get(key) == after.get(key),
                "{key:?} is not reverted: {before:?} -> {after:?}"
            );
        }
    }

    fn resolve(&mut self, file: &ModelFile) {
        let first = self.apply(file, &ApplyFlags::default());
        let resolves: BTreeSet<u8> = first.skipped.iter().map(|key| key.0).collect();
        let before = self.cluster.values();
        let report = self.cluster.apply(
            file,
            &ApplyFlags {
                resolves: resolves.clone(),
                new_passwords: first.need_passwords,
                ..ApplyFlags::default()
            },
        );
        let after = self.cluster.values();
        assert!(report.skipped.is_empty(), "the recommended flags leave {report:?}");
        let others = |values: &ModelValues| {
            values.clone().into_iter().filter(|it| !resolves.contains(&it.0.0)).collect::<Vec<_>>()
        };
        assert_eq!(others(&before), others(&after), "the flags cover no other object");
        self.deleted.retain(|value| after.values().all(|it| it != value));
        self.outside.retain(|key, _| !resolves.contains(&key.0));
    }
}

/// The deletion displaced the earlier prune from the history, which made the certificate look as if it was only pruned.
#[test]
fn a_deletion_holds_a_month_after_a_reverted_prune() {
    let mut model = Model::new(false, &[((0, "CA"), Some("1")), ((4, "certificate 1"), Some("1"))]);
    for step in [
        Step::Revert(1, vec![((4, ""), None)]),
        Step::Wait { hours: 31 * 24 },
        Step::Outside(((4, ""), None)),
        Step::Apply { file: 1, prunes: false, race: None, stop: None },
    ] {
        model.step(&step);
    }
    assert!(!model.cluster.values().contains_key(&(4, "")));
}

#[test]
fn an_old_export_does_not_restore_a_deleted_password_whose_name_was_pruned_since() {
    let password = (4, "password p");
    let mut model = Model::new(false, &[(password, Some("1"))]);
    for step in [
        Step::Outside((password, None)),
        Step::Outside((password, Some("1"))),
        Step::Edit((password, None)),
        Step::Apply { file: 1, prunes: true, race: None, stop: None },
        Step::Apply { file: 2, prunes: false, race: None, stop: None },
    ] {
        model.step(&step);
    }
    assert!(!model.cluster.values().contains_key(&password));
}

proptest! {
    /// `apply` could not tell a change of the file from a change of the cluster. It undid revocations, and a revert
    /// left rules and passwords in force.
    #[test]
    fn apply_undoes_no_outside_change_and_a_revert_reverts(
        starts_in_old_format in proptest::bool::weighted(0.2),
        edits in vec(edit(), 0..24),
        steps in vec(step(), 1..80),
    ) {
        let mut model = Model::new(starts_in_old_format, &edits);
        for step in &steps {
            model.step(step);
        }
    }
}
