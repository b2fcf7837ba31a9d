//! Handles requests that other nodes relay for an operator, or send from their own background tasks.

mod audit_log;
mod client_trace;
mod connection_log;
mod device_history;
mod traffic;
mod warnings;

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use prost::Message as _;
use prost_types::Timestamp;
use rookery_egress::Egress;
use rookery_engine::actors::address::slot::OutboxSlot;
use rookery_engine::actors::close::CloseReason;
use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::shard::counters::CounterTotals;
use rookery_engine::actors::shard::{Control, Inspection};
use rookery_engine::clock;
use rookery_engine::domain::hex;
use rookery_engine::domain::queue::QueueId;
use rookery_engine::domain::session::SessionId;
use rookery_engine::observe::audit_log::AuditLog;
use rookery_engine::store::{MemberRole, Release, SnapshotProgress, Store};
use rookery_identity::Identities;
use rookery_outputs::Outputs;
use rookery_proto::rookery::admin::v1::{
    DrainNodeResponse, LinkDetails, NodeDetails, NodeStatus, SessionQueues, ShedNodeResponse, StateHash,
};

use rookery_proto::rookery::node::v1::{
    Answer, AskHistory, AskWarnings, Backlog, Backlogs, CreateSnapshot, Done, NodeHistory, NodeWarnings,
    Question, SecretKeys, answer, question,
};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::history::HistoryRecorder;
use super::lifecycle::drain::Drain;
use super::lifecycle::rebalance::Rebalancer;
use super::monitor::problems::NodeMonitor;
use super::monitor::replica_sync::ReplicaSync;
use super::monitor::sharing::SharingMonitor;
use super::monitor::usage::{self, ProcessUsage};
use super::recent;
use super::setup::certificates::CertificateState;
use super::setup::token_file::HeldToken;
use super::time_sync::TimeSync;
use super::trust::SharedTrust;
use crate::api::operators;
use crate::config::AnonymousAccess;
use crate::logging;

/// How long a shard may take to inspect one of its connections.
const INSPECTION_MAX: Duration = Duration::from_secs(2);

/// How long one request waits for a snapshot. Requests between nodes time out after 5 s.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(2);

/// Maximum sessions in a backlog response.
const BACKLOGS_MAX: usize = 1000;

/// The node's components other than storage and the message path.
#[derive(Clone)]
pub struct NodeConditions {
    /// Takes the node out of service.
    pub drain: Arc<Drain>,
    /// Moves clients to emptier nodes.
    pub rebalancer: Arc<Rebalancer>,
    /// Tracks whether the node's replicas are in sync.
    pub replicas: Arc<ReplicaSync>,
    /// The state of the certificate that clients see.
    pub certificate: Arc<CertificateState>,
    /// Shares the CA and the admin token with other members.
    pub trust: Arc<SharedTrust>,
    /// The token currently in the node's token file.
    pub token: HeldToken,
    pub audit_log: AuditLog,
    pub egress: Arc<Egress>,
    pub outputs: Arc<Outputs>,
    /// The clients of issuers and authenticators.
    pub identities: Arc<Identities>,
    /// Records the data for the console's charts.
    pub history: Arc<HistoryRecorder>,
    /// Measures CPU usage.
    pub usage: Arc<ProcessUsage>,
    /// Detects the node's problems.
    pub monitor: Arc<NodeMonitor>,
    /// Measures shared resources.
    pub sharing: Arc<SharingMonitor>,
    /// Maintains the node's copy of the cluster time.
    pub time: Arc<TimeSync>,
    /// `None` if the node admits no anonymous clients.
    pub anonymous: Option<Arc<AnonymousAccess>>,
}

/// Handles requests about this node.
pub struct NodeAnswers {
    release: Release,
    store: Arc<Store>,
    environment: Arc<Environment>,
    conditions: NodeConditions,
    started: Instant,
}

impl NodeAnswers {
    /// Call this at startup: uptime is measured from here.
    pub fn new(
        release: Release,
        store: &Arc<Store>,
        environment: &Arc<Environment>,
        conditions: &NodeConditions,
    ) -> Self {
        Self {
            release,
            store: Arc::clone(store),
            environment: Arc::clone(environment),
            conditions: conditions.clone(),
            started: clock::monotonic(),
        }
    }

    /// Handles an encoded request, and returns the encoded response.
    ///
    /// # Errors
    /// The request cannot be decoded.
    pub async fn answer(&self, question: Bytes) -> Result<Bytes, String> {
        let question =
            Question::decode(question).map_err(|error| format!("cannot decode the request: {error}"))?;
        let answer = match question.question {
            Some(question) => match self.decide(question).await {
                Ok(answer) => Answer { answer: Some(answer), ..Answer::default() },
                Err(refusal) => operators::refusal(&refusal),
            },
            // The request comes from a newer release. An empty response means "not supported".
            None => Answer::default(),
        };
        Ok(Bytes::from(answer.encode_to_vec()))
    }
}

