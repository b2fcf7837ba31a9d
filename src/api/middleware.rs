//! Turns a function around each API call into a Tower layer.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};

pub type ResponseFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// Code that runs around each call.
pub trait Middleware: Clone {
    /// Handles one request. `next` passes the request to the inner service.
    fn call(
        &self,
        request: Request<Body>,
        next: impl FnOnce(Request<Body>) -> ResponseFuture,
    ) -> ResponseFuture;
}

/// Puts a [`Middleware`] in front of a service.
pub struct MiddlewareLayer<M>(pub M);

impl<M: Middleware, S> Layer<S> for MiddlewareLayer<M> {
    type Service = WithMiddleware<M, S>;

    fn layer(&self, inner: S) -> Self::Service {
        WithMiddleware { middleware: self.0.clone(), inner }
    }
}

/// A service wrapped by [`MiddlewareLayer`].
#[derive(Clone)]
pub struct WithMiddleware<M, S> {
    middleware: M,
    inner: S,
}

impl<M: Middleware, S> Service<Request<Body>> for WithMiddleware<M, S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = ResponseFuture>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        self.middleware.call(request, |request| self.inner.call(request))
    }
}
