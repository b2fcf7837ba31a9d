//! Admits listings and large requests by their memory, as one layer for all methods and both protocols.
//!
//! A call is admitted when its body is first read. By then the caller is authenticated and the node has caught up, so
//! neither an anonymous caller nor a wait for the leader holds memory. The hold ends when the response is built, which
//! includes its JSON. All other calls never wait: health checks, status, deletions, long polls and streams.

use std::collections::HashSet;
use std::pin::{Pin, pin};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use prost_reflect::MethodDescriptor;
use rookery_engine::budget::MemoryBudget;
use rookery_engine::budget::queue::{AdmittedWork, ReservationQueue};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

use super::access::method::{Method, Needed, path_of};
use super::middleware::{Middleware, ResponseFuture};
use super::rest::ConversionFlag;
use super::{device_csv, rest, validate};

/// A page exists as a message, its encoding, a dynamic message and JSON.
const LISTING_BYTES: usize = 8 << 20;
/// So does a request.
const COPIES_PER_REQUEST: usize = 4;
/// Requests up to this size never wait.
const SMALL_REQUEST_BYTES_MAX: usize = 64 * 1024;
/// A handler that takes longer is waiting for its client, a scan or another node, so its hold ends. What the call has
/// allocated shows in the measurements by then.
const HOLD_MAX: Duration = Duration::from_secs(2);
/// A call fails after waiting this long, which leaves time to respond before the server's timeout.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The paths of the methods that can return many rows.
static LISTINGS: LazyLock<HashSet<String>> = LazyLock::new(|| {
    let methods = validate::descriptors().services().flat_map(|it| it.methods().collect::<Vec<_>>());
    methods.filter(is_listing).map(|method| path_of(&method)).collect()
});

fn is_listing(method: &MethodDescriptor) -> bool {
    match (method.parent_service().name(), method.name()) {
        // `rookery status` needs these, and their size does not depend on the fleet.
        ("ClusterService" | "PartitionService", _) | ("StatusService", "ListWarnings") => false,
        (_, "Peek" | "GetHistory" | "GetRoutes") => true,
        (_, name) => name.starts_with("List") || method.input().get_field_by_name("page_size").is_some(),
    }
}

/// Makes listings and large requests wait for their memory.
#[derive(Clone)]
pub struct Admission {
    queue: Arc<ReservationQueue>,
    request_bytes_max: usize,
}

impl Admission {
    pub fn new(budget: &Arc<MemoryBudget>, request_bytes_max: usize) -> Self {
        Self { queue: Arc::new(ReservationQueue::new(budget)), request_bytes_max }
    }

    /// What a call can need. `None` if the call never waits.
    fn demand(&self, request: &Request<Body>) -> Option<CallDemand> {
        let path = rest::called_path(request)?;
        let method = Method::of(path);
        let is_import = path == device_csv::PARSE_PATH;
        (method.is_unary && method.needed != Needed::Nothing).then(|| CallDemand {
            response_bytes: if LISTINGS.contains(path) { LISTING_BYTES } else { 0 },
            request_bytes_max: if is_import { device_csv::REQUEST_BYTES_MAX } else { self.request_bytes_max },
            declared_bytes: request.body().size_hint().exact().and_then(|it| usize::try_from(it).ok()),
            received_bytes: 0,
            is_grpc: rest::is_grpc(request),
        })
    }
}

impl Middleware for Admission {
    fn call(
        &self,
        mut request: Request<Body>,
        next: impl FnOnce(Request<Body>) -> ResponseFuture,
    ) -> ResponseFuture {
        let Some(demand) = self.demand(&request) else { return next(request) };
        let (queue, (sender, mut admitted)) = (Arc::clone(&self.queue), oneshot::channel());
        let conversion = ConversionFlag::default();
        request.extensions_mut().insert(conversion.clone());
        let gated =
            |inner| Body::new(GatedBody { inner, demand, queue, sender: Some(sender), waiting: None });
        let answering = next(request.map(gated));
        Box::pin(async move {
            let mut answering = pin!(answering);
            let work = tokio::select! {
                biased;
                response = &mut answering => return response,
                Ok(work) = &mut admitted => work,
            };
            if let Ok(response) = timeout(HOLD_MAX, &mut answering).await {
                return response;
            }
            let _kept = conversion.has_begun().then_some(work);
            answering.await
        })
    }
}

/// What is known about the memory of one call.
struct CallDemand {
    response_bytes: usize,
    request_bytes_max: usize,
    /// The size of the request, from `Content-Length` or from the prefix of a gRPC message.
    declared_bytes: Option<usize>,
    received_bytes: usize,
    is_grpc: bool,
}

impl CallDemand {
    /// Notes the next part of the body. Returns the memory to hold, unless the call is small so far.
    fn after(&mut self, data: &[u8]) -> Option<usize> {
        if self.is_grpc
            && self.received_bytes == 0
            && let Some([_, length @ ..]) = data.first_chunk::<5>()
        {
            self.declared_bytes = usize::try_from(u32::from_be_bytes(*length)).ok();
        }
        self.received_bytes += data.len();
        let request_bytes = match self.declared_bytes {
            Some(declared) => declared.max(self.received_bytes).min(self.request_bytes_max),
            None if self.received_bytes > SMALL_REQUEST_BYTES_MAX => self.request_bytes_max,
            None => self.received_bytes,
        };
        (self.response_bytes > 0 || request_bytes > SMALL_REQUEST_BYTES_MAX)
            .then_some(self.response_bytes + COPIES_PER_REQUEST * request_bytes)
    }
}

/// The next frame of a body, an error, or the body's end.
type NextFrame = Option<Result<Frame<Bytes>, Status>>;

/// A request's body that is not read any further while its call waits.
struct GatedBody {
    inner: Body,
    demand: CallDemand,
    queue: Arc<ReservationQueue>,
    /// Passes the hold to the call's future, which outlives the body. `None` once the call has queued.
    sender: Option<oneshot::Sender<AdmittedWork>>,
    /// Yields the frame that was read last, once the call is admitted.
    waiting: Option<BoxFuture<'static, NextFrame>>,
}

impl HttpBody for GatedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        let this = self.get_mut();
        if let Some(waiting) = &mut this.waiting {
            let frame = ready!(waiting.poll_unpin(context));
            this.waiting = None;
            return Poll::Ready(frame);
        }
        let frame = ready!(Pin::new(&mut this.inner).poll_frame(context)).transpose()?;
        let data = frame.as_ref().and_then(Frame::data_ref).map(Bytes::as_ref).unwrap_or_default();
        let Some((bytes, sender)) = this.demand.after(data).and_then(|it| Some((it, this.sender.take()?)))
        else {
            return Poll::Ready(frame.map(Ok));
        };
        let queue = Arc::clone(&this.queue);
        this.waiting = Some(Box::pin(async move {
            let Ok(work) = timeout(WAIT_MAX, queue.admit(bytes as u64)).await else {
                let text =
                    "this node has too little memory for so many listings and large requests; retry later";
                return Some(Err(Status::resource_exhausted(text)));
            };
            // If the call has ended, so does the hold.
            drop(sender.send(work));
            frame.map(Ok)
        }));
        Pin::new(this).poll_frame(context)
    }

    fn size_hint(&self) -> SizeHint {
        if self.waiting.is_some() { SizeHint::default() } else { self.inner.size_hint() }
    }
}

#[cfg(test)]
mod tests;
