//! Applies the outputs of a fleet file. They are deferred until the IDs of all registries and brokers are known.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pb::apply_response::Change;
use prost::Message as _;
use rookery_egress::error::InvalidKey;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    Catalog, Command, FleetPart, MergeOptions, ObjectState, OutputChange, PartKind, PutEntity, SkipRemedy,
    UnappliedPart, UnlistedFate,
};
use rookery_engine::domain::id::{BrokerId, RegistryId};
use rookery_engine::domain::output::{Intake, Output};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::token::ApiAction;
use rookery_outputs::plan::WantedOutput;
use rookery_outputs::{OutputError, Outputs};
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::outputs::v1::Output as OutputKeys;

use super::failure::is_over_quota;
use super::prune::ListedItems;
use super::put::ApplyContext;
use super::target::PutTarget;
use super::{queue_limits, report};
use crate::api::convert::output::keys_of;
use crate::api::discarding;
use crate::api::error::ApiError;
use crate::api::names;
use crate::api::validate::FieldViolation;

/// The memory limit for one call's deferred outputs.
const LISTED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// How long a call waits for the outputs that it prunes to deliver their messages.
const DRAIN_WAIT: Duration = Duration::from_secs(30);

/// An output of the file.
pub(super) struct ListedOutput {
    /// The output's position in the stream.
    pub number: u64,
    /// The position of the output's registry or broker.
    pub owner: u64,
    pub keys: Box<OutputKeys>,
    pub flags: MergeOptions,
}

/// The outputs of one call.
pub(super) struct FileOutputs {
    outputs: Arc<Outputs>,
    shared: Arc<ApplyContext>,
    listed: Vec<ListedOutput>,
    listed_bytes: usize,
    /// The successfully applied, and therefore authorized, registries and brokers, by stream position.
    spaces: BTreeMap<u64, SpaceId>,
    /// The stream positions of those that a quota has no room for.
    skipped_spaces: BTreeSet<u64>,
    kept: BTreeSet<(SpaceId, String)>,
    /// Whether a quota had no room for an output. It may be meant to replace one, so none is pruned.
    is_incomplete: bool,
}

impl FileOutputs {
    pub fn new(outputs: Arc<Outputs>, shared: Arc<ApplyContext>) -> Self {
        let (listed, listed_bytes, spaces, skipped_spaces, kept) = Default::default();
        Self { outputs, shared, listed, listed_bytes, spaces, skipped_spaces, kept, is_incomplete: false }
    }

