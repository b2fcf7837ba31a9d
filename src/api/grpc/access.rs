//! `rookery.admin.v1.AccessService`.

use std::sync::Arc;

use rookery_proto::rookery::admin::v1::{self as pb, access_service_server::AccessService};
use tonic::{Request, Response, Status};

use super::call::{Backend, accept};
use crate::api::convert::token::token;

/// Implements the service. The access layer has already authenticated the token.
pub struct AccessApi {
    backend: Backend,
}

impl AccessApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl AccessService for AccessApi {
    async fn get_caller(
        &self,
        request: Request<pb::GetCallerRequest>,
    ) -> Result<Response<pb::CallerDetails>, Status> {
        let (call, _) = accept(request)?;
        Ok(Response::new(pb::CallerDetails {
            token: Some(token(&call.caller.token)),
            mqtts_port: self.backend.operators.mqtts_port().map_or(0, u32::from),
        }))
    }

    async fn get_server_authority(
        &self,
        request: Request<pb::GetServerAuthorityRequest>,
    ) -> Result<Response<pb::ServerAuthority>, Status> {
        accept(request)?;
        let operators = Arc::clone(&self.backend.operators);
        let reading = tokio::task::spawn_blocking(move || operators.server_authority());
        let certificate = reading.await.map_err(|_| Status::internal("the certificate could not be read"))?;
        Ok(Response::new(pb::ServerAuthority { certificate }))
    }
}
