//! Python clients: Paho, gmqtt and the Yandex IoT Core SDK.

use rookery_harness::runtime::run;
use serde_json::json;

use crate::{
    binary,
    exchange::{Credential, Plan, run_script},
    fixture, node,
};

fn exchange(script: &str, credential: Credential) {
    exchange_as(script, &Plan::default(), credential);
}

fn exchange_as(script: &str, plan: &Plan, credential: Credential) {
    let plan = run(async { plan.prepare(&fixture().await, credential).await });
    run_script(script, &plan);
}

#[test]
fn paho_by_certificate() {
    exchange("paho_exchange.py", Credential::Certificate);
}

#[test]
fn paho_by_password() {
    exchange("paho_exchange.py", Credential::Password);
}

#[test]
fn paho_over_websocket_by_certificate() {
    let plan = Plan { in_websocket: true, ..Plan::default() };
    exchange_as("paho_exchange.py", &plan, Credential::Certificate);
}

#[test]
fn paho_over_websocket_without_tls() {
    let plan = Plan { in_websocket: true, tls: false, ..Plan::default() };
    exchange_as("paho_exchange.py", &plan, Credential::Password);
}

#[test]
fn gmqtt_by_certificate() {
    exchange("gmqtt_exchange.py", Credential::Certificate);
}

#[test]
fn gmqtt_by_password() {
    exchange("gmqtt_exchange.py", Credential::Password);
}

#[test]
fn the_unmodified_yandex_sdk() {
    let endpoint = format!("localhost:{}", node().address("api").port());
    let plan = json!({"program": binary(), "data": node().data_directory(), "endpoint": endpoint});
    run_script("yandex_sdk.py", &plan);
}
