//! `rookery device find`, and device status lookups for other commands.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::DynamicMessage;
use rookery_engine::domain::amount::{self, TIME_UNITS};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::plain_text;
use rookery_proto::rookery::fleet::v1 as pb;
use serde_json::{Value as Json, json};

use super::CommandContext;
use super::list::{FOLDER, with_folder};
use super::listing::{Listing, note_more};
use super::presence::STATUS;
use crate::arguments::presence::FindDevices;
use crate::arguments::target::OptionalRegistry;
use crate::arguments::{FolderListArguments, Format};
use crate::error::CliError;
use crate::output::table::{Column, ID, NAME, SINCE};
use crate::output::value::{Spelling, Value};
use crate::output::{counted, note, remark};
use crate::resource::{DEVICE, Pages, REGISTRY, entries, typed};

const PAGE_MAX: u32 = 1000;
/// The most values that the server lists in a count.
const COUNTED_MAX: usize = 1000;

const DEVICE_COLUMNS: [Column; 5] = [
    ID,
    NAME.whole(),
    Column::new("ONLINE", "online"),
    SINCE.place(4),
    Column::new("REGISTRY", "registry_name").place(5),
];

const TYPE: Column = Column::new("TYPE", "type").place(2);
const DISABLED: Column = Column::new("DISABLED", "disabled").place(1);
const VIA_GATEWAY: Column = Column::new("VIA GATEWAY", "via_gateway").place(2);
const SILENT: Column = Column::new("SILENT", "silent").place(1);
const LAST_REPORT: Column = Column::new("LAST REPORT", "last_report_time").place(3);
const SILENT_AFTER: Column = Column::new("SILENT AFTER", "silent_after").place(6);

const COUNT_COLUMNS: &[Column] = &[Column::new("VALUE", "value"), Column::new("DEVICES", "devices")];

impl CommandContext {
    /// Finds or counts devices of all registries.
    pub(super) async fn find_devices(&mut self, arguments: &FindDevices) -> Result<(), CliError> {
        let presence = match (arguments.online, arguments.offline) {
            (true, _) => "ONLINE",
            (_, true) => "OFFLINE",
            _ => "PRESENCE_UNSPECIFIED",
        };
        let registry_id = match arguments.registry.reference() {
            Some(reference) => REGISTRY.id_allowing_stale(&mut self.client, &reference).await?,
            None => String::new(),
        };
        let request = json!({
            "type": arguments.device_type.map_or("", DeviceType::as_str),
            "search": arguments.text.as_deref().unwrap_or_default(),
            "presence": presence,
            "registry_id": registry_id,
            "where": arguments.condition.as_deref().unwrap_or_default(),
            "count_by": arguments.count_by.as_deref().unwrap_or_default(),
            "skip_total": true,
        });
        let limit = arguments.limit.limit;
        if arguments.count_by.is_some() {
            return self.count_devices(request, limit).await;
        }
        let pages =
            Pages::of_service(STATUS, "ListDevices", "devices", request).inspecting_last(note_left_out);
        let reads_reports = arguments.condition.as_ref().is_some_and(|it| it.contains("last_report_s"));
        let (format, columns) = (self.format, summary_columns(reads_reports));
        let listing = Listing::new(format, &columns, limit).with_folders("registry_id");
        listing.print(self, pages, |device| summary_row(device, format)).await
    }

    /// `device list --status`: the devices of one registry, of the selected folder, or of all folders.
    pub(super) async fn list_with_status(
        &mut self,
        registry: &OptionalRegistry,
        list: FolderListArguments,
    ) -> Result<(), CliError> {
        let mut registries = Vec::new();
        if let Some(reference) = registry.reference() {
            registries.push((REGISTRY.id_of(&mut self.client, &reference).await?, String::new()));
        } else {
            for folder in self.folders_to_list(&DEVICE, list).await? {
                let ids = self.ids_in_folder(&REGISTRY, &folder).await?;
                registries.extend(ids.into_iter().map(|id| (id, folder.clone())));
            }
        }
        let (format, mut columns) = (self.format, summary_columns(false));
        columns.extend(list.all_folders.then_some(FOLDER));
        let mut listing = Listing::new(format, &columns, list.limit.limit);
        for (id, folder) in registries {
            let request = json!({ "registry_id": id, "skip_total": true });
            let pages = Pages::of_service(STATUS, "ListDevices", "devices", request);
            let row = |it: &DynamicMessage| {
                summary_row(it, format).map(|it| with_folder(format, it, &folder, list))
            };
            listing.add(self, pages, row).await?;
        }
        listing.finish(self).await?;
        if registry.reference().is_none() {
            self.mention_other_folders(&DEVICE, list).await?;
        }
        Ok(())
    }

