//! `rookery apply`.

use std::process::ExitCode;
use std::sync::Arc;

use pb::apply_response::Change;
use pb::fleet_object::Object as Message;
use rookery_engine::store::features::{FORMAT_12, Feature};
use rookery_proto::rookery::fleet::v1 as pb;

use super::read::{self, FleetFile, Object};
use super::results::{self, ApplyResults, Supplement};
use super::{imported, imported_topics, names, report, secrets};
use crate::arguments::fleet::ApplyArguments;
use crate::client::folder::DEFAULT_FOLDER;
use crate::commands::CommandContext;
use crate::error::CliError;
use crate::output::note;
use crate::output::progress::ProgressLine;

/// Exit code of a dry run that found changes.
const WOULD_CHANGE: u8 = 3;

impl CommandContext {
    /// Makes the server's fleet match a file.
    ///
    /// # Errors
    /// [`CliError`]; errors in the file have already been printed.
    pub async fn apply(&mut self, arguments: &ApplyArguments) -> Result<ExitCode, CliError> {
        let fleet = read::read(&arguments.file, arguments.text.encoding);
        let mut fleet = fleet.map_err(CliError::reading(&arguments.file))?;
        report::notes(&fleet.errors);
        // Skip the comparison with earlier imports: unreadable objects would appear to have been removed.
        if fleet.errors.count() > 0 {
            for (position, source) in std::mem::take(&mut fleet.sources) {
                if let Some(registry) = fleet.objects.get_mut(position) {
                    imported_topics::assume(registry, &source.new_registry);
                }
            }
        }
        if fleet.errors.count() == 0 {
            super::folders::check(&mut self.client, &fleet.objects).await?;
            names::mark(&mut fleet.objects, arguments)?;
            fleet.features.dedup();
            for feature in std::mem::take(&mut fleet.features) {
                Box::pin(self.client.require_feature(feature)).await?;
            }
        }
        if arguments.deleted_within.is_some() {
            // An older server would ignore the limit, and restore everything.
            Box::pin(
                self.client.require_feature(Feature::since(FORMAT_12, "limits such as --deleted-within")),
            )
            .await?;
        }
        let replaced = imported::compare(&mut self.client, &mut fleet, arguments.prune).await?;
        let objects = Arc::new(std::mem::take(&mut fleet.objects));
        let folder_id = match self.client.folder_id().await {
            // Errors in the file are reported even if the server is unreachable.
            Err(_) if fleet.errors.count() > 0 => DEFAULT_FOLDER.to_owned(),
            outcome => outcome?,
        };
        let options = dry_run_options(arguments, &fleet, folder_id);
        let (mut planned, passwords) = self.plan(&mut fleet, &objects, options.clone()).await?;
        replaced.add_to(&mut planned);
        let ended = planned.ended.take();
        // A call that fails on `--deletions-max` has already returned the whole plan.
        if arguments.dry_run && (ended.is_none() || planned.count(Change::Delete) > 0) {
            report::plan(self.format, &planned, &objects, &fleet.errors)?;
        }
        if let Some(ended) = ended {
            return Err(ended);
        }
        Box::pin(super::folders::check_identities(self, &objects, &planned.changes)).await?;
        if arguments.dry_run {
            // No failure, or a pipeline would stop before it applies the file's revocations.
            let skipped = planned.findings.skipped(&objects);
            if let Some(what) = &skipped {
                note(&format!("warning: apply will exit with 1, because it skips {what}"));
            }
            let is_current = planned.changes.is_empty() && skipped.is_none();
            return Ok(if is_current { ExitCode::SUCCESS } else { ExitCode::from(WOULD_CHANGE) });
        }
        // A dry run does not close the intake of an output that cannot be removed yet.
        if planned.changes.is_empty() && planned.recording.is_empty() && !planned.findings.skips_a_removal() {
            report::summary(self.format, &planned, planned.unchanged, &fleet.errors)?;
            return planned.findings.check(&objects).map(|()| ExitCode::SUCCESS);
        }
        let removes = arguments.prune && (!planned.changes.is_empty() || planned.findings.skips_a_removal());
        if self.needs_approval() && (removes || planned.count(Change::Create) < planned.changes.len()) {
            self.approve(&report::extent(&planned, &objects)).await?;
        }
        let supplement = prepare(arguments, &objects, &planned, &passwords)?;
        let order = changed(&objects, &planned, arguments.prune);
        let mut findings = std::mem::take(&mut planned.findings);
        drop(planned);
        let options = pb::ApplyOptions { dry_run: false, ..options };
        let made = results::call(&mut self.client, &mut fleet, &objects, order, options, supplement);
        let mut made = made.await?;
        findings.merge(std::mem::take(&mut made.findings), &objects, &fleet.errors);
        made.findings = findings;
        secrets::note_unused(&mut fleet, &objects, &passwords, &made);
        if made.ended.is_none() && fleet.errors.count() == 0 {
            replaced.remove(&mut self.client).await?;
            replaced.add_to(&mut made);
        }
        self.finish(&fleet, &mut made, &objects)
    }

