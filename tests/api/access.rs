//! Tokens with roles in folders, and the audit log, through the real server.

use std::assert_matches;
use std::collections::BTreeMap;

use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage as _, Value};
use rookery_harness::{
    api::{Api, Entity, result},
    runtime::{run, within},
};
use rookery_proto::rookery::admin::v1::{
    self as admin, access_service_client::AccessServiceClient, audit_service_client::AuditServiceClient,
    session_service_client::SessionServiceClient, token::Role, token_service_client::TokenServiceClient,
};
use rookery_proto::rookery::fleet::v1::{self as fleet, fleet_service_client::FleetServiceClient};
use rookery_proto::rookery::messages::v1::{self as messages, message_service_client::MessageServiceClient};
use rookery_proto::yandex::cloud::iot::devices::v1 as devices;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request, Status, Streaming};

use crate::management::node;

/// Two folders with a registry and a device each, and nobody else in them.
pub struct Plants {
    pub administrator: Api,
    folders: [String; 2],
    pub registries: [Entity; 2],
    pub devices: [Entity; 2],
}

impl Plants {
    pub async fn create(name: &str) -> Self {
        let administrator = Api::connect(node());
        let folders = ["own", "foreign"].map(|folder| format!("{name}-{folder}"));
        let (mut registries, mut devices) = (Vec::new(), Vec::new());
        for folder in &folders {
            let registry = registry_in(&administrator, folder).await.expect("an administrator may");
            let device = administrator.create_device(&registry, &[]).await.expect("an administrator may");
            devices.push(Entity::Device(device.id));
            registries.push(registry);
        }
        let [registries, devices] =
            [registries, devices].map(|pair| <[Entity; 2]>::try_from(pair).expect("one for each folder"));
        Self { administrator, folders, registries, devices }
    }

    /// A token with roles in the first folder, and the API for who has it.
    pub async fn token(&self, name: &str, roles: &[Role]) -> (admin::Token, Api) {
        let grant = |role: &Role| admin::Grant { folder_id: self.folders[0].clone(), role: (*role).into() };
        let grants = roles.iter().map(grant).collect();
        let request = admin::CreateTokenRequest { grants, name: name.to_owned(), ..Default::default() };
        let (channel, bearer) = self.administrator.parts();
        let made = TokenServiceClient::with_interceptor(channel, bearer).create(request).await;
        let made = made.expect("a token is made").into_inner();
        (made.token.expect("it is described"), Api::with_token(node(), Some(&made.secret)))
    }

    async fn revoke(&self, token: admin::Token) {
        let (channel, bearer) = self.administrator.parts();
        let revoke = admin::RevokeTokenRequest { token_id: token.id };
        TokenServiceClient::with_interceptor(channel, bearer).revoke(revoke).await.expect("it is revoked");
    }

    pub async fn audit(&self, query: admin::ListAuditRecordsRequest) -> Vec<admin::AuditRecord> {
        let (channel, bearer) = self.administrator.parts();
        let found = AuditServiceClient::with_interceptor(channel, bearer).list(query).await;
        found.expect("an administrator reads it").into_inner().records
    }
}

async fn registry_in(api: &Api, folder: &str) -> Result<Entity, Status> {
    let request = devices::CreateRegistryRequest { folder_id: folder.to_owned(), ..Default::default() };
    let operation = api.registries().create(request).await?.into_inner();
    Ok(Entity::Registry(result::<devices::Registry>(operation).id))
}

pub fn code<T>(result: Result<T, Status>) -> Code {
    result.map_or_else(|status| status.code(), |_| Code::Ok)
}

async fn follow(api: &Api, registry: &Entity) -> Result<Streaming<messages::FollowResponse>, Status> {
    let (channel, bearer) = api.parts();
    let filter = "$devices/+/events/#".to_owned();
    let request =
        messages::FollowRequest { space_id: registry.id().to_owned(), filter, ..Default::default() };
    Ok(MessageServiceClient::with_interceptor(channel, bearer).follow(request).await?.into_inner())
}

