//! The targets, each behind the same [`contract`]: [`http`], [`influx`], [`postgres`], `kafka`, the [`bridge`],
//! [`child`] and [`republish`]. The last two share a [`pipeline`]. [`child_publisher`] publishes as a child, and
//! [`merge`] keeps its earlier values. [`alarm`] changes the alarms of devices. [`oauth`] fetches access tokens.
//! [`alertmanager`] is a webhook that also resends the active alarms.

mod alarm;
mod alertmanager;
mod bridge;
mod child;
mod child_publisher;
pub(crate) mod contract;
mod http;
mod influx;
#[cfg(feature = "kafka")]
pub(crate) mod kafka;
mod merge;
pub(crate) mod oauth;
mod pipeline;
mod postgres;
mod republish;

use std::sync::Arc;

use rookery_egress::dial::{TargetDialer, TargetTls};
use rookery_egress::error::InvalidKey;
use rookery_egress::failure::SendFailure;
use rookery_egress::secrets::Secrets;
use rookery_engine::domain::output::Output;

use self::contract::OutputTarget;
use crate::definition::Definition;
use crate::definition::keys::RecordFormat;
use crate::definition::target::TargetKeys;
use crate::health::OutputHealth;
use crate::host::OutputHost;

/// Checks the form of the secrets of a target. An error names its key within the target.
pub(crate) fn check(keys: &TargetKeys, secrets: &Secrets) -> Result<(), InvalidKey> {
    keys.tls().map(|tls| TargetTls::new(tls, secrets)).transpose()?;
    match keys {
        TargetKeys::Http(keys) => {
            http::headers(keys, secrets).and_then(|_| http::signing_key(secrets)).map(drop)
        }
        TargetKeys::Influx(keys) => influx::headers(keys, secrets).map(drop),
        _ => Ok(()),
    }
}

/// A target with the definition and the secrets that it was built from.
type OpenedTarget = (Arc<Definition>, Box<dyn OutputTarget>, Secrets);

/// The target of an output, which is not connected yet.
pub(crate) async fn open(
    host: &Arc<OutputHost>,
    output: &Arc<Output>,
    health: &Arc<OutputHealth>,
) -> Result<OpenedTarget, SendFailure> {
    let secrets = host.open(output).await.map_err(|error| SendFailure::not_ready("secrets", error))?;
    open_with(host, output, health, secrets)
}

/// Like [`open`], with secrets that need not be stored.
pub(crate) fn open_with(
    host: &Arc<OutputHost>,
    output: &Arc<Output>,
    health: &Arc<OutputHealth>,
    secrets: Secrets,
) -> Result<OpenedTarget, SendFailure> {
    let unreadable = |error: InvalidKey| {
        SendFailure::not_ready("node", format_args!("this release cannot run it: {error}"))
    };
    let definition = Arc::new(Definition::of_stored(output).map_err(unreadable)?);
    let tls =
        definition.target.tls().map(|tls| TargetTls::new(tls, &secrets)).transpose().map_err(unreadable)?;
    let dialer = TargetDialer { tls, ..host.egress.dialer(output.is_trusted) };
    let target: Box<dyn OutputTarget> = match &definition.target {
        TargetKeys::Http(keys) => {
            let http = http::HttpTarget::new(&definition, keys, &secrets, &dialer).map_err(unreadable)?;
            if definition.format == RecordFormat::Alertmanager {
                Box::new(alertmanager::AlertmanagerTarget {
                    http,
                    host: Arc::clone(host),
                    space: output.space.clone(),
                    health: Arc::clone(health),
                    secrets: secrets.clone(),
                    timeout: definition.timeout,
                    partitions: tokio::sync::watch::Sender::new(0),
                })
            } else {
                Box::new(http)
            }
        }
        TargetKeys::Influx(keys) => {
            Box::new(influx::InfluxTarget::new(keys, &secrets, &dialer).map_err(unreadable)?)
        }
        TargetKeys::Postgres(keys) => {
            Box::new(postgres::PostgresTarget::new(&definition, keys, output.id, &secrets, dialer))
        }
        #[cfg(feature = "kafka")]
        TargetKeys::Kafka(keys) => {
            Box::new(kafka::KafkaTarget::new(&definition, keys, &output.space, &secrets, dialer))
        }
        #[cfg(not(feature = "kafka"))]
        TargetKeys::Kafka(_) => unreachable!("without the feature no definition has it"),
        TargetKeys::Child(keys) => Box::new(child::ChildTarget::new(host, &output.space, health, keys)),
        TargetKeys::Republish(keys) => Box::new(republish::RepublishTarget::new(host, &output.space, keys)),
        TargetKeys::Alarm(_) => Box::new(alarm::AlarmTarget::new(host, output, &definition, health)),
        TargetKeys::Mqtt(keys) => {
            Box::new(bridge::BridgeTarget::new(host, output, health, (keys, &secrets), dialer))
        }
    };
    Ok((definition, target, secrets))
}
