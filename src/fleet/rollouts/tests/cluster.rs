//! A catalog and its leader, without threads, a log or a real clock.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    AttributesPatch, Catalog, Change, Command, CreateDevice, CreateRegistry, Event, Mutation, NewCredentials,
    NewPassword, Outcome, Rejection, SetPermanent, SpaceSettingsPatch, TopicAliases, UpdateDevice,
};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::{DeviceId, FolderId, OperationId, PasswordId, RegistryId};
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::domain::resolve::TopicOptions;
use rookery_engine::domain::rollout::change::{RollbackRequest, RolloutAction, RolloutChange, RolloutStep};
use rookery_engine::domain::rollout::progress::Rollout;
use rookery_engine::domain::rollout::record::RolloutStatus;
use rookery_engine::domain::rollout::spec::RolloutSpec;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::rollout_inbox::RolloutInbox;

use super::devices::stored_message;
use crate::fleet::rollouts::candidates::Candidates;
use crate::fleet::rollouts::overlap::NewRollout;
use crate::fleet::rollouts::plan::{PlanCache, RolloutPlan};
use crate::fleet::rollouts::round::{RolloutSettings, Round};
use crate::fleet::rollouts::schedule::{ROUND_GAP, RolloutSchedule};
use crate::fleet::twin::StoredTwin;

pub const NODE: u32 = 1;
pub const EPOCH: u64 = 1;
pub const PASSWORD: &str = "main";

