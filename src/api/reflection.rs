//! gRPC server reflection, which tools such as grpcurl use.
//!
//! Each version indexes its own copy of all descriptors, and most nodes are never asked. A version is therefore built
//! for its first call.

use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use rookery_proto::{FILE_DESCRIPTOR_SET, Services};
use tonic::server::NamedService;
use tonic_reflection::server::{Builder, Error};
use tower::Service;

use super::validate::descriptors;

/// The services of both versions of the protocol.
pub fn services() -> Services {
    Services::default().with(Lazy::new(Builder::build_v1)).with(Lazy::new(Builder::build_v1alpha))
}

/// Lists the services of this port. The peer services are in the descriptors, but are not served here.
fn builder(own_name: &str) -> Builder<'static> {
    let names = descriptors().services().map(|service| service.full_name().to_owned());
    let others = ["grpc.health.v1.Health", own_name].map(str::to_owned);
    let builder = Builder::configure()
        .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    let served = names.filter(|name| !name.starts_with("rookery.cluster.")).chain(others);
    served.fold(builder, Builder::with_service_name)
}

#[derive(Clone)]
struct Lazy<S> {
    build: fn(Builder<'static>) -> Result<S, Error>,
    service: Arc<OnceLock<S>>,
}

impl<S> Lazy<S> {
    fn new(build: fn(Builder<'static>) -> Result<S, Error>) -> Self {
        Self { build, service: Arc::default() }
    }
}

impl<S: NamedService> NamedService for Lazy<S> {
    const NAME: &'static str = S::NAME;
}

impl<R, S: Service<R> + NamedService + Clone> Service<R> for Lazy<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: R) -> S::Future {
        let build = || (self.build)(builder(S::NAME)).expect("the embedded descriptors are valid");
        self.service.get_or_init(build).clone().call(request)
    }
}
