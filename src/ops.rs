//! The operations listener: `/metrics`, `/livez`, `/readyz` over plain HTTP, for the internal network.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use hyper::header::{ACCEPT, ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use rookery_engine::observe::health::Checks;
use rookery_engine::observe::metrics::{Metrics, in_prometheus_text};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// Maximum open connections. At the limit the oldest is closed, so that idle clients cannot lock out a health probe.
const CONNECTIONS_MAX: usize = 128;

/// A connection that sends no complete request for this long is closed. Longer than the usual scrape intervals.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(75);

/// Pause after a failed accept, for example when no file descriptor is left.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// How long responses in progress may take during shutdown. An unfinished request must not keep the node from stopping.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

/// The data sources of the operations endpoints.
pub struct Operations {
    /// `/metrics`.
    pub metrics: Metrics,
    /// `/livez`: whether the process should be restarted.
    pub alive: Checks,
    /// `/readyz`: whether the node should get traffic.
    pub ready: Checks,
    /// `/readyz?replicas`: whether its queue replicas have caught up as well.
    pub in_sync: Checks,
}

/// Serves until `stop` completes, and then at most one second more.
pub async fn serve(listener: TcpListener, operations: Arc<Operations>, stop: impl Future<Output = ()>) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT);
    let service = service_fn(move |request| ready(Ok::<_, Infallible>(operations.answer(&request))));
    let (graceful, mut stop) = (GracefulShutdown::new(), pin!(stop));
    let mut connections: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut stop => break,
        };
        let Ok((stream, _)) = accepted else {
            sleep(ACCEPT_RETRY).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() >= CONNECTIONS_MAX
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
        let connection = graceful.watch(http.serve_connection(TokioIo::new(stream), service.clone()));
        // An error ends this connection and concerns its client only.
        connections.push_back(tokio::spawn(connection.map(drop).boxed()));
    }
    drop(listener);
    let _late = timeout(SHUTDOWN_GRACE, graceful.shutdown()).await;
    connections.iter().for_each(JoinHandle::abort);
}

impl Operations {
    /// hyper leaves the body out when it answers HEAD.
    fn answer<Body>(&self, request: &Request<Body>) -> Response<String> {
        let page: fn(&Self) -> Response<String> = match request.uri().path() {
            "/metrics" if wants_plain_text(request) => |it| plain_metrics(&it.metrics),
            "/metrics" => |it| metrics(&it.metrics),
            "/livez" => |it| health(&it.alive),
            "/readyz" if request.uri().query() == Some("replicas") => |it| health(&it.in_sync),
            "/readyz" => |it| health(&it.ready),
            _ => return response(StatusCode::NOT_FOUND, PLAIN_TEXT, String::new()),
        };
        if [Method::GET, Method::HEAD].contains(request.method()) {
            return page(self);
        }
        let mut refusal = response(StatusCode::METHOD_NOT_ALLOWED, PLAIN_TEXT, String::new());
        refusal.headers_mut().insert(ALLOW, HeaderValue::from_static("GET,HEAD"));
        refusal
    }
}

fn metrics(metrics: &Metrics) -> Response<String> {
    match metrics.encode() {
        Ok(text) => response(StatusCode::OK, OPEN_METRICS, text),
        Err(_) => response(StatusCode::INTERNAL_SERVER_ERROR, PLAIN_TEXT, String::new()),
    }
}

/// Whether a client asks for the older text format of Prometheus, and not for OpenMetrics too.
fn wants_plain_text<Body>(request: &Request<Body>) -> bool {
    let accepted = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    accepted.contains("text/plain") && !accepted.contains("application/openmetrics-text")
}

fn plain_metrics(metrics: &Metrics) -> Response<String> {
    match metrics.encode() {
        Ok(text) => response(StatusCode::OK, PROMETHEUS_TEXT, in_prometheus_text(&text)),
        Err(_) => response(StatusCode::INTERNAL_SERVER_ERROR, PLAIN_TEXT, String::new()),
    }
}

fn health(checks: &Checks) -> Response<String> {
    let (healthy, report) = checks.run();
    response(if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, PLAIN_TEXT, report)
}

fn response(status: StatusCode, content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
