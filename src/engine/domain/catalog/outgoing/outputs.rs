//! Manages the outputs of registries and brokers, and matches messages against them.
//!
//! Outputs are not in the subscription index. A space has only a few, and unlike clients they receive messages both to
//! and from devices.

use std::sync::Arc;

use smol_str::SmolStr;

use super::output_table::OutputChange;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::entity::{Export, Resource};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::resources::registries::check_count;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::fairness::SharedResource;
use crate::domain::kind::Kind;
use crate::domain::output::{Intake, Output, is_client_topic, selects};
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::domain::queue::policy::QueuePolicy;

impl Catalog {
    /// Whether the cluster has any output.
    #[inline]
    pub fn has_outputs(&self) -> bool {
        !self.outputs.by_id.is_empty()
    }

    /// All outputs, by their spaces and names.
    pub fn outputs(&self) -> impl Iterator<Item = &Arc<Output>> {
        self.outputs.by_name.values()
    }

    /// A copy in which the running outputs that `selects` accepts are paused, because the original cluster may still
    /// be running.
    #[must_use]
    pub fn with_outputs_paused(&self, selects: impl Fn(&Output) -> bool) -> Self {
        let mut paused = self.clone();
        for output in self.outputs().filter(|output| !output.is_paused && selects(output)) {
            paused.outputs.insert(Arc::new(Output {
                is_paused: true,
                is_paused_by_restore: true,
                ..Output::clone(output)
            }));
        }
        paused
    }

    /// The outputs of a registry or broker, sorted by name.
    pub fn outputs_of<'a>(&'a self, space: &'a SpaceId) -> impl Iterator<Item = &'a Arc<Output>> {
        let from_first = self.outputs.by_name.range((space.clone(), SmolStr::default())..);
        from_first.map(|(_, output)| output).take_while(move |output| output.space == *space)
    }

    /// Whether messages for the outputs of a space carry their client ID. Other spaces do not pay for storing it.
    pub fn outputs_read_client_id(&self, space: &SpaceId) -> bool {
        self.outputs_of(space).any(|output| output.reads_client_id)
    }

    /// The client ID to store with a message: empty unless an output of the space reads it.
    pub fn client_id_for_outputs(&self, space: &SpaceId, client_id: Option<&SmolStr>) -> SmolStr {
        client_id.filter(|_| self.outputs_read_client_id(space)).cloned().unwrap_or_default()
    }

    /// The output with this name.
    ///
    /// # Errors
    /// [`Rejection::NotFound`].
    pub fn require_output(&self, space: &SpaceId, name: &str) -> Result<&Arc<Output>, Rejection> {
        self.outputs
            .by_name
            .get(&(space.clone(), name.into()))
            .ok_or_else(|| not_found(Resource::Output, name))
    }

    /// The output whose messages or dead letters are in the queues with this ID.
    pub fn output_of_queue(&self, id: QueueId) -> Option<&Arc<Output>> {
        self.outputs.by_id.get(&Output::id_of(id.0))
    }

    /// The space and the combined queue policy of a shared subscription, an output or its dead letters; `None` if the
    /// owner no longer exists.
    pub fn joint_queue_policy(&self, id: QueueId) -> Option<(SpaceId, QueuePolicy)> {
        self.queue_policy(id.shared_subscription_id()).or_else(|| {
            let output = self.output_of_queue(id)?;
            Some((output.space.clone(), output.queue_policy(id, self.has(Gate::AUTO_QUEUES))))
        })
    }

    /// The queues of the outputs that match a topic.
    pub fn outputs_matching(&self, space: &SpaceId, topic: &CanonicalTopic) -> Vec<QueueId> {
        self.outputs_of(space).filter(|it| self.takes(space, &it.intake, topic)).map(|it| it.id).collect()
    }

    /// Whether an output with this [`Intake`] matches a topic.
    pub fn takes(&self, space: &SpaceId, intake: &Intake, topic: &CanonicalTopic) -> bool {
        let aliases = self.aliases_of_topic(space, topic);
        let settings = self.topic_settings_of(space);
        match intake {
            Intake::Everything => is_client_topic(topic),
            Intake::Topics(filters) => {
                filters.iter().any(|filter| selects(filter, topic, &aliases, settings))
            }
            // Exports include only `events` and `commands` (U-I6).
            Intake::Stream(stream) => {
                matches!(topic.kind(), Some(Kind::Events | Kind::Commands))
                    && self
                        .export_filter(space, stream)
                        .is_some_and(|it| it.is_empty() || selects(it, topic, &aliases, settings))
            }
        }
    }

    /// The data stream exports that no output serves.
    pub fn unserved_exports(&self) -> impl Iterator<Item = &Arc<Export>> {
        self.exports.values().filter(|export| {
            let (space, served) =
                (SpaceId::Registry(export.registry_id.clone()), Intake::Stream(export.stream.clone()));
            self.outputs_of(&space).all(|output| output.intake != served)
        })
    }