    async fn count_devices(&mut self, mut request: Json, limit: Option<u32>) -> Result<(), CliError> {
        let limit = limit.unwrap_or(u32::MAX);
        let mut answer = self.client.call(STATUS, "ListDevices", request.clone()).await?;
        let mut page: pb::ListDeviceSummariesResponse = typed(&answer)?;
        if !page.next_page_token.is_empty() {
            let mut sums = CountSums::default();
            while let Some(token) = sums.add(page) {
                request["page_token"] = json!(token);
                page = typed(&self.client.call(STATUS, "ListDevices", request.clone()).await?)?;
            }
            answer.clear();
            answer.transcode_from(&sums.finish()).map_err(|error| CliError::Answer(error.to_string()))?;
        }
        let counts = entries(&answer, "counts");
        let rows =
            counts.iter().take(limit as usize).map(|count| Value::facts(count, self.format.spelling()));
        self.print_rows(COUNT_COLUMNS, rows.collect::<Result<_, _>>()?)?;
        if counts.len() > limit as usize {
            note_more(limit);
        }
        note_left_out(&answer)
    }

    /// Fetches a device's online and disabled status. `None` if the server does not support or permit the call.
    pub(super) async fn summary_of(&mut self, device: &DynamicMessage) -> Option<pb::DeviceSummary> {
        let device = Value::from_message(device, Spelling::Snake).ok()?;
        let request = json!({ "registry_id": device.text("registry_id"), "search": device.text("id") });
        let mut pages = Pages::of_service(STATUS, "ListDevices", "devices", request);
        // The search matches substrings, so a short ID can fill several pages.
        while let Some(page) = pages.next(&mut self.client, PAGE_MAX).await.ok()? {
            let mut summaries = page.iter().filter_map(|summary| typed::<pb::DeviceSummary>(summary).ok());
            if let Some(summary) = summaries.find(|summary| summary.id == device.text("id")) {
                return Some(summary);
            }
        }
        None
    }
}

/// The pages of a count that needs several calls.
#[derive(Default)]
struct CountSums {
    devices: BTreeMap<String, u64>,
    rest: pb::ListDeviceSummariesResponse,
}

impl CountSums {
    /// Returns the token of the next page, if there is one.
    fn add(&mut self, page: pb::ListDeviceSummariesResponse) -> Option<String> {
        for count in page.counts {
            *self.devices.entry(count.value).or_default() += count.devices;
        }
        self.rest.errors += page.errors;
        self.rest.without_value += page.without_value;
        if self.rest.error.is_empty() {
            self.rest.error = page.error;
        }
        Some(page.next_page_token).filter(|token| !token.is_empty())
    }

    /// The counts and notes that a single call would have returned.
    fn finish(self) -> pb::ListDeviceSummariesResponse {
        let mut counts: Vec<_> =
            self.devices.into_iter().map(|(value, devices)| pb::DeviceCount { value, devices }).collect();
        counts.sort_by_key(|count| Reverse(count.devices));
        let others = counts.drain(COUNTED_MAX.min(counts.len())..).map(|count| count.devices).sum();
        pb::ListDeviceSummariesResponse { counts, others, ..self.rest }
    }
}

/// Optional columns appear only if a listed device uses their feature, because scripts may parse the table.
fn summary_columns(reads_reports: bool) -> Vec<Column> {
    let is_watched = |row: &Value| has_flag(row, "silent") || row.number("silent_after_s").is_some();
    let optional = [
        TYPE.only_if(|row| is_application(row.text("type"))),
        DISABLED.only_if(|row| has_flag(row, "disabled")),
        VIA_GATEWAY.only_if(|row| has_flag(row, "via_gateway")),
        SILENT.only_if(is_watched),
        if reads_reports { LAST_REPORT } else { LAST_REPORT.only_if(is_watched) },
        SILENT_AFTER.only_if(is_watched),
    ];
    DEVICE_COLUMNS.into_iter().chain(optional).collect()
}

