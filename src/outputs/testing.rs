//! Test helpers for expressions, decoders and records.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proptest::strategy::Strategy;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use rookery_engine::domain::catalog::{
    Catalog, Change, Command, CreateDevice, CreateRegistry, Mutation, NewCredentials, SpaceSettingsPatch,
    TopicAliases,
};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::{DeviceId, FolderId, OperationId, RegistryId};
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::timestamp::Timestamp;
use serde_json::{Value as Json, json};

use crate::budget::BYTES_MAX;
use crate::datum::Datum;
use crate::expression::STACK_BYTES;

/// Compiling needs a deeper stack than a test has.
pub fn with_deep_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    std::thread::scope(|scope| thread.spawn_scoped(scope, work).unwrap().join().unwrap())
}

/// Fails if `work` ever holds more than the budget and the copy that a growing vector needs.
pub fn within_memory_cap<T>(work: impl FnOnce() -> T) -> T {
    let mut result = None;
    let peak = allocation_counter::measure(|| result = Some(work())).bytes_max;
    assert!(peak as usize <= BYTES_MAX * 3 / 2, "{peak} bytes were allocated at once");
    result.unwrap()
}

/// Checks a property with a fixed seed. `PROPTEST_RNG_SEED` sets another one.
pub fn for_all<S: Strategy>(cases: u32, inputs: &S, check: impl Fn(S::Value)) {
    let mut config = Config { cases, failure_persistence: None, ..Config::default() };
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(1);
    }
    println!("seed: {:?}", config.rng_seed);
    let outcome = TestRunner::new(config).run(inputs, |input| {
        check(input);
        Ok(())
    });
    outcome.unwrap();
}

/// The registry `r` with these devices, all created at time 0.
pub fn catalog_with_devices(ids: &[&str]) -> Catalog {
    let registry = Change::CreateRegistry(CreateRegistry {
        id: RegistryId::new("r"),
        folder_id: FolderId::new("f"),
        name: "".into(),
        description: "".into(),
        labels: Labels::default(),
        log_options: None,
        credentials: NewCredentials::default(),
        session_expiry_s: 0,
        settings: SpaceSettingsPatch::default(),
    });
    let devices = ids.iter().map(|id| {
        Change::CreateDevice(CreateDevice {
            device_type: DeviceType::Device,
            id: DeviceId::new(*id),
            registry_id: RegistryId::new("r"),
            name: "".into(),
            description: "".into(),
            labels: Labels::default(),
            topic_aliases: TopicAliases::new(),
            credentials: NewCredentials::default(),
        })
    });
    let mut catalog = Catalog::new();
    for (index, change) in (1_u64..).zip(std::iter::once(registry).chain(devices)) {
        let operation_id = OperationId::new(format!("op{index}"));
        let at = Timestamp::default();
        let mutation = Mutation { at, operation_id, subject: "".into(), idempotency_key: None, change };
        catalog.apply(index, Command::Mutate(mutation), &mut Vec::new()).unwrap();
    }
    catalog
}

pub fn json_text(value: &Datum) -> String {
    serde_json::to_string(value).unwrap()
}

/// The descriptor set of a `.proto` file, without its imports.
pub fn descriptor_set(source: &str) -> Vec<u8> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("test.proto"), source).unwrap();
    protox::Compiler::new([directory.path()])
        .unwrap()
        .open_file("test.proto")
        .unwrap()
        .encode_file_descriptor_set()
}

/// The value of the key `decode`.
pub fn protobuf_setting(descriptor_set: &[u8], message: &str) -> Json {
    json!({ "protobuf": { "descriptor": { "base64": STANDARD.encode(descriptor_set) }, "message": message } })
}
