//! A device's unfinished and failed rollouts, which are reported in addition to the finding.

use rookery_engine::domain::rollout::record::RolloutStatus;

use super::language::Language;
use super::words::{Words, short};

/// The most rollouts that the text describes.
const NAMED_MAX: usize = 3;

/// One rollout of a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolloutFacts {
    pub name: String,
    pub standing: RolloutStanding,
}

/// The status of a device in a rollout, or the reason why the device is still pending.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutStanding {
    Recorded(RolloutStatus),
    Paused,
    /// The device must finish this older rollout first.
    Behind(String),
    Offline,
    /// The device has not subscribed to this topic.
    Unsubscribed(String),
    /// The wave, `parallel` or a quota has no room for the device yet.
    NoRoom,
}

impl RolloutStanding {
    /// The status and the reason in the API.
    pub const fn codes(&self) -> (&'static str, &'static str) {
        match self {
            Self::Recorded(status) => (status.as_str(), status.reason()),
            Self::Paused => ("pending", "paused"),
            Self::Behind(_) => ("pending", "older_rollout"),
            Self::Offline => ("pending", "offline"),
            Self::Unsubscribed(_) => ("pending", "not_subscribed"),
            Self::NoRoom => ("pending", "no_room"),
        }
    }
}

/// Adds a sentence about each of the first rollouts.
pub fn with_rollouts(mut words: Words, rollouts: &[RolloutFacts], language: Language) -> Words {
    for facts in rollouts.iter().take(NAMED_MAX) {
        words.sentence.push(' ');
        words.sentence += &match language {
            Language::English => english(facts),
            Language::Russian => russian(facts),
        };
    }
    words
}

fn english(RolloutFacts { name, standing }: &RolloutFacts) -> String {
    match standing {
        RolloutStanding::Recorded(RolloutStatus::Started) => {
            format!("Rollout {name} is waiting for the device's result.")
        }
        RolloutStanding::Recorded(RolloutStatus::Watching) => {
            format!("Rollout {name} is watching the device.")
        }
        RolloutStanding::Recorded(status) => {
            format!("The device failed in rollout {name} ({}).", status.reason())
        }
        RolloutStanding::Paused => format!("The device is pending in rollout {name}, which is paused."),
        RolloutStanding::Behind(older) => {
            format!("Rollout {name} is waiting for the device to finish rollout {older}.")
        }
        RolloutStanding::Offline => format!("Rollout {name} is waiting for the device to connect."),
        RolloutStanding::Unsubscribed(topic) => {
            format!("Rollout {name} is waiting for the device to subscribe to {}.", short(topic))
        }
        RolloutStanding::NoRoom => format!("The device is waiting for its turn in rollout {name}."),
    }
}

fn russian(RolloutFacts { name, standing }: &RolloutFacts) -> String {
    match standing {
        RolloutStanding::Recorded(RolloutStatus::Started) => {
            format!("Развёртывание {name} ждёт результата от устройства.")
        }
        RolloutStanding::Recorded(RolloutStatus::Watching) => {
            format!("Развёртывание {name} наблюдает за устройством.")
        }
        RolloutStanding::Recorded(status) => {
            format!("В развёртывании {name} на устройстве произошёл сбой ({}).", status.reason())
        }
        RolloutStanding::Paused => {
            format!("Устройство ожидает развёртывания {name}, которое приостановлено.")
        }
        RolloutStanding::Behind(older) => {
            format!("Развёртывание {name} ждёт, пока устройство завершит {older}.")
        }
        RolloutStanding::Offline => format!("Развёртывание {name} ждёт подключения устройства."),
        RolloutStanding::Unsubscribed(topic) => {
            format!("Развёртывание {name} ждёт, пока устройство подпишется на {}.", short(topic))
        }
        RolloutStanding::NoRoom => format!("Устройство ждёт своей очереди в развёртывании {name}."),
    }
}
