//! The rule for one part: a file never undoes an outside change, and takes back only what it has written.

use std::collections::{BTreeMap, BTreeSet};

use smol_str::SmolStr;

use super::file_id::FileId;
use super::file_write::FileWrite;
use super::merge_options::{MergeOptions, OverwriteScope, SkipRemedy, UnappliedPart};
use super::writer_table::{FleetPart, OutsideChange, PartKind, PartWriter, find};
use crate::domain::catalog::state::Catalog;
use crate::domain::timestamp::Timestamp;

/// The decisions for the parts of one registry, device or broker, or of the cluster.
pub(super) struct PartMerge<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) options: &'a MergeOptions,
    pub(super) stored: &'a [(FleetPart, PartWriter)],
    /// The file that created a device; `None` for any other scope.
    pub(super) creator: Option<FileId>,
    pub(super) write: FileWrite,
    pub(super) unapplied: Vec<UnappliedPart>,
}

/// The labels or aliases of an entity.
pub(super) type PartMap = BTreeMap<SmolStr, SmolStr>;

/// A label that needs other treatment than the rule gives it.
pub(super) enum LabelGuard {
    /// The caller has said that the file does not own the label.
    Kept,
    /// The label has no known writer, and decides this about access.
    DecidesAccess(&'static str),
    /// A claim has supplied the label, so no file has written it.
    Copied,
}

impl<'a> PartMerge<'a> {
    pub(super) fn new(catalog: &'a Catalog, options: &'a MergeOptions, scope: &str, is_new: bool) -> Self {
        let write = FileWrite {
            scope: scope.into(),
            revision: catalog.writers.revision,
            is_new,
            ..Default::default()
        };
        Self {
            catalog,
            options,
            stored: catalog.writers.parts_of(scope),
            creator: None,
            write,
            unapplied: Vec::new(),
        }
    }

    pub(super) fn recorded(&self, part: &FleetPart) -> Option<PartWriter> {
        match part.kind.is_global() {
            true => self.catalog.writers.get(&self.write.scope, part),
            false => find(self.stored, part),
        }
    }

    fn default_writer(&self, part: &FleetPart) -> PartWriter {
        let of_labels = find(self.stored, &FleetPart::OTHER_LABELS).filter(|_| part.kind == PartKind::Label);
        of_labels.unwrap_or(PartWriter { file: self.creator.unwrap_or_default(), outside: None })
    }

    pub(super) fn writer(&self, part: &FleetPart) -> PartWriter {
        self.recorded(part).unwrap_or_else(|| self.default_writer(part))
    }

    pub(super) fn record(&mut self, part: FleetPart, writer: Option<PartWriter>) {
        if self.recorded(&part) != writer {
            self.write.writers.push((part, writer));
        }
    }

    /// The file writes a part.
    pub(super) fn claim(&mut self, part: FleetPart) {
        let owner = Some(self.writer(&part).file).filter(|it| part.kind.is_object() && *it != FileId::NONE);
        let writer = PartWriter { file: owner.unwrap_or(self.options.file_id()), outside: None };
        let is_default = writer == self.default_writer(&part);
        self.record(part, (!is_default).then_some(writer));
    }

    /// The file states the value that a part has. For a device, this is recorded only if it ends a conflict, so that a
    /// large fleet needs neither log entries nor memory for it.
    pub(super) fn agree(&mut self, part: FleetPart) {
        let repeats_cluster = self.options.seen.is_some() || self.options.is_import;
        let adopts = self.creator.is_none() && self.options.file.is_some();
        if !repeats_cluster && (adopts || self.writer(&part).outside.is_some()) {
            self.claim(part);
        }
    }

    /// The outside change of a value that the file must not undo.
    fn obstacle(&self, part: &FleetPart) -> Option<OutsideChange> {
        let is_seen = |it: &OutsideChange| self.options.seen >= Some(it.revision);
        self.writer(part)
            .outside
            .filter(|it| self.options.overwrite == OverwriteScope::Nothing && !is_seen(it))
    }