fn has_flag(row: &Value, field: &str) -> bool {
    row.get(field) == Some(&Value::Bool(true))
}

fn summary_row(device: &DynamicMessage, format: Format) -> Result<Value, CliError> {
    let mut row = Value::facts(device, format.spelling())?;
    if let Some(seconds) = row.number("silent_after_s").filter(|_| format == Format::Text) {
        row.push_text(SILENT_AFTER.field, &amount::text(seconds, &TIME_UNITS));
    }
    Ok(row)
}

/// Whether the `type` in a response is that of a user or service.
pub(super) fn is_application(device_type: &str) -> bool {
    device_type.parse().is_ok_and(DeviceType::is_application)
}

/// Prints notes about the devices that a search skipped or omitted.
pub(super) fn note_left_out(answer: &DynamicMessage) -> Result<(), CliError> {
    let pb::ListDeviceSummariesResponse { errors, error, others, without_value, .. } = typed(answer)?;
    if errors > 0 {
        let (devices, error) = (counted(errors, "device"), plain_text::one_line(&error));
        note(&format!("note: skipped {devices} for which the expression failed; first error: {error}"));
    }
    if others > 0 {
        note(&format!("note: omitted {} with other values", counted(others, "device")));
    }
    if without_value > 0 {
        remark(&format!("note: omitted {} without a value", counted(without_value, "device")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::table::{narrow, needed};

    /// At 80 columns names were split across lines, and at 60 the table was wider than the terminal.
    #[test]
    fn a_terminal_shows_whole_names_and_drops_other_columns() {
        let row = r#"{"id":"are0a1n5hut63eq735v8","name":"riga-north-pump-000123","online":false,"type":"service",
            "disabled":true,"via_gateway":true,"silent":true,"last_report_time":"2026-12-23T08:05:01Z"}"#;
        let rows: [Value; 1] = [serde_json::from_str(row).unwrap()];
        for width in 60..140 {
            let table = narrow(&needed(&summary_columns(false), &rows), &rows, width);
            assert!(table.lines().all(|line| line.len() <= width), "{table}");
            assert!(table.contains("| are0a1n5hut63eq735v8 | riga-north-pump-000123 |"), "{table}");
            assert!(width < 80 || table.contains("| DISABLED | SILENT |"), "{table}");
        }
    }

    #[test]
    fn the_pages_of_a_count_are_added_up() {
        let page = |values: std::ops::Range<usize>, text: &str| pb::ListDeviceSummariesResponse {
            counts: values.map(|it| pb::DeviceCount { value: format!("{it:04}"), devices: 2 }).collect(),
            errors: 1,
            error: text.to_owned(),
            without_value: 3,
            next_page_token: text.to_owned(),
            ..Default::default()
        };
        let mut sums = CountSums::default();
        assert_eq!(sums.add(page(0..1000, "first")).as_deref(), Some("first"));
        assert_eq!(sums.add(page(999..1005, "")), None);
        let all = sums.finish();
        let first: Vec<_> = all.counts[..2].iter().map(|it| (it.value.as_str(), it.devices)).collect();
        assert_eq!(first, [("0999", 4), ("0000", 2)]);
        assert_eq!((all.counts.len(), all.others, all.without_value), (1000, 10, 6));
        assert_eq!((all.errors, all.error.as_str()), (2, "first"));
    }

    fn optional_headings(row: &str, reads_reports: bool) -> Vec<&'static str> {
        let row: Value = serde_json::from_str(row).unwrap();
        let columns = needed(&summary_columns(reads_reports), &[row]);
        columns[DEVICE_COLUMNS.len()..].iter().map(|column| column.heading).collect()
    }

    #[test]
    fn report_columns_need_a_threshold_or_a_search_for_reports() {
        let unwatched = r#"{"silent":false,"last_report_time":"2026-12-23T08:05:01Z"}"#;
        assert!(optional_headings(unwatched, false).is_empty());
        assert_eq!(optional_headings(unwatched, true), ["LAST REPORT"]);
        for row in [r#"{"silent":false,"silent_after_s":7200}"#, r#"{"silent":true}"#] {
            assert_eq!(optional_headings(row, true), ["SILENT", "LAST REPORT", "SILENT AFTER"]);
        }
    }
}
