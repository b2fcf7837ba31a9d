//! `rookery export`: streams all resources into a fleet file.

use std::io::Write as _;
use std::path::PathBuf;

use pb::fleet_object::Object as Message;
use rookery_engine::domain::hex;
use rookery_engine::domain::log_options::LogLevel;
use rookery_engine::input::file;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::outputs::v1::Output;
use rookery_proto::rookery::outputs::v1::output::Target;

use crate::arguments::Format;
use crate::arguments::fleet::ExportArguments;
use crate::commands::CommandContext;
use crate::error::CliError;
use crate::new_file::{NewFile, PRIVATE_MODE};
use crate::output::progress::ProgressLine;
use crate::output::settings::{registry_fields, session_fields};
use crate::output::value::{Spelling, Value};
use crate::output::{json, write_bytes, yaml};
use crate::registry_settings::RegistrySettings;
use crate::resource_keys;
use crate::session_settings::GivenSessionSettings;

/// Bytes that are written at once.
const CHUNK_BYTES: usize = 64 * 1024;

impl CommandContext {
    /// Writes all registries, devices and brokers.
    ///
    /// # Errors
    /// [`CliError`]; no file is created.
    pub async fn export_fleet(&mut self, arguments: &ExportArguments) -> Result<(), CliError> {
        let output = ExportTarget::open(arguments.out.as_deref().map(file::expand))?;
        let folder_id = match &arguments.only_folder {
            Some(folder) => folder.clone(),
            None => self.client.only_folder().await?.unwrap_or_default(),
        };
        let request = pb::ExportRequest { folder_id, without_passwords: arguments.without_passwords };
        let mut objects = self.client.export(request).await?;
        let is_json = matches!(self.format, Format::Json | Format::JsonRest);
        let mut document =
            Document { omits_passwords: arguments.without_passwords, ..Document::new(is_json) };
        let (progress, mut count) = (ProgressLine::new(), 0);
        while let Some(object) = objects.message().await.map_err(|status| self.client.failed(status))? {
            if let Some(object) = object.object {
                document.add(object)?;
            }
            count += 1;
            if arguments.out.is_some() {
                progress.count("objects exported", count);
            }
            if document.text.len() >= CHUNK_BYTES && !output.write(&std::mem::take(&mut document.text))? {
                return Ok(());
            }
        }
        document.end();
        output.write(&document.text)?;
        output.end()?;
        Ok(())
    }
}

/// Where the file goes.
enum ExportTarget {
    Standard,
    File(PathBuf, NewFile),
}

impl ExportTarget {
    fn open(path: Option<PathBuf>) -> Result<Self, CliError> {
        let Some(path) = path else { return Ok(Self::Standard) };
        match NewFile::create(&path, PRIVATE_MODE) {
            Ok(file) => Ok(Self::File(path, file)),
            Err(error) => Err(CliError::File { action: "create", path, error }),
        }
    }

    /// Returns whether the output still has a reader.
    fn write(&self, text: &str) -> Result<bool, CliError> {
        match self {
            Self::Standard => write_bytes(text.as_bytes()),
            Self::File(path, new) => {
                let written = new.file().write_all(text.as_bytes()).map(|()| true);
                written.map_err(|error| CliError::File { action: "write", path: path.clone(), error })
            }
        }
    }

    fn end(self) -> Result<(), CliError> {
        let Self::File(path, file) = self else { return Ok(()) };
        file.finish().map_err(|error| CliError::File { action: "write", path, error })
    }
}

/// Which list the last object belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum List {
    Registries,
    Devices,
    Brokers,
    Issuers,
    Authenticators,
}

impl List {
    const fn key(self) -> &'static str {
        match self {
            Self::Registries => "registries",
            Self::Devices => "devices",
            Self::Brokers => "brokers",
            Self::Issuers => "issuers",
            Self::Authenticators => "authenticators",
        }
    }

    /// Closes everything that is open in JSON after an entry of this list, up to the top-level object.
    const fn json_end(self) -> &'static str {
        match self {
            Self::Registries => "}\n]",
            Self::Devices => "\n]}\n]",
            Self::Brokers | Self::Issuers | Self::Authenticators => "\n]",
        }
    }
}

/// Builds a fleet file incrementally.
struct Document {
    is_json: bool,
    omits_passwords: bool,
    list: Option<List>,
    /// The last object, held back until all its outputs have arrived.
    held: Option<(List, Value, Vec<Value>)>,
    /// The revocations of the next registry.
    revocations: Vec<Value>,
    text: String,
}

impl Document {
    fn new(is_json: bool) -> Self {
        Self {
            is_json,
            omits_passwords: false,
            list: None,
            held: None,
            revocations: Vec::new(),
            text: if is_json { "{".to_owned() } else { String::new() },
        }
    }