    /// Decides on a part that the file states and the cluster has. Returns whether the file's value is written.
    pub(super) fn admits(&mut self, part: FleetPart, title: &str, values: [Option<&str>; 2]) -> bool {
        if values[0] == values[1] {
            self.agree(part);
            return true;
        }
        self.admits_change(part, title, values)
    }

    /// As [`Self::admits`], for values that are known to differ.
    pub(super) fn admits_change(&mut self, part: FleetPart, title: &str, values: [Option<&str>; 2]) -> bool {
        let Some(change) = self.obstacle(&part) else {
            self.claim(part);
            return true;
        };
        let skipped = outside(title, "changed", change, Some(SkipRemedy::Overwrite));
        self.unapplied.push(skipped.with_values(values[0], values[1]));
        false
    }

    /// Whether the file may add an item that the cluster lacks.
    pub(super) fn allows_addition(&mut self, part: &FleetPart, title: &str) -> bool {
        let deletion =
            self.writer(part).outside.filter(|it| it.is_deletion && !self.options.restores(Some(it.at)));
        self.unapplied
            .extend(deletion.map(|it| outside(title, "deleted", it, Some(SkipRemedy::RestoreRevoked))));
        deletion.is_none()
    }

    /// Whether the file removes an item that its complete list lacks. While the list has a deleted item, one that was
    /// added outside is probably the replacement.
    pub(super) fn removes_unlisted(&mut self, part: FleetPart, title: &str, lists_deleted: bool) -> bool {
        if let Some(change) = self.obstacle(&part).filter(|_| lists_deleted) {
            let mut skipped =
                outside(&format!("the removal of {title}"), "added", change, Some(SkipRemedy::Overwrite));
            skipped.reason.push_str(", and may replace one that was deleted");
            self.unapplied.push(skipped);
            return false;
        }
        self.record(part, None);
        true
    }

    /// Whether the file takes back a part whose key it omits. Reports a part that the file may have written under
    /// another name.
    pub(super) fn takes_back(&mut self, part: &FleetPart, title: &str, value: Option<&str>) -> bool {
        let PartWriter { file, outside: None } = self.writer(part) else { return false };
        let Some(own) = self.options.file.as_ref().filter(|_| self.options.resets()) else { return false };
        if file == own.id {
            self.record(part.clone(), None);
            return true;
        }
        let other = self.catalog.writers.file(&self.write.scope, file);
        if let Some(other) = other.filter(|it| it.name == own.name || !it.keys.is_disjoint(&own.keys)) {
            self.unapplied.push(left_to(other.name.as_str(), title).with_values(value, None));
        }
        false
    }

    /// Merges a name or description. `None` leaves the value as it is.
    pub(super) fn text(&mut self, kind: PartKind, current: &str, wanted: &mut Option<SmolStr>) {
        let (part, title) =
            (FleetPart::only(kind), if kind == PartKind::Name { "name" } else { "description" });
        match wanted.as_deref() {
            Some(text) if !self.admits(part.clone(), title, [Some(current), Some(text)]) => *wanted = None,
            None if kind == PartKind::Description
                && !current.is_empty()
                && self.takes_back(&part, title, Some(current)) =>
            {
                *wanted = Some(SmolStr::default());
            }
            _ => {}
        }
    }

    /// Merges the status. Disabling never waits, and only a caller who names the object lifts what was disabled
    /// outside, even if the file has agreed since.
    pub(super) fn status(&mut self, is_disabled: bool, wanted: &mut Option<bool>) {
        let (part, options) = (FleetPart::DISABLED, self.options);
        let writer = self.writer(&part);
        let is_named = options.overwrite == OverwriteScope::ValuesAndStatus;
        let enables = *wanted == Some(false) || wanted.is_none() && options.enables;
        let skipped = match writer.outside {
            _ if *wanted == Some(true) => {
                let is_unclaimed =
                    writer == PartWriter::default() && options.seen.is_none() && !options.is_import;
                if !is_disabled || is_unclaimed {
                    self.claim(part);
                }
                return;
            }
            _ if !is_disabled => return,
            None if !enables => {
                if options.resets() && writer.file == options.file_id() {
                    let left = UnappliedPart::left("disabled", "only `disabled: false` enables it");
                    self.unapplied.push(left.with_values(Some("true"), None));
                }
                return;
            }
            Some(_) if !enables => return,
            Some(change) if !is_named => outside("disabled", "set", change, Some(SkipRemedy::Overwrite)),
            None if wanted.is_none() && writer.file == FileId::NONE && !is_named => UnappliedPart::skipped(
                "disabled",
                "no fleet file is known to have set it",
                SkipRemedy::Overwrite,
            ),
            _ => {
                *wanted = Some(false);
                return self.record(part, None);
            }
        };
        *wanted = None;
        self.unapplied.push(skipped.with_values(Some("true"), Some("false")));
    }

