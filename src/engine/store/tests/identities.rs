//! Issuers and authenticators: the catalog's rules, with every command and state passed through its encoding.

use std::assert_matches;
use std::sync::Arc;

use super::sample;
use crate::domain::catalog::{Catalog, Command, IdentityChange, Limit, Rejection};
use crate::domain::device_type::DeviceType;
use crate::domain::id::FolderId;
use crate::domain::identity::{
    BoundIdentity, CLIENT_SECRET, DeviceAdmission, EndpointProxy, HttpAuthenticator, ISSUERS_MAX,
    IdentityEndpoint, Issuer, IssuerDiscovery, MqttBinding, RoleMapping, SingleSignOn,
};
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{FolderGrant, Role};
use crate::domain::topic_list::TopicSources;
use crate::store::features::FORMAT_4;
use crate::store::wire;

fn endpoint(url: &str) -> IdentityEndpoint {
    IdentityEndpoint {
        url: url.into(),
        discovery_url: Some("discovery".into()),
        ca: Some("ca".into()),
        certificate: Some("certificate".into()),
        server_name: Some("name".into()),
        secrets: [(CLIENT_SECRET.into(), "sealed".into())].into(),
        proxy: Some(EndpointProxy { url: "proxy".into(), username: Some("username".into()) }),
        allows_plain_http: true,
    }
}

fn admission(catalog: &Catalog) -> DeviceAdmission {
    let registry = catalog.all_registries().next().unwrap().id.clone();
    DeviceAdmission {
        registry,
        device_type: DeviceType::Device,
        admits_any: true,
        adopts: false,
        per_minute: 7,
    }
}

fn issuer(catalog: &Catalog, name: &str, url: &str) -> Issuer {
    let claims = || [("groups".into(), "iot".into())].into();
    let device = BoundIdentity::Device {
        admission: admission(catalog),
        name_claim: "sub".into(),
        labels_from: claims(),
        topics_from: TopicSources {
            publish: vec!["acl.pub".into()],
            subscribe: vec!["a".into(), "b".into()],
        },
    };
    let bindings = [
        ("devices", device),
        ("backends", BoundIdentity::Registry(admission(catalog).registry)),
        ("clients", BoundIdentity::Broker(catalog.all_brokers().next().unwrap().id.clone())),
    ];
    let mqtt = bindings.map(|(audience, identity)| MqttBinding {
        audience: audience.into(),
        identity,
        require: claims(),
        disconnect_on_expiry: audience == "devices",
    });
    let roles = [None, Some(Role::Viewer)].map(|role| RoleMapping {
        require: claims(),
        role,
        grants: vec![FolderGrant { folder_id: FolderId::new("f"), role: Role::Editor }],
    });
    Issuer {
        allows_short_secret: true,
        name: name.into(),
        created_at: Timestamp::from_nanoseconds(3),
        revision: catalog.issuer(name).map_or(1, |it| it.revision + 1),
        endpoint: endpoint(url),
        jwks: None,
        mqtt: mqtt.into(),
        sso: Some(SingleSignOn {
            client_id: "console".into(),
            redirect_url: Some("redirect".into()),
            scopes: vec!["openid".into()],
            roles: roles.into(),
        }),
    }
}

fn discovery(url: &str) -> IdentityChange {
    IdentityChange::StoreDiscovery(Arc::new(IssuerDiscovery {
        url: url.into(),
        fetched_at: Timestamp::from_nanoseconds(4),
        jwks: "fetched".into(),
        jwks_uri: "keys".into(),
        authorization_endpoint: Some("authorize".into()),
        token_endpoint: Some("token".into()),
        device_authorization_endpoint: Some("device".into()),
        token_endpoint_auth_methods: vec!["none".into()],
    }))
}

/// Also checks that the command and the resulting state read back, and that a rejection changes nothing.
fn apply(catalog: &mut Catalog, change: IdentityChange) -> Result<(), Rejection> {
    let (command, before) = (Command::ChangeIdentity(change), catalog.clone());
    assert_eq!(sample::decode_up_to(wire::encode_command(&command, FORMAT_4), FORMAT_4), Ok(command.clone()));
    let result = catalog.apply(catalog.applied_index() + 1, command, &mut Vec::new()).map(drop);
    assert!(result.is_ok() || catalog.records().eq(before.records()));
    let mut bytes = Vec::new();
    wire::write_snapshot(catalog, FORMAT_4, &mut bytes).unwrap();
    assert_eq!(&wire::read_snapshot(&mut &bytes[..], FORMAT_4).unwrap().0, catalog);
    result
}

