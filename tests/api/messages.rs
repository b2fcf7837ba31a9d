//! `rookery.messages.v1.MessageService`.

use rookery_harness::{
    api::{Api, Authorized},
    fixture::{Fixture, Role},
    runtime::{run, within},
};
use rookery_proto::rookery::admin::v1::{
    self as admin, session_service_client::SessionServiceClient, token::Role as TokenRole,
    token_service_client::TokenServiceClient,
};
use rookery_proto::rookery::messages::v1::{self as pb, message_service_client::MessageServiceClient};
use tonic::{Code, Status, Streaming};

use crate::management::node;

fn messages(api: &Api) -> MessageServiceClient<Authorized> {
    let (channel, bearer) = api.parts();
    MessageServiceClient::with_interceptor(channel, bearer)
}

/// A token with this role, and the API for who has it.
async fn token(api: &Api, role: TokenRole) -> (admin::Token, Api) {
    let (channel, bearer) = api.parts();
    let request = admin::CreateTokenRequest {
        role: role.into(),
        name: "eve".to_owned(),
        grants: vec![],
        expires_in_s: 0,
    };
    let made = TokenServiceClient::with_interceptor(channel, bearer).create(request).await;
    let made = made.expect("a token is made").into_inner();
    (made.token.expect("it is described"), Api::with_token(node(), Some(&made.secret)))
}

fn message(topic: &str, payload: &str) -> pb::Message {
    pb::Message { topic: topic.to_owned(), payload: payload.to_owned().into(), qos: 1, ..Default::default() }
}

async fn publish(api: &Api, entity: &str, message: pb::Message) -> Result<(), Status> {
    let request = pb::PublishRequest { entity_id: entity.to_owned(), message: Some(message) };
    messages(api).publish(request).await.map(drop)
}

async fn stored(api: &Api, request: &pb::ReadStoredRequest) -> Vec<String> {
    let (mut request, mut found) = (request.clone(), Vec::new());
    loop {
        let page = messages(api).read_stored(request.clone()).await.expect("it is read").into_inner();
        found.extend(
            page.messages
                .iter()
                .map(|message| format!("{}={}", message.topic, String::from_utf8_lossy(&message.payload))),
        );
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return found;
        }
    }
}

#[test]
fn stored_messages_are_read_and_deleted_by_filter_and_by_publisher() {
    run(async {
        let fixture = Fixture::create(node()).await;
        let (api, registry, broker) = (&fixture.api, fixture.id(Role::R), fixture.id(Role::B));
        let state = |role| format!("$devices/{}/state", fixture.id(role));
        for role in [Role::D1, Role::D2] {
            publish(api, fixture.id(role), message("$me/device/state", "on")).await.expect("it is allowed");
        }
        let all = pb::ReadStoredRequest { space_id: registry.to_owned(), page_size: 1, ..Default::default() };
        let mut expected = [Role::D1, Role::D2].map(|role| format!("{}=on", state(role)));
        expected.sort();
        assert_eq!(stored(api, &all).await, expected, "page by page");
        let of_device =
            pb::ReadStoredRequest { publisher_id: fixture.id(Role::D1).to_owned(), ..all.clone() };
        assert_eq!(stored(api, &of_device).await, [format!("{}=on", state(Role::D1))]);

        let mut backend = fixture.subscriber(Role::R, &state(Role::D1)).await;
        assert_eq!(backend.receive().await.text(), "on");
        let request = pb::DeleteStoredRequest {
            space_id: registry.to_owned(),
            publisher_id: fixture.id(Role::D1).to_owned(),
            ..Default::default()
        };
        let deleted = messages(api).delete_stored(request).await.expect("it is allowed").into_inner();
        assert_eq!((deleted.deleted, deleted.more), (1, false));
        assert_eq!(backend.receive().await.text(), "", "as when a client deletes it");
        assert_eq!(stored(api, &all).await, [format!("{}=on", state(Role::D2))]);

        for topic in ["a/1", "a/2", "b"] {
            let kept = pb::Message { retain: true, ..message(topic, "x") };
            publish(api, broker, kept).await.expect("it is allowed");
        }
        publish(api, broker, message("a/3", "x")).await.expect("it is allowed");
        let request = pb::DeleteStoredRequest {
            space_id: broker.to_owned(),
            filter: "a/#".to_owned(),
            ..Default::default()
        };
        let deleted = messages(api).delete_stored(request).await.expect("it is allowed").into_inner();
        assert_eq!(deleted.deleted, 2, "only what was to be stored is");
        let all = pb::ReadStoredRequest { space_id: broker.to_owned(), ..Default::default() };
        assert_eq!(stored(api, &all).await, ["b=x"]);
    });
}