    /// Merges labels or aliases. Returns all entries afterwards, and the keys that the file does not write.
    pub(super) fn map(
        &mut self,
        kind: PartKind,
        current: &PartMap,
        wanted: Option<&PartMap>,
        guard: impl Fn(&str, PartWriter) -> Option<LabelGuard>,
    ) -> (PartMap, Vec<SmolStr>) {
        let keys: BTreeSet<&SmolStr> =
            current.keys().chain(wanted.into_iter().flat_map(PartMap::keys)).collect();
        let (mut merged, mut unwritten) = (PartMap::new(), Vec::new());
        for key in keys {
            let part = FleetPart::new(kind, key);
            let title = format!("{} {key}", if kind == PartKind::Label { "label" } else { "alias" });
            let values = [current.get(key), wanted.and_then(|it| it.get(key))];
            let texts = values.map(|it| it.map(SmolStr::as_str));
            let is_written = match (guard(key, self.writer(&part)), wanted) {
                (Some(_), None) => false,
                (None, None) => self.takes_back(&part, &title, texts[0]),
                (Some(LabelGuard::Copied) | None, Some(_)) => self.entry(part, &title, texts),
                (Some(guard), Some(_)) => {
                    self.report_guarded(&guard, title, texts);
                    false
                }
            };
            merged.extend(values[usize::from(is_written)].map(|value| (key.clone(), value.clone())));
            unwritten.extend((!is_written).then(|| key.clone()));
        }
        (merged, unwritten)
    }

    /// Decides on one entry of a map that the file states.
    fn entry(&mut self, part: FleetPart, title: &str, values: [Option<&str>; 2]) -> bool {
        if values[1].is_some() {
            return self.admits(part, title, values);
        }
        let Some(change) = self.obstacle(&part) else {
            self.record(part, None);
            return true;
        };
        self.unapplied.push(outside(title, "set", change, None).with_values(values[0], None));
        false
    }

    fn report_guarded(&mut self, guard: &LabelGuard, title: String, [value, file_value]: [Option<&str>; 2]) {
        let unapplied = match guard {
            _ if value == file_value => return,
            LabelGuard::Kept if file_value.is_some() => UnappliedPart::left(title, "it is a kept label"),
            LabelGuard::Kept | LabelGuard::Copied => return,
            LabelGuard::DecidesAccess(effect) => UnappliedPart {
                remedy: file_value.map(|_| SkipRemedy::Overwrite),
                ..UnappliedPart::left(
                    title,
                    format!("it decides {effect}, and no fleet file is known to have set it"),
                )
            },
        };
        self.unapplied.push(unapplied.with_values(value, file_value));
    }
}

/// The report of a part that another file has written.
pub(super) fn left_to(file_name: &str, title: &str) -> UnappliedPart {
    let reason = format!("another fleet file ({file_name}) has written it");
    UnappliedPart { writer: file_name.to_owned(), ..UnappliedPart::left(title, reason) }
}

pub(super) fn time_text(at: Timestamp) -> String {
    Timestamp::default().plus_seconds(at.seconds()).rfc3339()
}

fn outside(title: &str, verb: &str, change: OutsideChange, remedy: Option<SkipRemedy>) -> UnappliedPart {
    let changed_at = Some(change.at).filter(|at| *at != Timestamp::default());
    let time = changed_at.map(|at| format!(" at {}", time_text(at))).unwrap_or_default();
    let left = UnappliedPart::left(title, format!("it was {verb} outside a fleet file{time}"));
    UnappliedPart { changed_at, writer: "outside".to_owned(), remedy, ..left }
}
