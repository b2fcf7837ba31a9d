//! Evaluates what the catalog knows about one device, by imitating the messages that have told it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rookery_engine::domain::address::CanonicalTopic;
use rookery_engine::domain::alarm::{AlarmKey, AlarmObservation, AlarmSource, AlarmVerdict};
use rookery_engine::domain::catalog::{Catalog, Device, StoredMessage};
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::lifecycle::LifecycleKind;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::domain::queue::envelope::Envelope;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::twin;
use rookery_engine::mqtt::qos::QoS;
use serde_json::json;

use crate::definition::alarm::MessagePath;
use crate::record::{AlarmReading, Renderer};

const CONNECTION_EVENTS: [&str; 2] = ["connected", "disconnected"];
const SILENCE_EVENTS: [&str; 2] = ["silent", "resumed"];

/// Something that the catalog knew, and that a result depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
enum KnownFact {
    /// A topic, with the index and time of its stored message.
    Stored(Arc<str>, Option<(u64, Timestamp)>),
    Online(bool),
    Silent(bool),
}

impl KnownFact {
    fn of_topic(catalog: &Catalog, device: &Device, topic: Arc<str>) -> Self {
        let stored = catalog.stored_message(&SpaceId::Registry(device.registry_id.clone()), &topic);
        Self::Stored(topic, stored.map(|it| (it.index, it.at)))
    }

    fn holds(&self, catalog: &Catalog, device: &Device) -> bool {
        match self {
            Self::Stored(topic, _) => *self == Self::of_topic(catalog, device, Arc::clone(topic)),
            Self::Online(is_online) => *is_online == catalog.online_since(device).is_some(),
            Self::Silent(is_silent) => *is_silent == catalog.is_silent(&device.id),
        }
    }
}

struct ReviewedKey {
    seen: AlarmObservation,
    facts: Vec<KnownFact>,
}

/// The observations with which a review changes the alarms of one device.
pub(super) struct DeviceReview {
    pub device: Arc<Device>,
    /// Set if the rule reads the config.
    config: Option<KnownFact>,
    keys: Vec<ReviewedKey>,
}

impl DeviceReview {
    /// `None` if nothing would change.
    pub fn of(
        catalog: &Catalog,
        (renderer, output): (&Renderer, &Output),
        device: &Arc<Device>,
        now: Timestamp,
    ) -> Option<Self> {
        if device.alarm_obstacle(now, now).is_some() {
            return None;
        }
        let mut alarms =
            catalog.alarms_of_rule(output).and_then(|it| it.get(&device.id)).cloned().unwrap_or_default();
        let imitator = Imitator { catalog, renderer, output, device, now };
        // A device outside the scope has no readings, so this matters only if it has alarms.
        let mut keys = if !alarms.series().is_empty()
            && !renderer.is_in_scope(&imitator.message("", now, Bytes::new()), catalog)
        {
            let seen = AlarmObservation::new(AlarmKey::default(), now, AlarmVerdict::Exclude);
            let seen = AlarmObservation { source: AlarmSource::Review { stored_at: None }, ..seen };
            vec![ReviewedKey { seen, facts: Vec::new() }]
        } else {
            match renderer.definition.alarm.as_ref()?.path {
                MessagePath::Stored => imitator.states(),
                MessagePath::Lifecycle => imitator.presence(),
                MessagePath::Direct => Vec::new(),
            }
        };
        let (rule, context) = (output.alarm?, catalog.alarm_context(output, &device.id, now));
        let (before, mut has_refusal) = (alarms.clone(), false);
        keys.retain(|key| match alarms.observe(rule, &key.seen, &context) {
            Ok(Some(effect)) => {
                alarms = effect.alarms;
                true
            }
            // Another key's reading has ended this alarm, but may no longer hold when the results are stored.
            Ok(None) => before.alarm(&key.seen.key).is_some() && alarms.alarm(&key.seen.key).is_none(),
            // One refused key is enough for the draft to report.
            Err(_) => !std::mem::replace(&mut has_refusal, true),
        });
        if keys.is_empty() {
            return None;
        }
        let reads_config = renderer.definition.expressions().any(|(_, it)| it.variables.contains("config"));
        let config = reads_config
            .then(|| KnownFact::of_topic(catalog, device, twin::topic(&device.id, Kind::Config, "").into()));
        Some(Self { device: Arc::clone(device), config, keys })
    }

