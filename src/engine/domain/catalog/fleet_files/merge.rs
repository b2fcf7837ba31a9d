//! Turns an object of a fleet file into the change that the rule allows.

use super::file_id::FileId;
use super::file_write::FileWrite;
use super::merge_options::{MergeOptions, UnappliedPart};
use super::part_merge::PartMerge;
use super::writer_table::{CLUSTER_SCOPE, FleetPart, PartKind, PartWriter};
use crate::domain::catalog::command::{AttributedChange, Command};
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::resources::put_command::{Put, PutEntity};
use crate::domain::catalog::resources::revivals::Revived;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::PasswordId;
use crate::domain::timestamp::Timestamp;

/// The mark of an export that is older than every outside change.
const NOTHING_SEEN: &str = "0-0";

/// Says what a label of a device decides about access, if anything.
pub type AccessEffect<'a> = &'a dyn Fn(&Device, &str) -> Option<&'static str>;

/// A device or credential that a put lists although it was removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedRemoval {
    pub item: Revived,
    pub at: Option<Timestamp>,
    /// Whether a fleet file pruned it, or its registry or broker was deleted.
    pub is_pruned: bool,
    pub is_skipped: bool,
}

/// The decisions for one object.
#[derive(Debug, Clone, Default)]
pub struct MergeReport {
    pub write: FileWrite,
    pub unapplied: Vec<UnappliedPart>,
    pub removals: Vec<ListedRemoval>,
    /// The generated passwords that get their value from before they were pruned.
    pub reused_passwords: Vec<PasswordId>,
    /// The generated passwords that were pruned, and get another value now.
    pub replaced_passwords: Vec<PasswordId>,
    /// The file that the device, output, issuer or authenticator belongs to.
    pub owner: FileId,
    /// Whether nothing of the object is applied.
    pub is_skipped: bool,
}

/// How an output, issuer or authenticator differs from the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectState {
    Missing,
    Different,
    Equal,
}

impl PartMerge<'_> {
    pub(super) fn into_report(self, report: MergeReport) -> MergeReport {
        MergeReport { write: self.write, unapplied: self.unapplied, ..report }
    }
}

impl Catalog {
    /// Removes from a put what it must not change, and adds what it takes back. Leaves a put that the catalog will
    /// reject as it is.
    pub fn merge_put(&self, put: &mut Put, options: &MergeOptions, effect: AccessEffect<'_>) -> MergeReport {
        let Some(subject) = self.subject_of(put) else {
            return MergeReport {
                write: FileWrite { is_new: true, ..FileWrite::default() },
                ..MergeReport::default()
            };
        };
        let (owner, exists) = (subject.owner, subject.exists);
        let merge = PartMerge::new(self, options, owner.id(), !exists);
        match put.entity {
            PutEntity::Device { .. } => merge.device(put, &owner, effect),
            PutEntity::Registry { .. } | PutEntity::Broker { .. } => merge.space(put, &owner),
        }
    }

    /// The removed devices and credentials that a put lists.
    pub fn listed_removals(&self, put: &Put, options: &MergeOptions) -> Vec<ListedRemoval> {
        PartMerge::new(self, options, CLUSTER_SCOPE, false).removals(put)
    }

    /// Decides on an output, issuer or authenticator. Its whole definition is one value, which may hold secrets.
    pub fn merge_object(
        &self,
        scope: &str,
        part: FleetPart,
        state: ObjectState,
        options: &MergeOptions,
    ) -> MergeReport {
        let mut merge = PartMerge::new(self, options, scope, false);
        let owner = if state == ObjectState::Missing { options.file_id() } else { merge.writer(&part).file };
        let is_admitted = match state {
            ObjectState::Missing => merge.allows_addition(&part, ""),
            ObjectState::Different => merge.admits_change(part.clone(), "", [None, None]),
            ObjectState::Equal => merge.admits(part.clone(), "", [None, None]),
        };
        if is_admitted && state == ObjectState::Missing {
            let writer = PartWriter { file: owner, outside: None };
            merge.record(part, (owner != FileId::NONE).then_some(writer));
        }
        merge.into_report(MergeReport { owner, is_skipped: !is_admitted, ..MergeReport::default() })
    }

    /// The report for revocations or a lock-out that the file must not add, because they were removed outside.
    pub fn skipped_addition(
        &self,
        part: &FleetPart,
        title: &str,
        options: &MergeOptions,
    ) -> Option<UnappliedPart> {
        let mut merge = PartMerge::new(self, options, CLUSTER_SCOPE, false);
        merge.allows_addition(part, title);
        merge.unapplied.pop()
    }

    /// Whether a part of this kind was set or added outside a fleet file, and no file has stated it since.
    pub fn is_set_outside(&self, scope: &str, kind: PartKind) -> bool {
        let mut writers = self.writers.parts_of(scope).iter().filter(|(part, _)| part.kind == kind);
        writers.any(|(_, writer)| writer.outside.is_some_and(|it| !it.is_deletion))
    }

    /// The command with which a file closes or removes an object that it prunes.
    pub fn pruning_command(
        &self,
        scope: &str,
        part: FleetPart,
        command: Command,
        is_removed: bool,
    ) -> Command {
        if !self.has(Gate::WRITERS) {
            return command;
        }
        let writers = is_removed.then_some((part, None)).into_iter().collect();
        let write = FileWrite {
            scope: scope.into(),
            revision: self.writers.revision,
            writers,
            ..FileWrite::default()
        };
        Command::Attributed(Box::new(AttributedChange::File(write, Some(command))))
    }

    /// The command for a change by a fleet file; `None` if there is nothing to change or record.
    pub fn command_of_file(&self, write: FileWrite, command: Option<Command>) -> Option<Command> {
        // A new device needs neither a record nor a check, and there may be a million of them.
        if !self.has(Gate::WRITERS) || !write.records_anything() && (write.is_new || command.is_none()) {
            return command;
        }
        Some(Command::Attributed(Box::new(AttributedChange::File(write, command))))
    }

    /// The key `seen` for an export of a registry or broker. It is empty unless the entry could need it, so that the
    /// exports of two clusters can usually be compared.
    pub fn seen_mark(&self, space: &str, has_access_labels: bool) -> String {
        let of = |scope| self.writers.files_of(scope).map_or(0, |it| it.revision);
        match of(space).max(of(CLUSTER_SCOPE)) {
            0 if has_access_labels && self.has(Gate::WRITERS) => NOTHING_SEEN.to_owned(),
            0 => String::new(),
            revision => format!("{:x}-{revision:x}", self.writers.first_revision),
        }
    }

    /// The revision of the latest outside change that an entry with this mark contains; `None` if the mark is of
    /// another cluster.
    pub fn seen_revision(&self, mark: &str) -> Option<u64> {
        let (first, revision) = mark.split_once('-').filter(|_| self.has(Gate::WRITERS))?;
        let is_own =
            mark == NOTHING_SEEN || u64::from_str_radix(first, 16) == Ok(self.writers.first_revision);
        u64::from_str_radix(revision, 16).ok().filter(|_| is_own)
    }
}
