//! Writes `proto/src/generated` from every `.proto` file below `proto/`: `cargo run --package rookery-proto-generate`.
//!
//! The generated code is checked in, so that building Rookery does not require building a protobuf compiler. A test
//! checks that the code is up to date.

mod servers;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use protox::prost_reflect::prost::Message as _;
use protox::prost_reflect::{DescriptorPool, DynamicMessage, Value};

/// Messages whose `Debug` hides all fields; see `proto/src/redact.rs`.
const MESSAGES_WITH_SECRETS: &[&str] = &[
    ".yandex.cloud.iot.devices.v1.CreateDeviceRequest",
    ".yandex.cloud.iot.devices.v1.AddDevicePasswordRequest",
    ".yandex.cloud.iot.devices.v1.CreateRegistryRequest",
    ".yandex.cloud.iot.devices.v1.AddRegistryPasswordRequest",
    ".yandex.cloud.iot.broker.v1.CreateBrokerRequest",
    ".yandex.cloud.iot.broker.v1.AddBrokerPasswordRequest",
    ".yandex.cloud.iam.v1.CreateIamTokenRequest",
    ".yandex.cloud.iam.v1.CreateIamTokenResponse",
    ".rookery.admin.v1.BrowserLogin",
    ".rookery.admin.v1.CliLogin",
    ".rookery.admin.v1.CreateTokenResponse",
    ".rookery.admin.v1.FinishBrowserLoginRequest",
    ".rookery.admin.v1.FinishCliLoginRequest",
    ".rookery.admin.v1.LoginResult",
    ".rookery.cluster.v1.JoinResponse",
    ".rookery.devices.v1.CsvDevice",
    ".rookery.devices.v1.ParseCsvRequest",
    ".rookery.fleet.v1.Password",
    ".rookery.identity.v1.Authenticator",
    ".rookery.identity.v1.Issuer",
    ".rookery.identity.v1.TestAuthenticatorRequest",
    ".rookery.identity.v1.TestIssuerRequest",
    ".rookery.node.v1.SecretKeys",
    ".rookery.node.v1.Trust",
    ".rookery.outputs.v1.Output",
    ".rookery.storage.v1.ApiToken",
    ".rookery.storage.v1.Issuer",
    ".rookery.storage.v1.NewPassword",
    ".rookery.storage.v1.Password",
];

/// Packages whose typed clients only tests use. These clients are behind the `clients` feature.
const CLIENTS_OF_TESTS: [&str; 10] = [
    "rookery.admin.v1",
    "rookery.devices.v1",
    "rookery.identity.v1",
    "rookery.messages.v1",
    "rookery.outputs.v1",
    "yandex.cloud.endpoint",
    "yandex.cloud.iam.v1",
    "yandex.cloud.iot.broker.v1",
    "yandex.cloud.iot.devices.v1",
    "yandex.cloud.operation",
];

fn main() -> anyhow::Result<()> {
    let target = proto().join("src/generated");
    let files = generate()?;
    if target.exists() {
        fs::remove_dir_all(&target)?;
    }
    fs::create_dir(&target)?;
    for (name, content) in files {
        fs::write(target.join(name), content)?;
    }
    Ok(())
}

fn proto() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the generated files, keyed by file name.
fn generate() -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
    let (root, directory) = (proto(), tempfile::tempdir()?);
    let mut protos = Vec::new();
    for package in ["google", "rookery", "yandex"] {
        collect(&root.join(package), &mut protos)?;
    }
    protos.sort();

    let mut documented = protox::Compiler::new([&root])?;
    documented.include_imports(true).include_source_info(true).open_files(&protos)?;
    fs::write(directory.path().join("descriptors.bin"), descriptors(&documented)?)?;
    fs::write(directory.path().join("client_descriptors.bin"), client_descriptors(&documented))?;

    let mut clients = tonic_prost_build::configure().build_server(false);
    for package in CLIENTS_OF_TESTS {
        clients = clients.client_mod_attribute(package, "#[cfg(feature = \"clients\")]");
    }
    prost_build::Config::new()
        .enable_type_names()
        .type_name_domain(["."], "type.googleapis.com")
        .bytes(["."])
        .skip_debug(MESSAGES_WITH_SECRETS)
        .service_generator(Box::new(servers::ClientsAndServers { clients: clients.service_generator() }))
        .include_file("packages.rs")
        .out_dir(directory.path())
        .compile_fds(documented.file_descriptor_set())?;
    read(directory.path())
}

/// Encodes the descriptors for reflection and OpenAPI, keeping only the source locations that have comments. Uses
/// dynamic messages, because prost's types would drop the custom options that hold validation rules and REST paths.
fn descriptors(compiler: &protox::Compiler) -> anyhow::Result<Vec<u8>> {
    let mut pool = DescriptorPool::global();
    pool.add_file_descriptor_set(compiler.file_descriptor_set())?;
    let form = pool.get_message_by_name("google.protobuf.FileDescriptorSet").context("a well-known type")?;
    let mut set = DynamicMessage::decode(form, compiler.encode_file_descriptor_set().as_slice())?;
    for file in set.get_field_by_name_mut("file").and_then(Value::as_list_mut).into_iter().flatten() {
        let info = file.as_message_mut().and_then(|file| file.get_field_by_name_mut("source_code_info"));
        let places =
            info.and_then(Value::as_message_mut).and_then(|info| info.get_field_by_name_mut("location"));
        let Some(places) = places.and_then(Value::as_list_mut) else { continue };
        places.retain(|place| {
            place.as_message().is_some_and(|place| place.has_field_by_name("leading_comments"))
        });
    }
    Ok(set.encode_to_vec())
}

/// The public messages and methods alone, without comments and custom options.
fn client_descriptors(compiler: &protox::Compiler) -> Vec<u8> {
    const INTERNAL: [&str; 3] = ["rookery.cluster.v1", "rookery.node.v1", "rookery.storage.v1"];
    let mut set = compiler.file_descriptor_set();
    // Every descriptor pool already contains the well-known types.
    set.file.retain(|file| !INTERNAL.contains(&file.package()) && file.package() != "google.protobuf");
    for file in &mut set.file {
        file.source_code_info = None;
        for field in file.message_type.iter_mut().flat_map(|message| &mut message.field) {
            field.options.take_if(|options| options.encoded_len() == 0);
        }
    }
    set.encode_to_vec()
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}

fn read(directory: &Path) -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let entry = entry?;
        files.insert(entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?);
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_code_is_up_to_date() {
        let written = read(&proto().join("src/generated")).expect("the code is there");
        let due = generate().expect("the .proto files are valid");
        let changed: Vec<_> =
            due.keys().chain(written.keys()).filter(|name| due.get(*name) != written.get(*name)).collect();
        assert!(changed.is_empty(), "run `cargo run --package rookery-proto-generate`: {changed:?} differ");
    }
}
