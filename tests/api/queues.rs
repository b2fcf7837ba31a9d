//! Who may see and change persistent sessions and their queues, and what the audit log keeps of it.

use rookery_harness::api::Api;
use rookery_harness::client::Client;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::run;
use rookery_proto::rookery::admin::v1::{
    self as admin, partition_service_client::PartitionServiceClient,
    queue_service_client::QueueServiceClient, session_service_client::SessionServiceClient, token::Role,
};
use rookery_proto::rookery::fleet::v1::{self as fleet, settings_service_client::SettingsServiceClient};
use tonic::Code;

use crate::access::{Plants, code};
use crate::management::node;

const PASSWORD: &str = "Passw0rdForDevice";

async fn offline(api: &Api, request: admin::ListSessionsRequest) -> admin::ListSessionsResponse {
    let (channel, bearer) = api.parts();
    let request = admin::ListSessionsRequest { offline: true, ..request };
    let found = SessionServiceClient::with_interceptor(channel, bearer).list(request).await;
    found.expect("a viewer may list").into_inner()
}

/// Leaves a session of the device of a folder with one command waiting, and returns its id.
async fn sleeper(plants: &Plants, folder: usize, client_id: &str) -> String {
    let (api, device) = (&plants.administrator, &plants.devices[folder]);
    let connect = Connect::new(client_id).login(device.id(), PASSWORD).persistent(u32::MAX);
    let mut client = Client::connected_tcp(node(), &connect).await;
    assert_eq!(client.subscribe_one(&format!("$me/device/commands/{client_id}")).await, 1);
    client.disconnect().await;
    let request = admin::ListSessionsRequest { client_id_prefix: client_id.to_owned(), ..Default::default() };
    let session = rookery_harness::runtime::within("the session is offline", async {
        loop {
            if let Some(session) = offline(api, request.clone()).await.sessions.pop() {
                break session;
            }
        }
    });
    let id = session.await.id;
    let topic = format!("$devices/{}/commands/{client_id}", device.id());
    api.publish(&plants.registries[folder], &topic, b"open").await.expect("a registry may command");
    id
}

/// The outcomes of peek, purge and delete.
pub async fn attempts(api: &Api, id: &str) -> [Code; 3] {
    let ((channel, bearer), session_id) = (api.parts(), id.to_owned());
    let mut queues = QueueServiceClient::with_interceptor(channel.clone(), bearer.clone());
    let mut sessions = SessionServiceClient::with_interceptor(channel, bearer);
    [
        code(queues.peek(admin::PeekQueueRequest { session_id: session_id.clone(), limit: 0 }).await),
        code(queues.purge(admin::PurgeQueueRequest { session_id: session_id.clone() }).await),
        code(sessions.delete(admin::DeleteSessionRequest { session_id, discard: false }).await),
    ]
}

