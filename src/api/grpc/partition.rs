//! `rookery.admin.v1.PartitionService`.

use std::collections::BTreeSet;

use rookery_engine::store::handle::verification::verify_all;
use rookery_proto::rookery::admin::v1::{self as pb, partition_service_server::PartitionService};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use crate::api::error::ApiError;
use crate::api::operators::member_name;
use crate::api::partitions;

pub struct PartitionApi {
    backend: Backend,
}

impl PartitionApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl PartitionService for PartitionApi {
    async fn list(
        &self,
        request: Request<pb::ListPartitionsRequest>,
    ) -> Result<Response<pb::ListPartitionsResponse>, Status> {
        accept(request)?;
        let (catalog, overview) = (self.backend.catalog.view(), self.backend.operators.overview());
        let found = partitions::conditions(&catalog, &self.backend.queues, &overview.members, &[], &[]);
        let partitions = (0..).zip(&found).map(|(number, it)| it.to_pb(number, &overview)).collect();
        let nodes = partitions::nodes(&catalog, &found, &overview);
        Ok(Response::new(pb::ListPartitionsResponse { partitions, nodes }))
    }

    async fn verify(
        &self,
        request: Request<pb::VerifyPartitionsRequest>,
    ) -> Result<Response<pb::VerifyPartitionsResponse>, Status> {
        let (_, pb::VerifyPartitionsRequest { resume }) = accept(request)?;
        let found = verify_all(&self.backend.catalog, &self.backend.queues, resume).await;
        let overview = self.backend.operators.overview();
        let names = |nodes: Vec<u64>| {
            let sorted: BTreeSet<_> = nodes.into_iter().map(|node| member_name(&overview, node)).collect();
            sorted.into_iter().collect()
        };
        let partitions = (0..).zip(found).map(|(number, it)| pb::VerifiedPartition {
            number,
            result: it.result.to_owned(),
            index: it.index,
            matching: names(it.matching),
            differing: names(it.differing),
            missing: names(it.missing),
        });
        Ok(Response::new(pb::VerifyPartitionsResponse { partitions: partitions.collect() }))
    }

    async fn acknowledge_losses(
        &self,
        request: Request<pb::AcknowledgeLossesRequest>,
    ) -> Result<Response<pb::AcknowledgeLossesResponse>, Status> {
        let (call, _) = accept(request)?;
        let partitions = self.backend.catalog.acknowledge_losses().await.map_err(ApiError::from)?;
        tracing::info!(?partitions, subject = %call.caller.token.id, "Acknowledge losses");
        let partitions = partitions.into_iter().map(u32::from).collect();
        Ok(Response::new(pb::AcknowledgeLossesResponse { partitions }))
    }

    async fn recover(
        &self,
        request: Request<pb::RecoverPartitionsRequest>,
    ) -> Result<Response<pb::RecoverPartitionsResponse>, Status> {
        let (call, pb::RecoverPartitionsRequest { dry_run }) = accept(request)?;
        let overview = self.backend.operators.overview();
        let found = self.backend.operators.recover_partitions(dry_run).await.map_err(ApiError::from)?;
        tracing::info!(partitions = found.len(), dry_run, subject = %call.caller.token.id, "Recover partitions");
        let name = |node: u32| member_name(&overview, node.into());
        let partitions = found.into_iter().map(|it| pb::RecoveredPartition {
            number: it.partition.into(),
            survivor: it.survivor.map(name).unwrap_or_default(),
            lost: it.lost.into_iter().map(name).collect::<BTreeSet<_>>().into_iter().collect(),
            sessions: it.sessions,
            damaged: it.is_damaged,
        });
        Ok(Response::new(pb::RecoverPartitionsResponse { partitions: partitions.collect() }))
    }
}