fn unavailable(reason: impl std::fmt::Display) -> Status {
    Status::unavailable(reason.to_string())
}

fn busy() -> Status {
    unavailable("the connection's thread is busy")
}

fn queues(inspection: Inspection) -> SessionQueues {
    let Inspection { in_flight_messages, queued_messages, bytes, oldest_in_flight_s } = inspection;
    SessionQueues {
        in_flight_messages: in_flight_messages as u64,
        queued_messages: queued_messages as u64,
        bytes: bytes as u64,
        oldest_in_flight_s,
    }
}

impl NodeAnswers {
    async fn flush_activity(&self) -> Result<answer::Answer, Status> {
        let Environment { space_actors, catalog, lease, .. } = &*self.environment;
        // A node without a lease does not read its connections.
        if lease.is_valid() && space_actors.flush_activity(catalog).await {
            return Ok(answer::Answer::Done(Done {}));
        }
        Err(unavailable("the activity of some devices is not stored"))
    }

    async fn decide(&self, question: question::Question) -> Result<answer::Answer, Status> {
        Ok(match question {
            question::Question::Details(asked) => {
                answer::Answer::Details(self.details(asked.state_hash_max_age_s).await)
            }
            question::Question::Clock(_) => answer::Answer::Clock(self.conditions.time.read()),
            question::Question::Drain(request) => {
                self.conditions.drain.log_note(&request.note);
                let sessions_left = self.conditions.drain.start(request.sessions_per_second);
                answer::Answer::Drain(DrainNodeResponse { sessions_left })
            }
            question::Question::Shed(request) => {
                let sessions = self.conditions.drain.shed(request.sessions, request.sessions_per_second);
                answer::Answer::Shed(ShedNodeResponse { sessions })
            }
            question::Question::Rebalancing(_) => {
                answer::Answer::Rebalancing(self.conditions.rebalancer.is_in_pool())
            }
            question::Question::Trust(asked) => {
                answer::Answer::Trust(self.conditions.trust.answer(asked).await.map_err(unavailable)?)
            }
            question::Question::HoldsToken(hash) => {
                answer::Answer::HoldsToken(self.conditions.token.is(&hash))
            }
            question::Question::Usage(_) => answer::Answer::Usage(self.conditions.sharing.report()),
            question::Question::FlushActivity(_) => self.flush_activity().await?,
            question::Question::Undrain(_) => {
                self.conditions.drain.end();
                answer::Answer::Done(Done {})
            }
            question::Question::CreateSnapshot(asked) => self.snapshot(asked).await?,
            question::Question::LogFilter(filter) => {
                logging::set_filter(&filter).map_err(|error| Status::invalid_argument(error.to_string()))?;
                tracing::info!(filter, "the log filter was changed");
                answer::Answer::Done(Done {})
            }
            question::Question::SessionQueues(id) => {
                let slot = self.own_slot(&id)?;
                answer::Answer::SessionQueues(self.queues(slot).await?)
            }
            question::Question::ConnectionLog(request) => {
                let found = connection_log::list(&self.environment, &request).await;
                answer::Answer::ConnectionLog(found.map_err(unavailable)?)
            }
            question::Question::AuditRecords(request) => {
                let found = audit_log::list(self.conditions.audit_log.clone(), &request).await;
                answer::Answer::AuditRecords(found.map_err(unavailable)?)
            }
            question::Question::Device(asked) => {
                let history =
                    device_history::of_device(&self.environment, self.conditions.anonymous.as_deref(), asked);
                answer::Answer::Device(history.await.map_err(unavailable)?)
            }
            question::Question::RefusedClients(count) => answer::Answer::RefusedClients(
                device_history::refused(count as usize, self.conditions.anonymous.as_deref()),
            ),
            question::Question::Backlogs(count) => answer::Answer::Backlogs(self.backlogs(count).await?),
            question::Question::Sessions(asked) => answer::Answer::Backlogs(self.sessions(asked.ids).await?),
            question::Question::Warnings(query) => answer::Answer::Warnings(self.warnings(query).await?),
            question::Question::Outputs(asked) => {
                answer::Answer::Outputs(self.conditions.outputs.reports(asked.ignored_names_of))
            }
            question::Question::SkipOutput(id) => {
                answer::Answer::Outputs(self.conditions.outputs.skip(QueueId(id)))
            }
            question::Question::TestOutput(id) => {
                answer::Answer::TestOutput(self.conditions.outputs.test(QueueId(id)).await)
            }
            question::Question::SecretKeys(theirs) => {
                let keys = self.conditions.egress.merge_keys(theirs.keys).await.map_err(unavailable)?;
                answer::Answer::SecretKeys(SecretKeys { keys })
            }
            question::Question::History(asked) => answer::Answer::History(self.history(asked).await?),
            question::Question::Busiest(asked) => {
                answer::Answer::Traffic(traffic::busiest(&self.environment, asked).await?)
            }
            question::Question::SessionTraffic(id) => {
                answer::Answer::Traffic(traffic::of_connection(&self.environment, self.own_slot(&id)?).await?)
            }
            question::Question::Trace(asked) => {
                answer::Answer::Trace(client_trace::poll(&self.environment, asked).await?)
            }
            question::Question::RecentMessages(asked) => {
                answer::Answer::RecentMessages(recent::answer(&self.environment, asked).await?)
            }
            question::Question::Kick(id) => {
                let slot = self.own_slot(&id)?;
                let shard = &self.environment.shards[usize::from(slot.shard)];
                shard.control(Control::Close(slot.into(), CloseReason::Kicked));
                answer::Answer::Done(Done {})
            }
        })
    }