#[test]
fn viewers_count_editors_read_and_administrators_remove_in_their_own_folder() {
    run(async {
        let plants = Plants::create("queues").await;
        for device in &plants.devices {
            plants.administrator.add_password(device, PASSWORD).await.expect("an administrator may");
        }
        let mut own = [sleeper(&plants, 0, "queues-a").await, sleeper(&plants, 0, "queues-b").await];
        own.sort();
        let foreign = sleeper(&plants, 1, "queues-c").await;
        let clean = Connect::new("queues-clean").login(plants.devices[0].id(), PASSWORD);
        let _clean = Client::connected_tcp(node(), &clean).await;
        let (_, viewer) = plants.token("queues-viewer", &[Role::Viewer]).await;
        let (reader, editor) = plants.token("queues-editor", &[Role::Editor]).await;
        let (_, administrator) = plants.token("queues-admin", &[Role::Admin]).await;

        let first = offline(&viewer, admin::ListSessionsRequest { page_size: 1, ..Default::default() }).await;
        let rest = admin::ListSessionsRequest { page_token: first.next_page_token, ..Default::default() };
        let pages = [first.sessions, offline(&viewer, rest).await.sessions].concat();
        assert_eq!(pages.iter().map(|it| it.id.clone()).collect::<Vec<_>>(), own);
        let (channel, bearer) = viewer.parts();
        let mut queues = QueueServiceClient::with_interceptor(channel.clone(), bearer.clone());
        let listed =
            queues.list(admin::ListQueuesRequest::default()).await.expect("a viewer may").into_inner();
        assert_eq!(listed.sessions, pages, "equally large queues are in the order of their ids");
        let mut partitions = PartitionServiceClient::with_interceptor(channel.clone(), bearer.clone());
        assert_eq!(code(partitions.list(admin::ListPartitionsRequest {}).await), Code::PermissionDenied);

        let mut sessions = SessionServiceClient::with_interceptor(channel, bearer);
        let connected = sessions.list(admin::ListSessionsRequest::default()).await.expect("a viewer may");
        let clean = connected.into_inner().sessions.remove(0);
        assert_eq!((clean.client_id.as_str(), clean.persistence), ("queues-clean", None));
        assert_eq!(attempts(&administrator, &clean.id).await, [Code::FailedPrecondition; 3]);
        assert_eq!(attempts(&administrator, &foreign).await, [Code::NotFound; 3]);
        assert_eq!(attempts(&viewer, &own[0]).await, [Code::PermissionDenied; 3]);
        assert_eq!(
            attempts(&editor, &own[0]).await,
            [Code::Ok, Code::PermissionDenied, Code::PermissionDenied]
        );
        assert_eq!(attempts(&administrator, &own[0]).await, [Code::Ok; 3]);
        assert_eq!(attempts(&plants.administrator, &own[0]).await, [Code::NotFound; 3]);

        let query = admin::ListAuditRecordsRequest { resource_id: own[0].clone(), ..Default::default() };
        let records = plants.audit(query).await;
        let done: Vec<_> = records.iter().filter(|it| it.resource_id == own[0] && it.code == 0).collect();
        for event in ["QueueService.Peek", "QueueService.Purge", "SessionService.Delete"] {
            assert!(
                done.iter().any(|it| it.event_type == format!("rookery.audit.{event}")),
                "{event}: {done:?}"
            );
        }
        assert!(done.iter().any(|it| it.subject_id == reader.id), "{done:?}");
        assert!(done.iter().all(|it| it.folder_id == "queues-own"), "{done:?}");
    });
}

#[test]
fn a_change_of_settings_leaves_the_others_and_refuses_empty_queues() {
    run(async {
        let api = Api::connect(node());
        let space_id = api.create_registry().await.expect("an administrator may").id().to_owned();
        let (channel, bearer) = api.parts();
        let mut service = SettingsServiceClient::with_interceptor(channel, bearer);
        let with = |limits| fleet::Settings {
            space_id: space_id.clone(),
            device_queue: Some(limits),
            ..Default::default()
        };
        let unlimited = fleet::QueueLimits { messages: Some(0), ..Default::default() };
        let all = service.update_settings(with(unlimited)).await.expect("it is valid").into_inner();
        let week = Some(604_800);
        assert_eq!(all.session_expiry_s, week);
        let (on, off) = (Some(true), Some(false));
        let auto =
            fleet::QueueLimits { auto_messages: on, auto_bytes: on, auto_age: on, ..Default::default() };
        assert_eq!(
            all.device_queue,
            Some(fleet::QueueLimits { messages: Some(0), auto_messages: off, ..auto })
        );
        assert_eq!(all.backend_queue, Some(auto));
        let edited = fleet::QueueLimits { bytes: Some(16 << 20), ..auto };
        let all = service.update_settings(with(edited)).await.expect("it is valid").into_inner();
        assert_eq!(all.device_queue, Some(fleet::QueueLimits { auto_bytes: off, ..edited }));
        for (wrong, field) in [
            (fleet::QueueLimits { bytes: Some(0), ..unlimited }, "device_queue.bytes"),
            (fleet::QueueLimits { age_s: Some(0), ..unlimited }, "device_queue.age_s"),
        ] {
            let refused = service.update_settings(with(wrong)).await.expect_err("nothing could wait");
            assert!(
                refused.code() == Code::InvalidArgument && refused.message().starts_with(field),
                "{refused}"
            );
        }
    });
}