thread_local! {
    static CPU_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Each slice of a scan takes the same time.
fn cpu_time() -> Duration {
    CPU_TIME.set(CPU_TIME.get() + Duration::from_micros(500));
    CPU_TIME.get()
}

pub fn registry() -> RegistryId {
    RegistryId::new("plant")
}

pub fn labels(is_pump: bool) -> Labels {
    Labels::parse([("role", if is_pump { "pump" } else { "fan" })]).unwrap()
}

/// Imitates the leader of release 0.7.0, which skipped a failing device that had taken a newer patch.
fn override_started_devices(round: &Round<'_>, change: &mut RolloutChange) {
    let Some(rollout) = round.view.rollout(&change.registry, &change.name) else { return };
    let RolloutAction::Steps { steps, .. } = &mut change.action else { return };
    for step in steps {
        if let RolloutStep::Move { device, to: RolloutStatus::TimedOut | RolloutStatus::Reverted, .. } =
            step.clone()
            && let Some(candidates) = Candidates::new(round.view, rollout, &mut PlanCache::default())
            && let Some(start) = round.see(&device).and_then(|seen| candidates.overridden(seen))
        {
            *step = RolloutStep::Start(device, start);
        }
    }
}

pub struct SimulatedCluster {
    pub catalog: Catalog,
    pub now: Timestamp,
    /// The events that the checker has yet to see.
    pub events: Vec<Event>,
    /// The rollouts that have just finished. The catalog may have discarded them since.
    pub finished: Vec<Arc<Rollout>>,
    /// The monotonic time at which `now` was zero.
    origin: Instant,
    first_format: u32,
    inbox: RolloutInbox,
    schedule: RolloutSchedule,
    elected_at: Timestamp,
    last_proposal: Vec<RolloutChange>,
}

impl SimulatedCluster {
    pub fn new(limits: CatalogLimits, format: u32) -> Self {
        let mut catalog = Catalog::new();
        catalog.enter_format(format);
        catalog.node_changed(1, NODE, Some(EPOCH), &mut Vec::new());
        let mut cluster = Self {
            catalog,
            now: Timestamp::default().plus_seconds(1000),
            events: Vec::new(),
            finished: Vec::new(),
            origin: clock::monotonic(),
            first_format: format,
            inbox: RolloutInbox::default(),
            schedule: RolloutSchedule::new(cpu_time),
            elected_at: Timestamp::default(),
            last_proposal: Vec::new(),
        };
        cluster.inbox.set_open(true);
        cluster.apply(Command::SetLimits(limits)).unwrap();
        cluster.mutate(Change::CreateRegistry(CreateRegistry {
            id: registry(),
            folder_id: FolderId::new("default"),
            name: "".into(),
            description: "".into(),
            labels: Labels::default(),
            log_options: None,
            credentials: NewCredentials::default(),
            session_expiry_s: 0,
            settings: SpaceSettingsPatch::default(),
        }));
        cluster
    }

    fn advance(&mut self, time: Duration) {
        self.now = Timestamp::from_nanoseconds(self.now.nanoseconds + time.as_nanos() as u64);
    }

    pub fn pass_time(&mut self, seconds: u64) {
        self.advance(Duration::from_secs(seconds));
        self.apply(Command::Tick { now: self.now }).unwrap();
    }

    pub fn apply(&mut self, command: Command) -> Result<Outcome, Rejection> {
        let mut events = Vec::new();
        let result = self.catalog.apply(self.catalog.applied_index() + 1, command, &mut events);
        self.inbox.applied(&self.catalog, &events, || self.now);
        self.events.append(&mut events);
        if let Ok(Outcome::Rollout(rollout)) = &result
            && rollout.state.is_finished()
        {
            self.finished.push(Arc::clone(rollout));
        }
        self.advance(Duration::from_micros(1));
        result
    }

    pub fn mutate(&mut self, change: Change) {
        let operation_id = OperationId::new(format!("operation{}", self.catalog.applied_index()));
        let mutation = Mutation {
            at: self.now,
            operation_id,
            subject: "operator".into(),
            idempotency_key: None,
            change,
        };
        self.apply(Command::Mutate(mutation)).unwrap();
    }

    pub fn create_device(&mut self, id: &DeviceId, is_pump: bool) {
        let password = NewPassword { id: PasswordId::new(PASSWORD), hash: "$argon2id$".into() };
        self.mutate(Change::CreateDevice(CreateDevice {
            device_type: DeviceType::Device,
            id: id.clone(),
            registry_id: registry(),
            name: "".into(),
            description: "".into(),
            labels: labels(is_pump),
            topic_aliases: TopicAliases::new(),
            credentials: NewCredentials { password: Some(password), ..NewCredentials::default() },
        }));
    }

    /// Stores a device's config or state.
    pub fn store(&mut self, device: &DeviceId, kind: Kind, payload: &str) {
        let empty = stored_message(device, kind, &BTreeMap::new(), self.now);
        self.apply(Command::SetPermanent(SetPermanent { payload: payload.to_owned().into(), ..empty }))
            .unwrap();
    }

    pub fn rollout(&self, name: &str) -> Option<Arc<Rollout>> {
        self.catalog.rollout(&registry(), name).cloned()
    }

    /// Starts a rollout as the API does. Returns the rollouts that the warning about a command names.
    pub fn start(&mut self, name: &str, spec: RolloutSpec) -> Result<Vec<String>, Rejection> {
        spec.check().unwrap();
        let plan = RolloutPlan::compile(&spec).unwrap();
        let rollout = Rollout::new(self.catalog.applied_index(), registry(), name.into(), spec, self.now);
        let references = plan.references().map(|(_, other)| other.into()).collect();
        let new = NewRollout::new(self.catalog.clone(), Rollout { references, ..rollout }, &plan);
        self.control(name, RolloutAction::Create(Box::new(new.rollout))).map(|_| new.overtakes)
    }

    pub fn control(&mut self, name: &str, action: RolloutAction) -> Result<Outcome, Rejection> {
        self.apply(Command::ChangeRollout(RolloutChange {
            registry: registry(),
            name: name.into(),
            at: self.now,
            action,
        }))
    }

    /// Starts the rollback of a rollout, or returns the existing one.
    pub fn roll_back(&mut self, name: &str, config: Option<&str>) -> Result<Arc<Rollout>, Rejection> {
        let request = RollbackRequest {
            id: self.catalog.applied_index(),
            config: config.map(str::to_owned),
            devices: 0,
        };
        match self.control(name, RolloutAction::Rollback(request))? {
            Outcome::Rollout(rollback) => Ok(rollback),
            outcome => panic!("the outcome of a rollback is {outcome:?}"),
        }
    }

    pub fn set_disabled(&mut self, id: &DeviceId, is_disabled: bool) {
        self.mutate(Change::UpdateDevice(UpdateDevice {
            id: id.clone(),
            attributes: AttributesPatch::default(),
            topic_aliases: None,
            disabled: Some(is_disabled),
        }));
    }

    /// A device's stored config; empty if there is none.
    pub fn config(&self, id: &DeviceId) -> String {
        let device = self.catalog.device(id.as_str()).unwrap();
        let config = StoredTwin::read(&self.catalog, device, "", self.now).config;
        config.map(|it| String::from_utf8(it.payload.to_vec()).unwrap()).unwrap_or_default()
    }

    /// Decides, applies the steps, and lets the time pass that the leader would wait. Returns that time.
    pub fn round(&mut self) -> Duration {
        let wait = self.decide();
        self.repeat_proposal();
        self.advance(wait.max(ROUND_GAP));
        wait
    }

    /// Decides, without applying the steps. Returns the time that the leader would then wait.
    pub fn decide(&mut self) -> Duration {
        let mut signals = self.inbox.take(Duration::ZERO);
        signals.sort_by(|one, other| one.device.cmp(&other.device));
        let round = Round {
            view: &self.catalog,
            now: self.now,
            monotonic: self.origin + Duration::from_nanos(self.now.nanoseconds),
            leader: (NODE, self.elected_at),
            settings: RolloutSettings { config_bytes_max: 1000, topics: TopicOptions::default() },
        };
        let (mut changes, wait) = self.schedule.decide(&round, &signals);
        if self.first_format == 7 {
            changes.iter_mut().for_each(|change| override_started_devices(&round, change));
        }
        self.last_proposal = changes;
        wait
    }

    pub fn repeat_proposal(&mut self) {
        for change in self.last_proposal.clone() {
            let _discarded = self.apply(Command::ChangeRollout(change));
        }
    }

    /// The new leader remembers nothing, and the last proposal of the old one is applied a second time.
    pub fn elect(&mut self) {
        self.repeat_proposal();
        self.inbox.set_open(true);
        (self.schedule, self.elected_at) = (RolloutSchedule::new(cpu_time), self.now);
    }
}
