//! `rookery rollout`, and the rollouts that `--where` starts.

use std::path::Path;
use std::time::Duration;

use prost_reflect::DynamicMessage;
use rookery_engine::clock;
use rookery_engine::domain::plain_text::abridged;
use rookery_engine::input::document::TextEncoding;
use rookery_engine::store::Feature;
use rookery_proto::rookery::devices::v1 as pb;
use serde_json::{Value as Json, json};

use super::CommandContext;
use super::listing::Listing;
use super::rollout_texts::{
    change_text, check_bulk_change, missing_approval, progress, unsuccessful_end, warn_about_rollback,
    warn_about_start, wave_text,
};
use crate::arguments::Format;
use crate::arguments::rollout::{NamedRollout, RolloutSubcommand};
use crate::arguments::target::{OwnerArguments as _, Reference};
use crate::error::CliError;
use crate::output::table::{Column, SINCE_TIME};
use crate::output::value::{Spelling, Value};
use crate::output::{counted, document, note, print_object, remark};
use crate::resource::{Pages, REGISTRY, entries, typed};
use crate::rollout_file::RolloutFile;

const ROLLOUTS: &str = "rookery.devices.v1.RolloutService";
/// How often `--wait` reports progress.
const PROGRESS_S: u64 = 2;
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait for a bulk change that reaches no further device.
const STALL_MAX: Duration = Duration::from_secs(60);
/// How long to wait for a rollback to finish, once it has reached its devices.
const ROLLBACK_FINISH_S: u32 = 30;
/// The characters of a patch or command that the list shows.
const CHANGE_CHARACTERS_MAX: usize = 60;

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name").whole(),
    Column::new("STATE", "state"),
    Column::new("REASON", "reason"),
    Column::new("WAVE", "wave").place(1),
    Column::new("PENDING", "pending").place(1),
    Column::new("STARTED", "started").place(2),
    Column::new("WATCHING", "watching").place(2),
    Column::new("SUCCEEDED", "succeeded").place(1),
    Column::new("FAILED", "failed").place(1),
    Column::new("SKIPPED", "skipped").place(3),
    Column::new("CREATED AT", "created_time").place(4),
    Column::new("CHANGE", "change").place(1),
];

const DEVICE_COLUMNS: &[Column] = &[
    Column::new("ID", "device_id").whole(),
    Column::new("NAME", "device_name"),
    Column::new("STATUS", "status"),
    Column::new("REASON", "reason"),
    Column::new("WAVE", "wave").place(1),
    SINCE_TIME.place(2),
    Column::new("OVERRIDDEN BY", "overridden_by").place(1),
];

impl CommandContext {
    pub async fn rollout(&mut self, command: &RolloutSubcommand) -> Result<(), CliError> {
        let (named, method, mut request, wait_s) = match command {
            RolloutSubcommand::Start { file, text, dry_run } => {
                return self.start_rollout(file, text.encoding, *dry_run).await;
            }
            RolloutSubcommand::List(registry) => return self.list_rollouts(&registry.reference()).await,
            RolloutSubcommand::Devices { rollout, status, limit } => {
                return self.list_rollout_devices(rollout, status.as_deref(), *limit).await;
            }
            RolloutSubcommand::Get { rollout, wait_s } => (rollout, "Get", json!({}), *wait_s),
            RolloutSubcommand::Pause(rollout) => (rollout, "Pause", json!({}), None),
            RolloutSubcommand::Resume { rollout, accept_failures, restored, wave } => {
                return self.resume_rollout(rollout, *accept_failures, *restored, *wave).await;
            }
            RolloutSubcommand::Rollback { rollout, config, dry_run } => {
                return self.roll_back(rollout, config.as_deref(), *dry_run).await;
            }
            RolloutSubcommand::Cancel(rollout) => (rollout, "Cancel", json!({}), None),
        };
        request["registry_id"] = json!(REGISTRY.id_of(&mut self.client, &named.registry.reference()).await?);
        request["name"] = json!(named.name);
        if method == "Cancel" && self.needs_approval() {
            let named = json!({ "registry_id": request["registry_id"], "name": named.name });
            let rollout: pb::Rollout = typed(&self.client.call(ROLLOUTS, "Get", named).await?)?;
            self.approve_rollout(&format!("cancel rollout {:?}", rollout.name), &rollout).await?;
        }
        let mut answer = self.client.call(ROLLOUTS, method, request).await?;
        if matches!(command, RolloutSubcommand::Cancel(_)) {
            self.wait_while_applying(&mut answer).await?;
        }
        self.report_rollout(answer, wait_s).await
    }

