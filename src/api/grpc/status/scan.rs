//! Device search with CEL expressions: a scan of a catalog snapshot, on a dedicated thread. There is no index, so
//! publishing a device state incurs no index maintenance.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_outputs::datum::{Datum, NotWritten};
use rookery_outputs::expression::{Expression, NoValue, STACK_BYTES, Variables, Vocabulary};
use rookery_proto::rookery::fleet::v1 as pb;
use smol_str::SmolStr;
use tokio::sync::{Semaphore, oneshot};
use tonic::Status;

use crate::api::access::decision::denied;
use crate::api::call_audit::CallAudit;
use crate::api::error::ApiError;
use crate::api::validate::FieldViolation;
use crate::fleet::device_variables;

/// Maximum number of concurrent scans per node. Further scans wait.
pub const SCANS_MAX: usize = 2;
/// Maximum number of `count_by` values in a response.
pub const COUNTED_MAX: usize = 1000;
/// Values and errors are truncated to this many characters, which bounds the memory for `count_by`.
const TEXT_CHARACTERS_MAX: usize = 256;
/// The variables that expose payloads, which viewers may not read.
const TWIN_VARIABLES: [&str; 3] = ["config", "state", "in_sync"];

/// Waits for a permit, then runs the scan on a new thread.
pub async fn on_own_thread<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    scan: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let (permit, (sender, result)) = (Arc::clone(permits).acquire_owned().await, oneshot::channel());
    let thread = std::thread::Builder::new().name("search".to_owned()).stack_size(STACK_BYTES);
    let started = thread.spawn(move || {
        let _permit = permit;
        drop(sender.send(scan()));
    });
    started.map_err(|error| {
        Status::resource_exhausted(format!("cannot start a thread for the search: {error}"))
    })?;
    result.await.map_err(|_| Status::internal("the search failed"))?
}

/// The result for one device.
enum ScanVerdict {
    Skipped,
    /// `label` is the value of `count_by`.
    Matches {
        label: Option<String>,
    },
}

/// The devices for which an expression has failed.
#[derive(Clone, Default)]
pub struct ScanErrors {
    pub count: u64,
    pub first_device: SmolStr,
    pub first_message: String,
}

/// The expressions of one request, and their failures.
pub struct Scan<'a> {
    catalog: &'a Catalog,
    condition: Option<Expression>,
    counted: Option<Expression>,
    now: Timestamp,
    counts: HashMap<String, u64>,
    without_value: u64,
    pub errors: ScanErrors,
}

