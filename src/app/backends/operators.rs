//! Gives the admin API access to the node and its cluster.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use prost::Message as _;
use rookery_background::task;
use rookery_engine::actors::space::table::Spaces;

use rookery_engine::domain::address::CanonicalTopic;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::resolve::TopicOptions;
use rookery_engine::domain::session::SessionId;
use rookery_engine::domain::subscription::Grant;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::directory::backup::QueueBackup;
use rookery_engine::store::{self, ClusterMember, MembershipError, PartitionRecovery, Store};
use rookery_proto::rookery::admin::v1::ClusterEvent;
use rookery_proto::rookery::node::v1::{Answer, Question, question};
use tokio::sync::broadcast;
use zeroize::Zeroizing;

use crate::api::convert::timestamp;
use crate::api::operators::{Match, MemberChange, Operators, Overview};
use crate::app::file_access;
use crate::app::monitor::serving;
use crate::app::setup::first_start;
use crate::app::topic_options;
use crate::config::Config;
use crate::pki::joint;

/// A caller that lags by more than this many events misses some.
const EVENTS_BEHIND_MAX: usize = 256;

/// Serves admin calls from the local store, and uses the store's peer links to query other nodes.
pub struct ClusterOperators {
    store: Arc<Store>,
    spaces: Arc<Spaces>,
    topics: TopicOptions,
    fenced_drop: Duration,
    display_name: String,
    events: broadcast::Sender<ClusterEvent>,
    /// Set once the listeners are open.
    mqtts_port: OnceLock<u16>,
    /// The directory of the node's private CA; `None` if the operator supplies the certificate.
    own_certificates: Option<PathBuf>,
    /// Signs tokens on a node without a peer listener, which has no cluster key. Such tokens expire with the process.
    own_token_key: Zeroizing<[u8; 32]>,
}

impl ClusterOperators {
    /// Also spawns a task on the current runtime that forwards cluster events to subscribers.
    pub fn start(store: Arc<Store>, spaces: Arc<Spaces>, config: &Config) -> Arc<Self> {
        let operators = Arc::new(Self {
            store,
            spaces,
            topics: topic_options(&config.limits),
            fenced_drop: config.cluster.fenced_drop,
            display_name: config.cluster.display_name.clone(),
            events: broadcast::channel(EVENTS_BEHIND_MAX).0,
            mqtts_port: OnceLock::new(),
            own_certificates: config.security.tls.is_none().then(|| first_start::own_certificates(config)),
            own_token_key: Zeroizing::new(rand::random()),
        });
        let mut events = operators.store.events().subscribe();
        let passing_on = Arc::downgrade(&operators);
        tokio::spawn(task::optional("cluster events", async move {
            loop {
                match events.recv().await {
                    Ok(event) => {
                        let Some(operators) = passing_on.upgrade() else { return };
                        // It is fine if there is no subscriber.
                        let _ = operators.events.send(operators.event(&event));
                    }
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return,
                }
            }
        }));
        operators
    }

    /// Records the port of MQTT over TLS.
    pub fn note_mqtts_port(&self, port: u16) {
        // If there are several listeners, the first one wins.
        let _ = self.mqtts_port.set(port);
    }

    fn event(&self, event: &store::ClusterEvent) -> ClusterEvent {
        let at = serving::time_of_day(event.at_ns);
        let members = self.store.members();
        let members = members.borrow();
        let member = members.iter().find(|member| member.node_id == event.node_id);
        let node = match member {
            Some(member) => member.name.clone(),
            None if event.node_id == 0 => String::new(),
            None => event.node_id.to_string(),
        };
        ClusterEvent {
            at: Some(timestamp(at)),
            kind: event.kind.as_str().replace(' ', "-"),
            node,
            text: event.text.clone(),
            learned_late: event.is_learned_late,
        }
    }
}

fn milliseconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