    async fn resume_rollout(
        &mut self,
        named: &NamedRollout,
        accept_failures: bool,
        restored: bool,
        wave: Option<u32>,
    ) -> Result<(), CliError> {
        let registry_id = REGISTRY.id_of(&mut self.client, &named.registry.reference()).await?;
        let mut request = json!({ "registry_id": registry_id, "name": named.name });
        let rollout: pb::Rollout = typed(&self.client.call(ROLLOUTS, "Get", request.clone()).await?)?;
        // A node of the previous release would approve the wave.
        if let Some(text) = missing_approval(&rollout).filter(|_| wave.is_none()) {
            return Err(CliError::NotDone(text));
        }
        if self.needs_approval() {
            let action = wave.map_or("resume".to_owned(), |wave| format!("approve wave {wave} of"));
            self.approve_rollout(&format!("{action} rollout {:?}", rollout.name), &rollout).await?;
        }
        request["accept_failures"] = json!(accept_failures);
        request["restored"] = json!(restored);
        request["wave"] = json!(wave.unwrap_or(0));
        let answer = self.client.call(ROLLOUTS, "Resume", request).await?;
        self.report_rollout(answer, None).await
    }

    /// Returns when the configs are stored, and fails if a device keeps any of the rollout's values.
    async fn roll_back(
        &mut self,
        named: &NamedRollout,
        config: Option<&str>,
        is_dry_run: bool,
    ) -> Result<(), CliError> {
        self.client.require_feature(Feature::ROLLBACKS).await?;
        let registry_id = REGISTRY.id_of(&mut self.client, &named.registry.reference()).await?;
        let request = |is_dry_run: bool| json!({ "registry_id": registry_id, "name": named.name, "config": config, "dry_run": is_dry_run });
        if !is_dry_run && self.needs_approval() {
            let plan: pb::Rollout = typed(&self.client.call(ROLLOUTS, "Rollback", request(true)).await?)?;
            self.approve_rollout(&format!("roll back {}", plan.family.join(", ")), &plan).await?;
        }
        let first = self.client.call(ROLLOUTS, "Rollback", request(is_dry_run)).await?;
        warn_about_rollback(&typed(&first)?);
        if is_dry_run {
            self.print_rollout(&first)?;
            remark("dry run: nothing was changed");
            return Ok(());
        }
        let mut answer = first.clone();
        let mut waited = self.wait_while_applying(&mut answer).await;
        if waited.is_ok() {
            waited = self.wait_while_running(&mut answer, ROLLBACK_FINISH_S, |_| ()).await;
        }
        // Only the response to `Rollback` has these fields.
        for name in ["restores", "uncovered"] {
            if let Some(value) = first.get_field_by_name(name) {
                answer.set_field_by_name(name, value.into_owned());
            }
        }
        self.print_rollout(&answer)?;
        waited?;
        unsuccessful_end(&typed(&answer)?).map_or(Ok(()), |text| Err(CliError::NotDone(text)))
    }

    async fn start_rollout(
        &mut self,
        path: &Path,
        encoding: Option<TextEncoding>,
        is_dry_run: bool,
    ) -> Result<(), CliError> {
        let file = RolloutFile::read(path, encoding)?;
        file.warnings().for_each(|warning| note(&warning));
        let request = json!({ "name": file.name, "spec": file.spec, "dry_run": is_dry_run });
        let started = self.call_start(&Reference::Either(file.registry.clone()), request).await;
        let started = started.map_err(|error| file.locate(error))?;
        warn_about_start(&typed(&started)?);
        if is_dry_run { self.print_dry_run(&started) } else { self.print_rollout(&started) }
    }

