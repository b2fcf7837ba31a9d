//! Generates the OpenAPI document from the same descriptors that drive routing, validation and JSON encoding.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use bytes::Bytes;
use http_body_util::Full;
use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value as Json, json};
use tonic::body::Body;
use tonic::codegen::http::{Response, StatusCode};

use super::openapi_names::{operation_id, tag};
use super::response::json_response;
use super::routes::{ROUTES, RestRoute};
use super::{documents, openapi_headers};
use crate::api::access;
use crate::api::validate::{self, Alphabet, FieldRules, Range};

/// The document's path. It needs no token, because it reveals nothing specific to this server.
pub const PATH: &str = "/rookery/v1/openapi.json";

/// Required fields without an annotation, because fleet files share their checks.
const REQUIRED_BY_HANDLERS: [&str; 2] =
    ["rookery.identity.v1.Authenticator.registry", "rookery.identity.v1.Authenticator.url"];

static DOCUMENT: LazyLock<Bytes> =
    LazyLock::new(|| Bytes::from(SchemaWriter::default().document().to_string()));

/// Serves the document.
pub fn response() -> Response<Body> {
    json_response(StatusCode::OK, Body::new(Full::new(DOCUMENT.clone())))
}

/// Builds the document, adding a schema for each referenced type.
#[derive(Default)]
struct SchemaWriter {
    schemas: BTreeMap<String, Json>,
    /// Proto comments, by file name and descriptor path.
    comments: HashMap<String, HashMap<Vec<i32>, String>>,
}

impl SchemaWriter {
    fn document(mut self) -> Json {
        let mut paths: BTreeMap<String, Map<String, Json>> = BTreeMap::new();
        let mut tags: BTreeMap<String, Json> = BTreeMap::new();
        for route in ROUTES.iter() {
            let service = route.method.parent_service();
            tags.entry(tag(service).to_owned()).or_insert_with(|| {
                let description = self.comment(&service.parent_file(), service.path());
                json!({ "name": tag(service), "description": description })
            });
            let operation = self.operation(route);
            paths
                .entry(route.template())
                .or_default()
                .insert(route.verb().as_str().to_lowercase(), operation);
        }
        let error = self.message(&known("google.rpc.Status"));
        json!({
            "openapi": "3.1.0",
            "info": {
                "title": "Rookery",
                "version": "v1",
                "description": "The management API. Each path is also available as a gRPC method on the same port.",
            },
            "servers": [{ "url": "/" }],
            "security": [{ "token": [] }],
            "tags": tags.into_values().collect::<Vec<_>>(),
            "paths": paths,
            "components": {
                "schemas": self.schemas,
                "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
                "responses": {
                    "error": {
                        "description": "An error.",
                        "headers": openapi_headers::of_response(),
                        "content": { "application/json": { "schema": error } },
                    },
                },
            },
        })
    }

    fn operation(&mut self, route: &RestRoute) -> Json {
        let method = &route.method;
        let input = method.input();
        let rules = rules_of(&input);
        let in_path: Vec<FieldDescriptor> = route.fields().cloned().collect();
        let others: Vec<FieldDescriptor> = input.fields().filter(|field| !in_path.contains(field)).collect();
        let mut parameters = Vec::new();
        for field in &in_path {
            parameters.push(self.parameter(field, field.json_name(), "path", &rules));
        }
        if !route.has_body {
            self.query(&others, "", &rules, &mut parameters);
        }
        parameters.extend(openapi_headers::parameters(method));
        let content_type =
            if method.is_server_streaming() { "application/x-ndjson" } else { "application/json" };
        let answer = self.message(&method.output());
        let mut operation = json!({
            "operationId": operation_id(route),
            "tags": [tag(method.parent_service())],
            "description": self.comment(&method.parent_service().parent_file(), method.path()),
            "parameters": parameters,
            "responses": {
                "200": {
                    "description": "Success.",
                    "headers": openapi_headers::of_response(),
                    "content": { content_type: { "schema": answer } },
                },
                "default": { "$ref": "#/components/responses/error" },
            },
        });
        if route.has_body {
            let schema = self.object(&others, &rules);
            operation["requestBody"] = json!({
                "required": !others.is_empty(),
                "content": { "application/json": { "schema": schema } },
            });
        }
        if !access::needs_token(route.path.path()) {
            operation["security"] = json!([]);
        }
        operation
    }

