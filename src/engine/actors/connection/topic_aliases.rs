//! Topic aliases of MQTT 5: numbers that a client uses in place of topics it has sent before. They mean nothing beyond
//! their connection, and have nothing to do with the aliases of devices.

use std::sync::Arc;

use crate::mqtt::violation::Violation;

/// The highest alias that is accepted; aliases start at 1. CONNACK may offer fewer, but some clients ignore that, or
/// resend a packet from a connection that offered more.
const TOPIC_ALIAS_MAX: u16 = 10;

/// How many aliases CONNACK offers. Some libraries resend a message with the alias of an earlier connection, which
/// loses the message. So a client that wants to keep its session gets none, unless the operator has `stated` a number.
pub fn offered(stated: Option<u16>, keeps_session: bool) -> u16 {
    stated.unwrap_or(if keeps_session { 0 } else { TOPIC_ALIAS_MAX })
}

/// The topics of one client, by alias.
#[derive(Debug, Default, Clone)]
pub struct TopicAliases {
    topics: Vec<Option<Arc<str>>>,
}

impl TopicAliases {
    /// The topic that an alias stands for.
    pub fn get(&self, alias: u16) -> Option<&str> {
        self.topics.get(usize::from(alias.checked_sub(1)?))?.as_deref()
    }

    /// The topic of a PUBLISH with an alias. If the packet also has a topic, the alias stands for it from now on.
    ///
    /// # Errors
    /// A [`Violation`] if the alias is out of range or stands for nothing yet.
    pub fn resolve(&mut self, alias: u16, topic: &str) -> Result<Arc<str>, Violation> {
        if alias == 0 || alias > TOPIC_ALIAS_MAX {
            return Err(Violation::TopicAliasInvalid { alias });
        }
        let position = usize::from(alias - 1);
        let known = self.topics.get(position).cloned().flatten();
        if topic.is_empty() {
            return known.ok_or(Violation::TopicAliasUnknown { alias });
        }
        if let Some(known) = known.filter(|known| **known == *topic) {
            return Ok(known);
        }
        if self.topics.len() <= position {
            self.topics.resize(position + 1, None);
        }
        let topic: Arc<str> = topic.into();
        self.topics[position] = Some(Arc::clone(&topic));
        Ok(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_stands_for_the_last_topic_that_came_with_it() {
        let mut aliases = TopicAliases::default();
        assert_eq!(aliases.resolve(2, ""), Err(Violation::TopicAliasUnknown { alias: 2 }));
        for topic in ["a", "a", "b"] {
            assert_eq!(aliases.resolve(2, topic).as_deref(), Ok(topic));
            assert_eq!(aliases.resolve(2, "").as_deref(), Ok(topic));
        }
        assert_eq!(aliases.resolve(1, ""), Err(Violation::TopicAliasUnknown { alias: 1 }));
        assert_eq!(aliases.resolve(TOPIC_ALIAS_MAX, "c").as_deref(), Ok("c"));
        for alias in [0, TOPIC_ALIAS_MAX + 1, u16::MAX] {
            assert_eq!(aliases.resolve(alias, "a"), Err(Violation::TopicAliasInvalid { alias }));
        }
    }
}
