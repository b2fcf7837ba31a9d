//! The gRPC server, the routing of services, and the redaction of secrets.

use std::convert::Infallible;
use std::future::ready;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use rookery_proto::Services;
use rookery_proto::yandex::cloud::iot::devices::v1::AddDevicePasswordRequest;
use rookery_proto::yandex::cloud::operation::operation_service_server::{
    OperationService, OperationServiceServer,
};
use rookery_proto::yandex::cloud::operation::{CancelOperationRequest, GetOperationRequest, Operation};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::NamedService;
use tonic::{Code, Request, Response, Status};
use tonic_prost::ProstCodec;

/// Answers with the ID and the metadata of the request.
struct Echo;

impl OperationService for Echo {
    async fn get(&self, request: Request<GetOperationRequest>) -> Result<Response<Operation>, Status> {
        let (metadata, extensions, asked) = request.into_parts();
        let operation = Operation { id: asked.operation_id, ..Operation::default() };
        Ok(Response::from_parts(metadata, operation, extensions))
    }

    async fn cancel(&self, _: Request<CancelOperationRequest>) -> Result<Response<Operation>, Status> {
        Err(Status::aborted("too late"))
    }
}

/// Sends `id` as field 1. The server expects a string there, so other bytes make the request malformed.
fn call(
    server: OperationServiceServer<Echo>,
    method: &str,
    id: &[u8],
) -> Result<Response<Operation>, Status> {
    let mut request = Request::new(id.to_vec());
    request.metadata_mut().insert("key", 7.into());
    let path = format!("/yandex.cloud.operation.OperationService/{method}").parse().expect("a valid path");
    let mut client = tonic::client::Grpc::new(server);
    client.unary(request, path, ProstCodec::default()).now_or_never().expect("nothing waits")
}

#[test]
fn messages_and_metadata_pass_both_ways() {
    let answer = call(OperationServiceServer::new(Echo), "Get", b"abc").unwrap();
    assert_eq!(answer.get_ref(), &Operation { id: "abc".to_owned(), ..Operation::default() });
    assert_eq!(answer.metadata().get("key").unwrap(), "7");
}

#[test]
fn each_failure_has_its_status() {
    let server = || OperationServiceServer::new(Echo);
    for (server, method, id, code) in [
        (server(), "Cancel", b"abc", Code::Aborted),
        (server(), "Other", b"abc", Code::Unimplemented),
        (server(), "Get", b"ab\xff", Code::Internal),
        (server().max_decoding_message_size(4), "Get", b"abc", Code::OutOfRange),
        (server().max_encoding_message_size(4), "Get", b"abc", Code::OutOfRange),
    ] {
        assert_eq!(call(server, method, id).unwrap_err().code(), code);
    }
}

/// A service that answers every call with one status. The name of one variant is a prefix of the other's.
#[derive(Clone)]
struct Failing<const HAS_LONG_NAME: bool>(Code);

impl<const HAS_LONG_NAME: bool> NamedService for Failing<HAS_LONG_NAME> {
    const NAME: &'static str = if HAS_LONG_NAME { "a.OneMore" } else { "a.One" };
}

impl<const HAS_LONG_NAME: bool> Service<http::Request<Body>> for Failing<HAS_LONG_NAME> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Request<Body>) -> Self::Future {
        Box::pin(ready(Ok(Status::new(self.0, "").into_http())))
    }
}

#[test]
fn a_call_reaches_the_service_with_exactly_its_name() {
    let mut services =
        Services::default().with(Failing::<false>(Code::Aborted)).with(Failing::<true>(Code::NotFound));
    for (path, code) in [
        ("/a.One/Get", Code::Aborted),
        ("/a.OneMore/Get", Code::NotFound),
        ("/a.one/Get", Code::Unimplemented),
        ("/a.One", Code::Unimplemented),
        ("//a.One/Get", Code::Unimplemented),
        ("/", Code::Unimplemented),
        ("*", Code::Unimplemented),
    ] {
        let request = http::Request::builder().uri(path).body(Body::empty()).unwrap();
        let Ok(answer) = services.call(request).now_or_never().expect("nothing waits");
        assert_eq!(Status::from_header_map(answer.headers()).unwrap().code(), code, "{path}");
    }
}

#[test]
fn debug_output_hides_passwords() {
    let request =
        AddDevicePasswordRequest { device_id: "are0".to_owned(), password: "Passw0rdForDevice".to_owned() };
    assert!(!format!("{request:?}").contains("Passw0rd"));
}