    /// Performs the dry run, and returns the plan and the new passwords. Runs even if the file has errors, so that
    /// local and server-side errors are reported together.
    async fn plan(
        &mut self,
        fleet: &mut FleetFile,
        objects: &Arc<Vec<Object>>,
        mut options: pb::ApplyOptions,
    ) -> Result<(ApplyResults, Vec<secrets::MissingPassword>), CliError> {
        let has_errors = fleet.errors.count() > 0;
        if objects.is_empty() || fleet.errors.is_full() {
            self.stop_at_errors(fleet)?;
        }
        if has_errors {
            // Unreadable objects would count as deletions and could exceed the limit.
            options.deletions_max = u32::MAX;
        }
        let all = (0..objects.len()).collect();
        let planned =
            results::call(&mut self.client, fleet, objects, all, options, Supplement::default()).await;
        // Only new passwords are read, so the sources of existing ones may be missing.
        let passwords = planned.as_ref().map(|planned| secrets::obtain(fleet, objects, planned));
        let passwords = passwords.unwrap_or_default();
        let failure = planned.as_ref().map_or_else(Some, |planned| planned.ended.as_ref());
        if let Some(error) = failure.filter(|_| has_errors) {
            note(&format!("{error}; server-side checks were skipped"));
        }
        self.stop_at_errors(fleet)?;
        Ok((planned?, passwords))
    }

    fn finish(
        &self,
        fleet: &FleetFile,
        made: &mut ApplyResults,
        objects: &[Object],
    ) -> Result<ExitCode, CliError> {
        let all = objects.len();
        let changed = made.count(Change::Create) + made.count(Change::Update);
        let refused = fleet.errors.count();
        if let Some(ended) = made.ended.take() {
            note(&format!("{changed} of {all} objects were changed; apply the file again to continue"));
            return Err(ended);
        }
        if refused > 0 {
            report::errors(self.format, made, &fleet.errors)?;
            let text =
                format!("{refused} refused after passing the dry run: the fleet was changed concurrently");
            return Err(CliError::NotDone(text));
        }
        let unchanged = all.saturating_sub(changed + made.skipped_without_change());
        report::summary(self.format, made, unchanged, &fleet.errors)?;
        made.findings.check(objects)?;
        Ok(ExitCode::SUCCESS)
    }

    fn stop_at_errors(&self, fleet: &FleetFile) -> Result<(), CliError> {
        let count = fleet.errors.count();
        if count == 0 {
            return Ok(());
        }
        report::errors(self.format, &ApplyResults::default(), &fleet.errors)?;
        let noun = if count == 1 { "error" } else { "errors" };
        Err(CliError::NotDone(format!("{count} {noun}; nothing was changed")))
    }
}

fn dry_run_options(arguments: &ApplyArguments, fleet: &FleetFile, folder_id: String) -> pb::ApplyOptions {
    let is_bare = |names: &Option<Vec<String>>| names.as_ref().is_some_and(Vec::is_empty);
    // The name of `.` is that of the directory. A link keeps its own name.
    let path = &arguments.file;
    let name = path
        .file_name()
        .map(ToOwned::to_owned)
        .or_else(|| Some(path.canonicalize().ok()?.file_name()?.to_owned()));
    pb::ApplyOptions {
        dry_run: true,
        prune: arguments.prune,
        deletions_max: arguments.deletions_max,
        folder_id,
        file_name: name.map(|it| it.to_string_lossy().into_owned()).unwrap_or_default(),
        no_revive: arguments.no_revive,
        // The previous release would otherwise buffer all objects for `no_revive`.
        passed_dry_run: true,
        restore_revoked: is_bare(&arguments.restore_revoked),
        deleted_within_s: arguments.deleted_within.unwrap_or_default(),
        overwrite: is_bare(&arguments.overwrite),
        keep_labels: arguments.keep_labels.clone(),
        discard: is_bare(&arguments.discard),
        discard_names: arguments.discard.clone().unwrap_or_default(),
        lists_all_issuers: fleet.lists_issuers,
        lists_all_authenticators: fleet.lists_authenticators,
    }
}

/// Hashes new passwords and saves those that were generated here.
fn prepare(
    arguments: &ApplyArguments,
    objects: &[Object],
    planned: &ApplyResults,
    passwords: &[secrets::MissingPassword],
) -> Result<Supplement, CliError> {
    let created = planned.changes.iter().filter(|answer| answer.change == Change::Create);
    let new_ids = created.filter_map(|answer| Some((answer.object?, answer.id.clone()))).collect();
    let generated = passwords.iter().filter(|password| password.is_generated).count();
    if generated > 0 {
        let Some(path) = &arguments.secrets_out else {
            let text = format!("--secrets-out FILE is required to save generated passwords ({generated})");
            return Err(CliError::NotDone(text));
        };
        let logins = planned.changes.iter().filter_map(|answer| Some((answer.object?, answer.id.as_str())));
        secrets::write(path, passwords, objects, &logins.collect())?;
    }
    let hashes = secrets::hash(passwords, &ProgressLine::new())?;
    Ok(Supplement { hashes, new_ids })
}

/// Selects the objects for the real run: those that change or record anything, and every registry and broker, because
/// devices and outputs belong to the preceding one in the stream. Pruning needs all objects.
fn changed(objects: &[Object], planned: &ApplyResults, is_prune: bool) -> Vec<usize> {
    let differs: std::collections::HashSet<usize> = planned
        .changes
        .iter()
        .filter_map(|answer| answer.object)
        .chain(planned.recording.iter().copied())
        .collect();
    let is_sent = |index: &usize| {
        let is_owner =
            matches!(objects[*index].message.other(), Some(Message::Registry(_) | Message::Broker(_)));
        is_prune || is_owner || differs.contains(index)
    };
    (0..objects.len()).filter(is_sent).collect()
}
