//! Backlog metrics of shared subscriptions. Clients control their number and names, so only the largest get their own
//! series, labelled by ID.

use std::cmp::Reverse;
use std::sync::Arc;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::session::SessionId;
use rookery_engine::observe::metrics::{Family, FamilySource, SampleValue};
use rookery_engine::store::Store;
use rookery_engine::store::queues::QueueBacklog;

use super::name_samples::name_or_id;

/// Maximum shared subscriptions with their own series, per node.
const NAMED_GROUPS_MAX: usize = 100;

/// The label of the series that aggregates the rest. It always exists, so sums and alerts cover every subscription.
const OTHERS: &str = "other";

/// The backlogs in the partitions that this node leads.
pub fn source(store: &Store) -> FamilySource {
    let (catalog, queues) = (store.catalog(), store.queues());
    Arc::new(move || {
        let backlogs = queues
            .metrics()
            .groups
            .lock()
            .iter()
            .map(|(id, it)| (id.shared_subscription_id(), *it))
            .collect();
        let series = series(backlogs);
        let mut families = families(&series);
        families.push(catalog.read(|catalog| owners(catalog, &series)));
        families
    })
}

fn owners(catalog: &Catalog, series: &[(String, QueueBacklog)]) -> Family {
    let owner = |group: &str| {
        let space = catalog.shared_subscription(SessionId::parse(group)?)?.session.principal.space();
        Some(name_or_id(catalog.name_of(&space.owner()), space.as_str()))
    };
    let values = series.iter().map(|(group, _)| {
        (vec![("group", group.clone()), ("owner", owner(group).unwrap_or_default())], SampleValue::Gauge(1))
    });
    Family {
        name: "rookery_group_info",
        help: "Always 1; gives the name of the registry or broker of a `group` as `owner`",
        values: values.collect(),
    }
}

fn series(mut backlogs: Vec<(SessionId, QueueBacklog)>) -> Vec<(String, QueueBacklog)> {
    backlogs.sort_unstable_by_key(|(id, backlog)| (Reverse(backlog.bytes), *id));
    let mut others = QueueBacklog::default();
    for (_, backlog) in backlogs.drain(backlogs.len().min(NAMED_GROUPS_MAX)..) {
        others.messages += backlog.messages;
        others.bytes += backlog.bytes;
        others.oldest_seconds = others.oldest_seconds.max(backlog.oldest_seconds);
    }
    let named = backlogs.into_iter().map(|(id, backlog)| (id.to_string(), backlog));
    named.chain([(OTHERS.to_owned(), others)]).collect()
}

fn families(series: &[(String, QueueBacklog)]) -> Vec<Family> {
    let family = |name, help, read: fn(&QueueBacklog) -> u64| {
        let value = |(group, backlog): &(String, QueueBacklog)| {
            (vec![("group", group.clone())], SampleValue::Gauge(read(backlog)))
        };
        Family { name, help, values: series.iter().map(value).collect() }
    };
    vec![
        family(
            "rookery_group_queued_messages",
            "Messages of a `group` in the partitions that this node leads",
            |it| it.messages,
        ),
        family(
            "rookery_group_queued_bytes",
            "Bytes of a `group` in the partitions that this node leads",
            |it| it.bytes,
        ),
        family(
            "rookery_group_oldest_seconds",
            "Age of the oldest message of a `group` in the partitions that this node leads",
            |it| it.oldest_seconds,
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_groups_share_one_series_that_keeps_their_sum_and_their_oldest_message() {
        let group = |index: u32| {
            let backlog =
                QueueBacklog { messages: 1, bytes: index.into(), oldest_seconds: (500 - index).into() };
            (SessionId { index, ..SessionId::first_of(0) }, backlog)
        };
        let found = series((1..=103).map(group).collect());
        assert_eq!((found.len(), &found[0].0), (101, &group(103).0.to_string()));
        let (label, others) = &found[100];
        assert_eq!(
            (label.as_str(), others.messages, others.bytes, others.oldest_seconds),
            (OTHERS, 3, 6, 499)
        );
        assert_eq!(series(Vec::new()).len(), 1);
    }
}