    /// The observations whose facts have not changed. A changed device or config has requested another review.
    pub fn still_valid(&self, catalog: &Catalog) -> Vec<&AlarmObservation> {
        let device = &*self.device;
        let is_same = |it: &Arc<Device>| it.created_at == device.created_at && it.is_same_for_alarms(device);
        let holds = |fact: &KnownFact| fact.holds(catalog, device);
        if !catalog.device(device.id.as_str()).is_some_and(is_same) || !self.config.iter().all(holds) {
            return Vec::new();
        }
        self.keys.iter().filter(|key| key.facts.iter().all(holds)).map(|key| &key.seen).collect()
    }

    /// An estimate of the memory.
    pub fn bytes(&self) -> usize {
        let of_key = |ReviewedKey { seen, facts }: &ReviewedKey| {
            size_of::<ReviewedKey>()
                + (seen.fields.bytes() + seen.labels.bytes()) as usize
                + 2 * size_of_val(&facts[..])
        };
        size_of::<Self>() + self.keys.iter().map(of_key).sum::<usize>()
    }
}

/// Makes and evaluates the messages of one device.
struct Imitator<'a> {
    catalog: &'a Catalog,
    renderer: &'a Renderer,
    output: &'a Output,
    device: &'a Device,
    now: Timestamp,
}

