//! Waiting for the result of a change.

use std::time::Duration;

use prost::Message as _;
use prost_reflect::{DynamicMessage, ReflectMessage as _};
use rookery_proto::yandex::cloud::operation as pb;
use serde_json::{Value as Json, json};
use tonic::Status;

use super::Client;
use super::descriptors::{self, AnyFields};
use crate::error::CliError;

const OPERATION_SERVICE: &str = "yandex.cloud.operation.OperationService";

/// Pause between two polls of an operation that is not done.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Client {
    /// Makes a change. Returns the changed resource, or the operation when `no_wait` is set. A change
    /// without a result, such as a deletion, returns `google.protobuf.Empty`.
    pub async fn change(
        &mut self,
        service: &str,
        method: &str,
        request: Json,
        no_wait: bool,
    ) -> Result<DynamicMessage, CliError> {
        let any = if no_wait { AnyFields::Printed } else { AnyFields::Unpacked };
        let answer = self.call_with(service, method, request, any).await?;
        if no_wait {
            return Ok(answer);
        }
        let mut operation = decode(&answer)?;
        while !operation.done {
            tokio::time::sleep(POLL_INTERVAL).await;
            operation = decode(&self.operation(&operation.id).await?)?;
        }
        Self::result(operation)
    }

    /// Reads an operation.
    pub async fn operation(&mut self, id: &str) -> Result<DynamicMessage, CliError> {
        self.call(OPERATION_SERVICE, "Get", json!({ "operation_id": id })).await
    }

    /// The result of a finished operation.
    fn result(operation: pb::Operation) -> Result<DynamicMessage, CliError> {
        match operation.result {
            Some(pb::operation::Result::Error(error)) => {
                Err(Status::new(error.code.into(), error.message).into())
            }
            Some(pb::operation::Result::Response(any)) => {
                let name = any.type_url.rsplit('/').next().unwrap_or_default();
                let unknown = || CliError::Answer(format!("a result of the unknown type {:?}", any.type_url));
                let descriptor = descriptors::message(name).ok_or_else(unknown)?;
                DynamicMessage::decode(descriptor, any.value.as_slice())
                    .map_err(|error| CliError::Answer(error.to_string()))
            }
            None => Err(CliError::Answer(format!("operation {} is done without a result", operation.id))),
        }
    }
}

fn decode(answer: &DynamicMessage) -> Result<pb::Operation, CliError> {
    let name = answer.descriptor();
    pb::Operation::decode(answer.encode_to_vec().as_slice())
        .map_err(|error| CliError::Answer(format!("{}: {error}", name.full_name())))
}
