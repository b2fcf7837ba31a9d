//! Decides which flawed expressions are refused when an output is saved, and which only cause a warning.

use std::cell::LazyCell;

use rookery_egress::error::InvalidKey;

use super::Definition;
use crate::expression::{ExpressionFlaw, ValueShape};

/// The most severe flaw of one setting's expression.
struct FlawedSetting<'a> {
    key: String,
    source: &'a str,
    flaw: ExpressionFlaw,
}

impl Definition {
    /// Refuses an expression that can never work, and returns warnings about other flaws. If the same expression could
    /// not work in the `stored` output either, it only causes a warning, so that existing fleet files still apply.
    pub fn check_expressions(
        &self,
        stored: impl FnOnce() -> Option<Self>,
    ) -> Result<Vec<InvalidKey>, InvalidKey> {
        let stored = LazyCell::new(stored);
        let stored_flaws =
            LazyCell::new(|| (*stored).as_ref().map(Self::flawed_settings).unwrap_or_default());
        let mut warnings = Vec::new();
        for FlawedSetting { key, source, flaw } in self.flawed_settings() {
            let is_refused = flaw.is_fatal
                && !stored_flaws
                    .iter()
                    .any(|old| old.flaw.is_fatal && old.key == key && old.source == source);
            let invalid = InvalidKey::new(key, flaw.reason);
            if is_refused {
                return Err(invalid);
            }
            warnings.push(invalid);
        }
        Ok(warnings)
    }

    fn flawed_settings(&self) -> Vec<FlawedSetting<'_>> {
        let json = ValueShape::of_payload(&self.decoder);
        let item = self
            .each
            .as_ref()
            .map_or(ValueShape::Unknown, |each| each.check(&json, &ValueShape::Unknown).0.item());
        let flawed = self.expressions().filter_map(|(key, expression)| {
            let (_, flaws) = expression.check(&json, &item);
            let flaw = flaws.into_iter().min_by_key(|flaw| !flaw.is_fatal)?;
            Some(FlawedSetting { key, source: &expression.source, flaw })
        });
        flawed.collect()
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::id::RegistryId;
    use rookery_engine::domain::principal::SpaceId;
    use serde_json::json;

    use super::*;
    use crate::decode::PayloadDecoder;
    use crate::testing::{descriptor_set, protobuf_setting, with_deep_stack};

    const SCHEMA: &str = r#"
        syntax = "proto3";
        import "google/protobuf/struct.proto";
        message Gateway { int32 rssi = 1; }
        message Uplink {
            uint32 f_port = 1;
            repeated Gateway rx = 2;
            map<string, Gateway> named = 3;
            google.protobuf.Struct object = 4;
        }"#;

    fn output(each: &str, when: &str) -> Definition {
        let decode = protobuf_setting(&descriptor_set(SCHEMA), "Uplink");
        let keys =
            json!({ "decode": decode, "each": each, "when": when, "http": { "url": "https://example.com" } });
        with_deep_stack(|| Definition::read(&keys, &SpaceId::Registry(RegistryId::new("r")))).unwrap()
    }

    /// These used to be accepted, and then skipped every message or made it a dead letter.
    #[test]
    fn an_expression_that_can_never_work_is_refused_unless_it_is_stored() {
        for (each, when, expected) in [
            ("[1]", "is_json && json.fPort == 2", "use its name in the schema, f_port"),
            ("[1]", "has(json.fPort)", "Uplink has no field"),
            ("[1]", "json.?rx[0]['snr'] > 1", "its fields include rssi"),
            ("[1]", "json.named[topic].snr > 1", "Gateway has no field"),
            ("[1]", "json.rx.rssi > 1", "a list has no field"),
            ("[1]", "json.f_port.value > 1", "a scalar"),
            ("json.rx", "item.snr > 1", "Gateway has no field"),
            ("json.named", "item.rssi > 1", "use key or value"),
            ("json.rxInfo", "item.rssi > 1", "each: Uplink has no field"),
            ("[1]", "startsWith(topic, 'a')", "must be called as STRING.startsWith(STRING)"),
            ("[1]", "int(text, 16) > 1", "must be called as int(VALUE)"),
            ("[1]", "text.double() > 1", "must be called as double(VALUE)"),
        ] {
            let definition = output(each, when);
            let error = definition.check_expressions(|| None).unwrap_err();
            assert!(error.to_string().contains(expected), "{when}: {error}");
            assert_eq!(definition.check_expressions(|| Some(output(each, when))), Ok(vec![error]));
        }
    }

    #[test]
    fn a_changed_expression_or_decoder_is_checked_again() {
        let wanted = || output("[1]", "json.fPort == 2");
        for stored in
            [output("[1]", "json.fPort == 3"), Definition { decoder: PayloadDecoder::Json, ..wanted() }]
        {
            assert_eq!(wanted().check_expressions(|| Some(stored)).unwrap_err().key, "when");
        }
    }

    #[test]
    fn an_expression_that_can_work_is_accepted() {
        for (when, warnings) in [
            ("json.object.any[0].key == json.named.any.rssi + item.value.rssi", 0),
            ("from_unix(1, 2) != item.key", 0),
            ("json.?fPort.or(json.f_port) == 2", 1),
            ("json.fPort == 2 || json.f_port == 2", 1),
            ("has(json.fPort) ? json.fPort == 2 : true", 1),
            ("!(has(json.fPort) && json.fPort == 2)", 1),
            ("size({'a': json.?fPort, ?'b': json.fPort}) == 1", 1),
        ] {
            let result = output("json.named", when).check_expressions(|| None);
            assert_eq!(result.map(|found| found.len()), Ok(warnings), "{when}");
        }
    }
}
