//! A model test of what the observer keeps between commands: a cached route that claims to be valid must equal a new
//! one, and so must the view of a shared subscription. A stale route would lose messages after a SUBACK.

use std::collections::BTreeMap;

use super::tests::observer;
use super::*;
use crate::actors::message::route_cache::Cacheable as _;
use crate::actors::routing::link_routes::LocalRoute;
use crate::actors::routing::lookup;
use crate::actors::space::shared_subscriptions::LiveSharedSubscriptions;
use crate::domain::catalog::tests::history::{EntryContent, HistoryPlan, generate_history};
use crate::domain::catalog::{
    AttributesPatch, Change, ChangeSubscriptions, CloseSession, Command, CreateBroker, CreateDevice,
    LogPosition, NewCredentials, NewPassword, OpenSession, Owner, SessionRequest, SetRules, TopicAliases,
    UpdateDevice,
};
use crate::domain::credential::CredentialReference;
use crate::domain::device_type::DeviceType;
use crate::domain::id::{BrokerId, FolderId, PasswordId};
use crate::domain::interest::Reach;
use crate::domain::labels::Labels;
use crate::domain::rule::{Rule, TYPE};
use crate::domain::sleeping_fleet::{self, BROADCAST, EXPIRY_S, PARTITIONS, SleepingFleet, at};
use crate::mqtt::version::Version;

const STEPS: usize = 800;
const CUSTOM_TOPICS: [&str; 4] = ["site/a", "site/b", "site/a/b/c/d/e/f/g", "cmd/d0"];
const BUILT_IN_TOPICS: [&str; 7] = [
    "$devices/d0/events",
    "$devices/d0/state",
    "$devices/d0/commands",
    "$devices/d0/config",
    "$devices/d1/commands/x",
    "$monitoring/d0/json",
    BROADCAST,
];
const CUSTOM_FILTERS: [&str; 7] =
    ["#", "site/#", "site/a", "+/a", "site/a/b/c/d/e/f/+", "cmd/+", "$share/g/site/#"];
const DEVICE_FILTERS: [&str; 6] =
    ["$me/device/commands/#", "$devices/+/config", "devices/d0/commands", "inbox", "inbox", BROADCAST];
const BACKEND_FILTERS: [&str; 6] = [
    "$devices/+/events",
    "$devices/d0/state",
    "$devices/#",
    "$monitoring/+/json",
    "meter",
    "$share/g/$devices/+/events",
];

/// Everything that a delivery reads from a route, apart from its stamp.
fn describe(route: &Route) -> String {
    let queued = route.queued.as_ref().map(|it| (&it.copies, it.queue_count, describe(&it.direct)));
    format!("{:?}", (&route.names, &route.remotes, &route.groups, route.last_attached, queued))
}

fn describe_local(route: &LocalRoute) -> String {
    format!("{:?}", (route.direct(QoS::AtMostOnce), route.direct(QoS::AtLeastOnce), route.last_attached))
}

fn describe_logged(route: &LogRoute) -> String {
    format!("{:?}", (route.connections.as_deref().map(describe), route.queue_count))
}

/// The cached routes of one topic.
struct KeptRoutes {
    space: Arc<Space>,
    topic: CanonicalTopic,
    published: Route,
    forwarded: Arc<LocalRoute>,
    logged: LogRoute,
    checked_at: u64,
}

impl KeptRoutes {
    fn new(space: Arc<Space>, topic: CanonicalTopic, catalog: &Catalog) -> Self {
        Self {
            published: lookup::matching_in(&space, &topic, catalog),
            forwarded: Arc::new(lookup::matching_in(&space, &topic, catalog).into()),
            logged: LogRoute::new(&space, &topic, true, catalog),
            checked_at: space.epochs().index,
            space,
            topic,
        }
    }

    /// Replaces the routes unless they are valid. Returns whether they have outlasted a change in their space.
    fn check(&mut self, catalog: &Catalog) -> Result<bool, String> {
        let (new, space) = (Self::new(Arc::clone(&self.space), self.topic.clone(), catalog), &*self.space);
        let results = [
            (self.published.is_valid_in(space), describe(&self.published), describe(&new.published)),
            (
                self.forwarded.is_valid_in(space),
                describe_local(&self.forwarded),
                describe_local(&new.forwarded),
            ),
            (self.logged.is_valid_in(space), describe_logged(&self.logged), describe_logged(&new.logged)),
        ];
        if let Some((_, kept, new)) = results.iter().find(|(is_valid, kept, new)| *is_valid && kept != new) {
            let index = catalog.applied_index();
            return Err(format!("the route of {} is stale at {index}:\n{kept}\n{new}", self.topic.as_str()));
        }
        if results.iter().all(|(is_valid, ..)| *is_valid) {
            return Ok(std::mem::replace(&mut self.checked_at, new.checked_at) != new.checked_at);
        }
        *self = new;
        Ok(false)
    }
}

