//! Recommendations that `output test` shows for valid settings that are probably not what the user wants.

use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;

const ONE_PARTITION: &str = "all records of a broker namespace have the same key and go to one Kafka partition; \
                             set `kafka.key` to an expression that identifies the publisher, such as client_id";

/// The recommendations for an output.
pub fn for_output(output: &Output) -> Vec<String> {
    let has_default_key = output.settings().get("kafka").is_some_and(|kafka| kafka["key"].is_null());
    match output.space {
        SpaceId::Broker(_) if has_default_key => vec![ONE_PARTITION.to_owned()],
        _ => Vec::new(),
    }
}
