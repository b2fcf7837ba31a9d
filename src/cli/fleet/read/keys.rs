//! Parses the settings of an output, issuer or authenticator using its protobuf descriptor, and loads the secrets and
//! files that they refer to. The server validates the values. Errors never quote values that may be secret.

use std::path::Path as FilePath;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use rookery_engine::input::file;
use serde_json::{Map, Value as Json, json};

use super::credentials::{PasswordLocation, one_of};
use crate::resource_keys::{self, NO_KEYS};
use crate::tree::location::{FileErrors, Location, Path};
use crate::tree::node::{Content, Node};

const SECRET_KEYS: [&str; 3] = ["file", "env", "keep"];
const CERTIFICATE_KEYS: [&str; 2] = ["file", "pem"];
const DESCRIPTOR_KEYS: [&str; 2] = ["file", "base64"];
const JWKS_KEYS: [&str; 3] = ["file", "json", "pem"];
const TLS_KEYS: [&str; 4] = ["ca", "certificate", "key", "server_name"];

/// File positions of a resource's keys, by the field paths that the server uses in errors.
pub(super) type KeyLocations = Vec<(String, Location)>;

/// The position of a key, or of its closest ancestor.
pub(super) fn nearest(keys: &KeyLocations, key: &str) -> Option<Location> {
    let is_around = |known: &str| {
        key.strip_prefix(known).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    };
    keys.iter().filter(|(known, _)| is_around(known)).max_by_key(|(known, _)| known.len()).map(|(_, at)| *at)
}

/// Reads one resource.
pub(super) struct KeyReader<'a> {
    directory: &'a FilePath,
    skips_secrets: bool,
    errors: &'a mut FileErrors,
    /// The resource's path in the file, which is stripped from the paths in `locations`.
    prefix: String,
    locations: KeyLocations,
}

impl<'a> KeyReader<'a> {
    pub fn new(directory: &'a FilePath, skips_secrets: bool, errors: &'a mut FileErrors) -> Self {
        Self { directory, skips_secrets, errors, prefix: String::new(), locations: Vec::new() }
    }

    /// The keys of the message `M` as JSON, and their positions in the file.
    pub fn read<M: prost::Name>(mut self, node: Node, path: &Path<'_>) -> (Json, KeyLocations) {
        self.prefix = format!("{path}.");
        (self.message(node, &resource_keys::definition::<M>(), path), self.locations)
    }

    fn note(&mut self, node: &Node, path: &Path<'_>) {
        let key = path.to_string().strip_prefix(&self.prefix).map(str::to_owned);
        self.locations.extend(key.map(|key| (key, node.location)));
    }

    fn message(&mut self, node: Node, definition: &MessageDescriptor, path: &Path<'_>) -> Json {
        self.note(&node, path);
        let known: Vec<_> = definition.fields().filter(|field| !NO_KEYS.contains(&field.name())).collect();
        let names: Vec<_> = known.iter().map(FieldDescriptor::name).collect();
        let (mut fields, mut keys) = (node.into_fields(&names, path, self.errors), Map::new());
        for field in &known {
            let path = Path::Key(path, field.name());
            // YAML parses `when: !json.online` and `topics: #` as null, which would let every message through.
            if let Some(location) = fields.without_value(field.name()) {
                self.errors.add(
                    location,
                    &path,
                    "has no value; a string that starts with # or ! needs quotes",
                );
            }
            let Some(node) = fields.take(field.name()) else { continue };
            self.note(&node, &path);
            let rival =
                field.containing_oneof().and_then(|it| it.fields().find(|it| keys.contains_key(it.name())));
            if let Some(rival) = rival {
                self.errors.add(
                    node.location,
                    &path,
                    format!("is a second target, in addition to {}", rival.name()),
                );
            }
            // `url: {env: …}` is short for `secret_url`, because `url` is a string in the API.
            let is_secret_url = field.name() == "url" && matches!(node.content, Content::Map(_));
            let field = known.iter().find(|it| is_secret_url && it.name() == "secret_url").unwrap_or(field);
            if keys.contains_key(field.name()) {
                self.errors.add(node.location, &path, "must be omitted if `url` is a secret");
            }
            keys.extend(self.field(node, field, &path).map(|value| (field.name().to_owned(), value)));
        }
        Json::Object(keys)
    }