fn put_issuer(catalog: &mut Catalog, name: &str, url: &str) -> Result<(), Rejection> {
    let issuer = issuer(catalog, name, url);
    apply(catalog, IdentityChange::PutIssuer(Arc::new(issuer)))
}

fn state() -> Catalog {
    let mut catalog = sample::state();
    catalog.enter_format(4);
    catalog
}

#[test]
fn fetched_keys_last_until_the_url_changes_or_static_keys_replace_them() {
    let keys = |catalog: &Catalog| catalog.jwks_of(catalog.issuer("a").unwrap()).map(ToString::to_string);
    let mut catalog = state();
    put_issuer(&mut catalog, "a", "old").unwrap();
    apply(&mut catalog, discovery("old")).unwrap();
    put_issuer(&mut catalog, "a", "old").unwrap();
    assert_eq!(keys(&catalog.without_sessions()).as_deref(), Some("fetched"));

    put_issuer(&mut catalog, "a", "new").unwrap();
    assert!(apply(&mut catalog, discovery("old")).is_err(), "the fetch began before the change");
    assert_eq!(keys(&catalog), None);

    apply(&mut catalog, discovery("new")).unwrap();
    let with_keys = Issuer { jwks: Some("static".into()), ..issuer(&catalog, "a", "new") };
    apply(&mut catalog, IdentityChange::PutIssuer(Arc::new(with_keys))).unwrap();
    assert!(apply(&mut catalog, discovery("new")).is_err());
    assert_eq!(keys(&catalog).as_deref(), Some("static"));
}

#[test]
fn a_deleted_issuer_leaves_no_record() {
    let mut catalog = state();
    put_issuer(&mut catalog, "a", "url").unwrap();
    apply(&mut catalog, discovery("url")).unwrap();
    apply(&mut catalog, IdentityChange::DeleteIssuer("a".into())).unwrap();
    assert!(catalog.records().eq(state().records()));
}

#[test]
fn concurrent_changes_duplicate_urls_and_too_many_issuers_are_rejected() {
    let mut catalog = state();
    let stale = IdentityChange::PutIssuer(Arc::new(issuer(&catalog, "a", "other")));
    put_issuer(&mut catalog, "a", "url").unwrap();
    assert_matches!(apply(&mut catalog, stale), Err(Rejection::ChangedConcurrently { .. }));
    assert_matches!(put_issuer(&mut catalog, "b", "url"), Err(Rejection::SettingTaken { .. }));
    for name in (1..ISSUERS_MAX).map(|number| number.to_string()) {
        put_issuer(&mut catalog, &name, &name).unwrap();
    }
    assert_eq!(
        put_issuer(&mut catalog, "b", "b"),
        Err(Rejection::TooMany { limit: Limit::Issuers, max: ISSUERS_MAX })
    );
    put_issuer(&mut catalog, "a", "changed").unwrap();
}

#[test]
fn the_longest_prefix_selects_the_authenticator() {
    let mut catalog = state();
    for (name, prefix) in [("a", "pump-"), ("b", "pump-7"), ("c", "")] {
        let authenticator = HttpAuthenticator {
            name: name.into(),
            created_at: Timestamp::from_nanoseconds(3),
            revision: 1,
            endpoint: endpoint("url"),
            headers: [("X-Site".into(), "riga".into())].into(),
            username_prefix: prefix.into(),
            admission: admission(&catalog),
            timeout_ms: 1,
            cache_ms: 2,
            is_status_only: true,
            topics_from: TopicSources {
                publish: vec!["acl.pub".into()],
                subscribe: vec!["a".into(), "b".into()],
            },
        };
        apply(&mut catalog, IdentityChange::PutAuthenticator(Arc::new(authenticator))).unwrap();
    }
    let selected =
        ["pump-1", "pump-71", "pump"].map(|it| catalog.authenticator_for(it).unwrap().name.as_str());
    assert_eq!(selected, ["a", "b", "c"]);
    apply(&mut catalog, IdentityChange::DeleteAuthenticator("c".into())).unwrap();
    assert!(catalog.authenticator_for("pump").is_none());
}