    /// Defers an output. The error includes the output's stream position.
    pub fn add(&mut self, listed: ListedOutput) -> Result<(), (u64, ApiError)> {
        self.listed_bytes += size_of::<(ListedOutput, OutputKeys)>() + listed.keys.encoded_len();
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

    pub fn note_skipped_owner(&mut self, number: u64) {
        self.skipped_spaces.insert(number);
    }

    pub fn has_skipped_owners(&self) -> bool {
        !self.skipped_spaces.is_empty()
    }

    /// Whether the last registry or broker before this stream position was skipped.
    pub fn is_owner_skipped(&self, number: u64) -> bool {
        self.skipped_spaces.range(..number).next_back()
            > self.spaces.range(..number).next_back().map(|it| it.0)
    }

    /// The registries and brokers of the file.
    pub fn spaces(&self) -> Vec<SpaceId> {
        self.spaces.values().cloned().collect()
    }

    /// Creates or updates an output to match the file, as far as the rule allows.
    pub async fn put(&mut self, listed: ListedOutput) -> Result<pb::ApplyResponse, ApiError> {
        if self.is_owner_skipped(listed.number) {
            return Ok(report::skipped(&"its registry or broker was skipped"));
        }
        match self.merge_and_put(listed).await {
            Err(error) if is_over_quota(&error) => {
                self.is_incomplete = true;
                Ok(report::skipped(&error))
            }
            result => result,
        }
    }

    async fn merge_and_put(&mut self, mut listed: ListedOutput) -> Result<pb::ApplyResponse, ApiError> {
        let no_owner = || FieldViolation::new("registry_id", "its registry or broker was refused");
        let space = self.spaces.get(&listed.owner).ok_or_else(no_owner)?.clone();
        let (shared, catalog) = (&self.shared, self.shared.machine.read(Catalog::clone));
        let token = catalog.token(&shared.author.token.id).ok_or(ApiError::Revoked)?;
        let (name, is_administrator) = (listed.keys.name.clone(), token.allows(ApiAction::Administer));
        names::resolve_filters(&catalog, &space.owner(), &mut listed.keys.topics);
        let topic_warnings = names::filter_warnings(&catalog, &space, &listed.keys.topics);
        let wanted = WantedOutput {
            space: space.clone(),
            name: name.clone(),
            keys: keys_of(*listed.keys)?,
            is_administrator,
        };
        let plan = self.outputs.plan(catalog.clone(), wanted).await;
        let state = match &plan {
            _ if catalog.require_output(&space, &name).is_err() => ObjectState::Missing,
            Ok(plan) if !plan.changes() => ObjectState::Equal,
            _ => ObjectState::Different,
        };
        let options = shared.listed.lock().options_in(space.as_str(), &listed.flags);
        let merged =
            catalog.merge_object(space.as_str(), FleetPart::new(PartKind::Output, &name), state, &options);
        let mut answer = report::answer(&merged);
        answer.records_writers |= shared.listed.lock().add_output(&space, merged.owner, &catalog);
        self.kept.insert((space, name));
        // An outside change can also make the file's settings invalid, such as a secret that is to be kept.
        if merged.is_skipped {
            return Ok(answer);
        }
        let plan = plan?;
        if !shared.call.given.discard
            && !self.may_discard(&plan.output)
            && let Some(loss) =
                queue_limits::reason(discarding::check_output(&self.outputs, &catalog, &plan.output).await)?
        {
            return Ok(report::answer_of(&UnappliedPart::skipped("", loss, SkipRemedy::Discard)));
        }
        let is_real = matches!(shared.machine, PutTarget::Log(_));
        let change = match plan.changes() {
            true => Some(self.outputs.command(&plan, is_real).await?),
            false => None,
        };
        match catalog.command_of_file(merged.write, change) {
            Some(command) if plan.changes() => {
                self.make(&command, &plan.output, "rookery.audit.OutputService.Put").await?
            }
            Some(command) => drop(shared.machine.make(&command).await?),
            None => {}
        }
        answer.set_change(match state {
            ObjectState::Equal => Change::None,
            ObjectState::Missing => Change::Create,
            ObjectState::Different => Change::Update,
        });
        Ok(pb::ApplyResponse {
            id: plan.output.id.to_string(),
            details: plan.differences,
            topic_warnings,
            expression_warnings: warnings_by_setting(plan.warnings).into_iter().collect(),
            ..answer
        })
    }

    /// The unlisted outputs to remove, and the responses for those that stay.
    pub fn surplus(
        &self,
        listed: &ListedItems,
        catalog: &Catalog,
    ) -> (Vec<Arc<Output>>, Vec<pb::ApplyResponse>) {
        let (mut surplus, mut staying) = (Vec::new(), Vec::new());
        for space in self.spaces.values().collect::<BTreeSet<_>>() {
            let Some(listing) = listed.listing(space.as_str()) else { continue };
            let is_listed_kind =
                listed.lists_outputs(space).unwrap_or_else(|| self.kept.iter().any(|(it, _)| it == space));
            for output in catalog
                .outputs_of(space)
                .filter(|it| !self.kept.contains(&(space.clone(), it.name.to_string())))
            {
                match listing.fate_of_object(
                    catalog,
                    &FleetPart::new(PartKind::Output, &output.name),
                    is_listed_kind,
                ) {
                    UnlistedFate::Remove if self.is_incomplete && !self.may_discard(output) => {
                        staying.push(self.not_removed(output, "a skipped output may replace it".to_owned()));
                    }
                    UnlistedFate::Remove => match alarms_of(catalog, output) {
                        Some(alarms) if !self.may_discard(output) => {
                            staying.push(self.not_removed(output, format!("the rule has {alarms}")));
                        }
                        _ => surplus.push(Arc::clone(output)),
                    },
                    UnlistedFate::Leave(part) => staying.push(self.about(output, report::answer_of(&part))),
                    UnlistedFate::Ignore => {}
                }
            }
        }
        (surplus, staying)
    }

    /// Closes the intake of each output, and deletes those that become empty in time.
    pub async fn remove(&self, surplus: &[Arc<Output>]) -> Result<Vec<pb::ApplyResponse>, ApiError> {
        let (is_real, closed) =
            (matches!(self.shared.machine, PutTarget::Log(_)), Intake::Topics(Vec::new()));
        for output in surplus.iter().filter(|it| is_real && it.alarm.is_none() && it.intake != closed) {
            let output = Arc::new(Output {
                intake: closed.clone(),
                revision: output.revision + 1,
                ..Output::clone(output)
            });
            let partitions = self.shared.machine.read(Catalog::partition_count);
            let command =
                Command::ChangeOutput(OutputChange::Put { output: Arc::clone(&output), partitions });
            self.make(&self.pruning(&output, command, false), &output, "rookery.audit.OutputService.Put")
                .await?;
        }
        let (begun, mut answers) = (clock::monotonic(), Vec::new());
        for output in surplus {
            let obstacle = loop {
                match self.outputs.check_empty(output).await {
                    _ if self.may_discard(output) => break None,
                    // Each check of an output that holds messages takes half a second.
                    Err(OutputError::HoldsMessages { dead: 0, .. }) if !output.is_paused && !is_real => {
                        break None;
                    }
                    Err(OutputError::HoldsMessages { dead: 0, .. })
                        if !output.is_paused && begun.elapsed() < DRAIN_WAIT => {}
                    Err(OutputError::HoldsMessages { waiting, dead, .. }) => {
                        break Some(format!(
                            "it holds {waiting} messages and {dead} dead letters; it takes no new ones, and a later apply removes it once it is empty"
                        ));
                    }
                    checked => break checked.err().map(|error| error.to_string()),
                }
            };
            answers.push(match obstacle {
                Some(reason) => self.not_removed(output, reason),
                None => self.delete(output).await?,
            });
        }
        Ok(answers)
    }

    fn may_discard(&self, output: &Output) -> bool {
        self.shared.call.names_for_discard(&[
            &output.name,
            &self.title(output),
            &format!("{}/{}", output.space.as_str(), output.name),
        ])
    }

    fn not_removed(&self, output: &Output, reason: String) -> pb::ApplyResponse {
        self.about(
            output,
            report::answer_of(&UnappliedPart::skipped("its removal", reason, SkipRemedy::Discard)),
        )
    }

    fn about(&self, output: &Output, answer: pb::ApplyResponse) -> pb::ApplyResponse {
        pb::ApplyResponse { id: output.id.to_string(), name: self.title(output), is_output: true, ..answer }
    }

    fn pruning(&self, output: &Output, command: Command, is_removed: bool) -> Command {
        let part = FleetPart::new(PartKind::Output, &output.name);
        self.shared
            .machine
            .read(|catalog| catalog.pruning_command(output.space.as_str(), part, command, is_removed))
    }

    async fn delete(&self, output: &Output) -> Result<pb::ApplyResponse, ApiError> {
        let command = self.pruning(output, Command::ChangeOutput(OutputChange::Delete(output.id)), true);
        let alarms = self.shared.machine.read(|catalog| alarms_of(catalog, output));
        let details = alarms.into_iter().map(|alarms| format!("clears {alarms}")).collect();
        self.make(&command, output, "rookery.audit.OutputService.Delete").await?;
        Ok(self.about(
            output,
            pb::ApplyResponse { change: Change::Delete.into(), details, ..pb::ApplyResponse::default() },
        ))
    }

    async fn make(
        &self,
        command: &Command,
        output: &Output,
        event_type: &'static str,
    ) -> Result<(), ApiError> {
        let PutTarget::Log(catalog) = &self.shared.machine else {
            return Ok(self.shared.machine.make(command).await.map(drop)?);
        };
        self.outputs.change(command).await?;
        let folder = catalog.read(|catalog| catalog.folder_of(&output.space.owner()).cloned());
        self.shared.author.note(
            event_type,
            (output.space.as_str(), &self.title(output)),
            folder.as_ref(),
            Ok(()),
        );
        Ok(())
    }

    fn title(&self, output: &Output) -> String {
        let owner = self.shared.machine.read(|catalog| catalog.name_of(&output.space.owner()).to_owned());
        format!("{}/{}", if owner.is_empty() { output.space.as_str() } else { &owner }, output.name)
    }
}

/// The alarms that deleting an output would clear, in words.
fn alarms_of(catalog: &Catalog, output: &Output) -> Option<String> {
    let counts = catalog.alarm_counts(output);
    let parts =
        [("active", counts.active()), ("muted", counts.muted)].into_iter().filter(|(_, count)| *count > 0);
    parts
        .map(|(state, count)| format!("{state} alarms ({count})"))
        .reduce(|all, part| format!("{all} and {part}"))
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
