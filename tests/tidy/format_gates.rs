//! A forgotten format gate fails here. A node of the previous release skips a field that it does not know, so replicas
//! would diverge during an upgrade. The stored and peer messages are therefore compared with that release's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use prost::Message as _;
use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};

use crate::repository::{Finding, files, report, root};

/// The previous release's fields. `UPDATE_FIELDS=1` writes this file, and empties [`NEW_FIELDS`].
const RELEASED_FIELDS: &str = "tests/releases/fields.txt";
/// One row for each field that has been added since.
const NEW_FIELDS: &str = "tests/releases/new-fields.txt";
const PACKAGES: [&str; 2] = ["rookery.storage.v1", "rookery.cluster.v1"];
/// Stands for the fields of an empty message, so that its first field counts as an addition to a released message.
const NO_FIELDS: &str = "*";
const COMMAND: &str = "storage.Command";
/// Every proposal passes through this module.
const COMMAND_GATES: &str = "src/engine/store/formats";
/// The tables of gates, by the type of their constants.
const GATE_TABLES: [(&str, &str); 2] =
    [("Feature", "src/engine/store/features"), ("Gate", "src/engine/domain/catalog/gates")];

/// The number and type of each field, enum value and method, such as `storage.Command.version` and `1 uint32`.
type Fields = BTreeMap<String, String>;

/// What the fields are checked against.
struct Release {
    fields: Fields,
    /// The gates of later formats, such as `Feature::PAUSES`.
    new_gates: BTreeSet<String>,
    /// The source of [`COMMAND_GATES`].
    command_gates: String,
}

#[test]
fn released_fields_stay_and_new_ones_name_their_gate() {
    let current = current_fields();
    if std::env::var_os("UPDATE_FIELDS").is_some() {
        let line = |(name, shape)| format!("{name}: {shape}").trim_end().to_owned() + "\n";
        let lines: String = current.iter().map(line).collect();
        for (path, rows) in [(RELEASED_FIELDS, lines.as_str()), (NEW_FIELDS, "")] {
            let text = read(path);
            let comments: String = text.split_inclusive('\n').filter(|it| it.starts_with('#')).collect();
            fs::write(root().join(path), comments + rows).expect("the list is writable");
        }
    }
    let release = Release {
        fields: rows(&read(RELEASED_FIELDS)),
        new_gates: gates_after(released_format()),
        command_gates: module_source(COMMAND_GATES),
    };
    assert!(release.fields.contains_key("storage.Command.version"), "{RELEASED_FIELDS} lists the commands");
    let faults = release.faults(&current, &rows(&read(NEW_FIELDS)));
    report(faults.into_iter().map(|fault| Finding::new(NEW_FIELDS, 0, fault)).collect());
}

impl Release {
    fn faults(&self, current: &Fields, rows: &Fields) -> Vec<String> {
        let released = self.fields.iter().filter(|(name, _)| !name.ends_with(NO_FIELDS));
        let changed = released.filter(|(name, shape)| current.get(*name) != Some(shape));
        let mut faults: Vec<_> = changed
            .map(|(name, shape)| format!("{name} must stay `{shape}`, because a release has written it"))
            .collect();
        // A new message can be reached only through a new field or method, whose row covers the whole message.
        let released_owners: BTreeSet<_> = self.fields.keys().map(|name| owner(name)).collect();
        let new = current.iter().filter(|(name, _)| !self.fields.contains_key(*name));
        for (name, shape) in new.filter(|(name, _)| released_owners.contains(owner(name))) {
            let is_command = shape.contains(" oneof ") && is_part_of_command(owner(name), current);
            faults.extend(self.row_fault(name, rows.get(name), is_command));
        }
        let stale =
            rows.keys().filter(|name| !current.contains_key(*name) || self.fields.contains_key(*name));
        faults.extend(stale.map(|name| format!("{name} is not a new field; remove its row")));
        faults
    }

    fn row_fault(&self, name: &str, row: Option<&String>, is_command: bool) -> Option<String> {
        let Some(row) = row else {
            return Some(format!("add `{name}: Feature::NAME`, or `{name}: safe because REASON`"));
        };
        if is_command && !(row.starts_with("Feature::") && has_word(&self.command_gates, row)) {
            return Some(format!("{name} is a command, so name a Feature that {COMMAND_GATES}.rs checks"));
        }
        let is_valid = self.new_gates.contains(row) || row.starts_with("safe because ");
        (!is_valid).then(|| {
            format!(
                "{name} needs a Feature or Gate of the new format, or `safe because REASON` (got `{row}`)"
            )
        })
    }
}

/// The message, enum or service of a field.
fn owner(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(owner, _)| owner)
}

/// Whether a message is the command or one of its bodies, whose `oneof` then says what the command does.
fn is_part_of_command(message: &str, fields: &Fields) -> bool {
    let mut bodies = fields.iter().filter(|(name, _)| owner(name) == COMMAND);
    message == COMMAND || bodies.any(|(_, shape)| shape.rsplit(' ').next() == Some(message))
}

fn has_word(text: &str, word: &str) -> bool {
    let continues = |letter: char| letter.is_alphanumeric() || letter == '_';
    text.split(word).skip(1).any(|rest| !rest.starts_with(continues))
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect("the file exists")
}

fn rows(text: &str) -> Fields {
    let lines = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
    let pairs = lines.map(|line| line.split_once(':').unwrap_or((line, "")));
    pairs.map(|(name, rest)| (name.trim().to_owned(), rest.trim().to_owned())).collect()
}

/// The text of a module, which is a file or a directory.
fn module_source(path: &str) -> String {
    files(&[".rs"]).into_iter().filter(|it| it.path.starts_with(path)).map(|it| it.text).collect()
}

