//! Sessions without a socket: the API exchanges MQTT packets with a local connection over an in-memory pipe.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix_rt::{Arbiter, ArbiterHandle};
use futures::future::BoxFuture;
use rookery_engine::actors::connection;
use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::session::authenticator::TokenLogin;
use rookery_engine::domain::id::TokenId;
use rookery_engine::domain::principal::Principal;
use tokio::io::DuplexStream;

use crate::api::error::ApiError;
use crate::api::follow::SessionOpener;

/// Bytes buffered in each direction. A full buffer applies backpressure, like a full socket.
const BUFFER_BYTES: usize = 256 * 1024;

/// Spreads the sessions over the connection threads.
pub struct ApiSessions {
    environment: Arc<Environment>,
    arbiters: Vec<ArbiterHandle>,
    next: AtomicUsize,
}

impl ApiSessions {
    /// Opens sessions on these threads.
    pub fn new(environment: &Arc<Environment>, arbiters: &[Arbiter]) -> Self {
        let arbiters = arbiters.iter().map(Arbiter::handle).collect();
        Self { environment: Arc::clone(environment), arbiters, next: AtomicUsize::new(0) }
    }
}

impl SessionOpener for ApiSessions {
    fn connect(
        &self,
        principal: Principal,
        token: TokenId,
        peer: SocketAddr,
    ) -> BoxFuture<'_, Result<DuplexStream, ApiError>> {
        Box::pin(async move {
            let (near, far) = tokio::io::duplex(BUFFER_BYTES);
            let environment = Arc::clone(&self.environment);
            let arbiter = &self.arbiters[self.next.fetch_add(1, Ordering::Relaxed) % self.arbiters.len()];
            // If the thread has stopped, the connection is dropped, which closes it.
            let _ = arbiter.spawn_fn(move || {
                let login = TokenLogin { token, principal };
                connection::start_by_token(&environment, Box::new(far), peer, login);
            });
            Ok(near)
        })
    }
}