struct Model {
    fleet: SleepingFleet,
    observer: Observer,
    kept: Vec<KeptRoutes>,
    /// How often routes have outlasted a change.
    survivals: usize,
    random: u64,
}

impl Model {
    fn new(fleet: SleepingFleet, seed: u64, system: &actix_rt::SystemRunner) -> Self {
        let observer = observer(system);
        observer.rebuild(&fleet.catalog);
        Self { fleet, observer, kept: Vec::new(), survivals: 0, random: seed }
    }

    /// The registry `r` with the devices `d0` to `d2` and the service `app`, and the broker namespace `b`.
    fn with_fleet(seed: u64, system: &actix_rt::SystemRunner) -> Self {
        let mut model = Self::new(SleepingFleet::new(3, QoS::AtLeastOnce), seed, system);
        let password = || NewPassword { id: PasswordId::new("p"), hash: "hash".into() };
        let credentials = || NewCredentials { certificates: Vec::new(), password: Some(password()) };
        model.mutate(Change::AddPassword {
            owner: Owner::Registry(RegistryId::new("r")),
            password: password(),
        });
        model.mutate(Change::CreateBroker(CreateBroker {
            id: BrokerId::new("b"),
            folder_id: FolderId::new("f"),
            name: "".into(),
            description: "".into(),
            labels: Labels::default(),
            log_options: None,
            credentials: credentials(),
            retained: true,
            session_expiry_s: EXPIRY_S,
        }));
        model.mutate(Change::CreateDevice(CreateDevice {
            device_type: DeviceType::Service,
            id: DeviceId::new("app"),
            registry_id: RegistryId::new("r"),
            name: "".into(),
            description: "".into(),
            labels: Labels::default(),
            topic_aliases: TopicAliases::new(),
            credentials: credentials(),
        }));
        model.change_node(model.fleet.catalog.applied_index() + 1, 2, Some(1));
        model.change_rules();
        model.change_aliases();
        model.keep(&sleeping_fleet::space(), &BUILT_IN_TOPICS);
        model.keep(&sleeping_fleet::space(), &CUSTOM_TOPICS);
        model.keep(&SpaceId::Broker(BrokerId::new("b")), &CUSTOM_TOPICS);
        model
    }

    fn keep(&mut self, space: &SpaceId, topics: &[&str]) {
        for topic in topics {
            let topic = match topic.starts_with('$') {
                true => CanonicalTopic::parse(topic, &RegistryId::new(space.as_str())).unwrap(),
                false => CanonicalTopic::custom(topic),
            };
            self.kept.push(KeptRoutes::new(self.observer.spaces.space(space), topic, &self.fleet.catalog));
        }
    }

