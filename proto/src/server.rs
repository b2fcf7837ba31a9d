//! Support code for the generated servers: one function per kind of gRPC method, which passes the call to tonic.
//!
//! tonic's framing, limits and bodies are generic over the message types, and would be monomorphized for each of about
//! a hundred unary methods. So tonic handles unary messages as bytes, and only decoding and encoding are typed.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message;
use tonic::body::Body;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::tokio_stream::Stream;
use tonic::codegen::{BoxFuture, http};
use tonic::server::{Grpc, UnaryService};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::service_fn;

pub type HttpAnswer = BoxFuture<http::Response<Body>, Infallible>;

type EncodedAnswer = BoxFuture<Response<Bytes>, Status>;

/// Message size limits in bytes. `None` selects tonic's default.
#[derive(Debug, Clone, Copy, Default)]
pub struct MessageLimits {
    pub decoding: Option<usize>,
    pub encoding: Option<usize>,
}

impl MessageLimits {
    fn with<C: Codec>(self, codec: C) -> Grpc<C> {
        Grpc::new(codec).apply_max_message_size_config(self.decoding, self.encoding)
    }
}

/// Decodes the requests of a unary method, and encodes its responses.
pub struct UnaryCodec<Input, Output> {
    decode: fn(Bytes) -> Result<Input, prost::DecodeError>,
    encode: fn(Output) -> Bytes,
}

impl<Input: Message + Default, Output: Message> UnaryCodec<Input, Output> {
    pub fn new() -> Self {
        Self { decode: Input::decode, encode: |output| output.encode_to_vec().into() }
    }
}

/// A request together with the service that handles it.
pub struct ServiceCall<Service> {
    pub service: Arc<Service>,
    pub limits: MessageLimits,
    pub request: http::Request<Body>,
}

impl<Service: Send + Sync + 'static> ServiceCall<Service> {
    pub fn unary<Input, Output, Answer>(
        self,
        UnaryCodec { decode, encode }: UnaryCodec<Input, Output>,
        method: fn(Arc<Service>, Request<Input>) -> Answer,
    ) -> HttpAnswer
    where
        Input: 'static,
        Output: 'static,
        Answer: Future<Output = Result<Response<Output>, Status>> + Send + 'static,
    {
        let Self { service, limits, request } = self;
        let encoded = move |request: Request<Bytes>| -> EncodedAnswer {
            let (metadata, extensions, bytes) = request.into_parts();
            let answer = match decode(bytes) {
                Ok(input) => method(Arc::clone(&service), Request::from_parts(metadata, extensions, input)),
                Err(error) => return unreadable(&error),
            };
            Box::pin(async move { Ok(answer.await?.map(encode)) })
        };
        unary_of_bytes(limits, request, EncodedMethod(Box::new(encoded)))
    }

    pub fn server_streaming<Input, Output, Outputs, Answer>(
        self,
        method: fn(Arc<Service>, Request<Input>) -> Answer,
    ) -> HttpAnswer
    where
        Input: Message + Default + 'static,
        Output: Message + 'static,
        Outputs: Stream<Item = Result<Output, Status>> + Send + 'static,
        Answer: Future<Output = Result<Response<Outputs>, Status>> + Send + 'static,
    {
        let Self { service, limits, request } = self;
        let method = service_fn(move |request| method(Arc::clone(&service), request));
        Box::pin(
            async move { Ok(limits.with(ProstCodec::default()).server_streaming(method, request).await) },
        )
    }

    pub fn client_streaming<Input, Output, Answer>(
        self,
        method: fn(Arc<Service>, Request<Streaming<Input>>) -> Answer,
    ) -> HttpAnswer
    where
        Input: Message + Default + 'static,
        Output: Message + 'static,
        Answer: Future<Output = Result<Response<Output>, Status>> + Send + 'static,
    {
        let Self { service, limits, request } = self;
        let method = service_fn(move |request| method(Arc::clone(&service), request));
        Box::pin(
            async move { Ok(limits.with(ProstCodec::default()).client_streaming(method, request).await) },
        )
    }

    pub fn streaming<Input, Output, Outputs, Answer>(
        self,
        method: fn(Arc<Service>, Request<Streaming<Input>>) -> Answer,
    ) -> HttpAnswer
    where
        Input: Message + Default + 'static,
        Output: Message + 'static,
        Outputs: Stream<Item = Result<Output, Status>> + Send + 'static,
        Answer: Future<Output = Result<Response<Outputs>, Status>> + Send + 'static,
    {
        let Self { service, limits, request } = self;
        let method = service_fn(move |request| method(Arc::clone(&service), request));
        Box::pin(async move { Ok(limits.with(ProstCodec::default()).streaming(method, request).await) })
    }
}

pub fn unknown_method() -> HttpAnswer {
    Box::pin(ready(Ok(Status::unimplemented("").into_http())))
}

/// A handler whose request and response are encoded bytes.
struct EncodedMethod(Box<dyn Fn(Request<Bytes>) -> EncodedAnswer + Send>);

impl UnaryService<Bytes> for EncodedMethod {
    type Response = Bytes;
    type Future = EncodedAnswer;

    fn call(&mut self, request: Request<Bytes>) -> EncodedAnswer {
        (self.0)(request)
    }
}

fn unary_of_bytes(limits: MessageLimits, request: http::Request<Body>, method: EncodedMethod) -> HttpAnswer {
    Box::pin(async move { Ok(limits.with(BytesCodec).unary(method, request).await) })
}

/// Reports an undecodable request as INTERNAL, as gRPC prescribes.
fn unreadable(error: &prost::DecodeError) -> EncodedAnswer {
    Box::pin(ready(Err(Status::internal(error.to_string()))))
}

/// Passes messages through as raw bytes.
struct BytesCodec;

impl BytesCodec {
    /// Starts with small buffers instead of tonic's two 8 KiB buffers per call. Most messages are small, and a larger
    /// one needs only one reallocation. The second argument is tonic's default.
    fn buffers() -> BufferSettings {
        BufferSettings::new(256, 32 * 1024)
    }
}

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

    fn buffer_settings(&self) -> BufferSettings {
        Self::buffers()
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        Self::buffers()
    }
}