    fn query(
        &mut self,
        fields: &[FieldDescriptor],
        prefix: &str,
        rules: &RulesByField,
        found: &mut Vec<Json>,
    ) {
        for field in fields {
            let name = format!("{prefix}{}", field.json_name());
            match field.kind() {
                Kind::Message(inner)
                    if well_known(&inner).is_none() && !field.is_list() && !field.is_map() =>
                {
                    let fields: Vec<_> = inner.fields().collect();
                    self.query(&fields, &format!("{name}."), &rules_of(&inner), found);
                }
                _ if field.is_map() => {}
                _ => found.push(self.parameter(field, &name, "query", rules)),
            }
        }
    }

    fn parameter(&mut self, field: &FieldDescriptor, name: &str, place: &str, rules: &RulesByField) -> Json {
        let rule = rules.get(field.name());
        json!({
            "name": name,
            "in": place,
            "required": place == "path" || (!name.contains('.') && is_required(field)),
            "description": self.description(field),
            "schema": self.field(field, rule.copied()),
        })
    }

    fn object(&mut self, fields: &[FieldDescriptor], rules: &RulesByField) -> Json {
        let mut properties = Map::new();
        let mut required = Vec::new();
        for field in fields {
            let rule = rules.get(field.name()).copied();
            let mut schema = self.field(field, rule);
            let comment = self.description(field);
            if !comment.is_empty() {
                schema["description"] = Json::from(comment);
            }
            properties.insert(field.json_name().to_owned(), schema);
            if is_required(field) {
                required.push(field.json_name().to_owned());
            }
        }
        let mut schema = json!({ "type": "object", "properties": properties });
        if !required.is_empty() {
            schema["required"] = Json::from(required);
        }
        schema
    }

    fn field(&mut self, field: &FieldDescriptor, rule: Option<&FieldRules>) -> Json {
        if let Kind::Message(entry) = field.kind()
            && field.is_map()
        {
            let value = self.value(&entry.map_entry_value_field());
            let mut schema = json!({ "type": "object", "additionalProperties": value });
            limit(&mut schema, "minProperties", "maxProperties", rule.and_then(|rule| rule.size.as_ref()));
            return schema;
        }
        let mut value = self.value(field);
        if let Some(rule) = rule {
            constrain(&mut value, rule);
        }
        if !field.is_list() {
            return value;
        }
        let mut schema = json!({ "type": "array", "items": value });
        limit(&mut schema, "minItems", "maxItems", rule.and_then(|rule| rule.size.as_ref()));
        schema
    }

    /// The schema of a single value of a field, ignoring repetition.
    fn value(&mut self, field: &FieldDescriptor) -> Json {
        match field.kind() {
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::Double | Kind::Float => json!({ "type": "number", "format": "double" }),
            Kind::String if documents::is_document(field) => {
                json!({ "type": ["object", "null"], "additionalProperties": true })
            }
            Kind::String => json!({ "type": "string" }),
            Kind::Bytes => json!({ "type": "string", "contentEncoding": "base64" }),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint64 | Kind::Fixed64
                if !field.full_name().starts_with("rookery.") =>
            {
                json!({ "type": "string", "format": "int64" })
            }
            // OpenAPI has no unsigned formats, and generators read an integer without a format as 32 bits with a sign.
            Kind::Uint32 | Kind::Fixed32 | Kind::Uint64 | Kind::Fixed64 => {
                json!({ "type": "integer", "format": "int64", "minimum": 0 })
            }
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => json!({ "type": "integer", "format": "int64" }),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({ "type": "integer", "format": "int32" }),
            Kind::Enum(descriptor) => self.enumeration(&descriptor),
            Kind::Message(descriptor) => self.message(&descriptor),
        }
    }

    fn enumeration(&mut self, descriptor: &EnumDescriptor) -> Json {
        let name = descriptor.full_name();
        if !self.schemas.contains_key(name) {
            let names: Vec<String> = descriptor.values().map(|value| value.name().to_owned()).collect();
            let about = |value: prost_reflect::EnumValueDescriptor| {
                let comment = self.comment(&descriptor.parent_file(), value.path());
                (!comment.is_empty()).then(|| format!("{}: {comment}", value.name()))
            };
            let values: Vec<String> = descriptor.values().filter_map(about).collect();
            let schema = json!({ "type": "string", "enum": names, "description": values.join("\n") });
            self.schemas.insert(name.to_owned(), schema);
        }
        reference(name)
    }

