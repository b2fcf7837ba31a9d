//! Gives the queue partitions access to this node's catalog and subscription indices.

use std::sync::Arc;

use tokio::sync::watch;

use crate::actors::address::own_node::OwnNode;
use crate::actors::space::table::Spaces;
use crate::clock;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{BackfillSettings, Catalog};
use crate::domain::index::Matches;
use crate::domain::principal::SpaceId;
use crate::domain::queue::envelope::new_term;
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::queues::destinations::SubscriberIndex;
use crate::store::queues::{QueueAllowance, QueueDirectory};
use crate::store::{CatalogHandle, LeaseState};

pub(super) struct NodeDirectory {
    pub(super) own_node: OwnNode,
    pub(super) catalog: CatalogHandle,
    pub(super) spaces: Arc<Spaces>,
    pub(super) settings: BackfillSettings,
    pub(super) lease: watch::Receiver<LeaseState>,
    pub(super) served: Option<u64>,
}

impl SubscriberIndex for Spaces {
    fn subscribers(&self, space: &SpaceId, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId> {
        self.find(space).map(|space| space.matches(topic, catalog)).unwrap_or_default()
    }
}

impl QueueDirectory for NodeDirectory {
    fn served_epoch(&mut self) -> Option<(u32, u64)> {
        if let LeaseState::Serving { epoch } = *self.lease.borrow() {
            self.served = Some(epoch);
        }
        self.own_node.get().zip(self.served)
    }

    fn new_output_term(&self) -> Option<u64> {
        Some(new_term(self.now(), rand::random()))
    }

    fn view(&self) -> Catalog {
        self.catalog.view()
    }

    fn matches(&self, space: &SpaceId, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId> {
        self.spaces.subscribers(space, topic, catalog)
    }

    fn settings(&self) -> BackfillSettings {
        self.settings
    }

    fn now(&self) -> Timestamp {
        clock::now()
    }

    fn unsaved_bytes_max(&self) -> Option<u64> {
        self.catalog.memory().unsaved_queue_bytes_max()
    }

    fn allowance(&self, space: &SpaceId) -> Option<Arc<QueueAllowance>> {
        self.spaces.find(space).map(|space| Arc::clone(&space.queue_allowance))
    }

    fn may_expire(&self) -> bool {
        self.catalog.may_expire()
    }

    fn report_taken(&self, reports: Vec<(u16, Stamp)>, is_urgent: bool) {
        self.catalog.spool_taken_async(reports, is_urgent, drop);
    }

    fn report_settled(&self, reports: Vec<(u16, Stamp)>) {
        self.catalog.settle_partitions_async(reports, drop);
    }
}
