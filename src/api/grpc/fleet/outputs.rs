//! Applies the outputs of a fleet file. They are deferred until the IDs of all registries and brokers are known.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pb::apply_response::Change;
use prost::Message as _;
use rookery_egress::error::InvalidKey;
use rookery_engine::domain::catalog::{Catalog, Command, OutputChange, PutEntity};
use rookery_engine::domain::id::{BrokerId, RegistryId};
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueueId;
use rookery_engine::domain::token::ApiAction;
use rookery_outputs::Outputs;
use rookery_outputs::plan::WantedOutput;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::outputs::v1::Output as OutputKeys;

use super::author::Author;
use super::prune::ListedItems;
use super::target::PutTarget;
use crate::api::convert::output::keys_of;
use crate::api::discarding;
use crate::api::error::ApiError;
use crate::api::names;
use crate::api::validate::FieldViolation;

/// The memory limit for one call's deferred outputs.
const LISTED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// An output of the file.
pub(super) struct ListedOutput {
    /// The output's position in the stream.
    pub number: u64,
    /// The position of the output's registry or broker.
    pub owner: u64,
    pub keys: Box<OutputKeys>,
}

/// The outputs of one call.
pub(super) struct FileOutputs {
    outputs: Arc<Outputs>,
    machine: PutTarget,
    author: Author,
    listed: Vec<ListedOutput>,
    listed_bytes: usize,
    /// The successfully applied, and therefore authorized, registries and brokers, by stream position.
    spaces: BTreeMap<u64, SpaceId>,
    kept: BTreeSet<QueueId>,
}

impl FileOutputs {
    pub fn new(outputs: Arc<Outputs>, machine: PutTarget, author: Author) -> Self {
        let (listed, listed_bytes, spaces, kept) = Default::default();
        Self { outputs, machine, author, listed, listed_bytes, spaces, kept }
    }

    /// Defers an output. The error includes the output's stream position.
    pub fn add(&mut self, listed: ListedOutput) -> Result<(), (u64, ApiError)> {
        self.listed_bytes += size_of::<OutputKeys>() + listed.keys.encoded_len();
        if self.listed_bytes > LISTED_BYTES_MAX {
            let rule = format!("the outputs of one call must have at most {LISTED_BYTES_MAX} bytes");
            return Err((listed.number, FieldViolation::new("object", rule).into()));
        }
        self.listed.push(listed);
        Ok(())
    }

    pub fn take_listed(&mut self) -> Vec<ListedOutput> {
        std::mem::take(&mut self.listed)
    }

    /// Records the ID of a successfully applied registry or broker.
    pub fn note_owner(&mut self, number: u64, entity: &PutEntity, id: &str) {
        let space = match entity {
            PutEntity::Registry { .. } => SpaceId::Registry(RegistryId::new(id)),
            PutEntity::Broker { .. } => SpaceId::Broker(BrokerId::new(id)),
            PutEntity::Device { .. } => return,
        };
        self.spaces.insert(number, space);
    }

    /// The registries and brokers of the file.
    pub fn spaces(&self) -> Vec<SpaceId> {
        self.spaces.values().cloned().collect()
    }

    /// Creates or updates an output to match the file.
    pub async fn put(
        &mut self,
        mut listed: ListedOutput,
        discards: bool,
    ) -> Result<pb::ApplyResponse, ApiError> {
        let no_owner = || FieldViolation::new("registry_id", "its registry or broker was refused");
        let space = self.spaces.get(&listed.owner).ok_or_else(no_owner)?.clone();
        let catalog = self.machine.read(Catalog::clone);
        let token = catalog.token(&self.author.token.id).ok_or(ApiError::Revoked)?;
        let (name, is_administrator) = (listed.keys.name.clone(), token.allows(ApiAction::Administer));
        names::resolve_filters(&catalog, &space.owner(), &mut listed.keys.topics);
        let topic_warnings = names::filter_warnings(&catalog, &space, &listed.keys.topics);
        let wanted = WantedOutput { space, name, keys: keys_of(*listed.keys)?, is_administrator };
        let plan = self.outputs.plan(catalog.clone(), wanted).await?;
        if !discards {
            discarding::check_output(&self.outputs, &catalog, &plan.output).await?;
        }
        self.kept.insert(plan.output.id);
        let change = match plan.changes() {
            false => Change::None,
            true if plan.is_new => Change::Create,
            true => Change::Update,
        };
        if plan.changes() {
            let command = self.outputs.command(&plan, matches!(self.machine, PutTarget::Log(_))).await?;
            self.make(&command, &plan.output, "rookery.audit.OutputService.Put").await?;
        }
        let (number, id, details) = (listed.number, plan.output.id.to_string(), plan.differences);
        Ok(pb::ApplyResponse {
            number,
            change: change.into(),
            id,
            details,
            topic_warnings,
            expression_warnings: warnings_by_setting(plan.warnings).into_iter().collect(),
            ..pb::ApplyResponse::default()
        })
    }

    /// Returns the unlisted outputs of the spaces whose outputs the file lists. Fails if one still holds messages.
    pub async fn surplus(&self, listed: &ListedItems) -> Result<Vec<Arc<Output>>, ApiError> {
        let catalog = self.machine.read(Catalog::clone);
        let lists_any = |space: &SpaceId| catalog.outputs_of(space).any(|it| self.kept.contains(&it.id));
        let spaces: BTreeSet<_> = self
            .spaces
            .values()
            .filter(|it| listed.lists_outputs(it).unwrap_or_else(|| lists_any(it)))
            .collect();
        let is_surplus = |it: &&Arc<Output>| spaces.contains(&it.space) && !self.kept.contains(&it.id);
        let surplus: Vec<_> = catalog.outputs().filter(is_surplus).cloned().collect();
        for output in &surplus {
            self.outputs.check_empty(output).await?;
        }
        Ok(surplus)
    }

    pub async fn delete(&self, output: &Output) -> Result<pb::ApplyResponse, ApiError> {
        let command = Command::ChangeOutput(OutputChange::Delete(output.id));
        self.make(&command, output, "rookery.audit.OutputService.Delete").await?;
        let (id, name) = (output.id.to_string(), self.title(output));
        let change = Change::Delete.into();
        Ok(pb::ApplyResponse { change, id, name, is_output: true, ..pb::ApplyResponse::default() })
    }

    async fn make(
        &self,
        command: &Command,
        output: &Output,
        event_type: &'static str,
    ) -> Result<(), ApiError> {
        let PutTarget::Log(catalog) = &self.machine else {
            return Ok(self.machine.make(command).await.map(drop)?);
        };
        self.outputs.change(command).await?;
        let folder = catalog.read(|catalog| catalog.folder_of(&output.space.owner()).cloned());
        self.author.note(event_type, (output.space.as_str(), &self.title(output)), folder.as_ref(), Ok(()));
        Ok(())
    }

    fn title(&self, output: &Output) -> String {
        let owner = self.machine.read(|catalog| catalog.name_of(&output.space.owner()).to_owned());
        format!("{}/{}", if owner.is_empty() { output.space.as_str() } else { &owner }, output.name)
    }
}

/// The response has one text for each setting.
fn warnings_by_setting(warnings: Vec<InvalidKey>) -> BTreeMap<String, String> {
    let mut texts = BTreeMap::<String, String>::new();
    for InvalidKey { key, rule } in warnings {
        let text = texts.entry(key).or_default();
        text.push_str(if text.is_empty() { "" } else { "; also " });
        text.push_str(&rule);
    }
    texts
}