#[test]
fn properties_are_stored_with_their_message() {
    run(async {
        let fixture = Fixture::create(node()).await;
        let (api, broker) = (&fixture.api, fixture.id(Role::B));
        let pair = |name: &str, value: &str| pb::UserProperty { name: name.into(), value: value.into() };
        let sent = pb::Message {
            retain: true,
            content_type: "text/plain".into(),
            response_topic: "answers".into(),
            correlation_data: vec![0, 0xff].into(),
            user_properties: vec![pair("b", "1"), pair("a", "2"), pair("b", "1")],
            is_text: true,
            ..message("a", "x")
        };
        publish(api, broker, sent.clone()).await.expect("it is allowed");
        let all = pb::ReadStoredRequest { space_id: broker.to_owned(), ..Default::default() };
        let mut read = messages(api).read_stored(all).await.expect("it is read").into_inner().messages;
        let read = read.pop().expect("it was stored");
        assert_eq!(read, pb::Message { at: read.at, publisher_id: read.publisher_id.clone(), ..sent });
    });
}

#[test]
fn bad_requests_name_their_fields() {
    run(async {
        let fixture = Fixture::create(node()).await;
        let (api, broker) = (&fixture.api, fixture.id(Role::B).to_owned());
        let user_properties = vec![pb::UserProperty { name: "n\0".into(), value: "v".into() }];
        let cases = [
            (pb::Message { qos: 2, ..message("a", "x") }, "message.qos: must be 0 or 1 (got 2)"),
            (message("", "x"), "message.topic: must not be empty"),
            (message("a/#", "x"), "topic: "),
            (pb::Message { user_properties, ..message("a", "x") }, "message.user_properties: "),
            (pb::Message { response_topic: "a/#".into(), ..message("a", "x") }, "message.response_topic: "),
            (
                pb::Message { content_type: "x".repeat(20_000), ..message("a", "x") },
                "properties: must have at most",
            ),
        ];
        for (message, text) in cases {
            let refused = publish(api, &broker, message).await.expect_err(text);
            assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
            assert!(refused.message().starts_with(text), "{refused}");
        }
        let unknown = publish(api, "unknown", message("a", "x")).await.expect_err("nobody has this id");
        assert_eq!(unknown.code(), Code::NotFound, "{unknown}");
        let everything = pb::DeleteStoredRequest { space_id: broker, ..Default::default() };
        let refused = messages(api).delete_stored(everything).await.expect_err("that may be a mistake");
        assert_eq!(refused.message(), "filter: must not be empty without publisher_id");
        let device =
            pb::ReadStoredRequest { space_id: fixture.id(Role::D1).to_owned(), ..Default::default() };
        let refused = messages(api).read_stored(device).await.expect_err("a device has no topics of its own");
        assert_eq!(refused.code(), Code::NotFound);
    });
}

async fn follow(api: &Api, space: &str, filter: &str) -> Result<Streaming<pb::FollowResponse>, Status> {
    let request =
        pb::FollowRequest { space_id: space.to_owned(), filter: filter.to_owned(), ..Default::default() };
    Ok(messages(api).follow(request).await?.into_inner())
}

