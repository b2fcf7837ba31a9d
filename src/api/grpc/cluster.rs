//! `rookery.admin.v1.ClusterService`.

use std::pin::Pin;
use std::time::Duration;

use futures::future::join_all;
use futures::{Stream, StreamExt as _, stream};
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::store::{ClusterMember, MemberRole};
use rookery_proto::rookery::admin::v1::{self as pb, cluster_service_server::ClusterService};
use rookery_proto::rookery::node::v1::{Details, answer, question};
use tokio::time::timeout;
use tokio_stream::wrappers::BroadcastStream;
use tonic::{Request, Response, Status};

use super::request::{Backend, accept, run_blocking};
use crate::api::convert::timestamp;
use crate::api::error::ApiError;
use crate::api::operators::{MemberChange, Overview, ask, find_member, member_name, select_member};
use crate::api::partitions;
use crate::api::problems::{self, ProblemKind};
use crate::api::rebalance;
use crate::api::waiting::WaitKind;

/// The per-node timeout of a status request. It is short because operators check the status when a node hangs.
const ANSWER_WAIT: Duration = Duration::from_secs(3);

pub struct ClusterApi {
    backend: Backend,
}

impl ClusterApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// Fetches a member's status, or marks the member as unreachable.
    async fn status_of(&self, member: &ClusterMember, state_hash_max_age_s: u32) -> pb::NodeStatus {
        let question = question::Question::Details(Details { state_hash_max_age_s });
        let known = pb::NodeStatus {
            name: member.name.clone(),
            id: member.node_id,
            address: member.address.clone(),
            role: role(member.role).to_owned(),
            ..pb::NodeStatus::default()
        };
        let Ok(answer) = timeout(ANSWER_WAIT, ask(&*self.backend.operators, member.node_id, question)).await
        else {
            return unreachable_node(known, &format!("no answer within {} s", ANSWER_WAIT.as_secs()));
        };
        match answer {
            Ok(answer::Answer::Details(pb::NodeDetails { status: Some(status), .. })) => {
                pb::NodeStatus { name: known.name, address: known.address, role: known.role, ..status }
            }
            Ok(_) => {
                unreachable_node(known, "the node sent a response that this version does not understand")
            }

            Err(status) => unreachable_node(known, status.message()),
        }
    }

    /// Summarizes partition health; `None` if there are no partitions. Unreachable nodes count as lost, because
    /// evictions cannot be recorded without a quorum.
    fn queue_health(&self, overview: &Overview, nodes: &[pb::NodeStatus]) -> Option<pb::QueueHealth> {
        let silent: Vec<u64> = nodes.iter().filter(|it| it.state == "unreachable").map(|it| it.id).collect();
        let catalog = self.backend.catalog.view();
        let unfit: Vec<u64> = nodes.iter().filter(|it| problems::is_unfit(it)).map(|it| it.id).collect();
        let found =
            partitions::conditions(&catalog, &self.backend.queues, &overview.members, &silent, &unfit);
        let offline_sessions = catalog.offline_session_count() as u64;
        let losses = catalog.data_losses().map(|loss| pb::PartitionLoss {
            partition: loss.partition.into(),
            at: Some(timestamp(loss.at)),
            total: loss.is_total,
            sessions: loss.sessions,
        });
        let losses = losses.collect();
        (!found.is_empty()).then(|| pb::QueueHealth {
            offline_sessions,
            losses,
            ..partitions::summary(&found)
        })
    }

    async fn change(&self, change: MemberChange) -> Result<(), Status> {
        Ok(self.backend.operators.change(change).await.map_err(ApiError::from)?)
    }
}

/// The name of a member's role.
pub fn role(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Voter => "voter",
        MemberRole::Learner => "learner",
    }
}

fn unreachable_node(known: pb::NodeStatus, reason: &str) -> pb::NodeStatus {
    let problems = vec![ProblemKind::Unreachable.problem(reason)];
    pb::NodeStatus { problems, state: "unreachable".to_owned(), reason: reason.to_owned(), ..known }
}

