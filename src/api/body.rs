//! Buffers request bodies, and moves the conversion of large messages off the runtime.

use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Body as _;
use tonic::Status;
use tonic::body::Body;

/// An oversized body of up to this many times the limit is drained before it is rejected. Many HTTP/1 clients read the
/// response only after sending everything, and would otherwise see a broken connection instead of the error.
const DISCARDED_FACTOR_MAX: u64 = 4;

/// Reads a body to its end.
///
/// # Errors
/// OUT_OF_RANGE if the body exceeds `bytes_max`, or the body's own read error.
pub async fn collect(mut body: Body, bytes_max: usize) -> Result<Bytes, Status> {
    let declared = body.size_hint().exact();
    match Limited::new(&mut body, bytes_max).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            if declared.is_some_and(|bytes| bytes <= bytes_max as u64 * DISCARDED_FACTOR_MAX) {
                while let Some(Ok(_discarded)) = body.frame().await {}
            }
            Err(Status::out_of_range(format!("the request body must be at most {bytes_max} bytes")))
        }
        Err(error) => Err(Status::from_error(error)),
    }
}

/// Larger messages are converted on a blocking thread, because the threads of this runtime renew leases.
const CONVERTED_AT_ONCE_MAX: usize = 32 * 1024;

/// Runs `work` for a message of `bytes` bytes: inline if the message is small, otherwise on a blocking thread.
pub async fn convert<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    if bytes <= CONVERTED_AT_ONCE_MAX {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|_| Status::internal("the conversion failed"))
}
