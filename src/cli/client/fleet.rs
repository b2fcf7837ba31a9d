//! The streaming `FleetService` calls. They use the generated client, because dynamic messages would dominate the cost
//! of a large fleet.

use futures::Stream;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::fleet_service_client::FleetServiceClient;
use tonic::transport::Channel;
use tonic::{Request, Streaming};

use super::{ANSWER_BYTES_MAX, Client, RETRY, is_retryable};
use crate::error::CliError;
use crate::output::remark;

impl Client {
    /// `FleetService.Apply`.
    pub async fn apply(
        &mut self,
        requests: impl Stream<Item = pb::ApplyRequest> + Send + 'static,
    ) -> Result<Streaming<pb::ApplyResponse>, CliError> {
        self.check_format().await?;
        let mut service = self.fleet_service().await?;
        let answers = service.apply(self.authorized(requests)).await;
        answers.map(tonic::Response::into_inner).map_err(|status| self.failed(status))
    }

    /// `FleetService.Export`.
    pub async fn export(
        &mut self,
        request: pb::ExportRequest,
    ) -> Result<Streaming<pb::FleetObject>, CliError> {
        let mut service = self.fleet_service().await?;
        let answers = service.export(self.authorized(request)).await;
        answers.map(tonic::Response::into_inner).map_err(|status| self.failed(status))
    }

    fn authorized<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", self.token.clone());
        request
    }

    /// Connects, and retries while the server cannot be reached.
    async fn fleet_service(&mut self) -> Result<FleetServiceClient<Channel>, CliError> {
        let mut backoff = RETRY;
        let mut attempt = 1;
        let channel = loop {
            match self.checked_channel().await {
                Err(error) if is_retryable(&error) && attempt < self.attempts => {
                    if attempt == 1 {
                        remark(&format!("{error}; trying again"));
                    }
                    attempt += 1;
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                connected => break connected?,
            }
        };
        Ok(FleetServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX))
    }
}
