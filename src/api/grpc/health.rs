//! `grpc.health.v1.Health`. Reports the same result as `/readyz`, so probes and load balancers can use either.

use std::future::ready;
use std::pin::Pin;
use std::time::Duration;

use futures::{FutureExt as _, Stream, StreamExt as _, stream};
use rookery_background::task;
use rookery_engine::observe::health::Checks;
use tokio::sync::{oneshot, watch};
use tokio::time::{MissedTickBehavior, interval};
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_server::Health};

/// How often the checks run for all watchers.
const INTERVAL: Duration = Duration::from_millis(250);

/// Implements the service. Supports only the empty service name, which means the whole node.
pub struct HealthApi {
    ready: Checks,
    seen: watch::Receiver<ServingStatus>,
}

impl HealthApi {
    /// Answers from these checks until the sender of `stop` is dropped. Then watchers get NOT_SERVING and their streams
    /// end. Must be called on the runtime of the server.
    pub fn start(ready: Checks, stop: oneshot::Receiver<()>) -> Self {
        let (status, seen) = watch::channel(status(&ready));
        tokio::spawn(task::essential("gRPC health", poll_readiness(ready.clone(), status, stop)).boxed());
        Self { ready, seen }
    }
}

fn status(ready: &Checks) -> ServingStatus {
    match ready.run() {
        (true, _) => ServingStatus::Serving,
        (false, _) => ServingStatus::NotServing,
    }
}

async fn poll_readiness(ready: Checks, seen: watch::Sender<ServingStatus>, stop: oneshot::Receiver<()>) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tokio::pin!(stop);
    loop {
        tokio::select! {
            // Completes only when the sender is dropped.
            _ = &mut stop => break,
            _ = ticks.tick() => {
                let now = status(&ready);
                seen.send_if_modified(|known| std::mem::replace(known, now) != now);
            }
        }
    }
    seen.send_if_modified(|known| {
        std::mem::replace(known, ServingStatus::NotServing) != ServingStatus::NotServing
    });
}

fn answer(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

#[tonic::async_trait]
impl Health for HealthApi {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        match request.into_inner().service.as_str() {
            "" => Ok(Response::new(answer(status(&self.ready)))),
            service => Err(Status::not_found(format!(
                "service: unknown service {service:?}; use an empty name to check the node"
            ))),
        }
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let seen = self.seen.clone();
        if request.into_inner().service.is_empty() {
            let answers = WatchStream::new(seen).map(|status| Ok(answer(status)));
            return Ok(Response::new(Box::pin(answers)));
        }
        // The protocol requires the stream to stay open, in case the service appears later.
        let unknown = stream::once(ready(Ok(answer(ServingStatus::ServiceUnknown))));
        let until_stopped = WatchStream::from_changes(seen).filter_map(|_| ready(None));
        Ok(Response::new(Box::pin(unknown.chain(until_stopped))))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use rookery_engine::observe::health::Check;

    use super::*;

    fn asked(service: &str) -> Request<HealthCheckRequest> {
        Request::new(HealthCheckRequest { service: service.to_owned() })
    }

    async fn next(stream: &mut <HealthApi as Health>::WatchStream) -> Option<ServingStatus> {
        stream.next().await.map(|answer| answer.expect("no error").status())
    }

    #[tokio::test]
    async fn health_follows_the_readiness_checks() {
        let is_ready = Arc::new(AtomicBool::new(false));
        let checked = Arc::clone(&is_ready);
        let run = move || if checked.load(Ordering::SeqCst) { Ok(None) } else { Err("draining".to_owned()) };
        let checks = Checks(vec![Check { name: "accepting", run: Arc::new(run) }]);
        let (stopping, stop) = oneshot::channel();
        let health = HealthApi::start(checks, stop);
        let mut watched = health.watch(asked("")).await.unwrap().into_inner();
        let mut unknown = health.watch(asked("a.B")).await.unwrap().into_inner();
        assert_eq!(next(&mut watched).await, Some(ServingStatus::NotServing));
        assert_eq!(next(&mut unknown).await, Some(ServingStatus::ServiceUnknown));
        is_ready.store(true, Ordering::SeqCst);
        assert_eq!(health.check(asked("")).await.unwrap().into_inner().status(), ServingStatus::Serving);
        assert_eq!(health.check(asked("a.B")).await.unwrap_err().code(), tonic::Code::NotFound);
        assert_eq!(next(&mut watched).await, Some(ServingStatus::Serving));
        drop(stopping);
        assert_eq!(next(&mut watched).await, Some(ServingStatus::NotServing));
        assert_eq!((next(&mut watched).await, next(&mut unknown).await), (None, None));
    }
}
