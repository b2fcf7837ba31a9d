//! `yandex.cloud.endpoint.ApiEndpointService`: endpoint discovery, which Yandex clients call first, without a token.

use rookery_proto::yandex::cloud::endpoint::{self as pb, api_endpoint_service_server::ApiEndpointService};
use tonic::{Request, Response, Status};

use crate::api::access::CalledHost;
use crate::api::validate::FieldViolation;

/// The service IDs that Yandex clients look up. This listener serves all of them.
const SERVICES: [&str; 8] =
    ["broker-data", "endpoint", "iam", "iot-broker", "iot-data", "iot-devices", "iotbroker", "operation"];

/// Implements the service. Always returns the address that the caller used, the only one known to reach this server.
pub struct EndpointApi;

fn address<T>(request: &Request<T>) -> Result<String, Status> {
    let host = request.extensions().get::<CalledHost>();
    let host =
        host.ok_or_else(|| Status::failed_precondition("the request must include a host (:authority)"))?;
    Ok(host.0.clone())
}

impl ApiEndpointService for EndpointApi {
    async fn get(
        &self,
        request: Request<pb::GetApiEndpointRequest>,
    ) -> Result<Response<pb::ApiEndpoint>, Status> {
        let address = address(&request)?;
        let id = request.into_inner().api_endpoint_id;
        if !SERVICES.contains(&id.as_str()) {
            let rule = format!("must be one of {}", SERVICES.join(", "));
            return Err(Status::not_found(FieldViolation::new("api_endpoint_id", rule).to_string()));
        }
        Ok(Response::new(pb::ApiEndpoint { id, address }))
    }

    async fn list(
        &self,
        request: Request<pb::ListApiEndpointsRequest>,
    ) -> Result<Response<pb::ListApiEndpointsResponse>, Status> {
        let address = address(&request)?;
        let endpoint = |id: &str| pb::ApiEndpoint { id: id.to_owned(), address: address.clone() };
        let endpoints = SERVICES.into_iter().map(endpoint).collect();
        Ok(Response::new(pb::ListApiEndpointsResponse { endpoints, next_page_token: String::new() }))
    }
}
