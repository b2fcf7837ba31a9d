//! Starts and finds the actors of topic spaces on this node.

use std::collections::HashMap;
use std::sync::Arc;

use actix::prelude::{Actor, ActorContext as _, Addr, Handler};
use actix_rt::ArbiterHandle;
use parking_lot::RwLock;
use tokio::sync::oneshot;

use super::messages::{ProposeActivity, SpaceDeleted};
use super::{SpaceActor, SpaceServices, activity};
use crate::actors::address::post::post_always;
use crate::actors::space::Space;
use crate::domain::principal::SpaceId;
use crate::store::CatalogHandle;

/// The running actors, one for each space that a session of this node has used.
pub struct SpaceActors {
    running: RwLock<HashMap<SpaceId, Addr<SpaceActor>>>,
    arbiters: Vec<ArbiterHandle>,
}

impl SpaceActors {
    /// Actors are spread over `arbiters`, which must not be empty, by a hash of the space ID.
    pub fn new(arbiters: Vec<ArbiterHandle>) -> Self {
        Self { running: RwLock::default(), arbiters }
    }

    /// Returns a space's actor, and starts one if none is running.
    pub fn get_or_start(&self, space: Arc<Space>, services: &Arc<SpaceServices>) -> Addr<SpaceActor> {
        if let Some(address) = self.find(&space.id) {
            return address;
        }
        let mut running = self.running.write();
        if let Some(address) = running.get(&space.id).filter(|known| known.connected()) {
            return address.clone();
        }
        let id = space.id.clone();
        let actor = SpaceActor::new(space, Arc::clone(services));
        let arbiter = &self.arbiters[spread(&id) % self.arbiters.len()];
        let address = SpaceActor::start_in_arbiter(arbiter, move |_| actor);
        running.insert(id, address.clone());
        address
    }

    /// The actor of a space, if it runs.
    pub fn find(&self, id: &SpaceId) -> Option<Addr<SpaceActor>> {
        self.running.read().get(id).filter(|known| known.connected()).cloned()
    }

    /// Stores all activity of this node's devices. Returns whether none has been lost since the last call.
    pub async fn flush_activity(&self, catalog: &CatalogHandle) -> bool {
        let mut is_complete = true;
        for arbiter in &self.arbiters {
            let (sender, flushed) = oneshot::channel();
            arbiter.spawn_fn(move || {
                let _has_stopped_waiting = sender.send(activity::flush());
            });
            is_complete &= flushed.await.unwrap_or(false);
        }
        let mut proposals = Vec::new();
        for (_, address) in self.running.read().iter().filter(|(id, _)| matches!(id, SpaceId::Registry(_))) {
            let (proposed, proposal) = oneshot::channel();
            post_always(address, ProposeActivity { proposed });
            proposals.push(proposal);
        }
        for proposal in proposals {
            let _is_deleted = proposal.await;
        }
        catalog.is_activity_stored().await && is_complete
    }

    /// Stops the actor of a deleted space, if it runs.
    pub fn stop(&self, id: &SpaceId) {
        let removed = self.running.write().remove(id);
        if let Some(address) = removed {
            post_always(&address, SpaceDeleted);
        }
    }
}

impl Handler<SpaceDeleted> for SpaceActor {
    type Result = ();

    fn handle(&mut self, _message: SpaceDeleted, context: &mut Self::Context) {
        context.stop();
    }
}

/// A number that spreads spaces over arbiters: FNV-1a of the ID.
fn spread(id: &SpaceId) -> usize {
    let hash = id.as_str().bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    usize::try_from(hash >> 33).unwrap_or(0)
}