    fn below(&mut self, end: usize) -> usize {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % end
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    fn announce(&self, events: &[Event]) {
        let catalog = &self.fleet.catalog;
        events.iter().for_each(|event| self.observer.applied(catalog, catalog.applied_index(), event));
    }

    /// Returns whether the catalog has accepted the command.
    fn apply(&mut self, command: Command) -> bool {
        let (index, mut events) = (self.fleet.catalog.applied_index() + 1, Vec::new());
        let is_accepted = self.fleet.catalog.apply(index, command, &mut events).is_ok();
        self.announce(&events);
        is_accepted
    }

    fn mutate(&mut self, change: Change) {
        assert!(self.apply(self.fleet.mutation(change)), "the change is rejected");
    }

    fn change_node(&mut self, index: u64, node: u32, epoch: Option<u64>) {
        let mut events = Vec::new();
        self.fleet.catalog.node_changed(index, node, epoch, &mut events);
        self.announce(&events);
    }

    fn change_rules(&mut self) {
        let rule = |devices, patterns: &[&str]| Rule {
            devices,
            subscribe: patterns.iter().map(SmolStr::new).collect(),
            ..Rule::default()
        };
        let of_devices = self.pick(&[&["site/#", "cmd/{id}"][..], &["site/#", "!site/b"], &["site/a/#"]]);
        let of_services = self.pick(&[&["$devices/+/events/#"][..], &["$devices/d0/state", "site/#"]]);
        let services = BTreeMap::from([(TYPE.into(), "service".into())]);
        let rules = vec![rule(BTreeMap::new(), of_devices), rule(services, of_services)];
        let registry_id = RegistryId::new("r");
        let revision = self.fleet.catalog.rules(&registry_id).map_or(0, |known| known.revision);
        self.mutate(Change::SetRules(SetRules { registry_id, rules, revision }));
    }

    fn change_aliases(&mut self) {
        let (inbox, meter) = (self.pick(&["commands", "config"]), self.pick(&["events", "state"]));
        let alias = |(alias, kind): (&str, &str)| (alias.into(), format!("$devices/d0/{kind}").into());
        self.mutate(Change::UpdateDevice(UpdateDevice {
            id: DeviceId::new("d0"),
            attributes: AttributesPatch::default(),
            topic_aliases: Some([("inbox", inbox), ("meter", meter)].into_iter().map(alias).collect()),
            disabled: None,
        }));
    }

    /// A new session, a resumed one or a takeover. The few slots are reused.
    fn connect(&mut self) {
        let (username, node) = (self.pick(&["d0", "d0", "d1", "r", "b", "app"]), self.pick(&[1, 1, 2]));
        let id =
            SessionId { node, shard: self.pick(&[0, 1]), index: self.pick(&[0, 1, 2, 3]), generation: 1 };
        let request = (self.below(2) == 0).then(|| SessionRequest {
            clean_start: self.below(8) == 0,
            expiry_s: EXPIRY_S,
            queue: QueueId(self.fleet.catalog.applied_index()),
            partitions: PARTITIONS,
            stopped_partitions: 0,
            displace: None,
        });
        let open = OpenSession {
            id,
            epoch: self.fleet.catalog.epoch_of_node(node).unwrap(),
            principal: self.fleet.catalog.principal(username).unwrap(),
            client_id: self.pick(&["c", "e"]).into(),
            credential: CredentialReference::Password(PasswordId::new("p")),
            peer: None,
            at: at(0),
            version: self.pick(&[Version::V5, Version::V5, Version::V3_1_1]),
            request,
            will: None,
            notes_use: false,
        };
        self.apply(Command::OpenSession(open));
    }

    fn change_subscriptions(&mut self, connection: &Session) {
        let subscriptions = &self.fleet.catalog.subscriber_of(connection.id).unwrap().subscriptions;
        let is_filler = |filter: &SmolStr| filter.starts_with("filler");
        let known: Vec<_> =
            subscriptions.iter().map(|(it, _)| SmolStr::new(it)).filter(|it| !is_filler(it)).collect();
        let new: SmolStr = match (self.below(2), connection.principal.id()) {
            (0, _) | (_, "b") => self.pick(&CUSTOM_FILTERS).into(),
            (_, "r" | "app") => self.pick(&BACKEND_FILTERS).into(),
            _ => self.pick(&DEVICE_FILTERS).into(),
        };
        let (added, removed) = match self.below(40) {
            // A session with this many subscriptions has one selection for each.
            0 => ((0..130).map(|it| format!("filler/{it}").into()).collect(), Vec::new()),
            1..10 if !known.is_empty() => (Vec::new(), vec![self.pick(&known)]),
            10..24 if !known.is_empty() => (vec![self.pick(&known)], Vec::new()),
            _ => (vec![new], Vec::new()),
        };
        let mut options = SubscriptionOptions::from(self.pick(&[QoS::AtMostOnce, QoS::AtLeastOnce]));
        if connection.version == Version::V5 && self.below(3) > 0 {
            (options.no_local, options.identifier) =
                (self.below(4) == 0, self.pick(&[None, Some(1), Some(2)]));
        }
        self.apply(Command::ChangeSubscriptions(ChangeSubscriptions {
            id: connection.id,
            epoch: connection.epoch,
            wants_stored: vec![false; added.len()],
            added: added.into_iter().map(|filter: SmolStr| (filter, options)).collect(),
            removed,
            subscriptions_max: 1_000,
        }));
    }

    fn step(&mut self) {
        let connections: Vec<_> = self.fleet.catalog.all_sessions().cloned().collect();
        let next_index = self.fleet.catalog.applied_index() + 1;
        match self.below(100) {
            0 => self.change_rules(),
            1 => self.change_aliases(),
            2 => self.change_node(next_index, 2, Some(next_index)),
            3..25 => self.connect(),
            _ if connections.is_empty() => self.connect(),
            25..35 => {
                let Session { id, epoch, .. } = *self.pick(&connections);
                let close = CloseSession {
                    id,
                    epoch,
                    at: at(0),
                    publishes_will: false,
                    expiry_s: None,
                    reason: None,
                };
                self.apply(Command::CloseSession(close));
            }
            _ => {
                let connection = self.pick(&connections);
                self.change_subscriptions(&connection);
            }
        }
    }

    /// Skips some topics, so that their next check covers several changes.
    fn check(&mut self) -> Result<(), String> {
        for position in 0..self.kept.len() {
            if self.below(2) == 0 {
                self.survivals += usize::from(self.kept[position].check(&self.fleet.catalog)?);
            }
        }
        let catalog = &self.fleet.catalog;
        for group in catalog.shared_subscriptions().filter(|_| !catalog.has_endings()) {
            let (id, rebuilt) = (QueueId::of(group.session.id), LiveSharedSubscriptions::default());
            rebuilt.update(id, catalog, self.observer.own_node.get(), ChangedBy::Anything);
            assert_eq!(
                format!("{:?}", self.observer.spaces.groups.get(id)),
                format!("{:?}", rebuilt.get(id))
            );
        }
        Ok(())
    }

    fn run(&mut self) -> Result<(), String> {
        (0..STEPS).try_for_each(|_| {
            self.step();
            self.check()
        })
    }
}

/// With the tiny table, collisions would hide a missing key.
#[test]
fn a_route_that_claims_to_be_valid_equals_a_new_one() {
    let (_normal, system) = (rookery_thresholds::select_on_this_thread(false), actix_rt::System::new());
    for seed in 0..3 {
        let mut model = Model::with_fleet(seed, &system);
        model.run().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert!(model.survivals > STEPS / 2, "seed {seed}: {} routes outlasted a change", model.survivals);
    }
}

#[test]
fn the_model_notices_each_kind_of_change_that_is_left_out() {
    let (_normal, system) = (rookery_thresholds::select_on_this_thread(false), actix_rt::System::new());
    let kinds: [fn(&SubscriberChange<'_>) -> bool; 6] = [
        |it| matches!(it, SubscriberChange::Interest(Reach::Pattern(..))),
        |it| matches!(it, SubscriberChange::Interest(Reach::Device(_))),
        |it| matches!(it, SubscriberChange::Interest(Reach::Space)),
        |it| matches!(it, SubscriberChange::Selection(_)),
        |it| matches!(it, SubscriberChange::Options(_)),
        |it| matches!(it, SubscriberChange::Attachment(_)),
    ];
    for (number, kind) in kinds.into_iter().enumerate() {
        let fails = |seed| {
            let mut model = Model::with_fleet(seed, &system);
            model.kept[0].space.ignore_changes(kind);
            model.run().is_err()
        };
        assert!((0..3).any(fails), "kind {number}");
    }
}

/// The oracle's generator adds expiry, evictions, mass disconnects, outputs, claims and deleted resources.
#[test]
fn routes_stay_correct_through_a_generated_history() {
    let (_normal, system) = (rookery_thresholds::select_on_this_thread(false), actix_rt::System::new());
    let mut model = Model::new(SleepingFleet { catalog: Catalog::new(), sessions: Vec::new() }, 0, &system);
    for registry in ["r1", "r2"] {
        let topics = ["$devices/pump/state", "$devices/pump/config", "$devices/d3/commands", "site/riga/1"];
        model.keep(&SpaceId::Registry(RegistryId::new(registry)), &topics);
    }
    model.keep(&SpaceId::Broker(BrokerId::new("b1")), &["site/riga/1", "site/oslo"]);
    for entry in generate_history(HistoryPlan { seed: 1, formats: [9, 9], has_crowd: true }, 1_500) {
        model.fleet.catalog.enter(entry.term, entry.index);
        match entry.content {
            EntryContent::Node(node, epoch) => model.change_node(entry.index, node, epoch),
            EntryContent::Commands(commands, format) => {
                for (offset, command) in (0..).zip(commands) {
                    let (position, mut events) = (LogPosition { index: entry.index, offset }, Vec::new());
                    model.fleet.catalog.switch_format(format, &mut events);
                    // Rejections are part of the history.
                    let _ = model.fleet.catalog.apply(position, command, &mut events);
                    model.announce(&events);
                }
            }
        }
        model.check().unwrap_or_else(|error| panic!("{error}"));
    }
    assert!(model.survivals > 0);
}

/// Any reconnect of a subscribing client invalidated all routes of its space.
#[test]
fn a_wake_keeps_the_routes_of_other_devices() {
    let (_normal, system) = (rookery_thresholds::select_on_this_thread(false), actix_rt::System::new());
    let mut model = Model::with_fleet(0, &system);
    model.fleet.wake(1, 0);
    let subscription = SleepingFleet::subscription(1, "$me/device/commands/#", QoS::AtLeastOnce);
    assert!(model.apply(Command::ChangeSubscriptions(subscription)));
    let (id, at) = (sleeping_fleet::connection(1), at(1));
    let close = CloseSession { id, epoch: 1, at, publishes_will: false, expiry_s: None, reason: None };
    assert!(model.apply(Command::CloseSession(close)));
    let invalid = model.kept.iter().filter(|it| !it.published.is_valid_in(&it.space));
    assert_eq!(Vec::from_iter(invalid.map(|it| it.topic.as_str())), ["$devices/d1/commands/x", BROADCAST]);
}
