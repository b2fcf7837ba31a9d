//! `rookery.admin.v1.NodeService`.

use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::store::Evacuation;
use rookery_proto::rookery::admin::v1::{self as pb, node_service_server::NodeService};
use rookery_proto::rookery::node::v1::{CreateSnapshot, Details, Undrain, answer, question};
use tonic::{Request, Response, Status};

use super::cluster::role;
use super::request::{Backend, accept};
use crate::api::error::ApiError;
use crate::api::operators::{MemberChange, ask, find_member, member_name, select_member};

/// How long a call with `allow_pending` waits for a snapshot. Well below the server's call timeout.
const PENDING_AFTER: Duration = Duration::from_secs(5);

pub struct NodeApi {
    backend: Backend,
}

impl NodeApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    async fn ask(&self, node: &str, question: question::Question) -> Result<answer::Answer, Status> {
        let node_id = find_member(&self.backend.operators.overview(), node)?;
        ask(&*self.backend.operators, node_id, question).await
    }
}

/// The error for a response whose type does not match the request.
fn mismatch() -> Status {
    Status::internal("the node sent an unexpected response")
}

impl NodeService for NodeApi {
    async fn get_status(
        &self,
        request: Request<pb::GetNodeStatusRequest>,
    ) -> Result<Response<pb::NodeDetails>, Status> {
        let (_, request) = accept(request)?;
        let overview = self.backend.operators.overview();
        let node_id = select_member(&overview, &request.node, request.node_id)?;
        let question =
            question::Question::Details(Details { state_hash_max_age_s: request.state_hash_max_age_s });
        let answer::Answer::Details(mut details) = ask(&*self.backend.operators, node_id, question).await?
        else {
            return Err(mismatch());
        };
        // Take the name, address and role from the Raft log, not from the node's own report.
        let member = overview.members.iter().find(|member| member.node_id == node_id);
        if let (Some(status), Some(member)) = (details.status.as_mut(), member) {
            status.name.clone_from(&member.name);
            status.address.clone_from(&member.address);
            role(member.role).clone_into(&mut status.role);
        }
        Ok(Response::new(details))
    }

    async fn drain(
        &self,
        request: Request<pb::DrainNodeRequest>,
    ) -> Result<Response<pb::DrainNodeResponse>, Status> {
        let (call, request) = accept(request)?;
        let overview = self.backend.operators.overview();
        let node_id = select_member(&overview, &request.node, request.node_id)?;
        let node = member_name(&overview, node_id);
        tracing::info!(node, subject = %call.caller.token.id, "Drain node");
        match ask(&*self.backend.operators, node_id, question::Question::Drain(request)).await? {
            answer::Answer::Drain(progress) => Ok(Response::new(progress)),
            _ => Err(mismatch()),
        }
    }

    async fn evacuate(
        &self,
        request: Request<pb::EvacuateNodeRequest>,
    ) -> Result<Response<pb::EvacuateNodeResponse>, Status> {
        let (call, pb::EvacuateNodeRequest { node, cancel, duration_s, node_id }) = accept(request)?;
        let overview = self.backend.operators.overview();
        let node_id = select_member(&overview, &node, node_id)?;
        let evacuation = match duration_s {
            _ if cancel => Evacuation::Cancelled,
            0 => Evacuation::Lasting,
            seconds => Evacuation::For(seconds.into()),
        };
        self.backend
            .operators
            .change(MemberChange::Evacuate(node_id, evacuation))
            .await
            .map_err(ApiError::from)?;
        let node = member_name(&overview, node_id);
        tracing::info!(node, cancel, duration_s, subject = %call.caller.token.id, "Evacuate node");
        Ok(Response::new(pb::EvacuateNodeResponse { node, node_id }))
    }

    async fn shed(
        &self,
        request: Request<pb::ShedNodeRequest>,
    ) -> Result<Response<pb::ShedNodeResponse>, Status> {
        let (call, request) = accept(request)?;
        let (node, sessions) = (request.node.clone(), request.sessions);
        tracing::info!(node, sessions, subject = %call.caller.token.id, "Shed sessions");
        match self.ask(&node, question::Question::Shed(request)).await? {
            answer::Answer::Shed(answer) => Ok(Response::new(answer)),
            _ => Err(mismatch()),
        }
    }

    async fn undrain(
        &self,
        request: Request<pb::UndrainNodeRequest>,
    ) -> Result<Response<pb::UndrainNodeResponse>, Status> {
        let (call, request) = accept(request)?;
        let overview = self.backend.operators.overview();
        let node_id = select_member(&overview, &request.node, request.node_id)?;
        let node = member_name(&overview, node_id);
        tracing::info!(node, subject = %call.caller.token.id, "Undrain node");
        ask(&*self.backend.operators, node_id, question::Question::Undrain(Undrain {})).await?;
        Ok(Response::new(pb::UndrainNodeResponse {}))
    }

    async fn create_snapshot(
        &self,
        request: Request<pb::CreateSnapshotRequest>,
    ) -> Result<Response<pb::CreateSnapshotResponse>, Status> {
        let (_, request) = accept(request)?;
        let (begun, mut min_index) = (clock::monotonic(), request.min_index);
        loop {
            let question =
                question::Question::CreateSnapshot(CreateSnapshot { allow_pending: true, min_index });
            let (index, pending) = match self.ask(&request.node, question).await? {
                answer::Answer::SnapshotIndex(index) => (index, false),
                answer::Answer::PendingSnapshotIndex(index) => (index, true),
                _ => return Err(mismatch()),
            };
            // Without `allow_pending`, the server's call timeout ends the loop.
            if !pending || request.allow_pending && begun.elapsed() >= PENDING_AFTER {
                return Ok(Response::new(pb::CreateSnapshotResponse { index, pending }));
            }
            min_index = index;
        }
    }

    async fn set_log_filter(
        &self,
        request: Request<pb::SetLogFilterRequest>,
    ) -> Result<Response<pb::SetLogFilterResponse>, Status> {
        let (call, request) = accept(request)?;
        let node = request.node;
        tracing::info!(node, filter = request.filter, subject = %call.caller.token.id, "Set log filter");
        self.ask(&node, question::Question::LogFilter(request.filter)).await?;
        Ok(Response::new(pb::SetLogFilterResponse {}))
    }
}
