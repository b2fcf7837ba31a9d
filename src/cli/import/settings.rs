//! Advice about the settings whose defaults suit Yandex IoT Core, but not a fleet from another broker.

use super::fleet::ImportedSpace;
use super::report::ImportReport;

/// The default of `limits.payload_bytes_max`.
pub const PAYLOAD_BYTES_DEFAULT: u64 = 256 << 10;
/// The highest value of `limits.payload_bytes_max`.
const PAYLOAD_BYTES_MAX: u64 = 4 << 20;

pub const PAYLOAD_ADVICE: &str = "By default, Rookery disconnects a client that sends more than 256 KiB in one \
    message, as Zigbee2MQTT can with about 19 devices. If your clients may, add this to the configuration of every \
    node:";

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

/// How to give one new device its topics.
pub fn own_rule_advice(registry: &ImportedSpace) -> String {
    format!(
        "to give a device its own topics, run `rookery registry rule add {} --devices id=ID --publish TOPIC \
         --subscribe TOPIC`; `rookery device rights NAME` shows those of an imported device",
        owner_flag(registry)
    )
}

/// The flag that selects the registry. Its name and ID have no characters that need quotes.
pub fn owner_flag(registry: &ImportedSpace) -> String {
    match registry.id.is_empty() {
        true => format!("--registry-name {}", registry.name),
        false => format!("--registry-id {}", registry.id),
    }
}

/// For a table, which may come from any product, so that its registry gets the defaults.
pub fn report_table_settings(registry: &ImportedSpace, report: &mut ImportReport) {
    let update = format!("rookery registry update {}", registry.reference());
    report.advice(
        "Devices from Yandex IoT Core",
        "If firmware writes built-in topics without `$`, such as `devices/ID/events`, or uses expired certificates, \
         turn off these settings:",
        Vec::new(),
        vec![format!("{update} --strict-topics=false --reject-expired-certificates=false")],
    );
    report.advice(
        "Users from EMQX or a similar broker",
        "This setting keeps a client connected after a forbidden publish.",
        vec![
            "a table has no permissions, so add topic rules for your own topics with `rookery registry rule add` \
             (docs/security/acl.md)"
                .to_owned(),
            "`is_superuser` is not imported: give each such user a rule with `--devices id=ID --publish '#' \
             --subscribe '#'`"
                .to_owned(),
        ],
        vec![format!("{update} --refused-publish drop")],
    );
    report.advice("Large messages", PAYLOAD_ADVICE, payload_line(None).into_iter().collect(), Vec::new());
    report.hint("if the devices come from another broker, see report.md for the settings that they may need");
}
