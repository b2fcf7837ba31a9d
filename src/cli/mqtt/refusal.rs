//! Error messages for MQTT rejections, including the server's Reason String if it sent one.

use rookery_engine::domain::plain_text;
use rookery_engine::mqtt::reason::{ConnectReturnCode, Reason};
use rookery_engine::mqtt::version::Version;

/// The explanation for a connection that is closed without a reason.
pub const CLOSED: &str = "the server closed the connection: possible causes are a publish to a forbidden topic, another connection \
     with the same client ID, or a revoked credential";

/// Describes a DISCONNECT from the server.
pub fn closed(reason: Reason, reason_string: Option<&str>) -> String {
    format!("the server closed the connection: {}", said(reason, reason_string))
}

/// Describes a rejected PUBLISH.
pub fn message(reason: Reason, reason_string: Option<&str>) -> String {
    let detail = reason_string.map(|text| format!(": {}", plain_text::one_line(text)));
    format!("the server refused the message: {reason}{}", detail.unwrap_or_default())
}

/// Describes a rejected CONNECT.
pub fn session(version: Version, reason: Reason, reason_string: Option<&str>) -> String {
    let code = reason.return_code();
    let meaning = match code {
        // This MQTT 5 reason has no exact 3.1.1 return code, so the texts below would be misleading.
        _ if code.reason() != reason && reason != Reason::Banned => {
            let said = said(reason, reason_string);
            return format!("the server refused the session: {said} (reason 0x{:02x})", reason.byte());
        }
        ConnectReturnCode::BadUserNameOrPassword => {
            "wrong username or password; the username is the ID of a registry, device or broker"
        }
        ConnectReturnCode::NotAuthorized => {
            "not authorized: no registered certificate or password was presented, or the registry is disabled"
        }
        ConnectReturnCode::IdentifierRejected => "the client ID is not acceptable",
        ConnectReturnCode::ServerUnavailable => "the server is unavailable or a limit is reached",
        ConnectReturnCode::UnacceptableProtocolVersion if version == Version::V5 => {
            "the server does not support MQTT 5"
        }
        ConnectReturnCode::UnacceptableProtocolVersion => "the server does not support MQTT 3.1.1",
        ConnectReturnCode::Accepted => "accepted",
    };
    let said = reason_string.map(|text| format!(": {}", plain_text::one_line(text))).unwrap_or_default();
    format!("the server refused the session: {meaning} (code {}){said}", code as u8)
}

/// Describes rejected topic filters. `refused` must not be empty.
pub fn subscription(refused: &[(&str, Reason)]) -> String {
    let filters: Vec<_> = refused.iter().map(|(filter, _)| *filter).collect();
    let mut causes: Vec<_> = refused.iter().map(|(_, reason)| cause(*reason)).collect();
    causes.dedup();
    format!("the server refused the subscription to {}: {}", filters.join(", "), causes.join(", "))
}

/// Explains a SUBACK failure. MQTT 3.1.1 has only one failure code, which usually means "not authorized".
fn cause(reason: Reason) -> &'static str {
    match reason {
        Reason::NotAuthorized | Reason::UnspecifiedError => "this identity may not read it",
        other => other.text(),
    }
}

/// The server's Reason String, or else the standard name of the reason code.
fn said(reason: Reason, reason_string: Option<&str>) -> String {
    plain_text::one_line(reason_string.unwrap_or(reason.text())).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_strings_are_included_and_escaped() {
        let refused = |reason, said| session(Version::V5, reason, said);
        let text = refused(Reason::BadUserNameOrPassword, Some("wrong\u{1b}[2J"));
        assert!(
            text.contains("wrong username or password") && text.ends_with(" (code 4): wrong\\u{1b}[2J"),
            "{text}"
        );
        assert!(refused(Reason::Banned, None).ends_with("disabled (code 5)"));
        let text = refused(Reason::UseAnotherServer, None);
        assert_eq!(text, "the server refused the session: use another server (reason 0x9c)");
        let text = refused(Reason::QuotaExceeded, Some("too many clients"));
        assert_eq!(text, "the server refused the session: too many clients (reason 0x97)");
        assert!(closed(Reason::SessionTakenOver, None).ends_with(": session taken over"));
        assert!(closed(Reason::SessionTakenOver, Some("by\n10")).ends_with(": by\\n10"));
    }

    #[test]
    fn each_cause_of_a_refused_filter_is_named_once() {
        let refused =
            [("a", Reason::NotAuthorized), ("b", Reason::NotAuthorized), ("c", Reason::QuotaExceeded)];
        let expected =
            "the server refused the subscription to a, b, c: this identity may not read it, quota exceeded";
        assert_eq!(subscription(&refused), expected);
    }
}
