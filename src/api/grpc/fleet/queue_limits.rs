//! Checks the session expiry and the queue limits of a fleet file's registries and brokers.

use rookery_engine::domain::catalog::{Catalog, Command, SpaceSettingsPatch};
use rookery_engine::store::queues::Queues;
use rookery_proto::rookery::fleet::v1 as pb;

use super::target::PutTarget;
use crate::api::discarding;
use crate::api::error::ApiError;

/// Rejects an object that would delete queued messages. Has no queues if the caller allows that.
#[derive(Clone)]
pub(super) struct DiscardCheck(Option<Queues>);

impl DiscardCheck {
    pub fn new(queues: Queues, options: &pb::ApplyOptions) -> Self {
        Self((!options.discard).then_some(queues))
    }

    pub async fn run(&self, command: &Command, target: &PutTarget) -> Result<(), ApiError> {
        let (Some(queues), Command::Put(put)) = (&self.0, command) else { return Ok(()) };
        if put.attributes.sessions == SpaceSettingsPatch::default() {
            return Ok(());
        }
        let catalog = target.read(Catalog::clone);
        let existing = catalog.plan_put(put).ok().and_then(|plan| catalog.principal(&plan.into_result().id));
        let Some(owner) = existing else { return Ok(()) };
        Box::pin(discarding::check_settings(queues, catalog, owner.space(), &put.attributes.sessions)).await
    }
}