#[test]
fn a_contractor_changes_one_folder_and_learns_nothing_of_others() {
    run(async {
        let plants = Plants::create("contractor").await;
        let (made, contractor) = plants.token("contractor", &[Role::Editor]).await;
        assert_eq!(made.role, Role::Unspecified as i32);

        let [own, foreign] = &plants.registries;
        contractor.add_password(own, "Passw0rdForDevice").await.expect("it is in the folder");
        contractor.create_device(own, &[]).await.expect("it is in the folder");
        let another = registry_in(&contractor, &plants.folders[0]).await.expect("it is in the folder");
        contractor.delete(&another).await.expect("it is in the folder");
        assert_eq!(code(registry_in(&contractor, &plants.folders[1]).await), Code::PermissionDenied);

        let unknown = Entity::Registry("unknown".to_owned());
        for changed in [foreign, &unknown] {
            let refused = contractor.create_device(changed, &[]).await.expect_err("it is not in the folder");
            let text = refused.message().replace(changed.id(), "it");
            let expected = "registry_id: \"it\" does not exist, or this token has no role in its folder";
            assert_eq!((refused.code(), text.as_str()), (Code::NotFound, expected));
            assert_eq!(code(contractor.delete(changed).await), Code::NotFound);
        }
        assert_eq!(code(contractor.device(&plants.devices[1]).await), Code::NotFound);
        plants.administrator.device(&plants.devices[1]).await.expect("it is there");

        let (channel, bearer) = contractor.parts();
        let mut sessions = SessionServiceClient::with_interceptor(channel, bearer);
        let mut views = Vec::new();
        for registry in &plants.registries {
            views.push(follow(&plants.administrator, registry).await.expect("an administrator may"));
        }
        let listed = sessions.list(admin::ListSessionsRequest::default()).await.expect("some are its own");
        let spaces: Vec<_> =
            listed.into_inner().sessions.into_iter().map(|session| session.space_id).collect();
        assert_eq!(spaces, [own.id()]);
        let of_foreign =
            admin::ListSessionsRequest { space_id: foreign.id().to_owned(), ..Default::default() };
        assert_eq!(code(sessions.list(of_foreign).await), Code::NotFound);

        let (channel, bearer) = contractor.parts();
        let request = admin::GetCallerRequest {};
        let caller = AccessServiceClient::with_interceptor(channel, bearer).get_caller(request).await;
        let caller = caller.expect("everybody may").into_inner().token;
        assert_eq!(caller.map(|token| admin::Token { last_used_at: None, ..token }), Some(made));
    });
}

#[test]
fn a_publisher_speaks_for_the_devices_of_its_folder_and_does_nothing_else() {
    run(async {
        let plants = Plants::create("publisher").await;
        let (_, publisher) = plants.token("publisher", &[Role::DeviceWriter]).await;
        let ([own, foreign], registry) = (&plants.devices, &plants.registries[0]);
        publisher.publish(own, "$me/device/events", b"21").await.expect("it is a device of the folder");
        assert_eq!(code(publisher.publish(foreign, "$me/device/events", b"21").await), Code::NotFound);
        let commands = format!("$devices/{}/commands", own.id());
        assert_eq!(code(publisher.publish(registry, &commands, b"on").await), Code::PermissionDenied);
        assert_eq!(code(publisher.device(own).await), Code::PermissionDenied);
        assert_eq!(code(publisher.delete(own).await), Code::PermissionDenied);

        let by_id = async |entity: &Entity, topic: &str| {
            let message = messages::Message { topic: topic.to_owned(), ..Default::default() };
            let request =
                messages::PublishRequest { entity_id: entity.id().to_owned(), message: Some(message) };
            let (channel, bearer) = publisher.parts();
            code(MessageServiceClient::with_interceptor(channel, bearer).publish(request).await)
        };
        assert_eq!(by_id(own, "$me/device/events").await, Code::Ok);
        assert_eq!(by_id(registry, &commands).await, Code::PermissionDenied);
        assert_eq!(by_id(foreign, "$me/device/events").await, Code::NotFound);
    });
}

