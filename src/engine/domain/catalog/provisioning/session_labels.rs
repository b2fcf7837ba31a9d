//! Evaluates topic rules with the labels and the topic list of one session instead of those of its device.

use std::cell::OnceCell;

use crate::domain::catalog::state::Catalog;
use crate::domain::device_type::DeviceType;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::label_source::LabelSource;
use crate::domain::labels::Labels;
use crate::domain::names::Names;
use crate::domain::pattern::{ClientIdValue, DeviceAttributes};
use crate::domain::rights::Rules;
use crate::domain::session::Session;
use crate::domain::topic_settings::TopicSettings;

struct SessionNames<'a> {
    catalog: &'a Catalog,
    source: &'a LabelSource,
    client_id: ClientIdValue<'a>,
    /// The labels of the session's own device. Computed on first use, because only rules need labels.
    labels: OnceCell<Option<Labels>>,
}

impl Catalog {
    /// The view for checking the permissions of one session. Use each view for a single principal.
    #[inline]
    pub fn with_labels<'a>(&'a self, source: &'a LabelSource) -> impl Names + 'a {
        self.with_client(source, ClientIdValue::Missing)
    }

    /// Like [`Self::with_labels`], with a value for `{client_id}`.
    #[inline]
    pub fn with_client<'a>(
        &'a self,
        source: &'a LabelSource,
        client_id: ClientIdValue<'a>,
    ) -> impl Names + 'a {
        SessionNames { catalog: self, source, client_id, labels: OnceCell::new() }
    }

    /// The labels of a subscriber. Any member of a shared subscription can receive any of its messages, so a shared
    /// subscription has only the claims that all members have.
    pub fn subscriber_labels(&self, session: &Session) -> LabelSource {
        let group = session.principal.device().and_then(|_| self.shared_subscription(session.id));
        let Some(group) = group else { return session.credential.labels().clone() };
        let members: Vec<_> = group.members.iter().filter_map(|id| self.session(*id)).collect();
        let mut sources = members.iter().map(|member| member.credential.labels());
        let first = sources.next().cloned().unwrap_or_default();
        sources.fold(first, LabelSource::intersect)
    }
}

impl Names for SessionNames<'_> {
    fn alias_covering(&self, registry: &RegistryId, topic: &str) -> Option<(&str, &str)> {
        self.catalog.alias_covering(registry, topic)
    }

    fn device_type(&self, registry: &RegistryId, device: &str) -> Option<DeviceType> {
        self.catalog.device_type(registry, device)
    }

    fn is_application(&self, registry: &RegistryId, device: &str) -> bool {
        self.catalog.is_application(registry, device)
    }

    fn target_label(&self, registry: &RegistryId, device: &str, key: &str) -> Option<&str> {
        self.catalog.target_label(registry, device, key)
    }

    fn aliases_of(&self, device: &DeviceId) -> Vec<(&str, &str)> {
        self.catalog.aliases_of(device)
    }

    fn all_rules_of(&self, registry: &RegistryId) -> Option<&Rules> {
        self.catalog.all_rules_of(registry)
    }

    fn topic_settings(&self, registry: &RegistryId) -> TopicSettings {
        self.catalog.topic_settings(registry)
    }

    fn attributes_of(&self, registry: &RegistryId, device: &DeviceId) -> Option<DeviceAttributes<'_>> {
        let stored = self.catalog.attributes_of(registry, device)?;
        let labels = self.labels.get_or_init(|| {
            let record =
                self.catalog.provisioning.get(registry).and_then(|it| it.external.records.get(device));
            self.source.resolve(stored.labels, record.map_or(&Labels::default(), |it| &it.copied_labels))
        });
        Some(DeviceAttributes {
            labels: labels.as_ref().unwrap_or(stored.labels),
            client_id: self.client_id,
            topics: self.source.topics(),
            ..stored
        })
    }
}