fn released_format() -> u32 {
    let text = read("tests/runner/release.py");
    let format = text.lines().find_map(|line| line.strip_prefix("FORMAT = "));
    format.and_then(|it| it.parse().ok()).expect("the runner names the previous release's format")
}

fn gates_after(format: u32) -> BTreeSet<String> {
    let mut gates = BTreeSet::new();
    for (kind, path) in GATE_TABLES {
        let source = module_source(path);
        let formats = gate_formats(&source);
        assert!(source.contains("const fn since("), "{path} has the table of each {kind}");
        gates.extend(
            formats.into_iter().filter(|it| it.1 > format).map(|(name, _)| format!("{kind}::{name}")),
        );
    }
    gates
}

/// Reads constants such as `const PAUSES: Self = Self::since(FORMAT_5, …)`.
fn gate_formats(source: &str) -> Vec<(String, u32)> {
    let constant = |text: &str| {
        let text: String = text.split(';').next()?.split_whitespace().collect();
        let (name, arguments) = text.split_once(":Self=Self::since(")?;
        let format = arguments.trim_start_matches("FORMAT_").split([',', ')']).next()?;
        Some((name.to_owned(), format.parse().ok()?))
    };
    source.split(" const ").filter_map(constant).collect()
}

fn current_fields() -> Fields {
    let encoded = fs::read(root().join("proto/src/generated/descriptors.bin")).expect("the file exists");
    let descriptors = FileDescriptorSet::decode(&encoded[..]).expect("the generator wrote descriptors");
    let mut fields = Fields::new();
    for file in descriptors.file.iter().filter(|it| PACKAGES.contains(&it.package())) {
        let package = short(file.package());
        add_types(&package, &file.message_type, &file.enum_type, &mut fields);
        for service in &file.service {
            for method in &service.method {
                let shape = format!("{} returns {}", short(method.input_type()), short(method.output_type()));
                fields.insert(format!("{package}.{}.{}", service.name(), method.name()), shape);
            }
        }
    }
    fields
}

fn add_types(scope: &str, messages: &[DescriptorProto], enums: &[EnumDescriptorProto], fields: &mut Fields) {
    for it in enums {
        for value in &it.value {
            fields.insert(format!("{scope}.{}.{}", it.name(), value.name()), value.number().to_string());
        }
    }
    for message in messages {
        let scope = format!("{scope}.{}", message.name());
        if message.field.is_empty() {
            fields.insert(format!("{scope}.{NO_FIELDS}"), String::new());
        }
        for field in &message.field {
            let label = match field.oneof_index {
                _ if field.label() == Label::Repeated => "repeated ",
                _ if field.proto3_optional() => "optional ",
                Some(_) => "oneof ",
                None => "",
            };
            let kind = match field.type_name() {
                "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
                name => short(name),
            };
            fields.insert(format!("{scope}.{}", field.name()), format!("{} {label}{kind}", field.number()));
        }
        add_types(&scope, &message.nested_type, &message.enum_type, fields);
    }
}

/// `.rookery.storage.v1.Command` becomes `storage.Command`.
fn short(name: &str) -> String {
    name.trim_start_matches('.').trim_start_matches("rookery.").replacen(".v1", "", 1)
}

#[test]
fn forgotten_gates_and_changed_fields_are_found() {
    let released = "storage.Command.mutate: 2 oneof storage.Mutation\nstorage.Mutation.at: 1 fixed64\n\
                    storage.Device.id: 1 string\nstorage.Empty.*:\n";
    let release = Release {
        fields: rows(released),
        new_gates: ["Feature::TAG", "Feature::TAGS", "Gate::TAGS"].map(str::to_owned).into(),
        command_gates: "Some(Feature::TAGS.name)".to_owned(),
    };
    let count = |current: &str, listed: &str| release.faults(&rows(current), &rows(listed)).len();
    let with = |field: &str| format!("{released}{field}");
    assert_eq!(count(released, ""), 0);
    assert_eq!(count(&released.replace("1 string", "1 bytes"), ""), 1);
    assert_eq!(count(&released.replace("1 string", "2 string"), ""), 1);
    assert_eq!(count(&released.replace("storage.Device.id: 1 string\n", ""), ""), 1);
    assert_eq!(count(released, "storage.Device.id: Feature::TAGS"), 1);
    assert_eq!(count(&released.replace("Empty.*:", "Empty.tag: 1 string"), ""), 1);

    let field = with("storage.Device.tag: 2 storage.Tag\nstorage.Tag.text: 1 string");
    assert_eq!(count(&field, ""), 1);
    for row in ["Feature::TAG", "Gate::TAGS", "safe because it is a hint"] {
        assert_eq!(count(&field, &format!("storage.Device.tag: {row}")), 0, "{row}");
    }
    for row in ["Feature::PAUSES", "safe because", ""] {
        assert_eq!(count(&field, &format!("storage.Device.tag: {row}")), 1, "{row}");
    }

    for name in ["storage.Command.tag", "storage.Mutation.tag"] {
        let command = with(&format!("{name}: 3 oneof string"));
        assert_eq!(count(&command, &format!("{name}: Feature::TAGS")), 0);
        for row in ["Feature::TAG", "Gate::TAGS", "safe because its caller checks"] {
            assert_eq!(count(&command, &format!("{name}: {row}")), 1, "{row}");
        }
    }
}

#[test]
fn both_tables_of_gates_are_understood() {
    let source =
        "pub const A: Self = Self::since(4);\n pub const B: Self =\n Self::since(\n FORMAT_10, \"b\");";
    assert_eq!(gate_formats(source), [("A".to_owned(), 4), ("B".to_owned(), 10)]);
}
