//! `rookery.admin.v1.PartitionService`.

use rookery_proto::rookery::admin::v1::{self as pb, partition_service_server::PartitionService};
use tonic::{Request, Response, Status};

use super::call::{Backend, accept};
use crate::api::partitions;

/// The service.
pub struct PartitionApi {
    backend: Backend,
}

impl PartitionApi {
    /// Serves what this node knows of the partitions.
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
        let found = partitions::conditions(&catalog, &self.backend.queues, &overview.members, &[]);
        let partitions = (0..).zip(&found).map(|(number, it)| it.to_pb(number, &overview)).collect();
        Ok(Response::new(pb::ListPartitionsResponse { partitions }))
    }
}
