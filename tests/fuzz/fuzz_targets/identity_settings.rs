//! Any JSON as the settings of an issuer and an authenticator, and any text as static keys: nothing panics, and what is
//! accepted reads back unchanged from its export.

#![cfg_attr(not(test), no_main)]

use std::sync::Arc;

use rookery_engine::domain::catalog::{Catalog, Record, Registry, RegistryStatus, SpaceAttributes};
use rookery_engine::domain::id::{FolderId, RegistryId};
use rookery_engine::domain::stamp::Stamp;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::verify::jwks::KeySet;
use rookery_identity::settings::plan::{WantedIdentity, read};
use rookery_identity::settings::resource::IdentityKind;
use serde_json::Value;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub fn fuzz(input: &[u8]) {
    if let Ok(keys) = KeySet::parse_static(&String::from_utf8_lossy(input)) {
        assert_eq!(KeySet::parse_static(&keys.to_json()), Ok(keys));
    }
    // The API always passes an object.
    let Ok(keys @ Value::Object(_)) = serde_json::from_slice(input) else { return };
    let registries = ["a", "b"].map(|id| {
        let attributes = SpaceAttributes {
            name: "plant".into(),
            ..SpaceAttributes::new(FolderId::new(id), Timestamp::default())
        };
        Record::Registry(Arc::new(Registry {
            id: RegistryId::new(id),
            attributes,
            status: RegistryStatus::Active,
        }))
    });
    let catalog =
        Catalog::from_records(Stamp::default(), registries).expect("the registries are in different folders");
    for kind in [IdentityKind::Issuer, IdentityKind::Authenticator] {
        let export = |keys: &Value| {
            let mut wanted = WantedIdentity {
                kind,
                name: "source".into(),
                keys: keys.clone(),
                preferred_spaces: Vec::new(),
                is_dry_run: true,
            };
            read(&catalog, &mut wanted)
                .map(|(resource, _)| resource.to_json())
                .map_err(|error| error.to_string())
        };
        if let Ok(exported) = export(&keys) {
            assert_eq!(export(&exported), Ok(exported));
        }
    }
}
