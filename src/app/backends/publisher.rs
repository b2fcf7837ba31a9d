//! Connects the API's Publish with the message path.

use std::sync::Arc;

use futures::future::BoxFuture;
use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::publisher::{self, PublisherError};
use rookery_engine::domain::catalog::{Limit, Refused, Rejection};
use rookery_engine::domain::fairness::SharedResource::CommandBytes;
use rookery_engine::domain::principal::Principal;
use rookery_engine::observe::recent::entry::{MessageVia, RecentMessage};
use rookery_engine::store::StoreError;

use crate::api::publish::{ApiMessage, PublishError, PublishReceipt, Publisher};
use rookery_engine::domain::device_command;

/// The payload size in bytes that the public API always accepts, regardless of the configuration.
const PUBLISHED_BYTES_MAX: usize = 262_144;

/// Publishes API messages through this node's message path.
pub struct MessagePath(pub Arc<Environment>);

impl Publisher for MessagePath {
    fn payload_bytes_max(&self) -> usize {
        self.0.settings.payload_bytes_max.max(PUBLISHED_BYTES_MAX)
    }

    fn publish<'a>(
        &'a self,
        principal: Principal,
        message: ApiMessage<'a>,
    ) -> BoxFuture<'a, Result<PublishReceipt, PublishError>> {
        Box::pin(async move {
            match self.0.catalog.read(|catalog| catalog.admits(&principal)) {
                Ok(()) => {}
                Err(Refused::RegistryDisabled) => {
                    let registry_id = principal.space().as_str().to_owned();
                    return Err(PublishError::RegistryDisabled { registry_id });
                }
                Err(Refused::DeviceDisabled) => {
                    return Err(PublishError::DeviceDisabled { id: principal.id().to_owned() });
                }
                Err(Refused::Deleted) => {
                    return Err(PublishError::NotFound { id: principal.id().to_owned() });
                }
            }
            let ApiMessage { topic, payload, properties, qos, retain } = message;
            let (bytes, max) = (payload.len(), self.payload_bytes_max());
            if bytes > max {
                return Err(PublishError::TooLarge { bytes, max });
            }
            let (bytes, max) = (properties.len(), self.0.settings.properties_bytes_max);
            if bytes > max {
                return Err(PublishError::PropertiesTooLarge { bytes, max });
            }
            let message = publisher::ExternalMessage { topic, payload, properties, qos, retain };
            let published = publisher::publish(&self.0, &principal, message.clone()).await;
            if let Some(device) = principal.device() {
                let rejection = published.as_ref().err().map(ToString::to_string).unwrap_or_default();
                let recent = message.as_recent(MessageVia::Api);
                self.0.record_for(device, RecentMessage { rejection: rejection.as_bytes(), ..recent });
            }
            published.map_err(|error| refused(error, topic))
        })
    }
}

fn refused(error: PublisherError, topic: &str) -> PublishError {
    let topic = topic.to_owned();
    match error {
        PublisherError::Refused(refusal) if refusal.is_malformed() => {
            PublishError::InvalidTopic { topic, rule: refusal.to_string() }
        }
        PublisherError::Refused(_) | PublisherError::NotCustom => PublishError::NotAllowed { topic },
        PublisherError::NotStored(error) => not_stored(&error),
        PublisherError::CommandTooLarge(bytes) => {
            PublishError::TooLarge { bytes, max: device_command::PAYLOAD_BYTES_MAX }
        }
        PublisherError::Congested => PublishError::Overloaded,
        PublisherError::QueuesFull | PublisherError::OverAllowance(_) => {
            PublishError::StorageFull { limit: error.to_string() }
        }
        PublisherError::Fenced | PublisherError::NotAcknowledged | PublisherError::Closing => {
            PublishError::Unavailable
        }
    }
}

fn not_stored(error: &StoreError) -> PublishError {
    match error {
        StoreError::Overloaded { .. } => PublishError::Overloaded,
        StoreError::OldFormat { .. } => PublishError::OldFormat(error.clone()),
        StoreError::Rejected(Rejection::NotFound { id, .. }) => PublishError::NotFound { id: id.to_string() },
        StoreError::Rejected(
            rejection @ Rejection::TooMany {
                limit:
                    Limit::CommandsPerDevice
                    | Limit::CommandBytes
                    | Limit::FairShare(CommandBytes)
                    | Limit::FolderQuota(CommandBytes),
                ..
            },
        ) => PublishError::MailboxFull(rejection.clone()),
        StoreError::StorageFull { .. } | StoreError::Rejected(_) => {
            PublishError::StorageFull { limit: error.to_string() }
        }
        _ => PublishError::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::catalog::Resource;

    use super::*;

    #[test]
    fn a_device_that_was_deleted_meanwhile_is_not_found() {
        // The device was deleted while the message was in flight to the log. The answer must not be RESOURCE_EXHAUSTED,
        // which official clients retry.
        let gone = Rejection::NotFound { resource: Resource::Device, id: "are0".into() };
        assert_eq!(not_stored(&gone.into()), PublishError::NotFound { id: "are0".to_owned() });
    }
}
