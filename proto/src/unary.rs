//! Serves all unary methods with one instance of tonic's generic code.
//!
//! tonic's framing, limits and bodies are generic over the messages, and would be compiled again for each of a hundred
//! methods. So the generated servers let tonic carry bytes, and only decoding and encoding know the types.

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::BoxFuture;
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

type EncodedAnswer = BoxFuture<Response<Bytes>, Status>;

/// A method that takes and gives encoded messages.
pub struct EncodedMethod(Box<dyn FnMut(Request<Bytes>) -> EncodedAnswer + Send>);

impl EncodedMethod {
    pub fn new<Input, Method>(mut method: Method) -> Self
    where
        Input: Message + Default,
        Method: UnaryService<Input, Response: Message, Future: Send + 'static> + Send + 'static,
    {
        Self(Box::new(move |request| {
            let (metadata, extensions, bytes) = request.into_parts();
            let answer = match Input::decode(bytes) {
                Ok(input) => method.call(Request::from_parts(metadata, extensions, input)),
                Err(error) => return unreadable(&error),
            };
            Box::pin(async move { Ok(answer.await?.map(|output| output.encode_to_vec().into())) })
        }))
    }
}

/// INTERNAL, as gRPC prescribes.
fn unreadable(error: &prost::DecodeError) -> EncodedAnswer {
    Box::pin(std::future::ready(Err(Status::internal(error.to_string()))))
}

impl UnaryService<Bytes> for EncodedMethod {
    type Response = Bytes;
    type Future = EncodedAnswer;

    fn call(&mut self, request: Request<Bytes>) -> EncodedAnswer {
        (self.0)(request)
    }
}

/// Leaves messages as they are on the wire.
pub struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

#[cfg(test)]
mod tests {
    use std::future::{Ready, ready};
    use std::task::{Context, Poll, Waker};

    use super::*;

    /// Answers with the length of a text, and with the metadata of the request.
    struct Length;

    impl UnaryService<String> for Length {
        type Response = u64;
        type Future = Ready<Result<Response<u64>, Status>>;

        fn call(&mut self, request: Request<String>) -> Self::Future {
            let (metadata, extensions, text) = request.into_parts();
            ready(Ok(Response::from_parts(metadata, text.len() as u64, extensions)))
        }
    }

    fn call(bytes: &'static [u8]) -> Result<Response<Bytes>, Status> {
        let mut request = Request::new(Bytes::from_static(bytes));
        request.metadata_mut().insert("key", 7.into());
        match EncodedMethod::new(Length).call(request).as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Ready(answer) => answer,
            Poll::Pending => panic!("nothing waits"),
        }
    }

    #[test]
    fn messages_and_metadata_pass_both_ways() {
        let answer = call(b"\x0a\x03abc").unwrap();
        assert_eq!(answer.get_ref().as_ref(), b"\x08\x03");
        assert_eq!(answer.metadata().get("key").unwrap(), "7");
    }

    #[test]
    fn a_request_that_is_cut_off_is_refused() {
        assert_eq!(call(b"\x0a\x03ab").unwrap_err().code(), tonic::Code::Internal);
    }
}
