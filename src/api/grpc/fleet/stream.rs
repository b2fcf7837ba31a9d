//! Reads the options of an `Apply` call, and runs the call.

use futures::{FutureExt as _, TryStreamExt as _};
use rookery_engine::domain::labels::Labels;
use rookery_proto::rookery::fleet::v1 as pb;
use tonic::Status;

use super::apply::{self, Answers, ApplyRequests};
use super::author::Author;
use crate::api::error::ApiError;
use crate::api::grpc::request::Backend;
use crate::api::validate::FieldViolation;

/// The limit of most file systems.
const FILE_NAME_BYTES_MAX: usize = 255;

/// Applies each object and sends its result, until the request stream ends or the client disconnects.
pub(super) async fn run(backend: Backend, author: Author, mut requests: ApplyRequests, answers: Answers) {
    let applied = async {
        let first = requests.try_next().await?;
        let missing = || Status::invalid_argument("options: must come first");
        let options = first.and_then(|first| first.options).ok_or_else(missing)?;
        check(&options)?;
        apply::run(backend, author, options, requests, answers.clone()).boxed().await
    };
    if let Err(status) = applied.await {
        // The client may have disconnected.
        let _gone = answers.send(Err(status)).await;
    }
}

/// Fails before the first object, because registries and brokers would otherwise be applied.
fn check(options: &pb::ApplyOptions) -> Result<(), ApiError> {
    Labels::parse(options.keep_labels.iter().map(|key| (key, "")))
        .map_err(|error| FieldViolation::new("keep_labels", error))?;
    Ok(check_file_name("file_name", &options.file_name)?)
}

/// The catalog stores the name.
pub(super) fn check_file_name(field: &'static str, name: &str) -> Result<(), FieldViolation> {
    match name.len() {
        ..=FILE_NAME_BYTES_MAX => Ok(()),
        bytes => Err(FieldViolation::new(
            field,
            format!("must have at most {FILE_NAME_BYTES_MAX} bytes (got {bytes})"),
        )),
    }
}