    async fn warnings(&self, query: AskWarnings) -> Result<NodeWarnings, Status> {
        let backlogs = self.backlogs(BACKLOGS_MAX as u32).await?.sessions;
        let (environment, store) = (Arc::clone(&self.environment), Arc::clone(&self.store));
        let conditions = self.conditions.clone();
        let collecting = tokio::task::spawn_blocking(move || {
            warnings::collect(&environment, &store, &conditions, &query, &backlogs)
        });
        let access =
            self.conditions.anonymous.as_deref().map(AnonymousAccess::description).unwrap_or_default();
        Ok(NodeWarnings { anonymous_access: Some(access), ..collecting.await.map_err(unavailable)? })
    }

    async fn snapshot(&self, asked: CreateSnapshot) -> Result<answer::Answer, Status> {
        if !asked.allow_pending {
            return Ok(answer::Answer::SnapshotIndex(self.store.snapshot_now().await.map_err(unavailable)?));
        }
        let min_index = Some(asked.min_index).filter(|index| *index > 0);
        Ok(match self.store.snapshot_within(min_index, SNAPSHOT_WAIT_MAX).await.map_err(unavailable)? {
            SnapshotProgress::Written(index) => answer::Answer::SnapshotIndex(index),
            SnapshotProgress::Pending(index) => answer::Answer::PendingSnapshotIndex(index),
        })
    }

    async fn history(&self, asked: AskHistory) -> Result<NodeHistory, Status> {
        let history = Arc::clone(&self.conditions.history);
        tokio::task::spawn_blocking(move || history.answer(&asked)).await.map_err(unavailable)
    }

    /// The outbox slot of a session that is connected to this node.
    fn own_slot(&self, id: &str) -> Result<OutboxSlot, Status> {
        let not_found = || Status::not_found(format!("session_id: there is no session {id:?}"));
        let id = SessionId::parse(id).ok_or_else(not_found)?;
        let known = self.environment.catalog.session(id).is_some();
        let has_shard = usize::from(id.shard) < self.environment.shards.len();
        let is_own = self.environment.own_node.get() == Some(id.node);
        if known && has_shard && is_own { Ok(OutboxSlot::from(id)) } else { Err(not_found()) }
    }

    /// The sessions of this node with the largest backlogs. Asks every shard, since any of them may have the largest.
    async fn backlogs(&self, count: u32) -> Result<Backlogs, Status> {
        let count = (count as usize).min(BACKLOGS_MAX);
        let asked = self.environment.shards.iter().map(|shard| {
            let (reply, found) = tokio::sync::oneshot::channel();
            shard.control(Control::Backlogs(count, reply));
            timeout(INSPECTION_MAX, found)
        });
        let mut found = Vec::new();
        for answer in join_all(asked.collect::<Vec<_>>()).await {
            found.extend(answer.ok().and_then(Result::ok).ok_or_else(busy)?);
        }
        found.sort_unstable_by_key(|(_, inspection)| Reverse(inspection.bytes));
        found.truncate(count);
        let node = self.environment.own_node.get().unwrap_or_default();
        let backlog = |(slot, inspection): (OutboxSlot, Inspection)| Backlog {
            session_id: slot.session(node).to_string(),
            queues: Some(queues(inspection)),
        };
        Ok(Backlogs { sessions: found.into_iter().map(backlog).collect() })
    }

