//! `rookery.fleet.v1.RuleService`, which no official client knows.

use rookery_harness::{
    api::{Api, Entity},
    node::Node,
    rules::Rule,
    runtime::run,
};
use rookery_proto::rookery::admin::v1::{self as admin, token_service_client::TokenServiceClient};
use rookery_proto::rookery::fleet::v1 as pb;
use tonic::Code;

use crate::management::node;

fn rules(registry: &Entity, revision: u64, publish: &str) -> pb::Rules {
    let rule = Rule::new(&[publish], &[]).0;
    pb::Rules { registry_id: registry.id().to_owned(), rules: vec![rule], revision, warnings: Vec::new() }
}

/// The API for somebody who may only read.
async fn viewer(node: &Node, api: &Api) -> Api {
    let (channel, bearer) = api.parts();
    let role = admin::token::Role::Viewer.into();
    let request = admin::CreateTokenRequest { role, ..Default::default() };
    let made = TokenServiceClient::with_interceptor(channel, bearer).create(request).await;
    Api::with_token(node, Some(&made.expect("a token is made").into_inner().secret))
}

#[test]
fn an_old_revision_is_aborted_and_changes_nothing() {
    run(async {
        let api = Api::connect(node());
        let registry = api.create_registry().await.expect("a registry is created");
        let set =
            async |revision, publish| api.rule_service().set_rules(rules(&registry, revision, publish)).await;
        let first = set(0, "first").await.expect("revision 0 is that of a new registry").into_inner();
        assert_eq!(first, rules(&registry, 1, "first"));
        let old = set(0, "second").await.expect_err("the revision is 1 by now");
        assert_eq!(old.code(), Code::Aborted);
        assert!(old.message().ends_with("have revision 1 now (got 0)"), "{old}");
        let request = pb::GetRulesRequest { registry_id: registry.id().to_owned() };
        let known = api.rule_service().get_rules(request.clone()).await.expect("rules are read").into_inner();
        assert_eq!(known, first);
        let viewer = viewer(node(), &api).await;
        assert!(viewer.rule_service().get_rules(request).await.is_ok());
        let refused = viewer.rule_service().set_rules(rules(&registry, 1, "third")).await;
        assert_eq!(refused.expect_err("a viewer changes nothing").code(), Code::PermissionDenied);
    });
}

#[test]
fn bad_requests_name_their_fields() {
    run(async {
        let api = Api::connect(node());
        let registry = api.create_registry().await.expect("a registry is created");
        let bad = api.rule_service().set_rules(rules(&registry, 0, "a/#/b")).await.expect_err("no filter");
        assert_eq!(bad.code(), Code::InvalidArgument);
        assert_eq!(bad.message(), "rules[0].publish[0]: wildcard # is not the last level");
        let unknown = Entity::Registry("unknown".to_owned());
        let missing = api.rule_service().set_rules(rules(&unknown, 0, "a")).await;
        assert_eq!(missing.expect_err("no such registry").code(), Code::NotFound);
        let rights = pb::GetRightsRequest { device_id: "unknown".to_owned(), ..Default::default() };
        let missing = api.rule_service().get_rights(rights).await;
        assert_eq!(missing.expect_err("no such device").code(), Code::NotFound);
    });
}
