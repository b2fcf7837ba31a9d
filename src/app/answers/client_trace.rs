//! Runs this node's part of a client trace.

use std::sync::Arc;

use rookery_engine::actors::address::slot::OutboxSlot;
use rookery_engine::actors::client_trace::ClientTrace;
use rookery_engine::actors::client_trace::event::TracedClient;
use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::shard::Control;
use rookery_engine::domain::catalog::{PageRequest, SessionFilter};
use rookery_proto::rookery::node::v1::{NodeTrace, PollTrace};
use tokio::time::timeout;
use tonic::Status;

use super::{INSPECTION_MAX, unavailable};
use crate::api::convert;
use crate::api::error::ApiError;

/// Starts, extends or ends a trace, and returns its new events.
pub async fn poll(environment: &Arc<Environment>, asked: PollTrace) -> Result<NodeTrace, Status> {
    let request = asked.request.unwrap_or_default();
    let selector = convert::trace::selector(&request, asked.folders.as_ref()).map_err(ApiError::from)?;
    let renewed = environment.client_traces.renew(asked.id, selector);
    let (trace, is_new) =
        renewed.ok_or_else(|| Status::resource_exhausted("the node has too many traces"))?;
    if is_new && !asked.is_last {
        let context = (Arc::clone(environment), Arc::clone(&trace));
        tokio::task::spawn_blocking(move || attach(&context.0, &context.1)).await.map_err(unavailable)?;
        until_attached(environment).await;
    }
    let (events, total) = trace.take();
    if asked.is_last {
        trace.stop();
    }
    Ok(NodeTrace { events: events.into_iter().map(convert::trace::event).collect(), total })
}

/// Attaches a new trace to the established connections that it selects. May scan the node's sessions, without a lock.
fn attach(environment: &Environment, trace: &Arc<ClientTrace>) {
    let (catalog, selector) = (environment.catalog.view(), &trace.selector);
    let filter = SessionFilter {
        node: Some(environment.own_node.get().unwrap_or_default()),
        entity: selector.entity_id.clone(),
        client_id: selector.client_id.clone(),
        ..SessionFilter::default()
    };
    let everything = PageRequest { size: u32::MAX as usize, after: None };
    for session in catalog.sessions(&filter, &everything).items {
        if session.is_view() || !selector.matches_address(session.peer) {
            continue;
        }
        let client = TracedClient::new(&catalog, Some(&session.principal), &session.client_id, session.peer);
        if selector.matches(&client)
            && let Some(shard) = environment.shards.get(usize::from(session.id.shard))
        {
            shard.control(Control::Trace(
                OutboxSlot::from(session.id).into(),
                Arc::clone(trace),
                Arc::new(client),
            ));
        }
    }
}

/// Waits until each shard has applied its earlier controls, so that no packet after the first response is missed.
async fn until_attached(environment: &Environment) {
    let replies = environment.shards.iter().map(|shard| {
        let (reply, done) = tokio::sync::oneshot::channel();
        shard.control(Control::Meters(0..0, reply));
        done
    });
    // A busy shard attaches the trace later.
    let _ = timeout(INSPECTION_MAX, futures::future::join_all(replies.collect::<Vec<_>>())).await;
}
