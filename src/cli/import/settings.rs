//! Advice about the settings whose defaults suit Yandex IoT Core, but not a fleet from another broker.

use super::report::ImportReport;

/// The default of `limits.payload_bytes_max`.
const PAYLOAD_BYTES_DEFAULT: u64 = 256 << 10;
/// The highest value of `limits.payload_bytes_max`.
const PAYLOAD_BYTES_MAX: u64 = 4 << 20;

pub const PAYLOAD_ADVICE: &str = "By default, Rookery disconnects a client that sends more than 256 KiB in one message, \
    as Zigbee2MQTT can with about 19 devices. If your clients may, add this to the configuration of every node:";

/// The setting for a source that allowed `source_bytes_max`, or any size. `None` if the default is enough.
pub fn payload_line(source_bytes_max: Option<u64>) -> Option<String> {
    let bytes = source_bytes_max.unwrap_or(u64::MAX).min(PAYLOAD_BYTES_MAX);
    (bytes > PAYLOAD_BYTES_DEFAULT)
        .then(|| format!("`payload_bytes_max = {bytes}` in the section `[limits]`"))
}

/// Tells the user to raise the payload limit.
pub fn report_payload(source_bytes_max: Option<u64>, report: &mut ImportReport) {
    if let Some(line) = payload_line(source_bytes_max) {
        report.commands("Large messages", PAYLOAD_ADVICE, vec![line], Vec::new());
    }
}
