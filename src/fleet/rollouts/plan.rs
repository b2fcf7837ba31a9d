//! The compiled expressions and the parsed patch of a rollout.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::rollout::decision::ConditionValue;
use rookery_engine::domain::rollout::progress::Rollout;
use rookery_engine::domain::rollout::spec::{RolloutPayload, RolloutSpec};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::twin::TwinDocument;
use rookery_outputs::datum::Datum;
use rookery_outputs::expression::{Expression, NoValue, Vocabulary};

use crate::fleet::device_variables;
use crate::fleet::twin::{StoredTwin, document};

/// A field of a rollout's specification that does not compile.
#[derive(Debug, thiserror::Error)]
#[error("{field}: {rule}")]
pub struct InvalidSpec {
    /// The field's path, such as `spec.config`.
    pub field: &'static str,
    /// The rule that the value breaks.
    pub rule: String,
}

impl InvalidSpec {
    fn new(field: &'static str, rule: impl std::fmt::Display) -> Self {
        Self { field, rule: rule.to_string() }
    }
}

/// What is needed to evaluate one rollout.
pub struct RolloutPlan {
    selector: Option<Expression>,
    done_when: Option<Expression>,
    failed_when: Option<Expression>,
    /// The part and its patch; `None` for a command.
    pub patch: Option<(String, TwinDocument)>,
}

/// A device at one moment.
#[derive(Clone, Copy)]
pub struct DeviceInView<'a> {
    pub catalog: &'a Catalog,
    pub device: &'a Device,
    pub now: Timestamp,
}

