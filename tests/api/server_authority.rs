//! The CA that the console offers for download.

use std::fs;

use rookery_harness::api::Api;
use rookery_harness::node::Node;
use rookery_harness::paths::binary;
use rookery_harness::runtime::run;
use rookery_harness::{certificates, janitor};
use rookery_proto::rookery::admin::v1::access_service_client::AccessServiceClient;
use rookery_proto::rookery::admin::v1::{GetServerAuthorityRequest, token::Role};
use tonic::{Code, Status};

use crate::access::{Plants, code};
use crate::management::node;

async fn authority(api: &Api) -> Result<String, Status> {
    let (channel, bearer) = api.parts();
    let mut client = AccessServiceClient::with_interceptor(channel, bearer);
    Ok(client.get_server_authority(GetServerAuthorityRequest {}).await?.into_inner().certificate)
}

#[test]
fn any_token_gets_the_certificate_of_the_authority() {
    run(async {
        let (_, publisher) = Plants::create("authority").await.token("curious", &[Role::DeviceWriter]).await;
        assert_eq!(authority(&publisher).await.expect("any token may"), node().ca_pem());
        assert_eq!(code(authority(&Api::with_token(node(), None)).await), Code::Unauthenticated);
    });
}

#[test]
fn a_private_key_in_the_ca_file_is_not_served() {
    let node = Node::start(binary());
    run(async {
        let (api, certificate) = (Api::connect(&node), node.ca_pem());
        let key = fs::read_to_string(node.data_directory().join("pki/ca.key")).expect("the node has made it");
        fs::write(node.ca_path(), format!("{certificate}{key}")).expect("it is writable");
        assert_eq!(authority(&api).await.expect("it answers"), certificate);
    });
}

#[test]
fn no_ca_is_offered_with_an_operator_supplied_certificate() {
    let directory = janitor::new_directory("authority-");
    // Where the node would keep its own, and where the test's client looks for what to trust.
    certificates::issue_for_server(&directory.join("pki"));
    let path = |name: &str| directory.join("pki").join(name).display().to_string();
    let flags = ["--tls-cert", &path("server.pem"), "--tls-key", &path("server.key")];
    let node = Node::start_in(binary(), &directory, &flags);
    run(async { assert_eq!(authority(&Api::connect(&node)).await.expect("it answers"), "") });
}