impl<'a> Scan<'a> {
    /// Compiles the expressions.
    pub fn new(request: &pb::ListDeviceSummariesRequest, catalog: &'a Catalog) -> Result<Self, ApiError> {
        let compile = |field: &str, source: &str| {
            let compiled = (!source.is_empty()).then(|| Expression::compile(source, Vocabulary::Device));
            compiled.transpose().map_err(|error| FieldViolation::new(field, error))
        };
        let (condition, counted) =
            (compile("where", &request.r#where)?, compile("count_by", &request.count_by)?);
        Ok(Self {
            catalog,
            condition,
            counted,
            now: clock::now(),
            counts: HashMap::new(),
            without_value: 0,
            errors: ScanErrors::default(),
        })
    }

    fn expressions(&self) -> impl Iterator<Item = &Expression> {
        self.condition.iter().chain(&self.counted)
    }

    fn reads(&self, variable: &str) -> bool {
        self.expressions().any(|expression| expression.variables.contains(variable))
    }

    /// Whether an expression reads presence or the age of a report, which only a serving node knows.
    pub fn reads_presence(&self) -> bool {
        self.reads("online") || self.reads("offline_s") || self.reads("last_report_s")
    }

    /// Reading twins or rollouts requires the reader role for every searched registry. Silently skipping the other
    /// registries would produce partial counts that look complete. Such a search is audited.
    pub fn check(&self, token: &ApiToken, registry_id: &str, audit: &CallAudit) -> Result<(), ApiError> {
        if !TWIN_VARIABLES.into_iter().any(|it| self.reads(it))
            && self.expressions().all(|it| it.parts.is_empty() && it.rollouts.is_empty())
        {
            return Ok(());
        }
        let what = if self.expressions().all(|it| it.rollouts.is_empty()) { "twins" } else { "rollouts" };
        let searched = self
            .catalog
            .all_registries()
            .filter(|it| registry_id.is_empty() || it.id.as_str() == registry_id);
        let folders = searched.map(|it| &it.attributes.folder_id);
        for folder in folders.filter(|it| token.allows_in(it, ApiAction::Read)) {
            if !token.allows_in(folder, ApiAction::ReadMessages) {
                let reason = denied(token, ApiAction::ReadMessages, Some(folder));
                return Err(ApiError::Denied(format!("searching by {what}: {reason}")));
            }
            match registry_id {
                "" => audit.read_payloads_in(folder),
                id => audit.read_payloads_of(id),
            }
        }
        Ok(())
    }

    /// Whether a device matches. Counts the device's `count_by` value or its error.
    pub fn matches(&mut self, device: &Device) -> bool {
        if self.expressions().next().is_none() {
            return true;
        }
        let is_selected = Cell::new(false);
        match device_variables::evaluate(self.catalog, device, self.now, |it| self.verdict(it, &is_selected))
        {
            Ok(ScanVerdict::Matches { label }) => {
                if let Some(label) = label {
                    *self.counts.entry(label).or_default() += 1;
                }
                return true;
            }
            Err(NoValue::MissingKey(_)) if is_selected.get() => self.without_value += 1,
            Ok(ScanVerdict::Skipped) | Err(NoValue::MissingKey(_)) => {}
            Err(why) => {
                if self.errors.first_message.is_empty() {
                    self.errors.first_device = device.id.as_str().into();
                    self.errors.first_message = shortened(&format!("device {}: {why}", device.id));
                }
                self.errors.count = self.errors.count.saturating_add(1);
            }
        }
        false
    }

    /// Takes devices until `count` of them match, and returns those.
    pub fn take<'d>(
        &mut self,
        devices: &mut impl Iterator<Item = &'d Arc<Device>>,
        count: usize,
    ) -> Vec<&'d Arc<Device>> {
        devices.filter(|device| self.matches(device)).take(count).collect()
    }

    /// The number of distinct values of `count_by` so far.
    pub fn values_counted(&self) -> usize {
        self.counts.len()
    }

    /// A response with the counts and expression errors.
    pub fn into_response(self) -> pb::ListDeviceSummariesResponse {
        let mut counts: Vec<_> =
            self.counts.into_iter().map(|(value, devices)| (Reverse(devices), value)).collect();
        counts.sort_unstable();
        let others = counts.drain(COUNTED_MAX.min(counts.len())..).map(|(devices, _)| devices.0).sum();
        let counts =
            counts.into_iter().map(|(Reverse(devices), value)| pb::DeviceCount { value, devices }).collect();
        let ScanErrors { count: errors, first_message: error, .. } = self.errors;
        let without_value = self.without_value;
        pb::ListDeviceSummariesResponse { counts, others, without_value, errors, error, ..Default::default() }
    }

    /// Sets `is_selected` if the device meets the condition, even if `count_by` then fails.
    fn verdict(
        &self,
        variables: &mut Variables<'_>,
        is_selected: &Cell<bool>,
    ) -> Result<ScanVerdict, NoValue> {
        match self.condition.as_ref().map(|condition| variables.evaluate(condition)).transpose()? {
            None | Some(Datum::Bool(true)) => {}
            Some(Datum::Bool(false)) => return Ok(ScanVerdict::Skipped),
            Some(_) => return Err(NoValue::Failed("where must be true or false".to_owned())),
        }
        is_selected.set(true);
        let label = self.counted.as_ref().map(|counted| count_label(&variables.evaluate(counted)?));
        Ok(ScanVerdict::Matches { label: label.transpose()? })
    }
}

/// The text under which `count_by` counts a value.
fn count_label(value: &Datum) -> Result<String, NoValue> {
    if let Some(text) = value.as_text() {
        return Ok(shortened(text));
    }
    let mut json = Vec::new();
    match value.write_json(&mut json, TEXT_CHARACTERS_MAX * size_of::<char>()) {
        // Bytes serialize as a Base64 string, so strip its quotes.
        Ok(()) | Err(NotWritten::TooLong) => Ok(shortened(String::from_utf8_lossy(&json).trim_matches('"'))),
        Err(error) => Err(NoValue::failed(error)),
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARACTERS_MAX).collect()
}