    fn add(&mut self, object: Message) -> Result<(), CliError> {
        let (list, value) = match object {
            Message::Registry(registry) => {
                let mut value = registry_value(registry);
                if !self.revocations.is_empty() {
                    value.push("revocations", Value::List(std::mem::take(&mut self.revocations)));
                }
                (List::Registries, value)
            }
            Message::Revocations(part) => {
                self.revocations.push(resource_keys::to_value(&part)?);
                return Ok(());
            }
            Message::Device(device) => (List::Devices, device_value(device)),
            Message::Broker(broker) => (List::Brokers, broker_value(broker)),
            Message::Issuer(issuer) => (List::Issuers, keys_value(&issuer)?),
            Message::Authenticator(authenticator) => (List::Authenticators, keys_value(&authenticator)?),
            Message::Output(output) => {
                let output = output_value(&output)?;
                self.held.iter_mut().for_each(|(_, _, outputs)| outputs.push(output.clone()));
                return Ok(());
            }
        };
        self.write_held(Some(list));
        self.held = Some((list, value, Vec::new()));
        Ok(())
    }

    /// `next` is the list of the following object.
    fn write_held(&mut self, next: Option<List>) {
        let Some((list, mut value, outputs)) = self.held.take() else { return };
        // `apply --prune` spares a kind whose key is missing, so an empty kind needs its key too.
        if matches!(list, List::Registries | List::Brokers) {
            if value.get("certificates").is_none() {
                value.push("certificates", Value::List(Vec::new()));
            }
            if value.get("passwords").is_none() && !self.omits_passwords {
                value.push("passwords", Value::Object(Vec::new()));
            }
            value.push("outputs", Value::List(outputs));
        }
        if list == List::Registries && next != Some(List::Devices) {
            value.push("devices", Value::List(Vec::new()));
        }
        match self.is_json {
            true => self.add_json(list, &value),
            false => self.add_yaml(list, value),
        }
        self.list = Some(list);
    }

    fn add_yaml(&mut self, list: List, value: Value) {
        let (key_indent, indent) = if list == List::Devices { ("    ", "      ") } else { ("", "  ") };
        // After a registry's devices, the next registry continues the `registries` list.
        let goes_on =
            self.list == Some(list) || (self.list == Some(List::Devices) && list == List::Registries);
        if !goes_on {
            self.text.extend([key_indent, list.key(), ":\n"]);
        }
        for line in yaml::to_yaml(&Value::List(vec![value])).lines() {
            if !line.is_empty() {
                self.text.push_str(indent);
                self.text.push_str(line);
            }
            self.text.push('\n');
        }
    }

    fn add_json(&mut self, list: List, value: &Value) {
        let before = match (self.list, list) {
            (None, _) => format!("\n\"{}\": [\n", list.key()),
            (Some(List::Registries), List::Devices) => ",\"devices\": [\n".to_owned(),
            (Some(List::Registries), List::Registries) => "},\n".to_owned(),
            (Some(List::Devices), List::Registries) => "\n]},\n".to_owned(),
            (Some(last), _) if last == list => ",\n".to_owned(),
            (Some(last), _) => format!("{},\n\"{}\": [\n", last.json_end(), list.key()),
        };
        self.text.push_str(&before);
        let line = json::line(value);
        let line = line.trim_end();
        // Omit a registry's closing brace, because its devices follow.
        self.text.push_str(if list == List::Registries { &line[..line.len() - 1] } else { line });
    }

    fn end(&mut self) {
        self.write_held(None);
        if self.is_json {
            self.text.extend([self.list.map_or("", List::json_end), "}\n"]);
        } else if self.list.is_none() {
            self.text.push_str("registries: []\n");
        }
    }
}

fn registry_value(registry: pb::Registry) -> Value {
    let settings = RegistrySettings::from(&registry);
    let mut fields = vec![
        text("name", registry.name),
        text("id", registry.id),
        text("folder", registry.folder_id),
        text("description", registry.description.unwrap_or_default()),
        pairs("labels", registry.labels),
        time(registry.created_at),
        disabled(registry.disabled),
        registry.log.map(log),
        refused_publish(registry.refused_publish),
    ];
    fields.extend(sessions(registry.session_expiry_s, registry.device_queue, registry.backend_queue));
    fields.extend(registry_fields(&settings, Spelling::Snake).into_iter().map(Some));
    fields.push(text("seen", registry.seen));
    fields.push(registry.omits_passwords.then(|| ("omits_passwords".to_owned(), Value::Bool(true))));
    fields.push(registry.rules.map(rules));
    fields.push(registry.authorities.and_then(authorities));
    fields.extend(credentials(registry.certificates, registry.passwords));
    Value::Object(fields.into_iter().flatten().collect())
}

