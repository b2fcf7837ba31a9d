//! Creates a tracing span for each call that passes the access check.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rookery_engine::observe::traces;
use rookery_proto::Services;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tower::{Layer, Service};
use tracing::Instrument as _;

/// The layer that adds the spans.
#[derive(Debug, Clone, Copy)]
pub struct TraceLayer;

impl Layer<Services> for TraceLayer {
    type Service = Traced;

    fn layer(&self, inner: Services) -> Traced {
        Traced { inner }
    }
}

/// The services, wrapped by [`TraceLayer`].
#[derive(Clone)]
pub struct Traced {
    inner: Services,
}

impl Service<Request<Body>> for Traced {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let headers = request.headers();
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let span = traces::call(request.uri().path(), &header);
        if span.is_disabled() {
            return self.inner.call(request);
        }
        let answering = span.in_scope(|| self.inner.call(request)).instrument(span.clone());
        answering
            .inspect(move |answer| {
                if let Ok(response) = answer {
                    traces::answered(&span, status_code(response.headers()));
                }
            })
            .boxed()
    }
}

/// Reads the gRPC status code from the headers, where a trailers-only error response has it. Defaults to OK.
fn status_code(headers: &HeaderMap) -> i64 {
    let code = headers.get("grpc-status").and_then(|code| code.to_str().ok());
    code.and_then(|code| code.parse().ok()).unwrap_or(0)
}