    /// The backlogs of the given local sessions. Sessions that have ended in the meantime are omitted.
    async fn sessions(&self, ids: Vec<String>) -> Result<Backlogs, Status> {
        let asked = ids.into_iter().take(BACKLOGS_MAX).map(|session_id| async move {
            let queues = self.queues(self.own_slot(&session_id)?).await?;
            Ok(Backlog { session_id, queues: Some(queues) })
        });
        let found = join_all(asked).await.into_iter();
        let has_ended = |it: &Result<_, Status>| it.as_ref().is_err_and(|it| it.code() == Code::NotFound);
        Ok(Backlogs { sessions: found.filter(|it| !has_ended(it)).collect::<Result<_, _>>()? })
    }

    async fn queues(&self, slot: OutboxSlot) -> Result<SessionQueues, Status> {
        let (reply, inspected) = tokio::sync::oneshot::channel();
        self.environment.shards[usize::from(slot.shard)].control(Control::Inspect(slot.into(), reply));
        match timeout(INSPECTION_MAX, inspected).await {
            Ok(Ok(inspection)) => Ok(queues(inspection)),
            Ok(Err(_)) => Err(Status::not_found("session_id: its connection has just ended")),
            Err(_) => Err(busy()),
        }
    }

    async fn details(&self, hash_max_age_s: u32) -> NodeDetails {
        let latest = self.environment.catalog.state_hash(Duration::from_secs(hash_max_age_s.into())).await;
        let state_hash = latest.map(|it| StateHash { hash: hex::encode(&it.hash), index: it.index });
        let status = self.store.current_status();
        let lease = self.store.lease();
        let serving = lease.is_valid();
        let draining = self.environment.gate.is_draining();
        let state = match status.role {
            _ if draining => "draining",
            _ if !serving => "fenced",
            _ if status.is_leader() => "leader",
            Some(MemberRole::Learner) => "learner",
            _ => "follower",
        };
        let own_id = u32::try_from(status.node_id).unwrap_or_default();
        let mut counted = CounterTotals::default();
        self.environment.shards.iter().for_each(|shard| counted.add(&shard.counters));
        let expires = Timestamp { seconds: self.conditions.certificate.expires_s(), nanos: 0 };
        let chain = self.conditions.certificate.chain_expiry();
        let problems = self.conditions.monitor.problems();
        let reasons: Vec<&str> =
            problems.iter().filter(|it| it.critical).map(|it| it.message.as_str()).collect();
        let node_status = NodeStatus {
            id: status.node_id,
            state: state.to_owned(),
            reason: reasons.join("; "),
            problems,
            clock_offset_ms: clock::offset_ms(),
            term: status.term,
            log_index: status.log_index.unwrap_or_default(),
            applied_index: status.applied_index.unwrap_or_default(),
            connections: counted.connections_open,
            // Without a lease, the catalog still lists the sessions that the node has dropped.
            sessions: if serving { self.environment.catalog.sessions_of_node_count(own_id) } else { 0 },
            uptime_s: clock::monotonic().duration_since(self.started).as_secs(),
            version: self.release.version.clone(),
            newest_format: self.release.formats.newest(),
            state_hash: Some(state_hash.unwrap_or_default()),
            messages_received: counted.messages_received,
            messages_sent: counted.messages_sent,
            certificate_expires_at: Some(expires).filter(|expires| expires.seconds > 0),
            certificate_chain_expires_at: chain.as_ref().map(|it| it.at.into()),
            first_expiring_ca: chain.and_then(|it| it.ca_subject).unwrap_or_default(),
            ..NodeStatus::default()
        };
        NodeDetails {
            status: Some(node_status),
            draining,
            serving,
            epoch: lease.epoch().unwrap_or_default(),
            snapshot_index: status.snapshot_index.unwrap_or_default(),
            disk_free_bytes: status.disk_free_bytes,
            disk_reserve_bytes: status.disk_reserve_bytes,
            log_filter: logging::filter(),
            links: self.links(status.node_id),
            removed: !serving && self.store.is_removed(),
            cpu_cores_used: self.conditions.usage.cores_used(),
            cpu_cores: self.conditions.usage.cores,
            memory_bytes: usage::memory_bytes(),
            disk_size_bytes: status.disk_total_bytes,
        }
    }

    fn links(&self, own_id: u64) -> Vec<LinkDetails> {
        let links = self.store.links();
        let members = self.store.members();
        let members = members.borrow();
        let others = members.iter().filter(|member| member.node_id != own_id);
        others
            .map(|member| {
                let load = links.load(member.node_id);
                LinkDetails {
                    node: member.name.clone(),
                    connected: load.is_connected,
                    backlog_bytes: load.backlog_bytes as u64,
                }
            })
            .collect()
    }
}