impl DeviceInView<'_> {
    /// The stored messages of a part of the twin.
    pub fn twin(self, part: &str) -> StoredTwin {
        StoredTwin::read(self.catalog, self.device, part, self.now)
    }

    /// A missing key makes the expression false.
    fn satisfies(self, expression: &Expression) -> Result<bool, NoValue> {
        match device_variables::evaluate(self.catalog, self.device, self.now, |it| it.evaluate(expression)) {
            Ok(Datum::Bool(holds)) => Ok(holds),
            Ok(_) => Err(NoValue::failed("where must be true or false")),
            Err(NoValue::MissingKey(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn has_reported_since(self, part: &str, index: u64) -> bool {
        self.twin(part).state.is_some_and(|state| state.index > index)
    }

    fn condition(self, expression: &Expression, start_index: u64) -> ConditionValue {
        if !parts_read_by(expression).any(|part| self.has_reported_since(part, start_index)) {
            return ConditionValue::DoesNotHold;
        }
        self.satisfies(expression).map_or(ConditionValue::Error, value_of)
    }
}

fn value_of(holds: bool) -> ConditionValue {
    if holds { ConditionValue::Holds } else { ConditionValue::DoesNotHold }
}

/// The parts whose state an expression can read. The main twin is the empty part.
fn parts_read_by(expression: &Expression) -> impl Iterator<Item = &str> {
    let reads_main = ["state", "in_sync"].into_iter().any(|name| expression.variables.contains(name));
    reads_main.then_some("").into_iter().chain(expression.parts.iter().map(String::as_str))
}

impl RolloutPlan {
    /// Compiles a specification. The thread needs the stack for expressions.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn compile(spec: &RolloutSpec) -> Result<Self, InvalidSpec> {
        let compile = |field: &'static str, source: &str| {
            let compiled = (!source.is_empty()).then(|| Expression::compile(source, Vocabulary::Device));
            compiled.transpose().map_err(|error| InvalidSpec::new(field, error))
        };
        let condition = |field: &'static str, source: &str| match compile(field, source)? {
            Some(expression) if parts_read_by(&expression).next().is_none() => Err(InvalidSpec::new(
                field,
                r#"must read a state, as in state.version or part("NAME").state.version"#,
            )),
            expression => Ok(expression),
        };
        let patch = match &spec.payload {
            RolloutPayload::Patch { part, patch } => {
                let patch = TwinDocument::parse(patch.as_bytes());
                Some((part.to_string(), patch.map_err(|error| InvalidSpec::new("spec.config", error))?))
            }
            RolloutPayload::Command(_) => None,
        };
        Ok(Self {
            selector: compile("spec.where", &spec.selector)?,
            done_when: condition("spec.done_when", &spec.done_when)?,
            failed_when: condition("spec.failed_when", &spec.failed_when)?,
            patch,
        })
    }

    /// The expressions that are set, each with its field.
    pub fn expressions(&self) -> impl Iterator<Item = (&'static str, &Expression)> {
        [
            ("spec.where", &self.selector),
            ("spec.done_when", &self.done_when),
            ("spec.failed_when", &self.failed_when),
        ]
        .into_iter()
        .filter_map(|(field, expression)| Some((field, expression.as_ref()?)))
    }

    /// The rollouts that the expressions read, each with the field that names it.
    pub fn references(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.expressions().flat_map(|(field, expression)| {
            expression.rollouts.iter().map(move |name| (field, name.as_str()))
        })
    }

    /// Whether a device matches `where`.
    ///
    /// # Errors
    /// If the expression has no value for another reason than a missing key.
    pub fn selects(&self, device: DeviceInView<'_>) -> Result<bool, NoValue> {
        self.selector.as_ref().map_or(Ok(true), |selector| device.satisfies(selector))
    }

    /// Whether the device's state has the patch's values, whenever that state was stored.
    fn is_reported_by(&self, device: DeviceInView<'_>) -> bool {
        self.patch.as_ref().is_some_and(|(part, patch)| {
            document(device.twin(part).state.as_ref()).is_some_and(|state| patch.is_applied_in(&state))
        })
    }

    /// Whether the device's config has the patch's values.
    pub fn is_in_config_of(&self, device: DeviceInView<'_>) -> bool {
        self.patch.as_ref().is_some_and(|(part, patch)| {
            document(device.twin(part).config.as_ref()).is_some_and(|config| patch.is_applied_in(&config))
        })
    }

    /// Whether storing the patch cannot change what the device does. A state does not show that a key which the device
    /// never reports, such as a password, has been removed.
    pub fn is_unchanged_for(&self, device: DeviceInView<'_>) -> bool {
        let removes_key = |(part, patch): &(String, TwinDocument)| {
            document(device.twin(part).config.as_ref()).is_some_and(|config| patch.removes_from(&config))
        };
        self.is_reported_by(device) && !self.patch.as_ref().is_some_and(removes_key)
    }

    /// Whether both rollouts give a key of the same part different values.
    pub fn contradicts(&self, other: &Self) -> bool {
        let patches = self.patch.as_ref().zip(other.patch.as_ref());
        patches.is_some_and(|(one, other)| one.0 == other.0 && one.1.contradicts(&other.1))
    }

    /// The value of `done_when`, or of a patch's default, for a device that started at this log index.
    pub fn done(&self, device: DeviceInView<'_>, start_index: u64) -> ConditionValue {
        match (&self.done_when, &self.patch) {
            (Some(expression), _) => device.condition(expression, start_index),
            (None, Some((part, _))) => {
                value_of(device.has_reported_since(part, start_index) && self.is_reported_by(device))
            }
            (None, None) => ConditionValue::DoesNotHold,
        }
    }

    /// As [`Self::done`], for `failed_when`.
    pub fn failed(&self, device: DeviceInView<'_>, start_index: u64) -> ConditionValue {
        self.failed_when.as_ref().map(|it| device.condition(it, start_index)).unwrap_or_default()
    }
}

/// Compiles each stored rollout once.
#[derive(Default)]
pub struct PlanCache(HashMap<u64, Option<Rc<RolloutPlan>>>);

impl PlanCache {
    /// `None` if this release cannot compile the rollout, which then makes no progress.
    pub fn get(&mut self, rollout: &Rollout) -> Option<Rc<RolloutPlan>> {
        let compile = || {
            let (registry, name) = (rollout.registry.as_str(), rollout.name.as_str());
            let compiled = RolloutPlan::compile(&rollout.spec);
            compiled
                .inspect_err(|error| tracing::error!(registry, name, %error, "cannot run a rollout"))
                .ok()
                .map(Rc::new)
        };
        self.0.entry(rollout.id).or_insert_with(compile).clone()
    }

    /// Drops the plans of all other rollouts.
    pub fn retain(&mut self, ids: &HashSet<u64>) {
        self.0.retain(|id, _| ids.contains(id));
    }
}