impl Operators for ClusterOperators {
    fn overview(&self) -> Overview {
        let status = self.store.status();
        let status = status.borrow();
        let members: Vec<ClusterMember> = self.store.members().borrow().as_ref().clone();
        Overview {
            cluster_id: status.cluster_id.clone(),
            own_id: status.node_id,
            leader_id: status.leader_id,
            lease_ms: milliseconds(self.store.liveness().lease),
            fenced_drop_ms: milliseconds(self.fenced_drop),
            format: self.store.format(),
            members,
        }
    }

    fn stale_since(&self) -> Option<Timestamp> {
        serving::fenced_since(&self.store.lease())
    }

    fn waits_for_cluster(&self) -> Option<String> {
        serving::waits_for_cluster(&self.store.status().borrow())
    }

    fn token_key(&self) -> Zeroizing<[u8; 32]> {
        self.store.derived_key("tokens of service accounts").unwrap_or_else(|| self.own_token_key.clone())
    }

    fn ask(&self, node_id: u64, question: question::Question) -> BoxFuture<'_, Result<Answer, String>> {
        Box::pin(async move {
            let question = Question { question: Some(question) }.encode_to_vec();
            let answer = self.store.ask(node_id, question.into()).await.map_err(|error| error.to_string())?;
            Answer::decode(answer).map_err(|error| format!("cannot decode the response: {error}"))
        })
    }

    fn topic_options(&self) -> TopicOptions {
        self.topics
    }

    fn display_name(&self) -> &str {
        &self.display_name
    }

    fn mqtts_port(&self) -> Option<u16> {
        self.mqtts_port.get().copied()
    }

    fn server_authority(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let Some(directory) = &self.own_certificates else { return String::new() };
            let owned = directory.clone();
            file_access::run(directory, move || joint::trusted(&owned)).await
        })
    }

    fn backup(&self) -> BoxFuture<'_, Result<(u64, std::fs::File), String>> {
        Box::pin(async move { self.store.backup().await.map_err(|error| error.to_string()) })
    }

    fn queue_backup(&self) -> QueueBackup {
        self.store.queue_backup()
    }

    fn recover_partitions(
        &self,
        is_dry: bool,
    ) -> BoxFuture<'_, Result<Vec<PartitionRecovery>, MembershipError>> {
        Box::pin(self.store.recover_partitions(is_dry))
    }

    fn change(&self, change: MemberChange) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let changed = match change {
                MemberChange::Remove(node_id) => self.store.remove_node(node_id).await,
                MemberChange::Promote(node_id) => self.store.promote_node(node_id).await,
                MemberChange::TransferLeadership(node_id) => self.store.transfer_leader(node_id).await,
                MemberChange::SetLease(lease_ms) => self.store.set_lease(lease_ms).await,
                MemberChange::Evacuate(node_id, until) => return self.store.evacuate(node_id, until).await,
            };
            changed.map(drop)
        })
    }

    fn matches(&self, space: &SpaceId, topic: &CanonicalTopic, catalog: &Catalog) -> Vec<Match> {
        let Some(space) = self.spaces.find(space) else { return Vec::new() };
        let copies = space.matches(topic, catalog).groups.into_iter().flat_map(|group| {
            let name = group.name;
            let copy = move |(session, granted): (SessionId, Grant)| Match {
                session,
                name: Arc::clone(&name),
                qos: granted.qos(),
            };
            group.targets.into_iter().map(copy)
        });
        copies.collect()
    }

    fn subscriptions(&self, space: &SpaceId) -> u64 {
        self.spaces.find(space).map_or(0, |space| space.subscriptions() as u64)
    }

    fn events(&self) -> (Vec<ClusterEvent>, broadcast::Receiver<ClusterEvent>) {
        // Subscribed first: an event in between is reported twice rather than never.
        let future = self.events.subscribe();
        let past = self.store.events().since(0).iter().map(|event| self.event(event)).collect();
        (past, future)
    }
}
