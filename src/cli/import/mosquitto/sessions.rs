//! The options of `mosquitto.conf` about persistent sessions.

use rookery_engine::domain::amount::{self, FOREVER_S, time_text};
use rookery_proto::rookery::fleet::v1 as pb;

use crate::import::report::ImportReport;
use crate::session_settings::GivenSessionSettings;

const DAY_S: u64 = 86_400;

/// `m` is a month here.
const TIME_UNITS: [(&str, u64); 6] =
    [("s", 1), ("h", 3600), ("d", DAY_S), ("w", 7 * DAY_S), ("m", 30 * DAY_S), ("y", 365 * DAY_S)];

/// The configured session limits. 0 means unlimited.
#[derive(Default)]
pub(super) struct SessionOptions {
    expiration_s: u64,
    messages: Option<u64>,
    bytes: u64,
}

impl SessionOptions {
    /// Parses an option if it concerns sessions, and returns whether it does.
    ///
    /// # Errors
    /// The requirement that the value violates.
    pub(super) fn read(&mut self, option: &str, value: &str) -> Result<bool, &'static str> {
        // Mosquitto reads only the first word, and treats negative numbers as 0.
        let value = value.split_whitespace().next().unwrap_or_default();
        let count = || match value.parse::<i64>() {
            Ok(count) => Ok(u64::try_from(count).unwrap_or(0)),
            Err(_) => Err("must be a whole number"),
        };
        match option {
            "persistent_client_expiration" => {
                let seconds = amount::parse(value, &TIME_UNITS, 1);
                self.expiration_s =
                    seconds.ok_or("must be a whole number of h, d, w, m or y, such as 14d")?;
            }
            "max_queued_messages" => self.messages = Some(count()?),
            "max_queued_bytes" => self.bytes = count()?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The registry's session settings. Mosquitto's implicit default of 1000 queued messages is not carried over.
    pub(super) fn settings(&self, report: &mut ImportReport) -> GivenSessionSettings {
        let expiry_s = u32::try_from(self.expiration_s).ok().filter(|it| *it > 0).unwrap_or(FOREVER_S);
        let bytes = (self.bytes > 0).then_some(self.bytes);
        // In Mosquitto, a message stays queued for as long as its session exists.
        let limits =
            pb::QueueLimits { messages: self.messages, bytes, age_s: Some(expiry_s), ..Default::default() };
        report.took(format!(
            "persistent sessions with `session_expiry: {}`, and the limits of their queues as `device_queue`. A full \
             queue drops its oldest message here, where Mosquitto drops the newest",
            time_text(expiry_s)
        ));
        GivenSessionSettings { device_queue: Some(limits), ..GivenSessionSettings::expiring(expiry_s) }
    }
}
