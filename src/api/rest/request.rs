//! Builds a gRPC request message from the path, query and body of a REST request.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use rookery_engine::input::text;
use serde::Deserializer;
use serde_json::{Map, Value as Json};
use serde_path_to_error::Track;

use super::documents;
use super::mask;
use super::routes::{Captured, RestRoute};
use crate::api::validate::FieldViolation;

/// The field name in errors about the body as a whole.
const BODY: &str = "body";
const NOT_A_PARAMETER: &str = "is not a parameter of this method";
/// The name of the update mask field.
const MASK: &str = "update_mask";

/// The one field that may be in the query of a request with a body.
const TWIN_PART: &str = "rookery.devices.v1.UpdateTwinRequest.part";

/// Reads a request.
///
/// # Errors
/// The first invalid field, named as the caller wrote it. Values are not echoed, because they may be secret.
pub fn message(
    route: &RestRoute,
    mut captured: Captured,
    query: &str,
    body: &[u8],
) -> Result<DynamicMessage, FieldViolation> {
    let descriptor = route.method.input();
    let mut fields = Map::new();
    for (name, value) in pairs(query) {
        // GET and PATCH use the same URL for a twin, which includes the `part` parameter.
        if let Some(field) = descriptor.get_field_by_name(&name).filter(|it| it.full_name() == TWIN_PART) {
            captured.push((field, value?));
            continue;
        }
        if route.has_body {
            let first = name.split('.').next().unwrap_or_default();
            let is_field =
                descriptor.fields().any(|field| [field.name(), field.json_name()].contains(&first));
            let rule = if is_field { "must be in the body" } else { NOT_A_PARAMETER };
            return Err(FieldViolation::new(name, rule));
        }
        insert(&mut fields, &descriptor, &name, &name, &value?)?;
    }
    let body = text::decode(body).map_err(|error| FieldViolation::new(BODY, error))?;
    let mut message = if route.has_body {
        let quoted = documents::quoted(&descriptor, &body);
        from_json(descriptor, quoted.as_deref().unwrap_or(&body))?
    } else if matches!(body.trim(), "" | "{}") {
        read(descriptor, Json::Object(fields))?
    } else {
        return Err(FieldViolation::new(
            BODY,
            "must be empty: this method takes parameters in its path and query",
        ));
    };
    for (field, value) in captured {
        let value = Value::String(value);
        if message.has_field(&field) && *message.get_field(&field) != value {
            return Err(FieldViolation::new(field.json_name(), "must be the same as in the path"));
        }
        message.set_field(&field, value);
    }
    Ok(message)
}

fn from_json(descriptor: MessageDescriptor, body: &str) -> Result<DynamicMessage, FieldViolation> {
    if body.trim().is_empty() {
        return Ok(DynamicMessage::new(descriptor));
    }
    let Some((paths, rest)) = descriptor.get_field_by_name(MASK).and_then(|_| mask::take(body)) else {
        return from_plain_json(descriptor, body);
    };
    let mut message = from_plain_json(descriptor, &rest)?;
    if let Some(Value::Message(mask)) = message.get_field_by_name_mut(MASK) {
        mask.set_field_by_name("paths", Value::List(paths.into_iter().map(Value::String).collect()));
    }
    Ok(message)
}

fn from_plain_json(descriptor: MessageDescriptor, body: &str) -> Result<DynamicMessage, FieldViolation> {
    let mut json = serde_json::Deserializer::from_str(body);
    let message = read(descriptor, &mut json)?;
    json.end().map_err(|error| FieldViolation::new(BODY, format!("must be one JSON object: {error}")))?;
    Ok(message)
}

