//! The headers in the OpenAPI document. Each operation declares only those that affect it.

use prost_reflect::MethodDescriptor;
use serde_json::{Map, Value as Json, json};

use crate::api::consistency::is_read;
use crate::api::validate::Alphabet;

const YANDEX_PREFIX: &str = "yandex.cloud.iot.";

/// The only method that requires `Idempotency-Key`.
const CALL: &str = "rookery.devices.v1.CommandService.Call";

/// Rookery's own methods that honour `Idempotency-Key`. In the Yandex API, every method that returns an operation does.
const IDEMPOTENT_METHODS: [&str; 8] = [
    CALL,
    "rookery.devices.v1.CommandService.Send",
    "rookery.devices.v1.CredentialService.DisableDevice",
    "rookery.devices.v1.CredentialService.EnableDevice",
    "rookery.devices.v1.RolloutService.Start",
    "rookery.fleet.v1.RetainedService.SetRetained",
    "rookery.fleet.v1.RuleService.SetRules",
    "rookery.fleet.v1.SettingsService.UpdateSettings",
];

struct RequestHeader {
    name: &'static str,
    /// The JSON Schema type.
    kind: &'static str,
    description: &'static str,
    applies_to: fn(&MethodDescriptor) -> bool,
}

const REQUEST_HEADERS: [RequestHeader; 9] = [
    RequestHeader {
        name: "Resource-Id",
        kind: "string",
        description: "The ID of the new resource, which is its MQTT username: 1 to 50 letters, digits or `._:@-`, \
                      starting with a letter or digit. Generated if absent.",
        applies_to: |method| is_yandex_change(method) && method.name() == "Create",
    },
    RequestHeader {
        name: "Device-Type",
        kind: "string",
        description: "The type of the new device: `device` (the default), `user` or `service`.",
        applies_to: |method| method.full_name() == "yandex.cloud.iot.devices.v1.DeviceService.Create",
    },
    RequestHeader {
        name: "Device-Disabled",
        kind: "boolean",
        description: "The new device is disabled from its creation.",
        applies_to: |method| method.full_name() == "yandex.cloud.iot.devices.v1.DeviceService.Create",
    },
    RequestHeader {
        name: "Discard",
        kind: "boolean",
        description: "Allows renaming a gateway's child, whose reports are discarded until the gateway sends the new \
                      name.",
        applies_to: |method| method.full_name() == "yandex.cloud.iot.devices.v1.DeviceService.Update",
    },
    RequestHeader {
        name: "Idempotency-Key",
        kind: "string",
        description: "Retries with the same key take effect only once. Up to 128 visible ASCII characters.",
        applies_to: |method| is_yandex_change(method) || IDEMPOTENT_METHODS.contains(&method.full_name()),
    },
    RequestHeader {
        name: "Extended-Names",
        kind: "boolean",
        description: "Allows `[A-Za-z0-9._:@-]` in names and label values. Otherwise, names allow `[a-zA-Z0-9_-]` \
                      and label values `[-_0-9a-z]`.",
        applies_to: |method| method.input().fields().any(|field| Alphabet::applies_to(&field)),
    },
    RequestHeader {
        name: "Generated-Password",
        kind: "boolean",
        description: "The password comes from Rookery's generator, and may get a fast hash. Never set this for a \
                      password that a person chose.",
        applies_to: |method| {
            is_yandex_change(method) && method.input().get_field_by_name("password").is_some()
        },
    },
    RequestHeader {
        name: "Allow-Stale",
        kind: "boolean",
        description: "Reads from the node's local state, even without a leader.",
        applies_to: |method| is_read(method.name()),
    },
    RequestHeader {
        name: "X-Request-Id",
        kind: "string",
        description: "Identifies the call in the logs: 1 to 64 characters of `[A-Za-z0-9._:-]`. Generated if absent.",
        applies_to: |_| true,
    },
];

/// Each response header with its description.
const RESPONSE_HEADERS: [(&str, &str); 2] = [
    ("X-Request-Id", "Identifies the call in the logs."),
    ("Stale-Since", "When the node stopped serving, in RFC 3339. Absent while the node serves."),
];

fn is_yandex_change(method: &MethodDescriptor) -> bool {
    method.full_name().starts_with(YANDEX_PREFIX)
        && method.output().full_name() == "yandex.cloud.operation.Operation"
}

/// The header parameters of a method. They are written in place, because some generators ignore references here.
pub fn parameters(method: &MethodDescriptor) -> impl Iterator<Item = Json> {
    REQUEST_HEADERS.iter().filter(|header| (header.applies_to)(method)).map(|header| {
        json!({
            "name": header.name,
            "in": "header",
            "required": header.name == "Idempotency-Key" && method.full_name() == CALL,
            "description": header.description,
            "schema": { "type": header.kind },
        })
    })
}

/// The `headers` object of every response.
pub fn of_response() -> Json {
    let header = |(name, description): (&str, &str)| {
        (name.to_owned(), json!({ "description": description, "schema": { "type": "string" } }))
    };
    Json::Object(RESPONSE_HEADERS.into_iter().map(header).collect::<Map<_, _>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::rest::routes::ROUTES;

    #[test]
    fn every_idempotent_method_exists() {
        for name in IDEMPOTENT_METHODS {
            assert!(ROUTES.iter().any(|route| route.method.full_name() == name), "{name}");
        }
    }
}
