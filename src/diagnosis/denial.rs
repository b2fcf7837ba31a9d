//! Explains a denied topic when the usual advice, to add a rule or use a `$me` topic, would be wrong.

use rookery_engine::domain::obstacle::{Obstacle, ObstacleCause};

use super::language::Language;

/// Why the topic rules deny a topic or filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicDenial<'a> {
    /// A rule withholds the topic, for example through a label condition or an exception.
    Restricted(Obstacle<'a>),
    /// No rule of an application mentions the topic.
    NotGranted,
    /// A user has asked for a shared subscription.
    SharedByUser,
    /// The topic would be an allowed built-in topic with a leading `$`, which the registry's `strict_topics` requires.
    MissingDollar,
    /// The rules have allowed the subscription since it was rejected.
    Lifted,
}

impl TopicDenial<'_> {
    /// Puts [`Self::advice`] before the advice on other matters.
    pub fn advice_before(&self, other: &str, language: Language) -> String {
        format!("{} {}", self.advice(language), other.trim_start()).trim_end().to_owned()
    }

    /// The text that replaces the usual advice.
    pub fn advice(&self, language: Language) -> String {
        match (self, language) {
            (Self::Restricted(obstacle), Language::English) => format!("The topic rules deny this: {obstacle}."),
            (Self::Restricted(obstacle), Language::Russian) => in_russian(obstacle),
            (Self::NotGranted, Language::English) => {
                "No topic rule grants this topic to the application. `rookery device rights` lists its permissions."
                    .to_owned()
            }
            (Self::NotGranted, Language::Russian) => {
                "Ни одно правило не открывает приложению этот топик. Его права покажет `rookery device rights`."
                    .to_owned()
            }
            (Self::SharedByUser, Language::English) => "Users cannot join shared subscriptions.".to_owned(),
            (Self::SharedByUser, Language::Russian) => "Пользователям недоступны общие подписки.".to_owned(),
            (Self::MissingDollar, Language::English) => {
                "Built-in topics start with $. If the firmware omits it, run `rookery registry update NAME \
                 --strict-topics=false`. A custom topic of this name needs a topic rule."
                    .to_owned()
            }
            (Self::MissingDollar, Language::Russian) => {
                "Встроенные топики начинаются с $. Если прошивка его не пишет, выполните `rookery registry update NAME \
                 --strict-topics=false`. Для пользовательского топика с таким именем нужно правило."
                    .to_owned()
            }
            (Self::Lifted, Language::English) => "The filter is now allowed. Make the client subscribe again.".to_owned(),
            (Self::Lifted, Language::Russian) => "Теперь этот фильтр разрешён. Клиент должен подписаться заново.".to_owned(),
        }
    }
}

fn in_russian(Obstacle { position, pattern, cause }: &Obstacle<'_>) -> String {
    let reason = match cause {
        ObstacleCause::Excepted(_) => "с исключением",
        ObstacleCause::ConditionUnmet(_) => "у устройства из топика нет метки",
        ObstacleCause::LabelCopied(_) => "устройство из топика получило из собственного токена метку",
        ObstacleCause::MissingValue(_) => "нет значения для",
        ObstacleCause::NotSelected(_) => "оно действует только для устройств с меткой",
        ObstacleCause::UnknownDevice(_) => "в реестре нет устройства с ID",
        ObstacleCause::DependsOnList => "ответ зависит от списка топиков, полученного клиентом при входе:",
    };
    let (number, (_, subject)) = (position + 1, cause.code_and_subject());
    format!("Это запрещено правилами: в правиле {number} есть {pattern}, но {reason} {subject}.")
}