/// One registry and one device of a fleet file.
fn objects(folder: &str, registry: &Entity) -> [fleet::FleetObject; 2] {
    let named =
        fleet::Registry { folder_id: folder.to_owned(), name: "applied".to_owned(), ..Default::default() };
    let device = fleet::Device {
        registry_id: registry.id().to_owned(),
        name: "applied".to_owned(),
        ..Default::default()
    };
    [fleet::fleet_object::Object::Registry(named), fleet::fleet_object::Object::Device(device)]
        .map(|object| fleet::FleetObject { object: Some(object) })
}

#[test]
fn a_fleet_file_is_applied_as_far_as_the_roles_go() {
    run(async {
        let plants = Plants::create("file").await;
        let (made, contractor) = plants.token("contractor", &[Role::Editor]).await;
        let options = fleet::ApplyRequest { options: Some(Default::default()), ..Default::default() };
        let objects =
            plants.folders.iter().zip(&plants.registries).flat_map(|(folder, it)| objects(folder, it));
        let objects =
            objects.map(|object| fleet::ApplyRequest { object: Some(object), ..Default::default() });
        let requests: Vec<_> = std::iter::once(options).chain(objects).collect();
        let (channel, bearer) = contractor.parts();
        let applying =
            FleetServiceClient::with_interceptor(channel, bearer).apply(tokio_stream::iter(requests)).await;
        let (mut answers, mut codes) =
            (applying.expect("something is allowed").into_inner(), BTreeMap::new());
        while let Some(answer) = within("an answer", answers.message()).await.expect("it goes on") {
            codes.insert(answer.number, answer.error.map_or(Code::Ok, |error| Code::from_i32(error.code)));
        }
        let expected = [Code::Ok, Code::Ok, Code::PermissionDenied, Code::NotFound];
        assert_eq!(codes.into_values().collect::<Vec<_>>(), expected);

        let query = admin::ListAuditRecordsRequest { subject_id: made.id, ..Default::default() };
        let mut events: Vec<_> =
            plants.audit(query).await.into_iter().map(|record| record.event_type).collect();
        events.sort();
        let expected = [
            "rookery.audit.FleetService.Apply",
            "yandex.cloud.audit.iot.devices.CreateDevice",
            "yandex.cloud.audit.iot.devices.CreateRegistry",
        ];
        assert_eq!(events, expected);
    });
}

#[test]
fn a_live_view_and_all_else_end_with_the_token() {
    run(async {
        let plants = Plants::create("revoked").await;
        let (made, contractor) = plants.token("contractor", &[Role::Editor]).await;
        assert_eq!(code(follow(&contractor, &plants.registries[1]).await), Code::NotFound);
        let mut view = follow(&contractor, &plants.registries[0]).await.expect("it is in the folder");
        contractor.publish(&plants.devices[0], "$me/device/events", b"21").await.expect("it is allowed");
        let answer = within("a message", view.message()).await.expect("it goes on").expect("it goes on");
        assert_eq!(answer.message.expect("there is one").payload.as_ref(), b"21");
        plants.revoke(made).await;
        assert!(within("the end", view.message()).await.is_err());
        assert_eq!(code(contractor.device(&plants.devices[0]).await), Code::Unauthenticated);
    });
}

/// Calls a method with a request that names everything that it can.
async fn call(api: &Api, path: &str, mut request: DynamicMessage, ids: &BTreeMap<&str, String>) -> Code {
    for (field, id) in ids {
        if request.descriptor().get_field_by_name(field).is_some() {
            request.set_field_by_name(field, Value::String(id.clone()));
        }
    }
    let (channel, bearer) = api.parts();
    let mut client =
        tonic::client::Grpc::new(tonic::service::interceptor::InterceptedService::new(channel, bearer));
    client.ready().await.expect("the node answers");
    let codec = tonic_prost::ProstCodec::<DynamicMessage, ()>::default();
    let path = PathAndQuery::try_from(path).expect("a path");
    code(client.server_streaming(Request::new(request), path, codec).await)
}

