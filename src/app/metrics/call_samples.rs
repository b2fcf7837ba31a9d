//! The metric of calls to devices.

use std::sync::Arc;

use rookery_engine::observe::metrics::{Family, FamilySource, SampleValue};

use crate::app::parts::ListenerParts;

/// The calls through this node, by outcome.
pub fn source(parts: &ListenerParts<'_>) -> FamilySource {
    let event_log = Arc::clone(&parts.environment.event_log);
    Arc::new(move || {
        let value = |(outcome, count): (&str, u64)| {
            (vec![("outcome", outcome.to_owned())], SampleValue::Counter(count))
        };
        vec![Family {
            name: "rookery_calls",
            help: "Calls to devices through this node, by `outcome`: answered, not-sent or unknown",
            values: event_log.calls.totals().map(value).collect(),
        }]
    })
}
