//! Filters and pages of the audit log.

use rookery_harness::api::{Api, Entity};
use rookery_harness::fixture::PASSWORD;
use rookery_harness::runtime::{run, within};
use rookery_proto::rookery::admin::v1::audit_service_client::AuditServiceClient;
use rookery_proto::rookery::admin::v1::{ListAuditRecordsRequest, ListAuditRecordsResponse, token::Role};
use tonic::{Code, Status};

use crate::access::{Plants, code};

async fn list(api: &Api, request: ListAuditRecordsRequest) -> Result<ListAuditRecordsResponse, Status> {
    let (channel, bearer) = api.parts();
    Ok(AuditServiceClient::with_interceptor(channel, bearer).list(request).await?.into_inner())
}

#[test]
fn pages_have_every_record_once_while_more_are_written() {
    run(async {
        let plants = Plants::create("pages").await;
        let (_, editor) = plants.token("pager", &[Role::Editor]).await;
        let create = async || editor.create_device(&plants.registries[0], &[]).await.expect("it may").id;
        let mut created = Vec::new();
        for _ in 0..30 {
            created.insert(0, create().await);
        }
        // By name, so the nodes are asked twice and find each record twice.
        let mut request =
            ListAuditRecordsRequest { subject_id: "pager".to_owned(), limit: 6, ..Default::default() };
        for (number, expected) in created.chunks(6).enumerate() {
            let page = list(&plants.administrator, request.clone()).await.expect("an administrator may");
            assert_eq!(page.records.into_iter().map(|it| it.resource_id).collect::<Vec<_>>(), expected);
            assert_eq!(page.next_page_token.is_empty(), number == 4);
            request.page_token = page.next_page_token;
            create().await;
        }
        request.page_token = "page 2".to_owned();
        assert_eq!(code(list(&plants.administrator, request).await), Code::InvalidArgument);
    });
}

#[test]
fn records_are_found_by_a_part_of_their_type_and_by_their_failure() {
    run(async {
        let plants = Plants::create("filters").await;
        let (made, editor) = plants.token("filtered", &[Role::Editor]).await;
        let [own, foreign] = &plants.devices;
        // More refusals than get a record. They must not hide those of another token.
        let (_, noisy) = plants.token("noisy", &[Role::Editor]).await;
        for number in 0..110 {
            noisy.delete(&Entity::Device(format!("are{number:017}"))).await.expect_err("there is none");
        }
        editor.add_password(own, PASSWORD).await.expect("it is in the folder");
        editor.add_password(own, "short").await.expect_err("it is too short");
        editor.delete(foreign).await.expect_err("it is not in the folder");
        editor.delete(own).await.expect("it is in the folder");
        let codes = async |event_type: &str, failed| -> Vec<Code> {
            let (subject_id, event_type) = (made.id.clone(), event_type.to_owned());
            let request = ListAuditRecordsRequest { subject_id, event_type, failed, ..Default::default() };
            plants.audit(request).await.iter().map(|record| Code::from_i32(record.code)).collect()
        };
        // A listing waits only a second for the thread that writes the log.
        within("the last record", async { while codes("", false).await.len() < 4 {} }).await;
        assert_eq!(codes("", true).await, [Code::NotFound, Code::InvalidArgument]);
        assert_eq!(codes("deletedevice", false).await, [Code::Ok, Code::NotFound]);
        assert_eq!(codes("Password", true).await, [Code::InvalidArgument]);
        assert_eq!(codes("filtered", false).await, [], "the name of the token is no part of the type");
    });
}