    /// Makes a bulk change, and returns when it has reached its devices. `kind` begins its name.
    pub(super) async fn start_bulk_change(
        &mut self,
        kind: &str,
        (registry, selector): (Reference, &str),
        mut spec: Json,
        is_dry_run: bool,
        wait_s: Option<u32>,
    ) -> Result<(), CliError> {
        spec["where"] = json!(selector);
        spec["bulk"] = json!(true);
        let name = format!("{kind}-{:012x}", rand::random::<u64>() >> 16);
        let request = json!({ "name": name, "spec": spec, "dry_run": is_dry_run });
        let mut answer = self.call_start(&registry, request).await?;
        warn_about_start(&typed(&answer)?);
        if is_dry_run {
            return self.print_dry_run(&answer);
        }
        let waited = self.wait_while_applying(&mut answer).await;
        let rollout: pb::Rollout = typed(&answer)?;
        if let Err(error) = waited.and_then(|()| check_bulk_change(&rollout)) {
            self.print_rollout(&answer)?;
            return Err(error);
        }
        self.report_rollout(answer, wait_s).await
    }

    /// Waits until a bulk change has stored or canceled all its commands or configs, or stops making progress.
    async fn wait_while_applying(&mut self, answer: &mut DynamicMessage) -> Result<(), CliError> {
        let (mut counts, mut changed_at) = (None, clock::monotonic());
        loop {
            let rollout: pb::Rollout = typed(answer)?;
            if rollout.counts != counts {
                (counts, changed_at) = (rollout.counts, clock::monotonic());
            }
            if !rollout.applying || changed_at.elapsed() >= STALL_MAX {
                return Ok(());
            }
            tokio::time::sleep(APPLY_POLL_INTERVAL).await;
            let request = json!({ "registry_id": rollout.registry_id, "name": rollout.name });
            *answer = self.client.call(ROLLOUTS, "Get", request).await?;
        }
    }

    fn print_dry_run(&self, answer: &DynamicMessage) -> Result<(), CliError> {
        if self.format != Format::Text {
            return self.print_rollout(answer);
        }
        let mut shown = summary(answer)?;
        shown.push_text("change", &change_text(&typed(answer)?));
        print_object(self.format, &shown)?;
        note("dry run: nothing was started");
        Ok(())
    }

    async fn call_start(
        &mut self,
        registry: &Reference,
        mut request: Json,
    ) -> Result<DynamicMessage, CliError> {
        request["registry_id"] = json!(REGISTRY.id_of(&mut self.client, registry).await?);
        if request["dry_run"] == false && self.needs_approval() {
            let mut dry_run = request.clone();
            dry_run["dry_run"] = json!(true);
            let plan = typed(&self.client.call(ROLLOUTS, "Start", dry_run).await?)?;
            self.approve_rollout("start a change", &plan).await?;
        }
        self.client.call(ROLLOUTS, "Start", request).await
    }

    async fn approve_rollout(&mut self, action: &str, rollout: &pb::Rollout) -> Result<(), CliError> {
        let counts = rollout.counts.unwrap_or_default();
        let devices = counted(counts.pending + counts.started + counts.watching, "device");
        let registry = self.client.describe(&[&REGISTRY], &rollout.registry_id).await?;
        self.approve(&format!("{action} for {devices} of {registry}: {}", change_text(rollout))).await
    }

    async fn list_rollouts(&mut self, registry: &Reference) -> Result<(), CliError> {
        let id = REGISTRY.id_of(&mut self.client, registry).await?;
        let answer = self.client.call(ROLLOUTS, "List", json!({ "registry_id": id })).await?;
        let rows = entries(&answer, "rollouts").into_iter().map(|rollout| match self.format {
            Format::Text => row(&rollout),
            _ => with_document(&rollout, self.format.spelling()),
        });
        self.print_rows(COLUMNS, rows.collect::<Result<_, _>>()?)
    }

    async fn list_rollout_devices(
        &mut self,
        named: &NamedRollout,
        status: Option<&str>,
        limit: Option<u32>,
    ) -> Result<(), CliError> {
        let id = REGISTRY.id_of(&mut self.client, &named.registry.reference()).await?;
        let request = json!({ "registry_id": id, "name": named.name, "status": status.unwrap_or_default() });
        let (pages, spelling) =
            (Pages::of_service(ROLLOUTS, "ListDevices", "devices", request), self.format.spelling());
        Listing::new(self.format, DEVICE_COLUMNS, limit)
            .print(self, pages, |it| Value::facts(it, spelling))
            .await
    }

