//! `rookery rollout`, and the rollouts that `--where` starts.

use std::path::Path;

use prost_reflect::DynamicMessage;
use rookery_engine::clock;
use rookery_engine::input::document::TextEncoding;
use rookery_proto::rookery::devices::v1 as pb;
use serde_json::{Value as Json, json};

use super::CommandContext;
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
const PAGE_SIZE_MAX: u32 = 1000;
/// How often `--wait` reports progress.
const PROGRESS_S: u64 = 2;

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
];

const DEVICE_COLUMNS: &[Column] = &[
    Column::new("ID", "device_id").whole(),
    Column::new("NAME", "device_name"),
    Column::new("STATUS", "status"),
    Column::new("REASON", "reason"),
    Column::new("WAVE", "wave").place(1),
    SINCE_TIME.place(2),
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
            RolloutSubcommand::Resume { rollout, accept_failures } => {
                (rollout, "Resume", json!({ "accept_failures": accept_failures }), None)
            }
            RolloutSubcommand::Cancel(rollout) => (rollout, "Cancel", json!({}), None),
        };
        request["registry_id"] = json!(REGISTRY.id_of(&mut self.client, &named.registry.reference()).await?);
        request["name"] = json!(named.name);
        let answer = self.client.call(ROLLOUTS, method, request).await?;
        self.report_rollout(answer, wait_s).await
    }

    async fn start_rollout(
        &mut self,
        path: &Path,
        encoding: Option<TextEncoding>,
        is_dry_run: bool,
    ) -> Result<(), CliError> {
        let file = RolloutFile::read(path, encoding)?;
        let request = json!({ "name": file.name, "spec": file.spec, "dry_run": is_dry_run });
        let started = self.call_start(&Reference::Either(file.registry.clone()), request).await;
        self.print_rollout(&started.map_err(|error| file.locate(error))?)?;
        if is_dry_run && self.format == Format::Text {
            note("dry run: nothing was started");
        }
        Ok(())
    }

    /// Starts a rollout of one wave that never pauses for failures. `kind` begins its name.
    pub(super) async fn start_bulk_change(
        &mut self,
        kind: &str,
        (registry, selector): (Reference, &str),
        mut spec: Json,
        wait_s: Option<u32>,
    ) -> Result<(), CliError> {
        spec["where"] = json!(selector);
        spec["waves"] = json!(["100%"]);
        spec["watch"] = json!("0s");
        spec["failures_max"] = json!("100%");
        let name = format!("{kind}-{:012x}", rand::random::<u64>() >> 16);
        let started = self.call_start(&registry, json!({ "name": name, "spec": spec })).await?;
        self.report_rollout(started, wait_s).await
    }

    async fn call_start(
        &mut self,
        registry: &Reference,
        mut request: Json,
    ) -> Result<DynamicMessage, CliError> {
        request["registry_id"] = json!(REGISTRY.id_of(&mut self.client, registry).await?);
        self.client.call(ROLLOUTS, "Start", request).await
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
        let mut pages = Pages::of_service(ROLLOUTS, "ListDevices", "devices", request);
        let (mut rows, mut missing) = (Vec::new(), limit.unwrap_or(u32::MAX));
        while missing > 0
            && let Some(page) = pages.next(&mut self.client, missing.min(PAGE_SIZE_MAX)).await?
        {
            missing = missing.saturating_sub(page.len() as u32);
            for device in &page {
                rows.push(Value::facts(device, self.format.spelling())?);
            }
        }
        self.print_rows(DEVICE_COLUMNS, rows)
    }

    /// Prints a rollout. With `wait_s`, first waits while it runs, and fails unless it is done without failures.
    async fn report_rollout(
        &mut self,
        mut answer: DynamicMessage,
        wait_s: Option<u32>,
    ) -> Result<(), CliError> {
        let Some(wait_s) = wait_s else { return self.print_rollout(&answer) };
        let waited = self.wait_while_running(&mut answer, wait_s).await;
        // Print even if waiting failed: the rollout continues, and the user needs its name.
        self.print_rollout(&answer)?;
        waited?;
        unsuccessful_end(&typed(&answer)?).map_or(Ok(()), |text| Err(CliError::NotDone(text)))
    }

    async fn wait_while_running(&mut self, answer: &mut DynamicMessage, wait_s: u32) -> Result<(), CliError> {
        let (begun, mut shown) = (clock::monotonic(), String::new());
        // Scripts that ask for JSON may treat any output on standard error as a failure.
        let show: fn(&str) = if self.format == Format::Text { note } else { remark };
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

/// All fields, with the patch as an object instead of a string.
fn with_document(answer: &DynamicMessage, spelling: Spelling) -> Result<Value, CliError> {
    let mut rollout = Value::facts_with_nulls(answer, spelling)?;
    if let Some(mut spec) = rollout.get("spec").cloned() {
        spec.replace("config", document::parse(spec.text("config"))?);
        rollout.replace("spec", spec);
    }
    Ok(rollout)
}

/// The text output: the progress without the specification, and without empty fields.
fn summary(answer: &DynamicMessage) -> Result<Value, CliError> {
    const SHOWN: [&str; 11] = [
        "name",
        "state",
        "reason",
        "wave",
        "counts",
        "waiting_for",
        "errors",
        "error",
        "created_time",
        "expires_time",
        "finished_time",
    ];
    let (rollout, all) = (typed::<pb::Rollout>(answer)?, Value::facts(answer, Spelling::Snake)?);
    let set = Value::from_message(answer, Spelling::Snake)?;
    let fields = SHOWN.into_iter().filter(|name| set.get(name).is_some());
    let mut shown =
        Value::Object(fields.filter_map(|name| Some((name.to_owned(), all.get(name)?.clone()))).collect());
    shown.replace("wave", Value::Text(wave_text(&rollout)));
    Ok(shown)
}

fn row(answer: &DynamicMessage) -> Result<Value, CliError> {
    let mut row = summary(answer)?;
    if let Some(Value::Object(counts)) = row.get("counts").cloned() {
        counts.into_iter().for_each(|(status, count)| row.push(&status, count));
    }
    Ok(row)
}

fn wave_text(rollout: &pb::Rollout) -> String {
    format!("{} of {}", rollout.wave, rollout.waves.len())
}

fn progress(rollout: &pb::Rollout) -> String {
    let pb::RolloutCounts { pending, started, watching, succeeded, failed, skipped } =
        rollout.counts.unwrap_or_default();
    let older = match rollout.waiting_for.join(", ") {
        names if names.is_empty() => names,
        names => format!("; waiting for {names}"),
    };
    format!(
        "wave {}: {pending} pending, {started} started, {watching} watching, {succeeded} succeeded, {failed} failed, \
         {skipped} skipped{older}",
        wave_text(rollout)
    )
}

/// Why `--wait` fails, and what to do next.
fn unsuccessful_end(rollout: &pb::Rollout) -> Option<String> {
    let (name, failed) = (&rollout.name, rollout.counts.unwrap_or_default().failed);
    let command = |verb: &str| format!("rookery rollout {verb} {name} --registry-id {}", rollout.registry_id);
    let failures = format!("{} failed: {} --status failed", counted(failed, "device"), command("devices"));
    Some(match (rollout.state.as_str(), rollout.reason.as_str()) {
        ("done", _) if failed == 0 => return None,
        ("done", _) => format!("rollout {name} is done, but {failures}"),
        ("running", _) => format!("rollout {name} is still running: {}", command("get")),
        ("paused", "failures") => format!("rollout {name} is paused because {failures}"),
        ("paused", reason) => {
            format!("rollout {name} is paused ({reason}); to continue: {}", command("resume"))
        }
        (state, _) => format!("rollout {name} finished with state {state}"),
    })
}
