//! Explains why a client was not admitted anonymously, and why a device's client was.

use rookery_engine::domain::timestamp::Timestamp;

use super::language::{Language, name_is_not_id};
use super::words::{Words, minute};
use super::{DeviceFacts, Finding, last_heard};

/// A client that sent a device's name as its username, and was admitted as an anonymous client.
pub struct LoginByName<'a> {
    pub at: Timestamp,
    pub name: &'a str,
    /// The username that the client should have sent.
    pub id: &'a str,
}

/// Adds the login, unless the device has been online since. Its advice replaces the advice to check the network.
pub fn with_login_by_name(
    words: Words,
    finding: &Finding,
    known: &DeviceFacts,
    LoginByName { at, name, id }: &LoginByName<'_>,
    language: Language,
) -> Words {
    let other_advice = match finding {
        _ if last_heard(&known.monitoring) >= Some(*at) => return words,
        Finding::Online { .. } | Finding::SubscriptionRefused { .. } | Finding::NoMajority { .. } => {
            return words;
        }
        Finding::NeverSeen { .. }
        | Finding::Ended { .. }
        | Finding::Unexplained { .. }
        | Finding::BeforeLog { .. } => "",
        _ => words.advice.as_str(),
    };
    let (date, time) = minute(*at);
    let (sentence, advice) = match language {
        Language::English => (
            format!(
                "At {date} {time} UTC, a client with the username {name} was admitted as an anonymous client."
            ),
            "Configure the ID as the username.",
        ),
        Language::Russian => (
            format!("{date} в {time} UTC клиент с логином {name} был принят как анонимный."),
            "Укажите в качестве логина идентификатор.",
        ),
    };
    let advice = format!("{} {advice} {other_advice}", name_is_not_id(name, id, language));
    Words::new(format!("{} {sentence}", words.sentence), advice.trim_end())
}

/// Names the origin of a page that was not admitted anonymously.
pub fn unlisted_origin(origin: &str, language: Language) -> String {
    match language {
        Language::English => {
            format!(
                "The page cannot be anonymous, because its origin \"{origin}\" is not in security.anonymous_origins."
            )
        }
        Language::Russian => {
            format!(
                "Страница не может войти анонимно: её источника \"{origin}\" нет в security.anonymous_origins."
            )
        }
    }
}

/// Names the addresses on which a client would have been admitted anonymously.
pub fn unlisted_address(addresses: &[String], language: Language) -> String {
    let addresses = addresses.join(", ");
    match language {
        Language::English => format!(
            "The client connected to an address that is not in security.anonymous_addresses. Anonymous clients must \
             use {addresses}."
        ),
        Language::Russian => format!(
            "Клиент подключился к адресу, которого нет в security.anonymous_addresses. Адреса для анонимных клиентов: \
             {addresses}."
        ),
    }
}