/// Marks evicted nodes. A node that is isolated, or whose disk hangs, cannot report its own eviction.
fn note_evictions(nodes: &mut [pb::NodeStatus], members: &[ClusterMember], events: &[pb::ClusterEvent]) {
    for (node, member) in nodes.iter_mut().zip(members) {
        if member.epoch.is_none() && matches!(node.state.as_str(), "fenced" | "unreachable") {
            // The event has the reason, unless the eviction happened before this process started.
            let eviction = events.iter().rfind(|it| it.kind == "node-given-up" && it.node == member.name);
            let reason = eviction.map(|it| format!(" ({})", it.text)).unwrap_or_default();
            let message = format!("the cluster runs without this node until the node registers{reason}");
            node.problems.push(ProblemKind::Evicted.problem(message));
        }
    }
}

impl ClusterService for ClusterApi {
    type WatchEventsStream = Pin<Box<dyn Stream<Item = Result<pb::ClusterEvent, Status>> + Send>>;

    async fn get_status(
        &self,
        request: Request<pb::GetClusterStatusRequest>,
    ) -> Result<Response<pb::ClusterStatus>, Status> {
        let (_, request) = accept(request)?;
        let overview = self.backend.operators.overview();
        let committed = self.backend.catalog.view().applied_index();
        let asked =
            overview.members.iter().map(|member| self.status_of(member, request.state_hash_max_age_s));
        let mut nodes = join_all(asked).await;
        problems::complete(&mut nodes, committed);
        let furthest = nodes.iter().map(|node| node.log_index).max().unwrap_or_default();
        for node in nodes.iter_mut().filter(|node| node.state != "unreachable") {
            node.lag = furthest.saturating_sub(node.applied_index);
        }
        // A node that has lost its majority still remembers the last leader, which may be itself.
        let serves = self.backend.operators.stale_since().is_none();
        if serves {
            note_evictions(&mut nodes, &overview.members, &self.backend.operators.events().0);
        }
        let leads = |id: &u64| serves || nodes.iter().any(|node| node.id == *id && node.state == "leader");
        let leader =
            overview.leader_id.filter(leads).map(|id| member_name(&overview, id)).unwrap_or_default();
        let queues = self.queue_health(&overview, &nodes);
        // A node without a lease may have an outdated list of members.
        let spare_voters = if serves && !leader.is_empty() { problems::spare_voters(&nodes) } else { 0 };
        let spare_replicas = queues.as_ref().map_or(u32::MAX, |queues| queues.survives_node_losses);
        Ok(Response::new(pb::ClusterStatus {
            survives_node_losses: Some(spare_voters.min(spare_replicas)),
            cluster_id: overview.cluster_id,
            leader,
            lease_ms: overview.lease_ms,
            fenced_drop_ms: overview.fenced_drop_ms,
            nodes,
            format: overview.format,
            queues,
        }))
    }

    async fn get_rebalance_plan(
        &self,
        request: Request<pb::GetRebalancePlanRequest>,
    ) -> Result<Response<pb::RebalancePlan>, Status> {
        let (_, request) = accept(request)?;
        let overview = self.backend.operators.overview();
        // The plan needs no state hashes.
        let nodes = join_all(overview.members.iter().map(|member| self.status_of(member, u32::MAX))).await;
        let (catalog, tolerance) = (self.backend.catalog.view(), request.tolerance_percent.unsigned_abs());
        run_blocking(move || rebalance::plan(&nodes, tolerance, &catalog)).await.map(Response::new)
    }

    async fn get_fleet(&self, request: Request<pb::GetFleetRequest>) -> Result<Response<pb::Fleet>, Status> {
        accept(request)?;
        let catalog = self.backend.catalog.view();
        // This visits every space, so keep it off the runtime threads, which also renew leases.
        let counting = tokio::task::spawn_blocking(move || {
            let (devices, applications) = catalog.device_and_application_totals();
            let silent: usize = catalog.all_registries().map(|it| catalog.silent_devices(&it.id)).sum();
            (
                catalog.counts(),
                catalog.online(),
                devices,
                (applications, catalog.applications_online()),
                silent,
            )
        });
        let (total, online, devices, applications, silent) =
            counting.await.map_err(|_| Status::internal("counting failed"))?;
        let stale_since = self.backend.operators.stale_since();
        let presence = |total: usize, online: usize| {
            let last_online = online as u64;
            let online = if stale_since.is_some() { 0 } else { last_online };
            Some(pb::Presence { total: total as u64, online, last_online })
        };
        Ok(Response::new(pb::Fleet {
            registries: presence(total.0, online.0),
            devices: presence(devices as usize, online.1),
            applications: presence(applications.0 as usize, applications.1 as usize),
            brokers: presence(total.2, online.2),
            silent_devices: silent as u64,
            last_backup: self.backend.catalog.read(Catalog::last_backup).map(|backup| pb::ScheduledBackup {
                finished_at: Some(timestamp(backup.at)),
                age_seconds: backup.age_s(clock::now()),
                incomplete: backup.is_incomplete,
            }),
            stale_since: stale_since.map(timestamp),
        }))
    }

