//! Says when a device last published, whether it is silent, and which rejected publish may explain its silence.

use rookery_engine::domain::amount;
use rookery_engine::domain::connection_event::{ConnectionEvent, End, MessageFault};

use super::language::{Language, followed_by};
use super::message::RefusedMessage;
use super::words::{Words, minute};
use super::{DeviceFacts, Finding, Permission, gateways};

const ENGLISH_ADVICE: &str = "Check the device's firmware and sensors. If it normally reports less often, \
                              raise the registry's silent_after.";
const RUSSIAN_ADVICE: &str = "Проверьте прошивку и датчики. Если устройство обычно передаёт данные реже, \
                              увеличьте silent_after реестра.";

/// Appends the time of the device's last report. `exceeded_s` is the device's threshold, if it is marked as silent.
pub fn with_last_report(
    words: Words,
    known: &DeviceFacts,
    exceeded_s: Option<u32>,
    language: Language,
) -> Words {
    if known.stale_since.is_some() {
        return words;
    }
    let last = known.monitoring.last_pub_activity_time.map(minute);
    let threshold = exceeded_s.map(amount::time_text);
    let (sentence, advice) = match language {
        Language::English => (in_english(last, threshold), ENGLISH_ADVICE),
        Language::Russian => (in_russian(last, threshold), RUSSIAN_ADVICE),
    };
    let advice = if known.is_via_gateway { gateways::advice_on_silence(language) } else { advice };
    let Some(sentence) = sentence else { return words };
    followed_by(&words, &Words::new(sentence, if exceeded_s.is_some() { advice } else { "" }))
}

fn in_english(last: Option<(String, String)>, threshold: Option<String>) -> Option<String> {
    Some(match (last.map(|(date, time)| format!("{date} {time} UTC")), threshold) {
        (None, None) => return None,
        (Some(at), None) => format!("The device last published at {at}."),
        (Some(at), Some(after)) => {
            format!("It has published nothing since {at}, and is silent after {after}.")
        }
        (None, Some(after)) => format!("It has never published, and is silent after {after}."),
    })
}

fn in_russian(last: Option<(String, String)>, threshold: Option<String>) -> Option<String> {
    let last = last.map(|(date, time)| (date.split('-').rev().collect::<Vec<_>>().join("."), time));
    Some(match (last, threshold) {
        (None, None) => return None,
        (Some((date, time)), None) => {
            format!("Последнее сообщение устройство опубликовало {date} в {time} UTC.")
        }
        (Some((date, time)), Some(after)) => {
            format!(
                "Устройство ничего не публиковало с {date} {time} UTC и считается молчащим (порог: {after})."
            )
        }
        (None, Some(after)) => {
            format!("Устройство ещё ничего не публиковало и считается молчащим (порог: {after}).")
        }
    })
}

/// The latest publish that was rejected after the last report, on any connection. An MQTT 3.1.1 device that is
/// disconnected for each publish reconnects, so its current session shows no rejection.
pub fn rejected_since_last_report(known: &DeviceFacts, finding: &Finding) -> Option<RefusedMessage> {
    if matches!(finding, Finding::NoMajority { .. } | Finding::Ended { end: End::PublishNotAllowed, .. }) {
        return None;
    }
    let last_report = known.monitoring.last_pub_activity_time;
    known.happenings.iter().take_while(|it| Some(it.at) > last_report).find_map(|it| {
        let fault = match it.event? {
            ConnectionEvent::MessageRefused(fault) => fault,
            ConnectionEvent::Ended(End::PublishNotAllowed) => MessageFault::NotAllowed,
            _ => return None,
        };
        Some(RefusedMessage {
            at: it.at,
            fault,
            topic: it.subject.clone(),
            permission: Permission::default(),
        })
    })
}
