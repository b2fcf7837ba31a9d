//! Records the writer of each change. Whatever does not come with a [`FileWrite`] is an outside change, so no API
//! method can forget to say so.

use smol_str::SmolStr;

use super::file_id::FileId;
use super::file_write::FileWrite;
use super::part_values::{PartValues, WatchedParts};
use super::writer_table::{
    CLUSTER_SCOPE, DEVICE_CHANGES_MAX, FleetPart, OutsideChange, PartKind, PartWriter, SCOPE_CHANGES_MAX,
};
use crate::domain::catalog::command::{AttributedChange, Change, Command, LogPosition, UpdateDevice};
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::event::{Event, Outcome};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::RegistryId;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// Whether a command would be recorded as an outside change, but has no time of its own.
    pub fn needs_time_of_change(&self, command: &Command) -> bool {
        !matches!(command, Command::Mutate(_)) && self.watched_parts(command).is_some()
    }

    #[inline]
    pub(in crate::domain::catalog) fn dispatch_outside(
        &mut self,
        position: LogPosition,
        command: Command,
        at: Timestamp,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        match self.watched_parts(&command) {
            None => self.dispatch(position, command, events),
            Some(watched) => self.dispatch_watched(position, command, (&watched, at), events),
        }
    }

    fn watched_parts(&self, command: &Command) -> Option<WatchedParts> {
        WatchedParts::of(command, self).filter(|_| self.has(Gate::WRITERS))
    }

    fn dispatch_watched(
        &mut self,
        position: LogPosition,
        command: Command,
        (watched, mut at): (&WatchedParts, Timestamp),
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        let mut before = watched.values(self);
        if let Command::Mutate(mutation) = &command {
            at = mutation.at;
            // An operator who disables a stolen device must not depend on a file that has disabled it for a repair.
            if matches!(
                mutation.change,
                Change::DisableRegistry { .. }
                    | Change::UpdateDevice(UpdateDevice { disabled: Some(true), .. })
            ) {
                before.remove(&FleetPart::DISABLED);
            }
        }
        let outcome = self.dispatch(position, command, events)?;
        let after = watched.values(self);
        if before != after {
            self.record_outside(watched.scope(), &before, &after, at);
        }
        Ok(outcome)
    }

    fn record_outside(&mut self, scope: &str, before: &PartValues, after: &PartValues, at: Timestamp) {
        let (space, default_file, count_max) = match self.devices.get(scope) {
            Some(device) => (SmolStr::new(device.registry_id.as_str()), device.file, DEVICE_CHANGES_MAX),
            None => (SmolStr::new(scope), FileId::NONE, SCOPE_CHANGES_MAX),
        };
        let revision = self.writers.revision.saturating_add(1).max(at.nanoseconds);
        let added = after.keys().filter(|part| !before.contains_key(part));
        for part in before.keys().chain(added).filter(|part| before.get(part) != after.get(part)) {
            let (stored, is_gone) = (self.writers.get(scope, part), !after.contains_key(part));
            // Any file may disable a device again, and may take over an object that was only created.
            if part.kind == PartKind::Disabled && is_gone
                || part.kind.is_object() && stored.is_none() && !before.contains_key(part)
            {
                self.writers.set(scope, part.clone(), None);
                continue;
            }
            let outside = Some(OutsideChange { revision, at, is_deletion: is_gone && part.kind.is_item() });
            let file = stored.map_or(default_file, |it| it.file);
            self.writers.set(scope, part.clone(), Some(PartWriter { file, outside }));
            if self.writers.revision == 0 {
                self.writers.first_revision = revision;
            }
            self.writers.revision = revision;
            self.writers.files_mut(&space).revision = revision;
        }
        self.writers.limit(scope, count_max);
    }

    pub(in crate::domain::catalog) fn apply_attributed(
        &mut self,
        position: LogPosition,
        change: AttributedChange,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        let (write, command) = match change {
            AttributedChange::Outside(at, command) => {
                return self.dispatch_outside(position, command, at, events);
            }
            AttributedChange::File(write, command) => (write, command),
        };
        self.check_write(&write, command.as_ref())?;
        let pruned = self.pruned.get(&write.scope).filter(|_| write.restores).cloned();
        let outcome = match command {
            Some(command) => self.dispatch(position, command, events)?,
            None => Outcome::Done,
        };
        // A put by name has another scope if somebody has created its entity meanwhile.
        if self.has_scope(&write.scope) {
            if let Some(pruned) = pruned {
                self.restore_pruned(&pruned);
            }
            self.record_write(write);
        }
        Ok(outcome)
    }

    fn has_scope(&self, scope: &str) -> bool {
        scope == CLUSTER_SCOPE || self.principal(scope).is_some()
    }

    /// Rejects a command that would undo an outside change which the proposing node has not seen.
    fn check_write(&self, write: &FileWrite, command: Option<&Command>) -> Result<(), Rejection> {
        let is_device = self.devices.get(write.scope.as_str()).is_some();
        let is_in_the_way = |part: &FleetPart| match command {
            // A backend that keeps labelling a device must not keep a file from disabling it.
            Some(Command::Put(put)) if part.kind == PartKind::Label => {
                put.attributes.labels.is_some() && !put.attributes.kept_labels.contains(&part.name)
            }
            Some(Command::Put(_)) => !part.kind.is_object() && part.kind < PartKind::LockOut,
            _ => write.writers.iter().any(|(written, _)| written == part),
        };
        let global = if is_device || write.is_new { &[][..] } else { self.writers.parts_of(CLUSTER_SCOPE) };
        let mut parts = self.writers.parts_of(&write.scope).iter().chain(global);
        let is_outdated =
            command.is_some() && parts.any(|(part, it)| is_later(it, write) && is_in_the_way(part));
        if is_outdated
            || self.has_scope(&write.scope) == write.is_new
            || write.restores && self.pruned.get(&write.scope).is_none()
        {
            let resource = match &write.scope {
                _ if is_device => Resource::Device,
                id if self.broker(id).is_some() => Resource::Broker,
                _ => Resource::Registry,
            };
            return Err(Rejection::ChangedConcurrently { resource, name: write.scope.clone() });
        }
        Ok(())
    }

    fn record_write(&mut self, mut write: FileWrite) {
        for (part, writer) in std::mem::take(&mut write.writers) {
            if !self.writers.get(&write.scope, &part).is_some_and(|it| is_later(&it, &write)) {
                self.writers.set(&write.scope, part, writer);
            }
        }
        if let Some(file) = write.file {
            self.writers.files_mut(&write.scope).store(file);
        }
        if let Some(earlier) = write.earlier {
            self.writers.files_mut(&write.scope).earlier = *earlier;
        }
    }

    /// Forgets a registry that is being deleted, except for the CAs that were removed from it earlier.
    pub(in crate::domain::catalog) fn forget_writers_of_registry(&mut self, id: &RegistryId) {
        for part in WatchedParts::Authorities(id.clone()).values(self).into_keys() {
            self.writers.set(CLUSTER_SCOPE, part, None);
        }
        self.writers.remove(id.as_str());
        self.pruned.remove(id.as_str());
    }
}

fn is_later(writer: &PartWriter, write: &FileWrite) -> bool {
    writer.outside.is_some_and(|it| it.revision > write.revision)
}