#[test]
fn no_method_lets_a_role_in_one_folder_into_another() {
    run(async {
        let plants = Plants::create("walk").await;
        let (_, contractor) = plants.token("contractor", &[Role::Admin]).await;
        let (registry, device) = (plants.registries[1].id().to_owned(), plants.devices[1].id().to_owned());
        let ids = BTreeMap::from([
            ("folder_id", plants.folders[1].clone()),
            ("registry_id", registry.clone()),
            ("space_id", registry),
            ("device_id", device.clone()),
            ("entity_id", device),
        ]);
        // ImportService only parses the uploaded file, and reads no resource.
        let open =
            ["AccessService", "IamTokenService", "ApiEndpointService", "LoginService", "ImportService"];
        let pool = DescriptorPool::decode(rookery_proto::FILE_DESCRIPTOR_SET).expect("good descriptors");
        let mut called = 0;
        for service in pool.services().filter(|service| !open.contains(&service.name())) {
            // Nodes speak to each other elsewhere, and a stream has no request before it is open.
            let is_served = !service.full_name().starts_with("rookery.cluster.");
            for method in service.methods().filter(|method| is_served && !method.is_client_streaming()) {
                let path = format!("/{}/{}", service.full_name(), method.name());
                let found = call(&contractor, &path, DynamicMessage::new(method.input()), &ids).await;
                assert_matches!(found, Code::PermissionDenied | Code::NotFound, "{path}");
                called += 1;
            }
        }
        assert!(called > 80, "{called}");
        plants.administrator.device(&plants.devices[1]).await.expect("nothing has happened to it");
    });
}

#[test]
fn the_audit_log_has_changes_and_refused_calls_and_no_secrets() {
    run(async {
        let plants = Plants::create("audit").await;
        let (made, contractor) = plants.token("auditee", &[Role::Editor]).await;
        let [own, foreign] = &plants.devices;
        contractor.add_password(own, "Passw0rdForDevice").await.expect("it is in the folder");
        contractor.add_password(own, "short").await.expect_err("it is too short");
        assert_eq!(code(contractor.delete(foreign).await), Code::NotFound);
        contractor.device(own).await.expect("reading is no news");
        let query = admin::ListAuditRecordsRequest { subject_id: made.id.clone(), ..Default::default() };
        let found = plants.audit(query).await;
        let facts =
            found.iter().map(|record| (record.event_type.as_str(), record.resource_id.as_str(), record.code));
        let expected = [
            ("yandex.cloud.audit.iot.devices.DeleteDevice", foreign.id(), Code::NotFound.into()),
            ("yandex.cloud.audit.iot.devices.AddDevicePassword", own.id(), Code::InvalidArgument.into()),
            ("yandex.cloud.audit.iot.devices.AddDevicePassword", own.id(), 0),
        ];
        assert_eq!(facts.collect::<Vec<_>>(), expected);
        let first = found.last().expect("there are three");
        assert_eq!((first.subject_name.as_str(), first.address.as_str()), ("auditee", "127.0.0.1"));
        assert_eq!(first.folder_id, plants.folders[0]);
        let of_foreign =
            admin::ListAuditRecordsRequest { resource_id: foreign.id().to_owned(), ..Default::default() };
        let found = plants.audit(of_foreign).await;
        assert_eq!(found.len(), 2, "its creation is the administrator's: {found:?}");

        let stranger = Api::with_token(node(), Some("t1.wrong.secret"));
        for _ in 0..3 {
            assert_eq!(code(stranger.delete(own).await), Code::Unauthenticated);
        }
        let strangers = plants
            .audit(admin::ListAuditRecordsRequest { failed: true, limit: 1000, ..Default::default() })
            .await
            .into_iter()
            .filter(|record| record.subject_id.is_empty() && record.event_type.ends_with("DeleteDevice"));
        assert_eq!(strangers.count(), 1, "one a minute is enough");
        let is_line = |line: &str| line.contains("AddDevicePassword") && line.contains(&made.id);
        node().wait_for_log(is_line, "a line about the password");
        let is_secret =
            |line: &String| ["Passw0rdForDevice", "t1.wrong.secret"].iter().any(|it| line.contains(it));
        assert!(!node().log().all().iter().any(is_secret));
    });
}
