//! `rookery.fleet.v1.HistoryService`: fetches and merges the metric history of all nodes.

use std::collections::BTreeMap;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_proto::rookery::fleet::v1::get_history_request::Range;
use rookery_proto::rookery::fleet::v1::{self as pb, history_service_server::HistoryService};
use rookery_proto::rookery::node::v1::{AskHistory, NodeStep, answer, node_step::Devices, question};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept, space_of};
use crate::api::convert::timestamp;
use crate::api::error::ApiError;
use crate::api::operators::{ClusterAnswers, ask_all};
use crate::api::validate::FieldViolation;

/// The time between two points of a range.
pub const fn step_s(range: Range) -> u32 {
    match range {
        Range::Unspecified | Range::Hour => 10,
        Range::Day => 5 * 60,
        Range::Week => 60 * 60,
    }
}

pub struct HistoryApi {
    backend: Backend,
}

impl HistoryApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl HistoryService for HistoryApi {
    async fn get_history(
        &self,
        request: Request<pb::GetHistoryRequest>,
    ) -> Result<Response<pb::History>, Status> {
        let (call, request) = accept(request)?;
        let unknown = |_| ApiError::from(FieldViolation::new("range", "must be HOUR, DAY or WEEK"));
        let step_s = step_s(Range::try_from(request.range).map_err(unknown)?);
        let (token, catalog) = (&call.caller.token, self.backend.catalog.view());
        let is_total = request.space_id.is_empty() && token.allows(ApiAction::Read);
        let space_ids = match request.space_id.as_str() {
            "" if is_total => Vec::new(),
            "" => readable_spaces(token, &catalog),
            id => vec![space_of(&catalog, id)?.as_str().to_owned()],
        };
        let question = question::Question::History(AskHistory { range: request.range, is_total, space_ids });
        let answers = ask_all(&*self.backend.operators, &question, |answer| match answer {
            // Another release may use a different interval, which cannot be merged.
            answer::Answer::History(history) if history.step_s == step_s => Some(history.recorded),
            _ => None,
        });
        let ClusterAnswers { responses, silent_nodes } = answers.await;
        // After a process pause, a node's recorded time can exceed the interval.
        let within =
            |step: NodeStep| NodeStep { recorded_ms: step.recorded_ms.clamp(1, step_s * 1000), ..step };
        let steps = responses.into_iter().flat_map(|(_, steps)| steps).map(within);
        let points = merge(steps, silent_nodes.is_empty());
        Ok(Response::new(pb::History { step_s, points, silent_nodes }))
    }
}

/// The registries and brokers in the folders where a token may read.
fn readable_spaces(token: &ApiToken, catalog: &Catalog) -> Vec<String> {
    let registries = catalog.all_registries().map(|it| (it.id.as_str(), &it.attributes.folder_id));
    let brokers = catalog.all_brokers().map(|it| (it.id.as_str(), &it.attributes.folder_id));
    let readable = registries.chain(brokers).filter(|(_, folder)| token.allows_in(folder, ApiAction::Read));
    readable.map(|(id, _)| id.to_owned()).collect()
}

/// Merges the nodes' intervals into points, oldest first. `has_all_nodes` is whether every node responded.
fn merge(steps: impl Iterator<Item = NodeStep>, has_all_nodes: bool) -> Vec<pb::HistoryPoint> {
    let mut by_time: BTreeMap<u64, Vec<NodeStep>> = BTreeMap::new();
    steps.for_each(|step| by_time.entry(step.begins_s).or_default().push(step));
    let mut last_devices = by_time.values().find_map(|nodes| devices(nodes)).map_or(0.0, |it| it.all);
    let mut points = Vec::with_capacity(by_time.len());
    for (begins_s, nodes) in by_time {
        let (devices, devices_online) = match devices(&nodes) {
            Some(known) => (known.all, known.online),
            // No node had a lease, so none served a device.
            None if has_all_nodes => (last_devices, 0.0),
            None => continue,
        };
        last_devices = devices;
        // Weight each node by the part of the interval that it recorded. Other nodes served its clients for the rest.
        let longest_ms = f64::from(nodes.iter().map(|node| node.recorded_ms).max().unwrap_or(1));
        let sum = |figure: fn(&NodeStep) -> f64| {
            nodes.iter().map(|node| figure(node) * (f64::from(node.recorded_ms) / longest_ms)).sum()
        };
        points.push(pb::HistoryPoint {
            time: Some(timestamp(Timestamp::default().plus_seconds(begins_s))),
            devices,
            devices_online,
            backlog: sum(|node| node.backlog),
            messages_per_second: sum(|node| node.messages_per_second),
            refusals_per_second: sum(|node| node.refusals_per_second),
        });
    }
    points
}

/// Every node counts the devices of the whole cluster, so this uses the node that recorded most of the interval. Ties
/// go to the highest count, because a node may have been a separate cluster before it joined.
fn devices(nodes: &[NodeStep]) -> Option<Devices> {
    let known = nodes.iter().filter_map(|node| Some(((node.recorded_ms + 500) / 1000, node.devices?)));
    let best =
        known.max_by(|(one_s, one), (other_s, other)| one_s.cmp(other_s).then(one.all.total_cmp(&other.all)));
    best.map(|(_, devices)| devices)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(begins_s: u64, recorded_ms: u32, devices: Option<(f64, f64)>, own: f64) -> NodeStep {
        NodeStep {
            begins_s,
            recorded_ms,
            devices: devices.map(|(all, online)| Devices { all, online }),
            backlog: own,
            messages_per_second: own,
            refusals_per_second: own,
        }
    }

    /// Returns rows of time, devices, online devices and the summed per-node metric.
    fn merged(steps: &[NodeStep], has_all_nodes: bool) -> Vec<(i64, f64, f64, f64)> {
        let row = |it: pb::HistoryPoint| {
            assert_eq!(
                (it.backlog, it.refusals_per_second),
                (it.messages_per_second, it.messages_per_second)
            );
            (it.time.unwrap().seconds, it.devices, it.devices_online, it.messages_per_second)
        };
        merge(steps.iter().copied(), has_all_nodes).into_iter().map(row).collect()
    }

    #[test]
    fn traffic_is_summed_and_devices_are_counted_once() {
        let node = |begins_s, own| step(begins_s, 10_000, Some((100.0, 40.0)), own);
        let steps = [node(30, 1.0), node(10, 1.0), node(10, 2.0), node(10, 4.0)];
        assert_eq!(merged(&steps, true), [(10, 100.0, 40.0, 7.0), (30, 100.0, 40.0, 1.0)]);
    }

    #[test]
    fn clients_that_move_within_a_step_are_not_counted_twice() {
        let stopped = step(10, 5000, Some((100.0, 100.0)), 8.0);
        let took_over = step(10, 10_000, Some((100.0, 90.0)), 4.0);
        assert_eq!(merged(&[stopped, took_over], true), [(10, 100.0, 90.0, 8.0)]);
        assert_eq!(merged(&[stopped], true), [(10, 100.0, 100.0, 8.0)], "alone it says what it has seen");
    }

    #[test]
    fn online_counts_ignore_nodes_without_a_lease() {
        let steps =
            [step(10, 10_000, None, 1.0), step(10, 9000, Some((9.0, 7.0)), 0.0), step(20, 10_000, None, 3.0)];
        assert_eq!(merged(&steps, true), [(10, 9.0, 7.0, 1.0), (20, 9.0, 0.0, 3.0)]);
        assert_eq!(merged(&steps, false), [(10, 9.0, 7.0, 1.0)], "a silent node may have served");
    }
}
