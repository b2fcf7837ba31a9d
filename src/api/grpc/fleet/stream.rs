//! Reads the options of an `Apply` call, and runs the call. With `no_revive`, a dry run of all objects comes first, so
//! that the last object can still prevent the first change.

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use rookery_engine::domain::labels::Labels;
use rookery_proto::rookery::fleet::v1 as pb;
use tokio::sync::mpsc;
use tonic::Status;

use super::ANSWERS_MAX;
use super::apply::{self, Answers, ApplyRequests};
use super::author::Author;
use super::screening::NO_REVIVE;
use crate::api::error::ApiError;
use crate::api::grpc::call::Backend;
use crate::api::validate::FieldViolation;

/// Maximum size of the requests that one call keeps between its dry run and its changes.
const BUFFERED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Applies each object and sends its result, until the request stream ends or the client disconnects.
pub(super) async fn run(backend: Backend, author: Author, mut requests: ApplyRequests, answers: Answers) {
    let applied = async {
        let first = requests.try_next().await?;
        let missing = || Status::invalid_argument("options: must come first");
        let options = first.and_then(|first| first.options).ok_or_else(missing)?;
        check_kept_labels(&options.keep_labels)?;
        let requests = if options.no_revive && !options.dry_run && !options.passed_dry_run {
            let buffered = buffer(requests).await?;
            reject_revivals(&backend, &author, &options, replay(buffered.clone()), &answers).await?;
            replay(buffered)
        } else {
            requests
        };
        apply::run(backend, author, options, requests, answers.clone()).boxed().await
    };
    if let Err(status) = applied.await {
        // The client may have disconnected.
        let _gone = answers.send(Err(status)).await;
    }
}

/// Fails before the first object, because registries and brokers would otherwise be applied.
fn check_kept_labels(keys: &[String]) -> Result<(), ApiError> {
    Labels::parse(keys.iter().map(|key| (key, "")))
        .map_err(|error| FieldViolation::new("keep_labels", error))?;
    Ok(())
}

/// Reads all requests. They are kept in encoded form, which is several times smaller.
async fn buffer(mut requests: ApplyRequests) -> Result<Vec<Vec<u8>>, Status> {
    let (mut buffered, mut bytes) = (Vec::new(), 0);
    while let Some(request) = requests.try_next().await? {
        bytes += request.encoded_len() + size_of::<Vec<u8>>();
        if bytes > BUFFERED_BYTES_MAX {
            return Err(Status::resource_exhausted(format!(
                "no_revive: the objects must have at most {BUFFERED_BYTES_MAX} bytes, unless you check them with \
                 dry_run first and set passed_dry_run; nothing was changed"
            )));
        }
        buffered.push(request.encode_to_vec());
    }
    Ok(buffered)
}

fn replay(buffered: Vec<Vec<u8>>) -> ApplyRequests {
    let requests = buffered.into_iter().map(|bytes| pb::ApplyRequest::decode(bytes.as_slice()));
    stream::iter(requests).map(|it| it.map_err(|error| Status::internal(error.to_string()))).boxed()
}

/// Performs a dry run, sends the error of each object that brings something back, and fails if there is one.
async fn reject_revivals(
    backend: &Backend,
    author: &Author,
    options: &pb::ApplyOptions,
    requests: ApplyRequests,
    answers: &Answers,
) -> Result<(), Status> {
    let options = pb::ApplyOptions { dry_run: true, deletions_max: u32::MAX, ..options.clone() };
    let (sender, mut planned) = mpsc::channel(ANSWERS_MAX);
    let dry_run = apply::run(backend.clone(), author.clone(), options, requests, sender).boxed();
    let forward = async move {
        let mut rejected = 0_u64;
        while let Some(Ok(answer)) = planned.recv().await {
            if answer.field == NO_REVIVE {
                rejected += 1;
                // Dropping the receiver ends the dry run too.
                if answers.send(Ok(answer)).await.is_err() {
                    break;
                }
            }
        }
        rejected
    };
    match futures::future::join(dry_run, forward).await {
        (result, 0) => result,
        (_, rejected) => Err(Status::failed_precondition(format!(
            "objects that would bring back a deleted device or credential: {rejected}; nothing was changed"
        ))),
    }
}
