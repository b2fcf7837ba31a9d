//! The set of clients in the workload.

use std::{ops::Range, sync::Arc, time::Duration};

use rookery_harness::{api::Entity, cluster::Cluster, fixture::PASSWORD};

use super::script::{Filter, Script, Topics};
use crate::history::{ClientNumber, TopicNumber};

/// Devices that report and take commands.
const DEVICES: usize = 6;
/// Clients on each node that receive all reports.
const WATCHERS: usize = 2;
/// Pairs that fight for one identifier.
const RIVALRIES: usize = 2;
/// Devices that also have a persistent session.
const SLEEPERS: usize = 3;
/// Devices that also publish with QoS 2.
const METERS: usize = 2;

const MODERATE: Duration = Duration::from_millis(40);
const SLOW: Duration = Duration::from_millis(150);
/// Timeout for clients that fail over quickly.
const IMPATIENT: Duration = Duration::from_secs(8);
/// Timeout for clients that stay connected until a paused node resumes.
const PATIENT: Duration = Duration::from_secs(60);
const VISIT: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(4);
/// How long a client with a persistent session stays, and how long it is away.
const NAP: Range<Duration> = Duration::from_millis(300)..Duration::from_secs(3);
/// Connection lifetime of QoS 2 clients. Short, because each disconnect exercises recovery.
const BLINK: Range<Duration> = Duration::from_millis(100)..Duration::from_millis(1200);

/// What the fleet consists of in the catalog.
pub struct Entities {
    /// The registry of all.
    pub registry: Entity,
    /// Its devices.
    pub devices: Vec<Entity>,
}

impl Entities {
    /// Creates them, each with a password.
    pub async fn create(cluster: &Cluster) -> Self {
        let api = cluster.api(0);
        let registry = api.create_registry().await.expect("a registry is created");
        api.add_password(&registry, PASSWORD).await.expect("a password is added");
        let mut devices = Vec::new();
        for _ in 0..DEVICES {
            let device = api.create_device(&registry, &[]).await.expect("a device is created");
            let device = Entity::Device(device.id);
            api.add_password(&device, PASSWORD).await.expect("a password is added");
            devices.push(device);
        }
        cluster.wait_until_applied(&api).await;
        Self { registry, devices }
    }
}

/// All clients, spread over the nodes, and the topics that they use.
#[derive(Default)]
pub struct Fleet {
    /// The clients.
    pub scripts: Vec<Script>,
    /// Their topics.
    pub topics: Topics,
    /// Topics whose last message is stored, each with an identity that may read it.
    pub stored: Vec<(TopicNumber, Entity)>,
}

impl Fleet {
    /// Adds a client that does nothing yet.
    fn add(&mut self, entity: &Entity, client_id: String, home: usize) -> &mut Script {
        let number = ClientNumber::try_from(self.scripts.len()).expect("there are few");
        self.scripts.push(Script {
            number,
            client_id,
            login: entity.id().to_owned(),
            tls: number % 5 == 0,
            speaks_5: false,
            home,
            roams: true,
            filters: Vec::new(),
            publications: Vec::new(),
            pace: MODERATE,
            patience: if number % 2 == 0 { IMPATIENT } else { PATIENT },
            stay: None,
            sleep: None,
            subscribes_again: false,
            will: None,
            vanishes: false,
        });
        self.scripts.last_mut().expect("it was pushed")
    }

    /// Adds a client with a persistent session that comes and goes, and has subscribed to these topics.
    fn add_sleeper(&mut self, entity: &Entity, home: usize, topics: &[TopicNumber]) -> &mut Script {
        let filters = self.filters(topics);
        let sleeper = self.add(entity, format!("sleeper-{}", self.scripts.len()), home);
        (sleeper.filters, sleeper.pace, sleeper.vanishes) = (filters, SLOW, true);
        (sleeper.stay, sleeper.sleep) = (Some(NAP), Some(NAP));
        sleeper
    }

    fn filters(&self, topics: &[TopicNumber]) -> Vec<Filter> {
        let filter =
            |&topic| Filter { text: self.topics.name(topic).to_owned(), quality: 1, topics: [topic].into() };
        topics.iter().map(filter).collect()
    }

    /// Adds devices and back ends with persistent sessions, and those who publish to them. Their topics are their own,
    /// so that the other clients show what still works while a partition waits.
    pub fn add_sleepers(&mut self, entities: &Entities, nodes: usize) {
        let (registry, devices) = (&entities.registry, &entities.devices[..SLEEPERS]);
        let mut add_topics = |kind: &str| -> Vec<TopicNumber> {
            let name = |device: &Entity| format!("$devices/{}/{kind}/queued", device.id());
            devices.iter().map(|device| self.topics.add(name(device))).collect()
        };
        let (reports, commands) = (add_topics("events"), add_topics("commands"));
        let config = self.topics.add(format!("$devices/{}/config/queued", devices[0].id()));
        self.stored.push((config, devices[0].clone()));
        for (number, device) in devices.iter().enumerate() {
            let own = if number == 0 { vec![commands[0], config] } else { vec![commands[number]] };
            let sleeper = self.add_sleeper(device, number % nodes, &own);
            sleeper.publications = vec![(reports[number], 1), (reports[number], 1), (reports[number], 0)];
            sleeper.will = Some(reports[number]);
        }
        self.add_sleeper(&devices[0], 1 % nodes, &[config]).subscribes_again = true;
        self.add_sleeper(registry, 0, &reports).subscribes_again = true;
        // This client stays connected through leader changes.
        self.add_sleeper(registry, 2 % nodes, &reports).stay = None;
        let filters = self.filters(&reports);
        let watcher = self.add(registry, "watcher-of-sleepers".to_owned(), 0);
        (watcher.filters, watcher.pace) = (filters, SLOW);
        // Its will is published only when its node fails it.
        let steady = self.add(&devices[1], "steady".to_owned(), 1 % nodes);
        (steady.publications, steady.will, steady.pace) = (vec![(reports[1], 1)], Some(reports[1]), SLOW);
        for number in 0..2 {
            let writer = self.add(registry, format!("writer-{number}"), number % nodes);
            writer.publications = commands.iter().flat_map(|command| [(*command, 1), (config, 1)]).collect();
            writer.pace = SLOW;
        }
        let readings = self.add_meters(entities, nodes);
        self.add_group(registry, nodes, [reports, readings].concat().into());
    }