    fn export_filter(&self, space: &SpaceId, stream: &str) -> Option<&str> {
        let SpaceId::Registry(registry) = space else { return None };
        let export = self.exports.get(self.index.export_of_registry.get(registry)?)?;
        (export.stream == stream).then_some(&export.mqtt_topic_filter)
    }

    pub(in crate::domain::catalog) fn change_output(
        &mut self,
        change: OutputChange,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        let known = |id: QueueId| {
            self.outputs.by_id.get(&id).cloned().ok_or_else(|| not_found(Resource::Output, &id.to_string()))
        };
        let output = match change {
            OutputChange::Put { output, partitions } => {
                let (is_paused, is_paused_by_restore) = self
                    .check_output(&output)?
                    .map_or((false, false), |before| (before.is_paused, before.is_paused_by_restore));
                self.begin_partitions(partitions, events);
                self.outputs.insert(Arc::new(Output {
                    is_paused,
                    is_paused_by_restore,
                    ..Output::clone(&output)
                }));
                self.request_full_review(output.id);
                output
            }
            OutputChange::Pause(id, is_paused) => {
                let output = known(id)?;
                self.outputs.insert(Arc::new(Output {
                    is_paused,
                    is_paused_by_restore: false,
                    ..Output::clone(&output)
                }));
                if output.is_paused {
                    self.request_full_review(id);
                }
                output
            }
            OutputChange::ForgetFilters { id, revision, filters } => {
                let mut output = known(id)?;
                if output.revision != revision {
                    return Ok(());
                }
                Arc::make_mut(&mut output).removed_filters.retain(|filter| !filters.contains(filter));
                self.outputs.insert(Arc::clone(&output));
                output
            }
            OutputChange::Delete(id) => {
                let output = known(id)?;
                self.outputs.by_name.remove(&(output.space.clone(), output.name.clone()));
                self.outputs.by_id.remove(&id);
                self.alarms.delete_rule(id);
                output
            }
        };
        events.push(Event::OutputChanged { output });
        Ok(())
    }

    /// Checks the revision and the quotas. Returns the output that this one replaces.
    fn check_output(&self, output: &Output) -> Result<Option<&Arc<Output>>, Rejection> {
        self.check_space(&output.space)?;
        let before = self.require_output(&output.space, &output.name).ok();
        let is_next = match before {
            Some(before) => {
                before.id == output.id
                    && before.revision + 1 == output.revision
                    && before.alarm.is_some() == output.alarm.is_some()
            }
            None => {
                output.revision == 1
                    && !self.outputs.by_id.contains_key(&output.id)
                    && self.alarms.rule(output.id).is_none()
            }
        };
        if !is_next {
            return Err(Rejection::ChangedConcurrently {
                resource: Resource::Output,
                name: output.name.clone(),
            });
        }
        if before.is_none() {
            let of_space = self.outputs_of(&output.space).count();
            let max = self.limits.outputs_of_space_max(self.has(Gate::MORE_OUTPUTS));
            check_count(of_space, Some(max), Limit::OutputsPerSpace)?;
            check_count(self.outputs.by_id.len(), Some(self.limits.outputs_max), Limit::Outputs)?;
            self.check_share(&output.space, SharedResource::Outputs, 1)?;
        }
        Ok(before)
    }

    pub(in crate::domain::catalog) fn check_space(&self, space: &SpaceId) -> Result<(), Rejection> {
        match space {
            SpaceId::Registry(id) => self.existing_registry(id).map(drop),
            SpaceId::Broker(id) => self.existing_broker(id).map(drop),
        }
    }

    /// A space with outputs cannot be deleted, because their queues may hold acknowledged messages.
    pub(in crate::domain::catalog) fn check_has_no_output(&self, space: &SpaceId) -> Result<(), Rejection> {
        self.outputs_of(space).next().map_or(Ok(()), |output| {
            Err(Rejection::HasOutput { id: space.as_str().into(), output: output.name.clone() })
        })
    }

    /// Emits events for the outputs that depend on a data stream export, after the export was added or deleted.
    pub(in crate::domain::catalog) fn export_changed(&self, space: &SpaceId, events: &mut Vec<Event>) {
        let served = self.outputs_of(space).filter(|output| matches!(output.intake, Intake::Stream(_)));
        events.extend(served.map(|output| Event::OutputChanged { output: Arc::clone(output) }));
    }

    /// Restores an output from a snapshot.
    pub(in crate::domain::catalog) fn insert_output(&mut self, output: Arc<Output>) -> Result<(), Rejection> {
        self.check_space(&output.space)?;
        let is_new = output.id == Output::id_of(output.id.0)
            && !self.outputs.by_id.contains_key(&output.id)
            && self.require_output(&output.space, &output.name).is_err();
        if !is_new {
            return Err(Rejection::IdTaken { resource: Resource::Output, id: output.id.to_string().into() });
        }
        self.outputs.insert(output);
        Ok(())
    }
}
