//! Parses the `decode.protobuf` setting. Any editor can supply a descriptor, so it is untrusted input.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use prost_reflect::{DescriptorPool, MessageDescriptor};
use prost_types::{DescriptorProto, FileDescriptorProto, FileDescriptorSet};
use rookery_egress::error::InvalidKey;
use serde::Deserialize;
use serde_json::Value as Json;

const DESCRIPTOR_BYTES_MAX: usize = 128 * 1024;
const FILES_MAX: usize = 100;
/// The library stores the full name of every field, which repeats the names of its package and message.
const NAME_BYTES_MAX: usize = 256;
/// How many message names an error suggests.
const SUGGESTIONS_MAX: usize = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "the keys descriptor and message")]
struct ProtobufKeys {
    descriptor: DescriptorKeys,
    message: String,
}

/// The command line turns `file` into `base64`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a descriptor with the key base64")]
struct DescriptorKeys {
    base64: String,
}

fn invalid(rule: impl Display) -> InvalidKey {
    InvalidKey::new("decode.protobuf.descriptor", rule)
}

pub(super) fn read(keys: &Json) -> Result<MessageDescriptor, InvalidKey> {
    let keys = ProtobufKeys::deserialize(keys).map_err(|error| InvalidKey::new("decode.protobuf", error))?;
    let bytes = STANDARD.decode(keys.descriptor.base64).map_err(|_| invalid("must be Base64"))?;
    let pool = pool_of(&bytes)?;
    pool.get_message_by_name(&keys.message).ok_or_else(|| {
        let own = pool
            .all_messages()
            .filter(|it| !it.is_map_entry() && !it.full_name().starts_with("google.protobuf."));
        let names: Vec<_> = own.take(SUGGESTIONS_MAX).map(|it| it.full_name().to_owned()).collect();
        let rule =
            format!("must be the full name of a message in the descriptor, such as {}", names.join(", "));
        InvalidKey::new("decode.protobuf.message", rule)
    })
}

fn pool_of(bytes: &[u8]) -> Result<DescriptorPool, InvalidKey> {
    if bytes.len() > DESCRIPTOR_BYTES_MAX {
        return Err(invalid(format_args!(
            "must have at most {DESCRIPTOR_BYTES_MAX} bytes (got {})",
            bytes.len()
        )));
    }
    let set = FileDescriptorSet::decode(bytes).ok().filter(|set| !set.file.is_empty());
    let mut set = set.ok_or_else(|| {
        invalid("must be a descriptor set, as `protoc --include_imports --descriptor_set_out=FILE` writes it")
    })?;
    if set.file.len() > FILES_MAX {
        return Err(invalid(format_args!("must have at most {FILES_MAX} files (got {})", set.file.len())));
    }
    set.file.iter_mut().try_for_each(prepare_file)?;
    flatten_public_imports(&mut set.file)?;
    // This is a copy that already has the well-known types.
    let mut pool = DescriptorPool::global();
    pool.add_file_descriptor_set(set).map_err(invalid)?;
    pool.all_messages()
        .filter(MessageDescriptor::is_map_entry)
        .try_for_each(|entry| check_map_entry(&entry))?;
    Ok(pool)
}

/// Turns what a file sees through `import public` into direct imports, because the library overflows the stack on a
/// cycle of public imports. In a descriptor set, a file comes after its imports.
fn flatten_public_imports(files: &mut [FileDescriptorProto]) -> Result<(), InvalidKey> {
    let mut exported: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for file in files {
        let mut visible: BTreeSet<String> = BTreeSet::new();
        let mut public: BTreeSet<String> = BTreeSet::new();
        for (index, name) in (0_i32..).zip(&file.dependency) {
            check_name(name.len())?;
            let names = exported.get(name).into_iter().flatten().chain([name]);
            if file.public_dependency.contains(&index) {
                public.extend(names.clone().cloned());
            }
            visible.extend(names.cloned());
            if visible.len().max(file.dependency.len()) > FILES_MAX {
                return Err(invalid(format_args!("a file must have at most {FILES_MAX} imports")));
            }
        }
        exported.insert(file.name().to_owned(), public);
        file.dependency = visible.into_iter().collect();
        file.public_dependency.clear();
        file.weak_dependency.clear();
    }
    Ok(())
}

fn check_name(bytes: usize) -> Result<(), InvalidKey> {
    if bytes > NAME_BYTES_MAX {
        return Err(invalid(format_args!(
            "a full name must have at most {NAME_BYTES_MAX} bytes (got {bytes})"
        )));
    }
    Ok(())
}

/// Checks a file, and removes what decoding does not need.
fn prepare_file(file: &mut FileDescriptorProto) -> Result<(), InvalidKey> {
    if !matches!(file.syntax.as_deref(), None | Some("proto2" | "proto3")) {
        return Err(invalid("must have the syntax proto2 or proto3; editions are not supported"));
    }
    let scope_bytes = file.package().len();
    check_name(scope_bytes.max(file.name().len()))?;
    file.source_code_info = None;
    file.options = None;
    file.service.clear();
    file.extension.clear();
    file.enum_type.iter_mut().for_each(|it| it.reserved_range.clear());
    file.message_type.iter_mut().try_for_each(|message| prepare_message(message, scope_bytes))
}

fn prepare_message(message: &mut DescriptorProto, scope_bytes: usize) -> Result<(), InvalidKey> {
    let name_bytes = scope_bytes + 1 + message.name().len();
    check_name(name_bytes)?;
    message.extension.clear();
    // The library would collect an error for every pair of a field and a range that contains it.
    message.reserved_range.clear();
    message.extension_range.clear();
    message.enum_type.iter_mut().for_each(|it| it.reserved_range.clear());
    for field in &mut message.field {
        // The library would copy a default of any length into each decoded message.
        field.default_value = None;
    }
    message.nested_type.iter_mut().try_for_each(|nested| prepare_message(nested, name_bytes))
}

/// The library panics when it decodes a map whose entry type is malformed.
fn check_map_entry(entry: &MessageDescriptor) -> Result<(), InvalidKey> {
    let single = |number| entry.get_field(number).filter(|field| !field.is_list() && !field.is_map());
    let has_key = single(1).is_some_and(|key| {
        key.kind().as_enum().is_none()
            && prost_reflect::Value::default_value(&key.kind()).into_map_key().is_some()
    });
    if has_key && single(2).is_some() {
        return Ok(());
    }
    Err(invalid(format_args!("{} is not a valid map entry", entry.full_name())))
}
