//! Gives a new registry its settings while the cluster writes format 10, in which the command that creates a registry
//! cannot carry them. An ordinary update follows the creation instead.

use super::catalog::{CatalogHandle, fresh_id};
use super::error::StoreError;
use super::features::Feature;
use crate::clock;
use crate::domain::catalog::{
    AttributesPatch, Change, Command, Mutation, Operation, OperationResponse, SpaceSettingsPatch,
    UpdateRegistry,
};
use crate::domain::id::OperationId;

impl CatalogHandle {
    /// Removes the settings that an older node would ignore from the creation of a registry.
    pub(super) fn take_unwritable_settings(&self, change: &mut Change) -> Option<SpaceSettingsPatch> {
        let Change::CreateRegistry(input) = change else { return None };
        let is_writable =
            self.supports(Feature::INITIAL_SETTINGS) || input.settings == SpaceSettingsPatch::default();
        (!is_writable).then(|| std::mem::take(&mut input.settings))
    }

    /// Stores the settings of the registry that `creation` has created.
    pub(super) async fn store_initial_settings(
        &self,
        creation: &Operation,
        sessions: SpaceSettingsPatch,
    ) -> Result<(), StoreError> {
        let OperationResponse::Registry(created) = &creation.response else { return Ok(()) };
        // A retry with an idempotency key gets the first operation, and must not undo later changes.
        let stored = self.read(|catalog| catalog.registry(created.id.as_str()).cloned());
        let is_untouched = stored.is_some_and(|it| {
            it.attributes.created_at == created.attributes.created_at
                && it.attributes.sessions == created.attributes.sessions
        });
        if !is_untouched {
            return Ok(());
        }
        let attributes = AttributesPatch { sessions, ..AttributesPatch::default() };
        let update = UpdateRegistry { id: created.id.clone(), attributes, log_options: None };
        let mutation = Mutation {
            at: clock::now(),
            operation_id: OperationId::new(fresh_id()),
            subject: creation.created_by.clone(),
            idempotency_key: None,
            change: Change::UpdateRegistry(update),
        };
        self.propose_user_change(&Command::Mutate(mutation)).await.map(drop).map_err(|error| {
            let reason = format!(
                "registry {} was created without its default settings ({error}); delete it and create it again",
                created.id
            );
            StoreError::Unavailable { reason, may_have_applied: true }
        })
    }
}