    fn field(&mut self, node: Node, field: &FieldDescriptor, path: &Path<'_>) -> Option<Json> {
        match (field.name(), field.kind()) {
            ("decode", _) => self.decode(node, path),
            ("tls", _) => self.tls(node, path),
            ("jwks", _) => self.jwks(node, path),
            ("password" | "token" | "signing_key" | "client_secret" | "shared_secret" | "secret_url", _) => {
                self.secret(node, path)
            }
            (name, _) if field.is_map() => Some(self.map(node, name == "headers", path)),
            (_, Kind::Message(inner)) if field.is_list() => {
                let nodes = node.into_list(path, self.errors).into_iter().enumerate();
                Some(
                    nodes
                        .map(|(index, node)| self.message(node, &inner, &Path::Index(path, index)))
                        .collect(),
                )
            }
            _ if field.is_list() => {
                let nodes = node.into_list(path, self.errors).into_iter().enumerate();
                Some(nodes.filter_map(|(index, node)| self.text(node, &Path::Index(path, index))).collect())
            }
            (_, Kind::Bool) => node.into_flag(path, self.errors).map(Json::Bool),
            (_, Kind::Uint32) => {
                let location = node.location;
                let text = node.into_text(path, self.errors)?;
                text.parse::<u32>()
                    .map_err(|_| self.errors.add_value(location, path, "must be a whole number", &text))
                    .ok()
                    .map(Json::from)
            }
            (name, Kind::Message(inner)) if name != "bytes" => Some(self.message(node, &inner, path)),
            _ => self.text(node, path),
        }
    }

    fn decode(&mut self, node: Node, path: &Path<'_>) -> Option<Json> {
        if !matches!(node.content, Content::Map(_)) {
            return self.text(node, path);
        }
        // The server reports a key that is missing.
        let Some(node) = node.into_fields(&["protobuf"], path, self.errors).take("protobuf") else {
            return Some(json!({}));
        };
        let path = Path::Key(path, "protobuf");
        let mut fields = node.into_fields(&["descriptor", "message"], &path, self.errors);
        let mut keys = Map::new();
        if let Some(node) = fields.take("descriptor") {
            keys.insert("descriptor".to_owned(), self.descriptor(node, &Path::Key(&path, "descriptor"))?);
        }
        if let Some(node) = fields.take("message") {
            keys.insert("message".to_owned(), self.text(node, &Path::Key(&path, "message"))?);
        }
        Some(json!({ "protobuf": keys }))
    }

    fn descriptor(&mut self, node: Node, path: &Path<'_>) -> Option<Json> {
        self.note(&node, path);
        let mut fields = node.into_fields(&DESCRIPTOR_KEYS, path, self.errors);
        let (key, node) = one_of(&mut fields, DESCRIPTOR_KEYS, path, self.errors)?;
        let location = node.location;
        let path = Path::Key(path, key);
        let text = node.into_text(&path, self.errors)?;
        if key == "base64" {
            return Some(json!({ "base64": text }));
        }
        let file = self.directory.join(text);
        let read = std::fs::File::open(file::expand(&file)).and_then(file::read);
        read.map(|bytes| json!({ "base64": STANDARD.encode(&*bytes) }))
            .map_err(|error| self.errors.add(location, &path, format!("{}: {error}", file.display())))
            .ok()
    }

    fn jwks(&mut self, node: Node, path: &Path<'_>) -> Option<Json> {
        let mut fields = node.into_fields(&JWKS_KEYS, path, self.errors);
        let (key, node) = one_of(&mut fields, JWKS_KEYS, path, self.errors)?;
        let (location, path) = (node.location, Path::Key(path, key));
        let text = node.into_text(&path, self.errors)?;
        if key != "file" {
            return Some(json!({ key: text }));
        }
        let file = self.directory.join(text);
        resource_keys::jwks_from_file(&file)
            .map_err(|error| self.errors.add(location, &path, format!("{}: {error}", file.display())))
            .ok()
    }