    /// Adds devices that publish with QoS 2 and persistent sessions, and back ends that receive so. Returns the topics
    /// that are not stored.
    fn add_meters(&mut self, entities: &Entities, nodes: usize) -> Vec<TopicNumber> {
        let (registry, devices) = (&entities.registry, &entities.devices[..METERS]);
        let name = |device: &Entity| format!("$devices/{}/events/queued/exact", device.id());
        let readings: Vec<_> = devices.iter().map(|device| self.topics.add(name(device))).collect();
        let state = self.topics.add(format!("$devices/{}/state/exact", devices[0].id()));
        self.stored.push((state, registry.clone()));
        for (number, device) in devices.iter().enumerate() {
            let meter = self.add_sleeper(device, number % nodes, &[]);
            meter.publications = vec![(readings[number], 2)];
            meter.publications.extend((number == 0).then_some((state, 2)));
            (meter.speaks_5, meter.stay, meter.sleep) = (number == 1, Some(BLINK), Some(BLINK));
        }
        let exactly = |filters: Vec<Filter>| -> Vec<Filter> {
            filters.into_iter().map(|filter| Filter { quality: 2, ..filter }).collect()
        };
        let filters = exactly(self.filters(&[&readings[..], &[state]].concat()));
        for (number, speaks_5) in [false, true].into_iter().enumerate() {
            let reader = self.add_sleeper(registry, number % nodes, &[]);
            (reader.filters, reader.speaks_5) = (filters.clone(), speaks_5);
            (reader.stay, reader.sleep) = (Some(BLINK), Some(BLINK));
        }
        let filters = exactly(self.filters(&readings));
        let watcher = self.add(registry, "watcher-of-meters".to_owned(), 2 % nodes);
        (watcher.filters, watcher.pace) = (filters, SLOW);
        readings
    }

    /// Adds the members of a group that gets these topics: two persistent ones and a clean one, which all come and go.
    fn add_group(&mut self, registry: &Entity, nodes: usize, topics: Arc<[TopicNumber]>) {
        let filter =
            Filter { text: "$share/workers/$devices/+/events/queued/#".to_owned(), quality: 1, topics };
        for number in 0..3 {
            let member = self.add_sleeper(registry, number % nodes, &[]);
            (member.filters, member.speaks_5) = (vec![filter.clone()], number == 1);
            member.subscribes_again = number == 0;
            member.sleep = (number < 2).then_some(NAP);
        }
    }
}

/// The clients with clean sessions.
pub fn clean(entities: &Entities, nodes: usize) -> Fleet {
    let mut fleet = Fleet::default();
    let mut add_topics = |kind: &str| -> Vec<TopicNumber> {
        let name = |device: &Entity| format!("$devices/{}/{kind}/a", device.id());
        entities.devices.iter().map(|device| fleet.topics.add(name(device))).collect()
    };
    let (reports, commands) = (add_topics("events"), add_topics("commands"));
    let filter = |name: &str, quality, topics: &[TopicNumber]| Filter {
        text: name.to_owned(),
        quality,
        topics: Arc::from(topics),
    };
    for (number, device) in entities.devices.iter().enumerate() {
        let client = fleet.add(device, format!("device-{number}"), number % nodes);
        client.publications = vec![(reports[number], 1), (reports[number], 1), (reports[number], 0)];
        client.filters =
            vec![filter(&format!("$devices/{}/commands/a/#", device.id()), 1, &commands[number..=number])];
    }
    let all_reports: Vec<_> = entities
        .devices
        .iter()
        .zip(&reports)
        .map(|(device, report)| filter(&format!("$devices/{}/events/a", device.id()), 1, &[*report]))
        .collect();
    for node in 0..nodes {
        for number in 0..WATCHERS {
            let watcher = fleet.add(&entities.registry, format!("watcher-{node}-{number}"), node);
            watcher.filters.clone_from(&all_reports);
            watcher.roams = number > 0;
            watcher.pace = SLOW;
        }
        let commander = fleet.add(&entities.registry, format!("commander-{node}"), node);
        commander.publications = commands.iter().map(|command| (*command, 1)).collect();
        let visitor = fleet.add(&entities.registry, format!("visitor-{node}"), node);
        visitor.filters.clone_from(&all_reports);
        visitor.filters.iter_mut().step_by(2).for_each(|filter| filter.quality = 0);
        visitor.stay = Some(VISIT);
        visitor.pace = SLOW;
    }
    for (number, device) in entities.devices[..RIVALRIES].iter().enumerate() {
        let rival = fleet.add(device, format!("rival-{number}"), number % nodes);
        rival.pace = SLOW;
        rival.stay = Some(VISIT);
        let mut other = rival.clone();
        other.home = (number + 1) % nodes;
        other.stay = None;
        fleet.scripts.push(other);
    }
    fleet
}
