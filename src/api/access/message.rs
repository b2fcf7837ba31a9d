//! Decodes a gRPC request for the access check, before the handler runs.

use bytes::Bytes;
use http_body_util::Full;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tonic::Status;
use tonic::body::Body;

use crate::api::body::collect;

/// The size of the gRPC message prefix: a compression flag and a length.
const HEAD_BYTES: usize = 5;

/// Extracts the single message of a body, and returns the body unchanged. `None` if the message cannot be read, which
/// the handler will report.
///
/// # Errors
/// See [`collect`].
pub async fn read(
    body: Body,
    request: &MessageDescriptor,
    bytes_max: usize,
) -> Result<(Option<DynamicMessage>, Body), Status> {
    let bytes = collect(body, bytes_max.saturating_add(HEAD_BYTES)).await?;
    let message = content(&bytes).and_then(|content| DynamicMessage::decode(request.clone(), content).ok());
    Ok((message, Body::new(Full::new(bytes))))
}

/// Returns the message bytes, if the body is exactly one uncompressed message.
fn content(body: &Bytes) -> Option<Bytes> {
    let (head, content) = body.split_first_chunk::<HEAD_BYTES>()?;
    let [is_compressed, length @ ..] = *head;
    let length = usize::try_from(u32::from_be_bytes(length)).ok()?;
    (is_compressed == 0 && length == content.len()).then(|| body.slice(HEAD_BYTES..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_has_exactly_one_message() {
        let read = |body: &'static [u8]| content(&Bytes::from_static(body));
        assert_eq!(read(b"\0\0\0\0\x02ab").as_deref(), Some(b"ab".as_slice()));
        assert_eq!(read(b"\0\0\0\0\0").as_deref(), Some(b"".as_slice()));
        for other in [b"".as_slice(), b"\0\0\0\0", b"\x01\0\0\0\x02ab", b"\0\0\0\0\x02a", b"\0\0\0\0\x02abc"]
        {
            assert_eq!(read(other), None, "{other:?}");
        }
    }
}
