//! Derives the pressure on each space's queues from the reports of all nodes.

use std::collections::{BTreeMap, HashMap};

use rookery_engine::actors::space::table::Spaces;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::fairness::UsageLedger;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueueId;
use rookery_engine::domain::queue::pressure::{JointBacklog, PressureGauge, QueuePressure, SpaceBacklog};
use rookery_engine::store::queues::{QueueMetrics, SizeClass};
use rookery_outputs::definition::local::LocalTargetKind;
use rookery_proto::rookery::node::v1::{JointQueueUsage, NodeUsage, SessionSizeClass};

use crate::api::usage::ResourceUsage;

/// A node does not report smaller joint queues. Most have only messages in flight.
const REPORTED_BYTES_MIN: u64 = 16 * 1024;

/// The value of [`NodeUsage::joint_queues`].
pub(super) fn joint_queues(metrics: &QueueMetrics) -> Vec<JointQueueUsage> {
    let all = metrics.joint_parts.lock();
    let large = all.iter().filter(|(_, parts)| parts.iter().sum::<u64>() >= REPORTED_BYTES_MIN);
    large.map(|(id, parts)| JointQueueUsage { id: id.0, bytes: parts.clone() }).collect()
}

/// The value of [`NodeUsage::grown_sessions`].
pub(super) fn grown_sessions(metrics: &QueueMetrics) -> Vec<SessionSizeClass> {
    let class = |SizeClass { space, queues, bytes }: &SizeClass| SessionSizeClass {
        space_id: space.as_str().to_owned(),
        queues: *queues,
        bytes: *bytes,
    };
    metrics.grown_sessions.lock().iter().map(class).collect()
}

/// The gauges of the spaces that have a backlog.
#[derive(Default)]
pub(super) struct PressureGauges {
    gauges: HashMap<SpaceId, PressureGauge>,
    /// Whether the last measurement has set a level for any space.
    pub(super) is_trimming: bool,
}

impl PressureGauges {
    /// Adds a measurement, and sets the pressure in the allowances of each space. `lasting` is `usage` without the
    /// shortages that may pass.
    pub(super) fn update(
        &mut self,
        spaces: &Spaces,
        catalog: &Catalog,
        usage: &ResourceUsage,
        lasting: &ResourceUsage,
        reports: &[(String, NodeUsage)],
    ) {
        let mut backlogs = backlogs(catalog, usage, lasting, reports);
        self.is_trimming = false;
        self.gauges.retain(|id, _| catalog.folder_of_space(id).is_some());
        for id in self.gauges.keys() {
            backlogs.entry(id.clone()).or_default();
        }
        for (id, backlog) in backlogs {
            let pressure = self.gauges.entry(id.clone()).or_default().update(&backlog);
            self.is_trimming |= pressure.trim.is_some();
            if backlog.held_bytes == 0 && pressure == QueuePressure::default() {
                self.gauges.remove(&id);
            }
            // Outputs that publish into their own space must not wait for each other.
            let mut draining = pressure.clone();
            let is_local =
                |id| catalog.output_of_queue(id).is_some_and(|it| LocalTargetKind::of(it).is_some());
            draining.fills.retain(|output, _| !is_local(*output));
            let space = spaces.space(&id);
            space.draining_allowance.set_pressure(draining);
            space.queue_allowance.set_pressure(pressure);
        }
    }
}

fn backlogs(
    catalog: &Catalog,
    usage: &ResourceUsage,
    lasting: &ResourceUsage,
    reports: &[(String, NodeUsage)],
) -> HashMap<SpaceId, SpaceBacklog> {
    let holding = |(id, held_bytes): (&SpaceId, u64)| {
        (id.clone(), SpaceBacklog { held_bytes, ..SpaceBacklog::default() })
    };
    let mut all: HashMap<_, _> = usage.ledger.spaces().map(holding).collect();
    let mut parts = BTreeMap::<QueueId, Vec<u64>>::new();
    for (_, node) in reports {
        for JointQueueUsage { id, bytes } in &node.joint_queues {
            parts.entry(QueueId(*id)).or_default().extend(bytes);
        }
        for SessionSizeClass { space_id, queues, bytes } in &node.grown_sessions {
            if let Some(backlog) = catalog.principal(space_id).and_then(|it| all.get_mut(&it.space())) {
                backlog.grown_sessions.push((bytes / queues.max(&1), *queues));
            }
        }
    }
    for (id, parts) in parts {
        if let Some((space, policy)) = catalog.joint_queue_policy(id)
            && let Some(backlog) = all.get_mut(&space)
        {
            backlog.joint.push(JointBacklog { id, policy, parts });
        }
    }
    let mut unbounded = UsageLedger::default();
    for (id, backlog) in &all {
        if let Some(folder) = catalog.folder_of_space(id) {
            unbounded.add(folder, id, backlog.unbounded_bytes());
        }
    }
    let nothing = UsageLedger::default();
    for (id, backlog) in &mut all {
        let Some(folder) = catalog.folder_of_space(id) else { continue };
        backlog.headroom_bytes = usage.headroom(catalog, folder, id, &nothing);
        let lasting_headroom = |freed| {
            lasting.headroom(catalog, folder, id, freed).max(usage.headroom(catalog, folder, id, freed))
        };
        backlog.lasting_headroom_bytes = lasting_headroom(&nothing);
        backlog.undisturbed_headroom_bytes = lasting_headroom(&unbounded);
    }
    all
}
