//! The API's protobuf descriptors. Building all of them takes longer than a call, so files are loaded when needed.

use std::collections::{BTreeSet, HashSet};
use std::sync::{LazyLock, Mutex, PoisonError};

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor, MethodDescriptor};

const VALID: &str = "the descriptors were encoded by our build";

static API: LazyLock<Mutex<ApiDescriptors>> = LazyLock::new(|| Mutex::new(ApiDescriptors::new()));

/// The descriptor of a message type, by its full name.
pub fn message(name: &str) -> Option<MessageDescriptor> {
    API.lock().unwrap_or_else(PoisonError::into_inner).message(name)
}

/// The descriptor of a method of `package.Service`.
pub fn method(service: &str, method: &str, any: AnyFields) -> Option<MethodDescriptor> {
    API.lock().unwrap_or_else(PoisonError::into_inner).method(service, method, any)
}

/// What happens to the `google.protobuf.Any` fields of a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AnyFields {
    /// They may be printed, which needs all types.
    Printed,
    /// The caller looks their types up with [`message`].
    Unpacked,
}

/// A `FileDescriptorSet` whose files stay encoded.
#[derive(prost::Message)]
struct EncodedFiles {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    files: Vec<Bytes>,
}

/// The parts of a `FileDescriptorProto` that say what it defines and needs.
#[derive(prost::Message)]
struct FileOutline {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    package: String,
    #[prost(string, repeated, tag = "3")]
    imports: Vec<String>,
    #[prost(message, repeated, tag = "4")]
    messages: Vec<NamedDefinition>,
    #[prost(message, repeated, tag = "6")]
    services: Vec<NamedDefinition>,
}

#[derive(prost::Message)]
struct NamedDefinition {
    #[prost(string, tag = "1")]
    name: String,
}

impl FileOutline {
    fn defines(&self, full_name: &str) -> bool {
        let name = full_name.strip_prefix(self.package.as_str()).and_then(|rest| rest.strip_prefix('.'));
        let outermost = name.and_then(|name| name.split('.').next());
        outermost.is_some_and(|name| self.messages.iter().chain(&self.services).any(|it| it.name == name))
    }
}

struct ApiDescriptors {
    /// Each file follows its imports.
    files: Vec<(FileOutline, Bytes)>,
    /// The well-known types, and the files that are loaded.
    pool: DescriptorPool,
}

impl ApiDescriptors {
    fn new() -> Self {
        let set =
            EncodedFiles::decode(Bytes::from_static(rookery_proto::CLIENT_DESCRIPTOR_SET)).expect(VALID);
        let with_outline = |file: Bytes| (FileOutline::decode(&file[..]).expect(VALID), file);
        Self { files: set.files.into_iter().map(with_outline).collect(), pool: DescriptorPool::global() }
    }

    fn message(&mut self, name: &str) -> Option<MessageDescriptor> {
        self.load(|file| file.defines(name));
        if holds_any(&self.pool.get_message_by_name(name)?, &mut HashSet::new()) {
            self.load(|_| true);
        }
        self.pool.get_message_by_name(name)
    }

    fn method(&mut self, service: &str, name: &str, any: AnyFields) -> Option<MethodDescriptor> {
        let find =
            |pool: &DescriptorPool| pool.get_service_by_name(service)?.methods().find(|it| it.name() == name);
        self.load(|file| file.defines(service));
        if any == AnyFields::Printed && holds_any(&find(&self.pool)?.output(), &mut HashSet::new()) {
            self.load(|_| true);
        }
        find(&self.pool)
    }

    /// Adds the wanted files and their imports to the pool. Earlier descriptors stay valid, without the new files.
    fn load(&mut self, is_wanted: impl Fn(&FileOutline) -> bool) {
        let (mut imports, mut missing) = (BTreeSet::new(), Vec::new());
        for (file, encoded) in self.files.iter().rev() {
            if (is_wanted(file) || imports.contains(&file.name))
                && self.pool.get_file_by_name(&file.name).is_none()
            {
                imports.extend(&file.imports);
                missing.push(encoded.clone());
            }
        }
        missing.reverse();
        let set = EncodedFiles { files: missing }.encode_to_vec();
        self.pool.decode_file_descriptor_set(set.as_slice()).expect(VALID);
    }
}

/// Whether a message can contain a `google.protobuf.Any`.
fn holds_any(message: &MessageDescriptor, visited: &mut HashSet<String>) -> bool {
    message.full_name() == "google.protobuf.Any"
        || (visited.insert(message.full_name().to_owned())
            && message
                .fields()
                .any(|field| matches!(field.kind(), Kind::Message(inner) if holds_any(&inner, visited))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEVICES: &str = "yandex.cloud.iot.devices.v1.DeviceService";
    const BROKER: &str = "yandex.cloud.iot.broker.v1.Broker";

    #[test]
    fn every_service_and_message_is_found_in_a_file_that_follows_its_imports() {
        let mut api = ApiDescriptors::new();
        for (position, (file, _)) in api.files.iter().enumerate() {
            let is_later = |name: &String| api.files[position..].iter().any(|(other, _)| other.name == *name);
            assert!(!file.imports.iter().any(is_later), "{}", file.name);
        }
        api.load(|_| true);
        let messages = api.pool.all_messages().map(|it| (it.full_name().to_owned(), it.parent_file()));
        let services = api.pool.services().map(|it| (it.full_name().to_owned(), it.parent_file()));
        for (name, parent) in messages.chain(services).filter(|it| !it.0.starts_with("google.protobuf.")) {
            let found = api.files.iter().filter(|(file, _)| file.defines(&name));
            assert_eq!(found.map(|(file, _)| file.name.as_str()).collect::<Vec<_>>(), [parent.name()]);
        }
    }

    #[test]
    fn other_services_are_loaded_only_to_print_an_operation() {
        let mut api = ApiDescriptors::new();
        let mut knows_brokers = |name: &str, any: AnyFields| {
            api.method(DEVICES, name, any).unwrap().parent_pool().get_message_by_name(BROKER).is_some()
        };
        assert!(!knows_brokers("Get", AnyFields::Printed));
        assert!(!knows_brokers("Create", AnyFields::Unpacked));
        assert!(knows_brokers("ListOperations", AnyFields::Printed));
        assert!(api.message("google.protobuf.Empty").is_some() && api.message("rookery.Unknown").is_none());
    }
}
