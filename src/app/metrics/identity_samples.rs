//! The metrics of issuers and authenticators.

use std::sync::Arc;

use rookery_engine::observe::metrics::{Family, FamilySource, SampleValue};
use rookery_identity::SourceStatistics;

use crate::app::parts::ListenerParts;

/// Every node exports the series of every issuer and authenticator.
pub fn source(parts: &ListenerParts<'_>) -> FamilySource {
    let identities = Arc::clone(parts.identities);
    Arc::new(move || {
        let sources = identities.statistics();
        let counter = |name, help, read: fn(&SourceStatistics) -> Vec<(&'static str, u64)>| {
            let values = sources.iter().flat_map(|source| {
                read(source).into_iter().map(move |(result, count)| {
                    let mut labels = labels(source);
                    labels.push(("result", result.to_owned()));
                    (labels, SampleValue::Counter(count))
                })
            });
            Family { name, help, values: values.collect() }
        };
        let failing = sources
            .iter()
            .map(|source| (labels(source), SampleValue::Gauge(source.failure().is_some().into())));
        vec![
            counter(
                "rookery_identity_authentications",
                "CONNECTs decided by an issuer or authenticator, by `kind`, `source` and `result`",
                SourceStatistics::authentications,
            ),
            counter(
                "rookery_identity_requests",
                "Key fetches and HTTP authentication requests, by `kind`, `source` and `result`",
                SourceStatistics::requests,
            ),
            Family {
                name: "rookery_identity_source_failing",
                help: "1 if the last request to an issuer or authenticator failed, by `kind` and `source`",
                values: failing.collect(),
            },
        ]
    })
}

fn labels(source: &SourceStatistics) -> Vec<(&'static str, String)> {
    vec![("kind", source.kind.as_str().to_owned()), ("source", source.name.to_string())]
}
