//! Routes gRPC calls to services by name.
//!
//! Replaces tonic's `Routes`, which would pull in a web framework for this lookup alone.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;

use crate::server::{HttpAnswer, unknown_method};

type Handler = Arc<dyn Fn(Request<Body>) -> HttpAnswer + Send + Sync>;

/// Hands a call to the service in its path, `/package.Service/Method`. Any other path is answered UNIMPLEMENTED.
/// Clones are cheap.
#[derive(Clone, Default)]
pub struct Services(Arc<HashMap<&'static str, Handler>>);

impl Services {
    /// Adds a generated server. These are always ready, so `poll_ready` is not called.
    #[must_use]
    pub fn with<S>(mut self, server: S) -> Self
    where
        S: Service<Request<Body>, Future = HttpAnswer> + NamedService + Clone + Send + Sync + 'static,
    {
        Arc::make_mut(&mut self.0).insert(S::NAME, Arc::new(move |request| server.clone().call(request)));
        self
    }

    fn find(&self, path: &str) -> Option<&Handler> {
        let (service, _method) = path.strip_prefix('/')?.split_once('/')?;
        self.0.get(service)
    }
}

impl Service<Request<Body>> for Services {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = HttpAnswer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> HttpAnswer {
        match self.find(request.uri().path()) {
            Some(handler) => handler(request),
            None => unknown_method(),
        }
    }
}
