//! Tests which calls wait for memory, and for how long they hold it.

use std::convert::Infallible;

use futures::future::join_all;
use futures::stream;
use http_body_util::{Full, StreamBody};
use rookery_engine::budget::MemoryAllowance;
use tokio::time::Instant;
use tonic::Code;
use tonic::codegen::http::Response;

use super::*;
use crate::api::body::collect;

const LIST: &str = "/yandex.cloud.iot.devices.v1.DeviceService/List";
const PUBLISH: &str = "/rookery.messages.v1.MessageService/Publish";
/// With this header, the handler spends its time on the conversion to JSON.
const CONVERTS: &str = "converts";
const REQUEST_BYTES_MAX: usize = 1 << 20;

fn grpc(path: &str, bytes: u32) -> Request<Body> {
    let parts = [[&[0][..], &bytes.to_be_bytes()].concat(), vec![0; bytes as usize]];
    let frames = stream::iter(parts.map(|it| Ok::<_, Status>(Frame::data(Bytes::from(it)))));
    let request = Request::post(path).header("content-type", "application/grpc");
    request.body(Body::new(StreamBody::new(frames))).unwrap()
}

/// Makes the calls at once, with handlers that take `handler_s`. Returns when each call ended, and its error.
async fn outcomes(
    reserved_bytes_max: usize,
    handler_s: u64,
    requests: impl IntoIterator<Item = Request<Body>>,
) -> Vec<(u64, Option<Code>)> {
    let (budget, reserved_bytes_max) = (Arc::new(MemoryBudget::default()), reserved_bytes_max as u64);
    budget.renew(MemoryAllowance {
        credit_bytes: 0,
        measure_after_bytes: 1,
        reserved_bytes_max,
        overdraft_bytes_max: usize::MAX,
    });
    let handler = move |request: Request<Body>| async move {
        if request.headers().contains_key(CONVERTS) {
            request.extensions().get::<ConversionFlag>().unwrap().begin();
        }
        if let Err(status) = collect(request.into_body(), REQUEST_BYTES_MAX).await {
            return Ok(status.into_http());
        }
        _ = timeout(Duration::from_secs(handler_s), std::future::pending::<()>()).await;
        Ok(Response::new(Body::empty()))
    };
    let admission = Admission::new(&budget, REQUEST_BYTES_MAX);
    let start = Instant::now();
    let outcome = |response: Result<Response<Body>, Infallible>| {
        let status = Status::from_header_map(response.unwrap().headers());
        (start.elapsed().as_secs(), status.map(|it| it.code()))
    };
    let call = |request| admission.call(request, |it| handler(it).boxed()).map(outcome);
    let outcomes = join_all(requests.into_iter().map(call)).await;
    assert_eq!(budget.reserved_bytes(), 0);
    outcomes
}

async fn ends(reserved_bytes_max: usize, handler_s: u64, requests: Vec<Request<Body>>) -> Vec<u64> {
    let outcomes = outcomes(reserved_bytes_max, handler_s, requests).await;
    assert!(outcomes.iter().all(|(_, error)| error.is_none()), "{outcomes:?}");
    outcomes.into_iter().map(|(end, _)| end).collect()
}

#[tokio::test(start_paused = true)]
async fn listings_and_large_requests_wait_in_order_only_while_memory_is_short() {
    // 100 simultaneous listings took 475 MiB on a node that was limited to 256 MiB.
    let requests = || {
        let listing = Request::get("/rookery/v1/messages").body(Body::empty()).unwrap();
        let creation = Request::post("/iot-devices/v1/devices").body(Body::new(Full::from(vec![0; 100_000])));
        vec![grpc(LIST, 0), listing, grpc(PUBLISH, 100_000), creation.unwrap()]
    };
    assert_eq!(ends(0, 1, requests()).await, [1, 2, 3, 4]);
    assert_eq!(ends(2 * LISTING_BYTES + 100, 1, requests()).await, [1, 1, 2, 2]);
    assert_eq!(ends(3 * LISTING_BYTES, 1, requests()).await, [1, 1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn other_calls_pass_waiting_listings() {
    for path in [
        PUBLISH,
        "/grpc.health.v1.Health/Check",
        "/rookery.admin.v1.ClusterService/GetStatus",
        "/rookery.admin.v1.ClusterService/ListMembers",
        "/rookery.admin.v1.LoginService/ListProviders",
        "/rookery.devices.v1.CommandService/Get",
        "/rookery.fleet.v1.StatusService/ListWarnings",
        "/rookery.messages.v1.MessageService/DeleteStored",
        "/yandex.cloud.iot.devices.v1.DeviceService/Delete",
    ] {
        assert_eq!(
            ends(0, 1, vec![grpc(LIST, 0), grpc(LIST, 0), grpc(path, 1000)]).await,
            [1, 2, 1],
            "{path}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_for_something_else_lets_the_next_one_start() {
    assert_eq!(ends(0, 10, vec![grpc(LIST, 0), grpc(LIST, 0)]).await, [10, 10 + HOLD_MAX.as_secs()]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_conversion_keeps_its_hold() {
    let mut converting = grpc(LIST, 0);
    converting.headers_mut().insert(CONVERTS, 1.into());
    assert_eq!(ends(0, 10, vec![converting, grpc(LIST, 0)]).await, [10, 20]);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_too_long_is_rejected() {
    let outcomes = outcomes(0, 1, (0..30).map(|_| grpc(LIST, 0))).await;
    assert_eq!((outcomes[18], outcomes[29]), ((19, None), (20, Some(Code::ResourceExhausted))));
}

#[test]
fn a_request_of_unknown_size_counts_as_the_largest_once_it_is_not_small() {
    let mut demand = CallDemand {
        response_bytes: 0,
        request_bytes_max: REQUEST_BYTES_MAX,
        declared_bytes: None,
        received_bytes: 0,
        is_grpc: false,
    };
    assert_eq!(demand.after(&vec![b' '; SMALL_REQUEST_BYTES_MAX]), None);
    assert_eq!(demand.after(b" "), Some(COPIES_PER_REQUEST * REQUEST_BYTES_MAX));
}
