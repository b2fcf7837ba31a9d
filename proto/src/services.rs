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
    pub fn with<S>(self, server: S) -> Self
    where
        S: Service<Request<Body>, Future = HttpAnswer> + NamedService + Clone + Send + Sync + 'static,
    {
        self.with_handler(S::NAME, Arc::new(move |request| server.clone().call(request)))
    }

    fn with_handler(mut self, name: &'static str, handler: Handler) -> Self {
        Arc::make_mut(&mut self.0).insert(name, handler);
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

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt as _;
    use tonic::{Code, Status};

    use super::*;

    fn failing_with(code: Code) -> Handler {
        Arc::new(move |_| Box::pin(ready(Ok(Status::new(code, "").into_http()))))
    }

    #[test]
    fn a_call_reaches_the_service_with_exactly_its_name() {
        let mut services = Services::default()
            .with_handler("a.One", failing_with(Code::Aborted))
            .with_handler("a.OneMore", failing_with(Code::NotFound));
        for (path, code) in [
            ("/a.One/Get", Code::Aborted),
            ("/a.OneMore/Get", Code::NotFound),
            ("/a.one/Get", Code::Unimplemented),
            ("/a.One", Code::Unimplemented),
            ("//a.One/Get", Code::Unimplemented),
            ("/", Code::Unimplemented),
            ("*", Code::Unimplemented),
        ] {
            let request = Request::builder().uri(path).body(Body::empty()).unwrap();
            let Ok(answer) = services.call(request).now_or_never().expect("nothing waits");
            assert_eq!(Status::from_header_map(answer.headers()).unwrap().code(), code, "{path}");
        }
    }
}
