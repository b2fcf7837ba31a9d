//! The time series behind the console's charts, the matching metrics, and a node's host information.

use std::fs;

use rookery_harness::api::{Api, Entity};
use rookery_harness::client::Client;
use rookery_harness::fixture::{Fixture, PASSWORD, Role as Login};
use rookery_harness::node::Node;
use rookery_harness::ops;
use rookery_harness::packet::Connect;
use rookery_harness::paths::binary;
use rookery_harness::runtime::{eventually, run, until};
use rookery_proto::rookery::admin::v1::{self as admin, node_service_client::NodeServiceClient, token::Role};
use rookery_proto::rookery::fleet::v1::get_history_request::Range;
use rookery_proto::rookery::fleet::v1::history_service_client::HistoryServiceClient;
use rookery_proto::rookery::fleet::v1::{GetHistoryRequest, History, HistoryPoint};
use tonic::{Code, Status};

use crate::access::{Plants, code};
use crate::management::node;

async fn history(api: &Api, space_id: &str, range: impl Into<i32>) -> Result<History, Status> {
    let (channel, bearer) = api.parts();
    let request = GetHistoryRequest { space_id: space_id.to_owned(), range: range.into() };
    Ok(HistoryServiceClient::with_interceptor(channel, bearer).get_history(request).await?.into_inner())
}

async fn hour(api: &Api, space_id: &str) -> Vec<HistoryPoint> {
    history(api, space_id, Range::Hour).await.expect("a viewer may ask").points
}

/// Waits until the last hour has such a point.
async fn until_point(api: &Api, space_id: &str, what: &str, fits: impl Fn(&HistoryPoint) -> bool) {
    eventually(what, async || hour(api, space_id).await.into_iter().find(&fits)).await;
}

async fn connect(plants: &Plants, device: &Entity) -> Client {
    plants.administrator.add_password(device, PASSWORD).await.expect("an administrator may");
    Client::connected_tcp(node(), &Connect::new("history").login(device.id(), PASSWORD)).await
}

#[test]
fn charts_and_metrics_show_what_happens_in_a_registry_and_nothing_in_another() {
    run(async {
        let fixture = Fixture::create(node()).await;
        let (api, registry) = (&fixture.api, fixture.id(Login::R));
        let mut back_end = fixture.connect_with(Login::R, &Connect::new("away").persistent(u32::MAX)).await;
        assert_eq!(back_end.subscribe_one("$devices/+/events").await, 1);
        back_end.disconnect().await;
        api.until_offline(fixture.entity(Login::R), 1).await;
        let mut device = fixture.connect(Login::D1).await;
        for _ in 0..3 {
            device.publish("$me/device/events", b"21").await;
        }
        let mut intruder = fixture.connect(Login::D2).await;
        intruder.publish_unacknowledged(&fixture.expand("$devices/{D1}/events"), b"0").await;
        intruder.expect_closed().await;

        until_point(api, registry, "messages", |it| it.messages_per_second > 0.0).await;
        until_point(api, registry, "the refusal", |it| it.refusals_per_second > 0.0).await;
        let is_settled = |it: &HistoryPoint| (it.devices, it.devices_online, it.backlog) == (2.0, 1.0, 3.0);
        until_point(api, registry, "a whole step with the backlog", is_settled).await;
        for point in hour(api, fixture.id(Login::R2)).await {
            let moved =
                point.devices_online + point.backlog + point.messages_per_second + point.refusals_per_second;
            assert!(point.devices <= 1.0 && moved == 0.0, "{point:?}");
        }

        let metric = |name: &str| {
            let series = format!("rookery_registry_{name}{{registry=\"{registry}\"}}");
            ops::metric(node(), &series).unwrap_or_else(|| panic!("{series} is missing"))
        };
        let found = ["devices", "devices_online", "backlog_messages", "refusals_total"].map(metric);
        assert_eq!(found, [2.0, 1.0, 3.0, 1.0]);
        assert!(metric("messages_received_total") >= 3.0);
        device.disconnect().await;
        until("the device is offline", || metric("devices_online") == 0.0).await;
    });
}