#[test]
fn a_live_view_is_a_session_beside_the_others_and_ends_with_its_token() {
    run(async {
        let fixture = Fixture::create(node()).await;
        let registry = fixture.id(Role::R);
        let mut backend = fixture.subscriber(Role::R, "$devices/+/events/#").await;
        let (made, editor) = token(&fixture.api, TokenRole::Editor).await;
        let mut view = follow(&editor, registry, "$devices/+/events/#").await.expect("an editor may");
        let topic = fixture.expand("$devices/{D1}/events/t");
        let mut device = fixture.connect(Role::D1).await;
        device.publish(&topic, b"21").await;
        let answer = within("a message", view.message()).await.expect("it goes on").expect("it goes on");
        let seen = answer.message.expect("there is one");
        let request = pb::Message { response_topic: "answers".into(), ..message(&topic, "?") };
        publish(&fixture.api, fixture.id(Role::D1), request).await.expect("it is allowed");
        let answer = within("a message", view.message()).await.expect("it goes on").expect("it goes on");
        assert_eq!(answer.message.expect("there is one").response_topic, "answers", "with its properties");
        assert_eq!((seen.topic, seen.payload.as_ref(), answer.left_out), (topic.clone(), &b"21"[..], 0));

        let (channel, bearer) = fixture.api.parts();
        let mut sessions = SessionServiceClient::with_interceptor(channel, bearer);
        let request = admin::ListSessionsRequest { entity_id: registry.to_owned(), ..Default::default() };
        let listed = sessions.list(request).await.expect("they are listed").into_inner().sessions;
        assert_eq!(listed.len(), 2, "the registry's own session goes on: {listed:?}");
        assert!(listed.iter().any(|session| session.client_id == "live view of token eve"), "{listed:?}");

        let (channel, bearer) = fixture.api.parts();
        let revoke = admin::RevokeTokenRequest { token_id: made.id };
        let revoked = TokenServiceClient::with_interceptor(channel, bearer).revoke(revoke).await;
        revoked.expect("it is revoked");
        let end = within("the end", view.message()).await.expect_err("the session has ended");
        assert_eq!(end.code(), Code::Unavailable);
        device.publish(&topic, b"22").await;
        assert_eq!(backend.receive_exactly(3).await[2].text(), "22");
    });
}

#[test]
fn a_live_view_counts_what_it_leaves_out() {
    const SENT: u64 = 2000;
    run(async {
        let fixture = Fixture::create(node()).await;
        let mut view = follow(&fixture.api, fixture.id(Role::B), "#").await.expect("it begins");
        let mut client = fixture.connect(Role::B).await;
        for number in 0..SENT {
            client.publish_unacknowledged("a", number.to_string().as_bytes()).await;
        }
        let mut seen = 0;
        while seen < SENT {
            let answer =
                within("all messages", view.message()).await.expect("it goes on").expect("it goes on");
            seen += u64::from(answer.message.is_some()) + answer.left_out;
        }
        assert_eq!(seen, SENT);
        drop(view);
        let (api, broker) = (fixture.api.clone(), fixture.id(Role::B).to_owned());
        until_sessions(&api, &broker, 1).await;
    });
}

/// Waits until the entity has this many sessions.
async fn until_sessions(api: &Api, entity: &str, count: usize) {
    let (channel, bearer) = api.parts();
    let mut sessions = SessionServiceClient::with_interceptor(channel, bearer);
    let request = admin::ListSessionsRequest { entity_id: entity.to_owned(), ..Default::default() };
    let counting = async {
        while sessions.list(request.clone()).await.expect("they are listed").into_inner().sessions.len()
            != count
        {}
    };
    within("the end of the view's session", counting).await;
}

#[test]
fn a_live_view_is_refused_with_its_reason() {
    run(async {
        let fixture = Fixture::create(node()).await;
        let registry = fixture.id(Role::R);
        let (_, viewer) = token(&fixture.api, TokenRole::Viewer).await;
        let cases = [
            (&viewer, registry, "$devices/+/events/#", Code::PermissionDenied),
            (&fixture.api, registry, "a/#/b", Code::InvalidArgument),
            (&fixture.api, registry, "$devices/unknown/events", Code::InvalidArgument),
            (&fixture.api, fixture.id(Role::D1), "#", Code::NotFound),
        ];
        for (api, space, filter, code) in cases {
            let refused = follow(api, space, filter).await.expect_err(filter);
            assert_eq!(refused.code(), code, "{refused}");
        }
        fixture.api.disable(fixture.entity(Role::R)).await.expect("it is disabled");
        let refused =
            follow(&fixture.api, registry, "$devices/+/events/#").await.expect_err("it is disabled");
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    });
}
