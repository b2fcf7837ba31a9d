//! Converts broker namespaces to API types.

use rookery_engine::domain::catalog::Broker;
use rookery_proto::yandex::cloud::iot::broker::v1 as pb;

use super::attributes::{labels_to_pb, log_options_to_broker};
use super::timestamp;

/// Converts a broker for an API response.
pub fn broker(broker: &Broker) -> pb::Broker {
    pb::Broker {
        id: broker.id.to_string(),
        folder_id: broker.attributes.folder_id.to_string(),
        created_at: Some(timestamp(broker.attributes.created_at)),
        name: broker.attributes.name.to_string(),
        description: broker.attributes.description.to_string(),
        labels: labels_to_pb(&broker.attributes.labels),
        status: pb::broker::Status::Active.into(),
        log_options: Some(log_options_to_broker(&broker.attributes.log_options)),
    }
}