fn read<'a, D>(descriptor: MessageDescriptor, source: D) -> Result<DynamicMessage, FieldViolation>
where
    D: Deserializer<'a, Error = serde_json::Error>,
{
    let mut track = Track::new();
    let source = serde_path_to_error::Deserializer::new(source, &mut track);
    DynamicMessage::deserialize(descriptor, source).map_err(|error| {
        if error.is_syntax() || error.is_eof() {
            return FieldViolation::new(BODY, format!("must be JSON: {error}"));
        }
        let path = track.path().to_string();
        FieldViolation::new(if path == "." { BODY.to_owned() } else { path }, rule(&error.to_string()))
    })
}

/// Rewrites a serde error to state the expected type without quoting the value.
fn rule(error: &str) -> String {
    // The field's path says more than its position.
    let error = error.rsplit_once(" at line ").map_or(error, |(rule, _)| rule);
    if ["invalid digit", "cannot parse integer"].iter().any(|start| error.starts_with(start)) {
        return "must be a whole number".to_owned();
    }
    if error.starts_with("number too ") {
        return "is out of range".to_owned();
    }
    let is_about_a_value = ["invalid type: ", "invalid value: "].iter().any(|start| error.starts_with(start));
    match error.rsplit_once(", expected ").filter(|_| is_about_a_value) {
        Some((_, expected)) => format!("must be {expected}"),
        None => error.to_owned(),
    }
}

/// Decodes query parameters. Invalid UTF-8 in a value is an error, because lossy decoding would change the value.
fn pairs(query: &str) -> impl Iterator<Item = (String, Result<String, FieldViolation>)> {
    let decoded = |text: &str| -> Option<String> {
        let spaced = text.replace('+', " ");
        percent_decode_str(&spaced).decode_utf8().ok().map(Cow::into_owned)
    };
    query.split('&').filter(|pair| !pair.is_empty()).map(move |pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decoded(name).unwrap_or_else(|| name.to_owned());
        let value = decoded(value).ok_or_else(|| FieldViolation::new(name.as_str(), "must be UTF-8"));
        (name, value)
    })
}

/// Inserts a query parameter into the message's JSON form. `whole` is the full dotted name, for errors, and `name` is
/// the part relative to `message`.
fn insert(
    fields: &mut Map<String, Json>,
    message: &MessageDescriptor,
    whole: &str,
    name: &str,
    value: &str,
) -> Result<(), FieldViolation> {
    let (name, rest) = name.split_once('.').map_or((name, None), |(name, rest)| (name, Some(rest)));
    let field = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name));
    let field = field.filter(|field| !field.is_map());
    let field = field.ok_or_else(|| FieldViolation::new(whole, NOT_A_PARAMETER))?;
    let key = field.json_name().to_owned();
    if let Some(rest) = rest {
        let Kind::Message(inner) = field.kind() else {
            return Err(FieldViolation::new(whole, NOT_A_PARAMETER));
        };
        let nested = fields.entry(key).or_insert_with(|| Json::Object(Map::new()));
        let Json::Object(nested) = nested else { return Err(twice(whole)) };
        return insert(nested, &inner, whole, rest, value);
    }
    let value = plain(&field, whole, value)?;
    if field.is_list() {
        let list = fields.entry(key).or_insert_with(|| Json::Array(Vec::new()));
        if let Json::Array(list) = list {
            list.push(value);
        }
    } else if fields.insert(key, value).is_some() {
        return Err(twice(whole));
    }
    Ok(())
}

fn twice(name: &str) -> FieldViolation {
    FieldViolation::new(name, "must be given only once")
}

/// Converts a parameter value to JSON. Numbers stay strings, which protobuf JSON accepts.
fn plain(field: &FieldDescriptor, name: &str, value: &str) -> Result<Json, FieldViolation> {
    match field.kind() {
        Kind::Bool => match value {
            "true" => Ok(Json::Bool(true)),
            "false" => Ok(Json::Bool(false)),
            _ => Err(FieldViolation::new(name, "must be true or false")),
        },
        // Enums accept a name or a number.
        Kind::Enum(_) => Ok(value.parse::<i32>().map_or_else(|_| Json::from(value), Json::from)),
        _ => Ok(Json::from(value)),
    }
}