    fn text(&mut self, node: Node, path: &Path<'_>) -> Option<Json> {
        self.note(&node, path);
        if !matches!(&node.content, Content::Map(entries) if entries.iter().any(|(key, _)| key.text == "env"))
        {
            return node.into_text(path, self.errors).map(Json::String);
        }
        let (location, variable) = (node.location, Path::Key(path, "env"));
        let name =
            node.into_fields(&["env"], path, self.errors).take("env")?.into_text(&variable, self.errors)?;
        let value = std::env::var(&name).ok().filter(|it| !it.is_empty());
        if value.is_none() {
            self.errors.add(location, &variable, format!("the variable {name} is not set, or is empty"));
        }
        value.map(Json::String)
    }

    fn map(&mut self, node: Node, has_secrets: bool, path: &Path<'_>) -> Json {
        let entries = node.into_entries(path, self.errors).into_iter().filter_map(|(key, node)| {
            let path = Path::Key(path, &key.text);
            let is_secret = has_secrets && matches!(node.content, Content::Map(_));
            let value = if is_secret { self.secret(node, &path) } else { self.text(node, &path) };
            Some((key.text.clone(), value?))
        });
        Json::Object(entries.collect())
    }

    fn secret(&mut self, node: Node, path: &Path<'_>) -> Option<Json> {
        self.note(&node, path);
        if !matches!(node.content, Content::Map(_)) {
            self.errors.add(
                node.location,
                path,
                "is a secret, so it must be {file: …}, {env: …} or {keep: true}",
            );
            return None;
        }
        let mut fields = node.into_fields(&SECRET_KEYS, path, self.errors);
        let (key, node) = one_of(&mut fields, SECRET_KEYS, path, self.errors)?;
        let (location, path) = (node.location, Path::Key(path, key));
        let text = node.into_text(&path, self.errors)?;
        let read = match key {
            "keep" if !text.eq_ignore_ascii_case("true") => Err("must be true".to_owned()),
            _ if key == "keep" || self.skips_secrets => return Some(json!({ "keep": true })),
            "file" => PasswordLocation::File(self.directory.join(text)).read(),
            _ => PasswordLocation::Variable(text).read(),
        };
        read.map(|value| json!({ "value": *value }))
            .map_err(|rule| self.errors.add(location, &path, rule))
            .ok()
    }

    fn tls(&mut self, node: Node, path: &Path<'_>) -> Option<Json> {
        if !matches!(node.content, Content::Map(_)) {
            let is_on = node.into_flag(path, self.errors)?;
            return Some(if is_on { json!({}) } else { json!(false) });
        }
        let mut fields = node.into_fields(&TLS_KEYS, path, self.errors);
        let keys = TLS_KEYS.into_iter().filter_map(|key| {
            let (node, path) = (fields.take(key)?, Path::Key(path, key));
            let value = match key {
                "key" => self.secret(node, &path),
                "server_name" => self.text(node, &path),
                _ => self.certificates(node, &path),
            };
            Some((key.to_owned(), value?))
        });
        Some(Json::Object(keys.collect()))
    }

    fn certificates(&mut self, node: Node, path: &Path<'_>) -> Option<Json> {
        self.note(&node, path);
        let mut fields = node.into_fields(&CERTIFICATE_KEYS, path, self.errors);
        let (key, node) = one_of(&mut fields, CERTIFICATE_KEYS, path, self.errors)?;
        let (location, path) = (node.location, Path::Key(path, key));
        let text = node.into_text(&path, self.errors)?;
        if key == "pem" {
            return Some(json!({ "pem": text }));
        }
        // Other content, such as a private key, is never sent to the server.
        let file = self.directory.join(text);
        let read = file::chain(&file).map_err(|error| format!("{}: {error}", file.display()));
        read.map(|pem| json!({ "pem": pem })).map_err(|rule| self.errors.add(location, &path, rule)).ok()
    }
}
