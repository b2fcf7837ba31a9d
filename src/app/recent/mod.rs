//! The recent messages of the devices that this node has served: their upkeep, and the answer to a reader. The [`file`]
//! keeps them across a graceful stop.

pub mod file;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::shard::{Control, ShardHandle};
use rookery_engine::clock;
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::observe::recent::list::RingPair;
use rookery_engine::observe::recent::table::{ListLoan, ListOwner, TableReading};
use rookery_engine::observe::recent::upkeep::{RecentUpkeep, UpkeepRound};
use rookery_proto::rookery::node::v1::{AskRecentMessages, NodeRecentMessages};
use rookery_thresholds::Threshold;
use tokio::sync::oneshot;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tonic::Status;

use super::monitor::sharing::SharingMonitor;
use crate::api::convert::recent::{rings_to_pb, sequence_to_pb, setting_from_pb};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// How long a shard may take to respond.
const SHARD_WAIT_MAX: Duration = Duration::from_secs(2);

/// How many connections a shard visits at a time. It serves its clients between two pages.
const PAGE_SLOTS: Threshold = Threshold::new(2048, 2);

/// How often a reading starts over because a connection has returned its list meanwhile.
const READINGS_MAX: usize = 10;

/// Applies the registries' settings and the memory budget, for as long as the node runs.
pub async fn keep_up(
    environment: Arc<Environment>,
    monitor: Arc<SharingMonitor>,
    configured_bytes: Option<usize>,
) -> Result<(), JoinError> {
    let (mut upkeep, mut rounds) = (RecentUpkeep::new(configured_bytes), interval(ROUND_INTERVAL));
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut has_recalled_lists = false;
    loop {
        rounds.tick().await;
        let (table, catalog, memory) =
            (Arc::clone(&environment.recent), environment.catalog.view(), monitor.memory());
        let round = spawn_blocking(move || {
            let recalls = upkeep.run(&table, &UpkeepRound { fleet: &catalog, memory, clock: &clock::now });
            (upkeep, recalls)
        });
        let recalls;
        (upkeep, recalls) = round.await?;
        has_recalled_lists = (has_recalled_lists || recalls) && !fetch_recalled_lists(&environment).await;
    }
}

/// Makes the connections return their recalled lists. Returns whether all shards have responded.
async fn fetch_recalled_lists(environment: &Environment) -> bool {
    let fetching = environment.shards.iter().map(|shard| fetch_from(shard));
    join_all(fetching.collect::<Vec<_>>()).await.iter().all(Option::is_some)
}

async fn fetch_from(shard: &ShardHandle) -> Option<()> {
    let mut first = 0;
    loop {
        let (reply, has_more) = oneshot::channel();
        shard.control(Control::ReturnLists(first..first + PAGE_SLOTS.get(), reply));
        if !timeout(SHARD_WAIT_MAX, has_more).await.ok()?.ok()? {
            return Some(());
        }
        first += PAGE_SLOTS.get();
    }
}

/// What this node has of one device.
///
/// # Errors
/// If the request is incomplete, or a connection's thread does not respond.
pub async fn answer(
    environment: &Environment,
    asked: AskRecentMessages,
) -> Result<NodeRecentMessages, Status> {
    let (Some(device), Some((policy, index))) =
        (asked.device, asked.setting.as_ref().and_then(setting_from_pb))
    else {
        return Err(Status::invalid_argument("the request must have a device and a setting"));
    };
    let table = &environment.recent;
    let owner = ListOwner {
        account: table.current_account(&RegistryId::new(&device.registry_id), (policy, index), clock::now()),
        device: DeviceId::new(&device.id),
        created_at: Timestamp::from_nanoseconds(device.created_at),
    };
    for _ in 0..READINGS_MAX {
        let TableReading { rings, loans, gaps } = table.read(&owner, policy.since, clock::now());
        let copies =
            join_all(loans.into_iter().map(|loan| copy(environment, loan)).collect::<Vec<_>>()).await;
        if let Some(copies) = copies.into_iter().collect::<Result<Option<Vec<RingPair>>, Status>>()? {
            let mut sequences = vec![sequence_to_pb(None, gaps, false)];
            for rings in copies.iter().chain([&rings]) {
                sequences.extend(rings_to_pb(rings, asked.omits_payloads));
            }
            return Ok(NodeRecentMessages { sequences });
        }
    }
    Err(Status::unavailable("the device's connections keep closing"))
}

/// `None` if the connection has returned the list.
async fn copy(environment: &Environment, loan: ListLoan) -> Result<Option<RingPair>, Status> {
    let (reply, copied) = oneshot::channel();
    environment.shards[usize::from(loan.connection.shard)].control(Control::CopyList(loan, reply));
    let copied = timeout(SHARD_WAIT_MAX, copied).await;
    copied.map(Result::ok).map_err(|_| Status::unavailable("the connection's thread is busy"))
}
