//! Finds the requests that wait although their handlers have not announced it.
//!
//! A request that is still running after [`SLOW_AFTER`] takes a place for its connection. It is never rejected, because
//! it may have changed something. But while it lasts, further requests with its token and method are expected to wait
//! too, and need a place before they start. The token's other requests are not affected.

use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use smol_str::SmolStr;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

use super::access::{CalledMethod, Caller};
use super::middleware::{Middleware, ResponseFuture};
use super::peer;
use super::waiting::{ConnectionPlace, WaitKind, WaitPermit, Waiter, WaitingRequests, count_down};

const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The ID of a token, and the path of a method.
type RequestClass = (SmolStr, SmolStr);

/// The layer inside the access check that counts slow requests.
#[derive(Clone)]
pub struct SlowRequests {
    waiting: Arc<WaitingRequests>,
    /// Each counted request has a connection of its own, which bounds this map.
    counts: Arc<Mutex<HashMap<RequestClass, u64>>>,
}

/// Counts a slow request until it is dropped.
struct SlowRequest {
    layer: SlowRequests,
    class: RequestClass,
    _permit: WaitPermit,
}

impl Drop for SlowRequest {
    fn drop(&mut self) {
        count_down(&mut self.layer.counts.lock(), std::mem::take(&mut self.class));
    }
}

impl SlowRequests {
    pub fn new(waiting: &Arc<WaitingRequests>) -> Self {
        Self { waiting: Arc::clone(waiting), counts: Arc::default() }
    }

    fn count(self, class: RequestClass, waiter: &Waiter, connection: &ConnectionPlace) -> SlowRequest {
        let permit = self.waiting.occupy(waiter, connection);
        *self.counts.lock().entry(class.clone()).or_default() += 1;
        SlowRequest { layer: self, class, _permit: permit }
    }
}

impl Middleware for SlowRequests {
    fn call(
        &self,
        request: Request<Body>,
        next: impl FnOnce(Request<Body>) -> ResponseFuture,
    ) -> ResponseFuture {
        let extensions = request.extensions();
        let (Some(Caller { token }), Some(CalledMethod(method))) = (extensions.get(), extensions.get())
        else {
            return next(request);
        };
        let (class, waiter) = ((SmolStr::new(token.id.as_str()), method.clone()), Waiter::of_token(token));
        let connection = peer::connection_place(extensions);
        let is_expected = self.counts.lock().contains_key(&class);
        let permit = match is_expected.then(|| self.waiting.admit(WaitKind::Other, &waiter, &connection)) {
            Some(Err(refusal)) => return Box::pin(ready(Ok(Status::from(refusal).into_http()))),
            permit => permit.and_then(Result::ok),
        };
        let (layer, mut answering) = (self.clone(), next(request));
        Box::pin(async move {
            if let Ok(response) = timeout(SLOW_AFTER, &mut answering).await {
                return response;
            }
            // Otherwise the handler has announced its wait, or another request on the connection has.
            let is_unannounced = permit.is_some() || !connection.is_taken();
            let _counted = is_unannounced.then(|| layer.count(class, &waiter, &connection));
            answering.await
        })
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::token::Role;
    use tonic::Code;
    use tonic::codegen::http::Response;

    use super::*;
    use crate::api::access::fixture::token;

    /// Starts a request on a new connection, which takes `seconds` unless it is rejected.
    fn start(layer: &SlowRequests, method: &str, seconds: u64) -> tokio::task::JoinHandle<Code> {
        let mut request = Request::new(Body::empty());
        request.extensions_mut().insert(Caller { token: token(Some(Role::Editor), &[]).into() });
        request.extensions_mut().insert(CalledMethod(method.into()));
        let answering = layer.call(request, |_| {
            Box::pin(async move {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok(Response::new(Body::empty()))
            })
        });
        tokio::spawn(async {
            let Ok(response) = answering.await;
            Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code())
        })
    }

    #[tokio::test(start_paused = true)]
    async fn slow_requests_hold_up_only_their_own_kind_and_only_beyond_their_share() {
        let layer = SlowRequests::new(&Arc::new(WaitingRequests::new(40)));
        let first = start(&layer, "search", 20);
        assert_eq!(start(&layer, "search", 2).await.unwrap(), Code::Ok);
        let searches: Vec<_> = (0..100).map(|_| start(&layer, "search", 10)).collect();
        assert_eq!(start(&layer, "revoke", 2).await.unwrap(), Code::Ok);
        let codes = futures::future::try_join_all(searches).await.unwrap();
        let count = |code| codes.iter().filter(|it| **it == code).count();
        assert_eq!((count(Code::Ok), count(Code::ResourceExhausted)), (23, 77));
        assert_eq!(first.await.unwrap(), Code::Ok);
        assert!(layer.counts.lock().is_empty());
    }
}