fn device_value(device: pb::Device) -> Value {
    let mut fields = vec![
        text("name", device.name),
        text("id", device.id),
        text("type", device.r#type),
        text("description", device.description.unwrap_or_default()),
        pairs("labels", device.labels),
        pairs("topic_aliases", device.topic_aliases),
        time(device.created_at),
        disabled(device.disabled),
    ];
    fields.extend(credentials(device.certificates, device.passwords));
    Value::Object(fields.into_iter().flatten().collect())
}

fn broker_value(broker: pb::Broker) -> Value {
    let mut fields = vec![
        text("name", broker.name),
        text("id", broker.id),
        text("folder", broker.folder_id),
        text("description", broker.description.unwrap_or_default()),
        pairs("labels", broker.labels),
        time(broker.created_at),
        broker.log.map(log),
        refused_publish(broker.refused_publish),
        // New brokers keep retained messages, so only `false` is written.
        broker.retained.filter(|retained| !retained).map(|_| ("retained".to_owned(), Value::Bool(false))),
    ];
    fields.extend(sessions(broker.session_expiry_s, broker.device_queue, broker.backend_queue));
    fields.push(text("seen", broker.seen));
    fields.extend(credentials(broker.certificates, broker.passwords));
    Value::Object(fields.into_iter().flatten().collect())
}

fn keys_value(keys: &impl prost::Name) -> Result<Value, CliError> {
    let mut value = resource_keys::to_value(keys)?;
    as_in_a_file(&mut value);
    Ok(value)
}

fn output_value(output: &Output) -> Result<Value, CliError> {
    let mut value = keys_value(output)?;
    if output.topics.is_empty()
        && matches!(&output.target, Some(Target::Mqtt(mqtt)) if !mqtt.receive.is_empty())
    {
        value.push("topics", Value::List(Vec::new()));
    }
    Ok(value)
}

/// Converts to fleet file syntax: secrets become `keep: true`, and numbers become integers.
fn as_in_a_file(value: &mut Value) {
    match value {
        Value::Object(fields) => match &mut fields[..] {
            [(key, Value::Bool(true))] if key == "set" => "keep".clone_into(key),
            fields => fields.iter_mut().for_each(|(_, value)| as_in_a_file(value)),
        },
        Value::Number(number) => *number = (number.as_f64().unwrap_or_default() as u64).into(),
        _ => {}
    }
}

type Field = Option<(String, Value)>;

fn text(name: &str, text: String) -> Field {
    (!text.is_empty()).then(|| (name.to_owned(), Value::Text(text)))
}

/// Sorted by key: maps have no order on the wire.
fn pairs(name: &str, pairs: Option<pb::Pairs>) -> Field {
    let mut pairs: Vec<_> = pairs?.pairs.into_iter().map(|(key, value)| (key, Value::Text(value))).collect();
    pairs.sort_by(|(one, _), (other, _)| one.cmp(other));
    (!pairs.is_empty()).then(|| (name.to_owned(), Value::Object(pairs)))
}

fn disabled(disabled: Option<bool>) -> Field {
    (disabled == Some(true)).then(|| ("disabled".to_owned(), Value::Bool(true)))
}

/// Omits an empty list.
fn authorities(list: pb::AuthorityList) -> Field {
    let authorities = list.authorities.into_iter().map(|authority| {
        let per_minute = Some(authority.per_minute).filter(|number| *number > 0);
        let fields = [
            text("name", authority.name),
            text("admit", authority.admit),
            text("name_from", authority.name_from),
            text("name_pattern", authority.name_pattern),
            authority.renew_registered.map(|is_on| ("renew_registered".to_owned(), Value::Bool(is_on))),
            authority.strict.map(|is_on| ("strict".to_owned(), Value::Bool(is_on))),
            text("continues", authority.continues),
            authority.unrelated.then(|| ("unrelated".to_owned(), Value::Bool(true))),
            pairs("labels", Some(pb::Pairs { pairs: authority.labels })),
            per_minute.map(|number| ("per_minute".to_owned(), Value::Number(number.into()))),
            text("certificate", authority.certificate),
        ];
        Value::Object(fields.into_iter().flatten().collect())
    });
    let authorities: Vec<_> = authorities.collect();
    (!authorities.is_empty()).then(|| ("authorities".to_owned(), Value::List(authorities)))
}

/// The default is not written.
fn refused_publish(value: i32) -> Field {
    text("refused_publish", "drop".to_owned()).filter(|_| value == i32::from(pb::RefusedPublish::Drop))
}

/// Exports only non-default session settings, such as `session_expiry: 0`.
fn sessions(
    expiry_s: Option<u32>,
    device_queue: Option<pb::QueueLimits>,
    backend_queue: Option<pb::QueueLimits>,
) -> impl Iterator<Item = Field> {
    let settings = GivenSessionSettings { expiry_s, device_queue, backend_queue };
    session_fields(settings.without_defaults(), Spelling::Snake).map(Some)
}

fn time(at: Option<prost_types::Timestamp>) -> Field {
    text("created_at", at.map(|at| at.to_string()).unwrap_or_default())
}

fn log(log: pb::LogOptions) -> (String, Value) {
    let level = LogLevel::try_from(log.min_level).unwrap_or_default();
    let level =
        if level == LogLevel::Unspecified { String::new() } else { format!("{level:?}").to_lowercase() };
    let destination = log.destination.and_then(|destination| match destination {
        pb::log_options::Destination::LogGroupId(id) => text("group", id),
        pb::log_options::Destination::FolderId(id) => text("folder", id),
    });
    let off = log.disabled.then(|| ("off".to_owned(), Value::Bool(true)));
    (
        "log".to_owned(),
        Value::Object([text("level", level), off, destination].into_iter().flatten().collect()),
    )
}

fn rules(list: pb::RuleList) -> (String, Value) {
    let texts = |name: &str, texts: Vec<String>| {
        let texts: Vec<_> = texts.into_iter().map(Value::Text).collect();
        (!texts.is_empty()).then(|| (name.to_owned(), Value::List(texts)))
    };
    let rules = list.rules.into_iter().map(|rule| {
        let devices = pairs("devices", Some(pb::Pairs { pairs: rule.devices }));
        let (publish, subscribe) = (texts("publish", rule.publish), texts("subscribe", rule.subscribe));
        Value::Object([devices, publish, subscribe, text("note", rule.note)].into_iter().flatten().collect())
    });
    ("rules".to_owned(), Value::List(rules.collect()))
}

fn credentials(certificates: Vec<pb::Certificate>, passwords: Vec<pb::Password>) -> [Field; 2] {
    let certificates: Vec<_> = certificates.into_iter().map(certificate).collect();
    let passwords = passwords
        .into_iter()
        .map(|password| (password.id, Value::Object(text("hash", password.hash).into_iter().collect())));
    let passwords: Vec<_> = passwords.collect();
    [
        (!certificates.is_empty()).then(|| ("certificates".to_owned(), Value::List(certificates))),
        (!passwords.is_empty()).then(|| ("passwords".to_owned(), Value::Object(passwords))),
    ]
}

fn certificate(certificate: pb::Certificate) -> Value {
    let fields = match certificate.certificate {
        Some(pb::certificate::Certificate::Pem(pem)) => [text("pem", pem), None],
        Some(pb::certificate::Certificate::Sha256(digest)) => {
            let digits = hex::encode(&digest);
            [text("sha256", digits), text("fingerprint", certificate.fingerprint)]
        }
        None => [None, None],
    };
    Value::Object(fields.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registry(name: &str) -> Message {
        Message::Registry(pb::Registry { name: name.to_owned(), ..pb::Registry::default() })
    }

    fn device(name: &str) -> Message {
        Message::Device(pb::Device { name: name.to_owned(), ..pb::Device::default() })
    }

    fn broker(name: &str) -> Message {
        Message::Broker(pb::Broker { name: name.to_owned(), ..pb::Broker::default() })
    }

    fn written(is_json: bool, objects: Vec<Message>) -> String {
        let mut document = Document::new(is_json);
        objects.into_iter().for_each(|object| document.add(object).unwrap());
        document.end();
        document.text
    }

    #[test]
    fn objects_are_nested_in_the_right_lists() {
        let all = || {
            vec![
                registry("a"),
                device("x"),
                device("w"),
                registry("b"),
                registry("c"),
                device("z"),
                broker("l"),
            ]
        };
        // Without the keys of empty kinds, `apply --prune` of an export spared a password that was added later.
        let empty = "    certificates: []\n    passwords: {}\n    outputs: []\n";
        let yaml = format!(
            "registries:\n  - name: a\n{empty}    devices:\n      - name: x\n      - name: w\n  - name: b\n{empty}    \
             devices: []\n  - name: c\n{empty}    devices:\n      - name: z\nbrokers:\n  - name: l\n{empty}"
        );
        assert_eq!(written(false, all()), yaml);
        let some =
            [vec![], vec![registry("a")], vec![broker("l"), broker("m")], vec![registry("a"), broker("l")]];
        for objects in some.into_iter().chain([all(), vec![registry("a"), device("x")]]) {
            let json = written(true, objects);
            let parsed: serde_json::Value =
                serde_json::from_str(&json).unwrap_or_else(|error| panic!("{error}: {json}"));
            assert!(parsed.is_object());
        }
        let json: serde_json::Value = serde_json::from_str(&written(true, all())).unwrap();
        assert_eq!(json["registries"][2]["devices"][0]["name"], "z");
    }
}