impl Imitator<'_> {
    fn message(&self, topic: &str, at: Timestamp, payload: Bytes) -> QueuedMessage {
        let envelope = Envelope { device: Some(self.device.id.clone()), ..Envelope::default() };
        let topic = Bytes::copy_from_slice(topic.as_bytes());
        QueuedMessage {
            envelope: Some(Box::new(envelope)),
            ..QueuedMessage::new(at, topic, QoS::AtLeastOnce, Bytes::new(), payload)
        }
    }

    fn takes(&self, topic: &CanonicalTopic) -> bool {
        self.catalog.takes(&self.output.space, &self.output.intake, topic)
    }

    fn takes_event(&self, kind: &str) -> bool {
        self.takes(&CanonicalTopic::lifecycle(&self.device.id, kind))
    }

    /// The readings that have a verdict, in order.
    fn evaluate(
        &self,
        message: &QueuedMessage,
        stored_at: Option<Timestamp>,
    ) -> Vec<(Box<AlarmReading>, AlarmObservation)> {
        let records = self.renderer.render(message, self.catalog).map(|it| it.records).unwrap_or_default();
        let readings = records.into_iter().filter_map(|record| {
            let reading = record.alarm.filter(|it| it.verdict != AlarmVerdict::Keep)?;
            let seen = AlarmObservation {
                // The queued copy had a slightly later arrival, so only a device's own times can be compared.
                taken_at: reading.taken_at.filter(|it| *it != message.at),
                source: AlarmSource::Review { stored_at },
                ..reading.observation(self.now, &record.body)
            };
            Some((reading, seen))
        });
        readings.collect()
    }

    /// The newest reading of each key in the stored states.
    fn states(&self) -> Vec<ReviewedKey> {
        let is_taken = |state: &StoredMessage| {
            state.expires_at().is_none_or(|end| self.now < end)
                && CanonicalTopic::parse(&state.topic, &self.device.registry_id)
                    .is_ok_and(|topic| self.takes(&topic))
        };
        let mut states = self.catalog.states_of(self.device);
        states.retain(|state| is_taken(state));
        states.sort_by_key(|state| (state.index, state.at));
        let mut keys = BTreeMap::<AlarmKey, ReviewedKey>::new();
        for state in states {
            let message = QueuedMessage {
                qos: state.qos,
                properties: Bytes::copy_from_slice(&state.properties),
                ..self.message(&state.topic, state.at, state.payload.clone())
            };
            let fact = KnownFact::Stored(Arc::clone(&state.topic), Some((state.index, state.at)));
            for (_, seen) in self.evaluate(&message, Some(state.at)) {
                let key = keys
                    .entry(seen.key.clone())
                    .or_insert_with(|| ReviewedKey { seen: seen.clone(), facts: Vec::new() });
                if key.facts.last() != Some(&fact) {
                    key.facts.push(fact.clone());
                }
                if seen.taken_at.is_none() || seen.taken_at >= key.seen.taken_at {
                    key.seen = seen;
                }
            }
        }
        keys.into_values().collect()
    }

    /// The worst reading of each key in the last events about the device's connection and silence.
    fn presence(&self) -> Vec<ReviewedKey> {
        let Self { catalog, device, .. } = *self;
        let (online_since, is_silent) = (catalog.online_since(device), catalog.is_silent(&device.id));
        let activity = catalog.monitoring(&device.id);
        let last_report = activity.as_ref().and_then(|it| it.last_pub_activity_time);
        let (mut events, mut facts) = (Vec::new(), Vec::new());
        if CONNECTION_EVENTS.into_iter().any(|kind| self.takes_event(kind)) {
            facts.push(KnownFact::Online(online_since.is_some()));
            let offline_since = activity
                .as_ref()
                .filter(|it| it.last_auth_time.is_some())
                .and_then(|it| it.offline_since().or(it.last_auth_time));
            events.extend(
                online_since.map(|at| ("connected", at)).or(offline_since.map(|at| ("disconnected", at))),
            );
        }
        if SILENCE_EVENTS.into_iter().any(|kind| self.takes_event(kind)) {
            facts.push(KnownFact::Silent(is_silent));
            events.push(if is_silent {
                ("silent", last_report.unwrap_or_default())
            } else {
                ("resumed", Timestamp::default())
            });
        }
        // The alarm may come from an event that the catalog keeps nothing of, or from a reason that it lacks.
        let has_other_events = LifecycleKind::ALL.into_iter().map(LifecycleKind::as_str).any(|kind| {
            ![CONNECTION_EVENTS, SILENCE_EVENTS, ["alarm"; 2]].as_flattened().contains(&kind)
                && self.takes_event(kind)
        });
        let alarm = self.renderer.definition.alarm.iter();
        let reads_reason = alarm.flat_map(|it| it.conditions()).any(|it| it.source.contains("reason"));
        let mut worst = BTreeMap::<AlarmKey, ((u8, bool), AlarmObservation)>::new();
        for (kind, at) in events.into_iter().filter(|(kind, _)| self.takes_event(kind)) {
            let message = self.event(kind, at, online_since.is_some(), last_report);
            for (reading, seen) in self.evaluate(&message, has_other_events.then_some(at)) {
                // Most devices that are not silent have never resumed.
                let counts =
                    if reading.verdict == AlarmVerdict::Raise { kind != "resumed" } else { !reads_reason };
                if counts && worst.get(&seen.key).is_none_or(|(badness, _)| *badness < reading.badness()) {
                    worst.insert(seen.key.clone(), (reading.badness(), seen));
                }
            }
        }
        worst.into_values().map(|(_, seen)| ReviewedKey { seen, facts: facts.clone() }).collect()
    }

    /// A lifecycle event with the fields that the catalog still knows. `at` is an estimate of its time.
    fn event(
        &self,
        kind: &str,
        at: Timestamp,
        is_online: bool,
        last_report: Option<Timestamp>,
    ) -> QueuedMessage {
        let device = self.device;
        let time = if CONNECTION_EVENTS.contains(&kind) { at } else { self.now };
        let mut payload = json!({
            "type": kind,
            "device_id": device.id.as_str(),
            "device_name": device.name.as_str(),
            "time": time.rfc3339(),
            "online": is_online,
        });
        if let Some(last_report) = last_report.filter(|_| SILENCE_EVENTS.contains(&kind)) {
            payload["last_report_time"] = last_report.rfc3339().into();
        }
        if let Some(threshold_s) = self.catalog.silence_threshold_s(device).filter(|_| kind == "silent") {
            payload["silent_after_s"] = threshold_s.into();
        }
        if let Some(session) = self.catalog.connections_of(device).next().filter(|_| kind == "connected") {
            payload["client_id"] = session.client_id.as_str().into();
        }
        self.message(
            CanonicalTopic::lifecycle(&device.id, kind).as_str(),
            self.now,
            payload.to_string().into(),
        )
    }
}
