//! Which labels, and which topic list, the topic rules see for one session.
//!
//! A device also stores the labels from its latest token, so that they can be searched. Those copies must grant nothing
//! to the device's other connections, so each session carries the labels that it proved itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;

use super::labels::Labels;
use super::topic_list::{NO_TOPICS, TopicList};

/// The labels from a token or an authenticator's response. A key without a value hides the device's label.
pub type LabelClaims = BTreeMap<SmolStr, Option<SmolStr>>;

/// What a client has proved at its login.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct SessionClaims {
    pub labels: LabelClaims,
    pub topics: TopicList,
}

/// The origin of a session's labels.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub enum LabelSource {
    /// All labels of the device. Used by the API, and by external identities that connected before format 5.
    #[default]
    Device,
    /// The labels of the device that were not copied from claims.
    Operator,
    /// As [`Self::Operator`], overridden by the session's own claims. Never empty.
    Claims(Arc<SessionClaims>),
}

impl LabelSource {
    /// The source for a client that has proved `claims`.
    pub fn new(claims: SessionClaims) -> Self {
        if claims == SessionClaims::default() { Self::Operator } else { Self::Claims(Arc::new(claims)) }
    }

    /// The source for a client that has proved labels, and has no topic list.
    pub fn of_claims(labels: LabelClaims) -> Self {
        Self::new(SessionClaims { labels, topics: TopicList::default() })
    }

    /// Replaces the topic list.
    #[must_use]
    pub fn with_topics(self, topics: TopicList) -> Self {
        if topics == *self.topics() {
            return self;
        }
        Self::new(SessionClaims {
            labels: self.claims().map(|it| it.labels.clone()).unwrap_or_default(),
            topics,
        })
    }

    #[inline]
    pub fn topics(&self) -> &TopicList {
        self.claims().map_or(&NO_TOPICS, |claims| &claims.topics)
    }

    /// The claims that a retained message needs for rechecking its publisher. They have at most one listed filter.
    pub fn claims_for_publish(&self, topic: &str) -> Option<Arc<SessionClaims>> {
        self.clone().with_topics(self.topics().reduced_to_publish(topic)).claims().cloned()
    }

    /// The session's own claims, if it has any.
    pub fn claims(&self) -> Option<&Arc<SessionClaims>> {
        match self {
            Self::Claims(claims) => Some(claims),
            Self::Device | Self::Operator => None,
        }
    }

    fn entries(&self) -> impl Iterator<Item = (&SmolStr, &Option<SmolStr>)> {
        self.claims().into_iter().flat_map(|claims| claims.labels.iter())
    }

    fn claim(&self, key: &str) -> Option<&Option<SmolStr>> {
        self.claims()?.labels.get(key)
    }

    /// The session's labels, or `None` if they equal `device`. `copied` are the labels that were copied from claims.
    pub fn resolve(&self, device: &Labels, copied: &Labels) -> Option<Labels> {
        let is_same = *self == Self::Device
            || self.entries().all(|(key, value)| device.get(key) == value.as_deref())
                && copied.iter().all(|(key, _)| self.claim(key).is_some());
        if is_same {
            return None;
        }
        let inherited = device
            .iter()
            .filter(|&(key, value)| self.claim(key).is_none() && copied.get(key) != Some(value))
            .map(|(key, value)| (SmolStr::new(key), SmolStr::new(value)));
        let claimed = self.entries().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        Some(Labels::from_checked(inherited.chain(claimed)))
    }

    /// Keeps only the claims on which two sessions agree. Rules only allow, so fewer labels never grant more. A
    /// topic list is kept only if both sessions have the same.
    #[must_use]
    pub fn intersect(self, other: &Self) -> Self {
        if self == *other {
            return self;
        }
        let topics =
            if self.topics() == other.topics() { self.topics().clone() } else { TopicList::default() };
        if *other == Self::Device {
            return self.with_topics(topics);
        }
        if self == Self::Device {
            return other.clone().with_topics(topics);
        }
        let agreed = self.entries().chain(other.entries()).map(|(key, value)| {
            (key.clone(), value.as_ref().filter(|_| self.claim(key) == other.claim(key)).cloned())
        });
        Self::new(SessionClaims { labels: agreed.collect(), topics })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(value: Option<&str>) -> LabelSource {
        LabelSource::of_claims([("site".into(), value.map(Into::into))].into())
    }

    #[test]
    fn a_session_has_its_own_claims_and_the_labels_that_an_operator_set() {
        let device = Labels::parse([("site", "riga"), ("tier", "gold")]).unwrap();
        // An operator has overwritten the tier since it was copied.
        let copied = Labels::parse([("site", "riga"), ("tier", "trial")]).unwrap();
        for (source, expected) in [
            (LabelSource::Device, Some("riga")),
            (LabelSource::Operator, None),
            (site(None), None),
            (site(Some("oslo")), Some("oslo")),
            (site(Some("oslo")).intersect(&site(Some("oslo"))), Some("oslo")),
            (site(Some("riga")).intersect(&site(Some("oslo"))), None),
            (LabelSource::Operator.intersect(&site(Some("riga"))), None),
            (LabelSource::Device.intersect(&site(None)), None),
        ] {
            let labels = source.resolve(&device, &copied).unwrap_or_else(|| device.clone());
            assert_eq!((labels.get("site"), labels.get("tier")), (expected, Some("gold")), "{source:?}");
        }
    }
}