    fn message(&mut self, descriptor: &MessageDescriptor) -> Json {
        if let Some(schema) = well_known(descriptor) {
            return schema;
        }
        let name = descriptor.full_name();
        if !self.schemas.contains_key(name) {
            // Insert a placeholder first, so that recursive types terminate.
            self.schemas.insert(name.to_owned(), Json::Null);
            let fields: Vec<_> = descriptor.fields().collect();
            // Omit limits and patterns. Responses use these types too, and may hold values that other methods accepted.
            let mut schema = self.object(&fields, &RulesByField::new());
            schema["description"] = Json::from(self.comment(&descriptor.parent_file(), descriptor.path()));
            self.schemas.insert(name.to_owned(), schema);
        }
        reference(name)
    }

    /// A field's comment, and what generated clients would otherwise get wrong.
    fn description(&mut self, field: &FieldDescriptor) -> String {
        let comment = self.comment(&field.parent_message().parent_file(), field.path());
        let addition = match field.kind() {
            // Most generators ignore `contentEncoding`, and produce a plain string.
            Kind::Bytes => "Base64-encoded.",
            Kind::Message(message) if message.full_name() == "google.protobuf.FieldMask" => {
                "Comma-separated names of the fields to change, such as `description,labels.site`. Without a mask, \
                 omitted fields are reset."
            }
            _ => "",
        };
        let sentences = [comment, addition.to_owned(), range_text(field), oneof_text(field)];
        sentences.into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>().join(" ")
    }

    fn comment(&mut self, file: &FileDescriptor, path: &[i32]) -> String {
        let of_file = self.comments.entry(file.name().to_owned()).or_insert_with(|| comments(file));
        of_file.get(path).cloned().unwrap_or_default()
    }
}

type RulesByField = HashMap<String, &'static FieldRules>;

fn rules_of(message: &MessageDescriptor) -> RulesByField {
    let fields = validate::rules_of(message).into_iter().flat_map(|rules| &rules.fields);
    fields.map(|rules| (rules.name.clone(), rules)).collect()
}

/// Whether the server rejects a message without this field.
fn is_required(field: &FieldDescriptor) -> bool {
    let rejects_default = |rule: &&FieldRules| {
        let mut ranges = [&rule.size, &rule.value].into_iter().flatten();
        rule.required || (!rule.in_oneof && ranges.any(|range| range.min > 0))
    };
    REQUIRED_BY_HANDLERS.contains(&field.full_name())
        || rules_of(field.parent_message()).get(field.name()).is_some_and(rejects_default)
}

/// The range of an integer. Like [`oneof_text`], this is only described, because further schema keywords would change
/// the types of generated clients.
fn range_text(field: &FieldDescriptor) -> String {
    let rule = rules_of(field.parent_message()).get(field.name()).copied();
    let range = rule.and_then(|it| it.value.as_ref());
    let type_max = matches!(field.kind(), Kind::Uint32 | Kind::Fixed32).then_some(u64::from(u32::MAX));
    match (range.map(|it| it.min), range.and_then(|it| it.max).or(type_max)) {
        (min, Some(max)) => format!("Range: {} to {max}.", min.unwrap_or(0)),
        (Some(min), None) => format!("Minimum: {min}."),
        (None, None) => String::new(),
    }
}

/// Names the fields that exclude each other. An `optional` field is alone in its group, and needs no text.
fn oneof_text(field: &FieldDescriptor) -> String {
    let Some(group) = field.containing_oneof().filter(|it| it.fields().len() > 1) else {
        return String::new();
    };
    let names: Vec<_> = group.fields().map(|it| format!("`{}`", it.json_name())).collect();
    if validate::rules_of(field.parent_message()).is_some_and(|it| it.exactly_one.contains(&group)) {
        format!("Exactly one of these must be set: {}.", names.join(", "))
    } else {
        format!("At most one of these can be set: {}.", names.join(", "))
    }
}

fn comments(file: &FileDescriptor) -> HashMap<Vec<i32>, String> {
    let places = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let text =
        |comment: &str| comment.lines().map(str::trim).collect::<Vec<_>>().join("\n").trim().to_owned();
    places.map(|place| (place.path.clone(), text(place.leading_comments()))).collect()
}