    /// Prints a rollout. With `wait_s`, first waits while it runs, and fails unless it is done without failures.
    async fn report_rollout(
        &mut self,
        mut answer: DynamicMessage,
        wait_s: Option<u32>,
    ) -> Result<(), CliError> {
        let Some(wait_s) = wait_s else { return self.print_rollout(&answer) };
        // Scripts that ask for JSON may treat any output on standard error as a failure.
        let show: fn(&str) = if self.format == Format::Text { note } else { remark };
        let waited = self.wait_while_running(&mut answer, wait_s, show).await;
        // Print even if waiting failed: the rollout continues, and the user needs its name.
        self.print_rollout(&answer)?;
        waited?;
        unsuccessful_end(&typed(&answer)?).map_or(Ok(()), |text| Err(CliError::NotDone(text)))
    }

    async fn wait_while_running(
        &mut self,
        answer: &mut DynamicMessage,
        wait_s: u32,
        show: fn(&str),
    ) -> Result<(), CliError> {
        let (begun, mut shown) = (clock::monotonic(), String::new());
        loop {
            let rollout: pb::Rollout = typed(answer)?;
            let left_s = u64::from(wait_s).saturating_sub(begun.elapsed().as_secs());
            if rollout.state != "running" || left_s == 0 {
                return Ok(());
            }
            let line = progress(&rollout);
            if line != shown {
                show(&line);
                shown = line;
            }
            let request = json!({
                "registry_id": rollout.registry_id, "name": rollout.name, "wait_s": left_s.min(PROGRESS_S),
            });
            *answer = self.client.call(ROLLOUTS, "Get", request).await?;
        }
    }

    fn print_rollout(&self, answer: &DynamicMessage) -> Result<(), CliError> {
        let shown = match self.format {
            Format::Text => summary(answer)?,
            _ => with_document(answer, self.format.spelling())?,
        };
        print_object(self.format, &shown)
    }
}

/// All fields, with patches as objects instead of strings.
fn with_document(answer: &DynamicMessage, spelling: Spelling) -> Result<Value, CliError> {
    let mut rollout = Value::facts_with_nulls(answer, spelling)?;
    if let Some(mut spec) = rollout.get("spec").cloned() {
        spec.replace("config", document::parse(spec.text("config"))?);
        rollout.replace("spec", spec);
    }
    with_restored_documents(rollout)
}

fn with_restored_documents(mut rollout: Value) -> Result<Value, CliError> {
    if let Some(Value::List(mut restores)) = rollout.get("restores").cloned() {
        for restore in &mut restores {
            restore.replace("config", document::parse(restore.text("config"))?);
        }
        rollout.replace("restores", Value::List(restores));
    }
    Ok(rollout)
}

/// The text output: the progress without the specification, and without empty fields.
fn summary(answer: &DynamicMessage) -> Result<Value, CliError> {
    const SHOWN: [&str; 17] = [
        "name",
        "state",
        "reason",
        "wave",
        "counts",
        "rolled_back_by",
        "family",
        "restores",
        "uncovered",
        "overridden_by",
        "waiting_for",
        "errors",
        "error",
        "created_time",
        "expires_time",
        "finished_time",
        "archived",
    ];
    let (rollout, all) = (typed::<pb::Rollout>(answer)?, Value::facts(answer, Spelling::Snake)?);
    let set = Value::from_message(answer, Spelling::Snake)?;
    let fields = SHOWN.into_iter().filter(|name| set.get(name).is_some());
    let mut shown =
        Value::Object(fields.filter_map(|name| Some((name.to_owned(), all.get(name)?.clone()))).collect());
    shown.replace("wave", Value::Text(wave_text(&rollout)));
    with_restored_documents(shown)
}

fn row(answer: &DynamicMessage) -> Result<Value, CliError> {
    let mut row = summary(answer)?;
    if let Some(Value::Object(counts)) = row.get("counts").cloned() {
        counts.into_iter().for_each(|(status, count)| row.push(&status, count));
    }
    row.push_text("change", &abridged(&change_text(&typed(answer)?), CHANGE_CHARACTERS_MAX, "…"));
    Ok(row)
}