    async fn list_members(
        &self,
        request: Request<pb::ListMembersRequest>,
    ) -> Result<Response<pb::ListMembersResponse>, Status> {
        accept(request)?;
        let members = self.backend.operators.overview().members.into_iter().map(|member| pb::Member {
            id: member.node_id,
            name: member.name,
            address: member.address,
            role: role(member.role).to_owned(),
            registered: member.epoch.is_some(),
        });
        Ok(Response::new(pb::ListMembersResponse { members: members.collect() }))
    }

    async fn remove_member(
        &self,
        request: Request<pb::RemoveMemberRequest>,
    ) -> Result<Response<pb::RemoveMemberResponse>, Status> {
        let (call, request) = accept(request)?;
        let node_id = select_member(&self.backend.operators.overview(), &request.node, request.node_id)?;
        self.change(MemberChange::Remove(node_id)).await?;
        tracing::info!(node_id, node = request.node, subject = %call.caller.token.id, "Remove member");
        Ok(Response::new(pb::RemoveMemberResponse {}))
    }

    async fn promote_member(
        &self,
        request: Request<pb::PromoteMemberRequest>,
    ) -> Result<Response<pb::PromoteMemberResponse>, Status> {
        let (call, request) = accept(request)?;
        let node_id = find_member(&self.backend.operators.overview(), &request.node)?;
        self.change(MemberChange::Promote(node_id)).await?;
        tracing::info!(node_id, node = request.node, subject = %call.caller.token.id, "Promote member");
        Ok(Response::new(pb::PromoteMemberResponse {}))
    }

    async fn transfer_leadership(
        &self,
        request: Request<pb::TransferLeadershipRequest>,
    ) -> Result<Response<pb::TransferLeadershipResponse>, Status> {
        let (call, request) = accept(request)?;
        let overview = self.backend.operators.overview();
        let candidates: Vec<u64> = match request.node.as_str() {
            "" => other_voters(&overview),
            node => vec![find_member(&overview, node)?],
        };
        let mut refusal = Status::failed_precondition("no other voter is serving");
        for node_id in candidates {
            match self.change(MemberChange::TransferLeadership(node_id)).await {
                Ok(()) => {
                    let leader = member_name(&overview, node_id);
                    tracing::info!(node_id, node_name = leader, subject = %call.caller.token.id, "Transfer leadership");
                    return Ok(Response::new(pb::TransferLeadershipResponse { leader }));
                }
                Err(status) => refusal = status,
            }
        }
        Err(refusal)
    }

    async fn set_lease(
        &self,
        request: Request<pb::SetLeaseRequest>,
    ) -> Result<Response<pb::SetLeaseResponse>, Status> {
        let (call, request) = accept(request)?;
        self.change(MemberChange::SetLease(request.lease_ms)).await?;
        tracing::info!(lease_ms = request.lease_ms, subject = %call.caller.token.id, "Set lease");
        Ok(Response::new(pb::SetLeaseResponse {}))
    }

    async fn watch_events(
        &self,
        request: Request<pb::WatchClusterEventsRequest>,
    ) -> Result<Response<Self::WatchEventsStream>, Status> {
        let (call, _) = accept(request)?;
        let permit = self.backend.admit_wait(&call, WaitKind::Other, None)?;
        let (past, future) = self.backend.operators.events();
        let future = BroadcastStream::new(future).map(move |event| {
            let _held_by_stream = &permit;
            event.map_err(|missed| Status::data_loss(format!("the caller reads too slowly: {missed}")))
        });
        Ok(Response::new(Box::pin(stream::iter(past.into_iter().map(Ok)).chain(future))))
    }
}

/// Registered voters other than the leader.
fn other_voters(overview: &Overview) -> Vec<u64> {
    let serves = |member: &&ClusterMember| {
        member.role == MemberRole::Voter
            && member.epoch.is_some()
            && Some(member.node_id) != overview.leader_id
    };
    overview.members.iter().filter(serves).map(|member| member.node_id).collect()
}