#[test]
fn a_token_of_one_folder_learns_no_count_of_another() {
    run(async {
        let plants = Plants::create("history").await;
        let (api, [own, foreign]) = (&plants.administrator, &plants.registries);
        let (_, viewer) = plants.token("history-viewer", &[Role::Viewer]).await;
        let mut device = connect(&plants, &plants.devices[1]).await;
        device.publish("$me/device/events", b"21").await;
        let is_busy = |it: &HistoryPoint| it.messages_per_second > 0.0 && it.devices_online > 0.0;
        until_point(api, foreign.id(), "the other folder's message", is_busy).await;
        until_point(api, "", "the message in the totals", is_busy).await;

        for range in [Range::Hour, Range::Day, Range::Week] {
            for space_id in ["", own.id()] {
                let points = history(&viewer, space_id, range).await.expect("it is its own").points;
                assert!(points.last().is_some_and(|it| it.devices > 0.0), "{range:?}: {points:?}");
                let is_own = |it: &HistoryPoint| {
                    it.devices <= 1.0 && it.devices_online + it.messages_per_second == 0.0
                };
                assert!(points.iter().all(is_own), "{range:?}: {points:?}");
            }
        }
        assert_eq!(code(history(&viewer, foreign.id(), Range::Hour).await), Code::NotFound);
        let (_, publisher) = plants.token("history-publisher", &[Role::DeviceWriter]).await;
        assert_eq!(code(history(&publisher, own.id(), Range::Hour).await), Code::PermissionDenied);
        assert!(hour(&publisher, "").await.iter().all(|it| it.devices == 0.0), "it may read nothing");
        assert_eq!(code(history(api, plants.devices[0].id(), Range::Hour).await), Code::NotFound);
        assert_eq!(code(history(api, "", 9).await), Code::InvalidArgument);
    });
}

#[test]
fn the_history_outlives_a_restart_and_a_damaged_file_stops_no_node() {
    let node = Node::start(binary());
    let has_messages = |it: &HistoryPoint| it.messages_per_second > 0.0;
    let registry = run(async {
        let fixture = Fixture::create(&node).await;
        fixture.connect(Login::D1).await.publish("$me/device/events", b"21").await;
        fixture.id(Login::R).to_owned()
    });
    node.terminate();
    let node = node.restart();
    run(async {
        for (range, step_s) in [(Range::Unspecified, 10), (Range::Day, 300), (Range::Week, 3600)] {
            let found = history(&Api::connect(&node), &registry, range).await.expect("it answers");
            assert_eq!((found.step_s, found.silent_nodes.len()), (step_s, 0));
            assert!(found.points.iter().any(has_messages), "{found:?}");
            let mut times = found.points.iter().map(|it| it.time.expect("a point has a time"));
            assert!(times.all(|it| it.seconds % i64::from(step_s) == 0 && it.nanos == 0), "{found:?}");
        }
    });

    node.kill();
    node.wait();
    let path = node.data_directory().join("history.bin");
    let content = fs::read(&path).expect("it was saved");
    fs::write(&path, &content[..content.len() / 2]).expect("it is writable");
    let node = node.restart();
    node.wait_for_log(|line| line.contains("the history cannot be read"), "a warning");
    run(async {
        let api = Api::connect(&node);
        until_point(&api, &registry, "a new point", |it| it.devices > 0.0).await;
        assert!(!hour(&api, &registry).await.iter().any(has_messages));
    });
}

#[test]
fn a_node_reports_its_resource_usage() {
    run(async {
        let (channel, bearer) = Api::connect(node()).parts();
        let request = admin::GetNodeStatusRequest::default();
        let details = NodeServiceClient::with_interceptor(channel, bearer).get_status(request).await;
        let details = details.expect("it answers").into_inner();
        assert!(details.cpu_cores >= 1 && (0.0..1024.0).contains(&details.cpu_cores_used), "{details:?}");
        assert!(details.memory_bytes > 1 << 20, "{details:?}");
        assert!(details.disk_size_bytes >= details.disk_free_bytes.max(1), "{details:?}");
    });
}