fn known(name: &str) -> MessageDescriptor {
    validate::descriptors().get_message_by_name(name).expect("errors are of this type")
}

fn reference(name: &str) -> Json {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// The schema of a well-known type that has a special JSON encoding.
fn well_known(message: &MessageDescriptor) -> Option<Json> {
    match message.full_name() {
        "google.protobuf.Timestamp" => Some(json!({ "type": "string", "format": "date-time" })),
        "google.protobuf.Duration" => Some(json!({ "type": "string", "pattern": "^-?[0-9.]+s$" })),
        "google.protobuf.FieldMask" => {
            Some(json!({ "type": "string", "description": "Comma-separated field names." }))
        }
        "google.protobuf.Value" => Some(json!({})),
        "google.protobuf.Any" => Some(json!({
            "type": "object",
            "properties": { "@type": { "type": "string" } },
            "additionalProperties": true,
        })),
        _ => None,
    }
}

fn constrain(schema: &mut Json, rules: &FieldRules) {
    match schema["type"].as_str() {
        Some("string") => {
            limit(schema, "minLength", "maxLength", rules.length.as_ref());
            // A generated client would enforce the pattern even with `Extended-Names`.
            if let Some(pattern) = rules.pattern.as_ref().filter(|_| !Alphabet::applies_to(&rules.descriptor))
            {
                schema["pattern"] = Json::from(format!("^({})$", pattern.source));
            }
            if rules.required && schema.get("minLength").is_none() && schema.get("format").is_none() {
                schema["minLength"] = Json::from(1);
            }
        }
        Some("integer") => limit(schema, "minimum", "maximum", rules.value.as_ref()),
        _ => {}
    }
}

fn limit(schema: &mut Json, min: &str, max: &str, range: Option<&Range>) {
    let Some(range) = range else { return };
    if range.min > 0 {
        schema[min] = Json::from(range.min);
    }
    if let Some(highest) = range.max {
        schema[max] = Json::from(highest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn references(json: &Json, found: &mut Vec<String>) {
        match json {
            Json::Object(fields) => {
                found.extend(fields.get("$ref").and_then(Json::as_str).map(str::to_owned));
                fields.values().for_each(|value| references(value, found));
            }
            Json::Array(values) => values.iter().for_each(|value| references(value, found)),
            _ => {}
        }
    }

    #[test]
    fn the_document_matches_the_proto_definitions() {
        let document: Json = serde_json::from_slice(&DOCUMENT).expect("JSON");
        let get = |pointer: &str| document.pointer(pointer).unwrap_or_else(|| panic!("{pointer} is missing"));
        let devices = get("/paths/~1iot-devices~1v1~1devices~1{deviceId}/get");
        assert_eq!(devices["parameters"][0]["name"], "deviceId");
        assert_eq!(devices["parameters"][0]["schema"]["maxLength"], 50);
        let create =
            get("/paths/~1iot-devices~1v1~1devices/post/requestBody/content/application~1json/schema");
        assert_eq!(create["required"], json!(["registryId"]));
        assert_eq!(create["properties"]["name"]["maxLength"], 50);
        assert_eq!(*get("/paths/~1endpoints/get/security"), json!([]));
        let follow = get("/paths/~1rookery~1v1~1messages:follow/get");
        assert!(follow["responses"]["200"]["content"]["application/x-ndjson"].is_object());
        assert!(follow["description"].as_str().is_some_and(|text| text.starts_with("Opens a live view")));

        let mut found = Vec::new();
        references(&document, &mut found);
        assert!(found.len() > 100);
        for reference in found {
            assert!(document.pointer(&reference[1..]).is_some_and(|it| !it.is_null()), "{reference}");
        }
    }

    /// The document did not say which fields exclude each other, or which numbers the server rejects.
    #[test]
    fn descriptions_have_ranges_and_oneof_groups() {
        let described = |message: &str, field: &str| {
            SchemaWriter::default().description(&known(message).get_field_by_name(field).unwrap())
        };
        assert!(
            described("rookery.admin.v1.ListSessionsRequest", "page_size").ends_with("Range: 0 to 1000.")
        );
        assert!(described("rookery.admin.v1.SessionDetails", "keep_alive_s").ends_with("0 to 4294967295."));
        let folder = described("yandex.cloud.iot.devices.v1.ListDevicesRequest", "folder_id");
        assert!(folder.ends_with("Exactly one of these must be set: `registryId`, `folderId`."), "{folder}");
        assert!(described("yandex.cloud.operation.Operation", "error").contains("At most one of these"));
        assert!(described("rookery.devices.v1.Command", "status").contains("`waiting`, `sent`"));
    }

    /// Generated clients let a caller omit every body, and the required fields of nested messages.
    #[test]
    fn required_fields_and_bodies_are_marked() {
        let document: Json = serde_json::from_slice(&DOCUMENT).expect("JSON");
        let operation = |path: &str, verb: &str| &document["paths"][format!("/rookery/v1/{path}")][verb];
        let required = |path, verb| {
            let body = &operation(path, verb)["requestBody"];
            assert_eq!(body["required"], true, "{path}");
            body["content"]["application/json"]["schema"]["required"].clone()
        };
        assert_eq!(required("messages:publish", "post"), json!(["entityId", "message"]));
        assert_eq!(required("cluster:setLease", "post"), json!(["leaseMs"]));
        assert_eq!(
            required("registries/{registryId}/alarms:mute", "post"),
            json!(["deviceIds", "durationS"])
        );
        assert_eq!(required("authenticators/{name}", "put"), json!(["url", "registry"]));
        assert_eq!(
            operation("spaces/{spaceId}/outputs/{name}:pause", "post")["requestBody"]["required"],
            false
        );
        let message = &document["components"]["schemas"]["rookery.messages.v1.Message"];
        assert_eq!(message["required"], json!(["topic"]));

        let needs_key = |path| {
            let parameters = operation(path, "post")["parameters"].as_array().expect("a list");
            parameters.iter().any(|it| it["name"] == "Idempotency-Key" && it["required"] == true)
        };
        assert!(needs_key("devices/{deviceId}/commands:call") && !needs_key("devices/{deviceId}/commands"));
    }

    fn each_object<'a>(json: &'a Json, found: &mut Vec<&'a Json>) {
        match json {
            Json::Object(fields) => {
                found.push(json);
                fields.values().for_each(|value| each_object(value, found));
            }
            Json::Array(values) => values.iter().for_each(|value| each_object(value, found)),
            _ => {}
        }
    }

    /// Generated clients could not choose a username or set a twin, overflowed on sizes, rejected `sensor.kitchen`, and
    /// sent payloads without encoding them.
    #[test]
    fn the_document_has_what_generators_need() {
        let document: Json = serde_json::from_slice(&DOCUMENT).expect("JSON");
        let headers = |path: &str, verb: &str| -> Vec<&str> {
            let parameters = document["paths"][path][verb]["parameters"].as_array().expect("a list");
            parameters.iter().filter(|it| it["in"] == "header").filter_map(|it| it["name"].as_str()).collect()
        };
        let all = [
            "Resource-Id",
            "Device-Type",
            "Device-Disabled",
            "Idempotency-Key",
            "Extended-Names",
            "Generated-Password",
            "X-Request-Id",
        ];
        assert_eq!(headers("/iot-devices/v1/devices", "post"), all);
        assert_eq!(headers("/iot-devices/v1/devices", "get"), ["Allow-Stale", "X-Request-Id"]);
        let commands = "/rookery/v1/devices/{deviceId}/commands";
        assert_eq!(headers(commands, "post"), ["Idempotency-Key", "X-Request-Id"]);
        assert_eq!(headers(&format!("{commands}:call"), "post"), ["Idempotency-Key", "X-Request-Id"]);

        let body = |path: &str, verb: &str| {
            &document["paths"][path][verb]["requestBody"]["content"]["application/json"]["schema"]["properties"]
        };
        assert_eq!(
            body("/rookery/v1/devices/{deviceId}/twin", "patch")["config"]["additionalProperties"],
            true
        );
        assert!(body("/iot-devices/v1/devices", "post")["name"].get("pattern").is_none());
        assert_eq!(body(commands, "post")["payload"]["description"], "At most 64 KiB. Base64-encoded.");

        let mut objects = Vec::new();
        each_object(&document, &mut objects);
        let integers: Vec<_> = objects.iter().filter(|it| it["type"] == "integer").collect();
        assert!(integers.len() > 100 && integers.iter().all(|it| it["format"].is_string()));
        assert!(objects.iter().any(|it| it["pattern"].is_string()), "other patterns stay");
    }
}
