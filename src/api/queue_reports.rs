//! What waits in queues, as far as their partitions answer. Operators ask when something is wrong, so a partition
//! without a leader must not hide the others.

use std::collections::{BTreeMap, HashMap};

use futures::future::join_all;
use rookery_engine::domain::queue::{QueueAddress, QueueReport};
use rookery_engine::domain::session::SessionId;
use rookery_engine::store::queues::{QueueError, Queues};

/// Queues that a partition is asked about at once.
const QUEUES_AT_ONCE: usize = 1000;

/// The answers of some partitions.
#[derive(Debug, Default)]
pub struct QueueReports {
    /// By their persistent sessions.
    pub found: HashMap<SessionId, QueueReport>,
    /// Those that did not answer, by number.
    pub silent_partitions: Vec<u32>,
}

impl QueueReports {
    /// Of the queues of these persistent sessions.
    pub async fn of(queues: &Queues, sessions: impl Iterator<Item = SessionId>) -> Self {
        let mut partitions = BTreeMap::<u16, Vec<QueueAddress>>::new();
        for address in sessions.filter_map(QueueAddress::of) {
            partitions.entry(address.partition).or_default().push(address);
        }
        let asked = partitions
            .into_iter()
            .map(|(partition, addresses)| async move { (partition, describe(queues, &addresses).await) });
        Self::gather(join_all(asked).await)
    }

    /// Of the `count` largest queues of each partition.
    pub async fn largest(queues: &Queues, partitions: usize, count: usize) -> Self {
        let asked = (0..=u16::MAX).take(partitions);
        let asked = asked.map(|partition| async move { (partition, queues.largest(partition, count).await) });
        Self::gather(join_all(asked).await)
    }

    fn gather(answers: Vec<(u16, Result<Vec<QueueReport>, QueueError>)>) -> Self {
        let mut all = Self::default();
        for (partition, answer) in answers {
            match answer {
                Ok(reports) => all.found.extend(reports.into_iter().map(|it| (it.address.session(), it))),
                Err(_) => all.silent_partitions.push(partition.into()),
            }
        }
        all
    }
}

async fn describe(queues: &Queues, addresses: &[QueueAddress]) -> Result<Vec<QueueReport>, QueueError> {
    let mut reports = Vec::with_capacity(addresses.len());
    for some in addresses.chunks(QUEUES_AT_ONCE) {
        reports.extend(queues.describe(some).await?);
    }
    Ok(reports)
}
