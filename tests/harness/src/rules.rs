//! Test helpers for topic rules.

use rookery_proto::rookery::fleet::v1::{self as pb, rule_service_client::RuleServiceClient};
use tonic::Status;

use crate::api::{Api, Authorized, Entity};

/// A rule for devices of a registry.
#[derive(Clone, Debug, Default)]
pub struct Rule(pub pb::Rule);

impl Rule {
    /// A rule for all devices.
    pub fn new(publish: &[&str], subscribe: &[&str]) -> Self {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        Self(pb::Rule { publish: texts(publish), subscribe: texts(subscribe), ..Default::default() })
    }

    /// Restricts the rule to devices with this value.
    #[must_use]
    pub fn only(mut self, key: &str, value: &str) -> Self {
        self.0.devices.insert(key.to_owned(), value.to_owned());
        self
    }
}

impl Api {
    /// The rule service.
    pub fn rule_service(&self) -> RuleServiceClient<Authorized> {
        let (channel, bearer) = self.parts();
        RuleServiceClient::with_interceptor(channel, bearer)
    }

    /// Replaces all rules of a registry unconditionally.
    pub async fn set_rules(&self, registry: &Entity, rules: &[Rule]) -> Result<pb::Rules, Status> {
        let registry_id = registry.id().to_owned();
        let request = pb::GetRulesRequest { registry_id: registry_id.clone() };
        let revision = self.rule_service().get_rules(request).await?.into_inner().revision;
        let rules = rules.iter().map(|rule| rule.0.clone()).collect();
        let rules = pb::Rules { registry_id, rules, revision, warnings: Vec::new() };
        Ok(self.rule_service().set_rules(rules).await?.into_inner())
    }
}
