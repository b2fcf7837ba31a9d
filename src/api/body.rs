//! The body of a request as a whole.

use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use tonic::Status;
use tonic::body::Body;

/// Reads a body to its end.
///
/// # Errors
/// OUT_OF_RANGE if it has more than `bytes_max` bytes; otherwise the error that the body ends with.
pub async fn collect(body: Body, bytes_max: usize) -> Result<Bytes, Status> {
    match Limited::new(body, bytes_max).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(Status::out_of_range(format!("the body of a request may have {bytes_max} bytes")))
        }
        Err(error) => Err(Status::from_error(error)),
    }
}
