//! Searching devices by name, with pages that survive changes.

use super::*;
use crate::domain::catalog::{DeviceDirectory, DeviceSearch, FoundDevices};
use crate::domain::id::TokenId;
use crate::domain::token::{ApiToken, FolderGrant, Role, TokenProof};

/// Devices `d0` to `d6` of registry `r`, whose names are in another order, and one without a name in `r2`.
fn fleet() -> Fixture {
    let mut fixture = Fixture::empty();
    for registry in ["r", "r2"] {
        fixture.done(create_registry(registry, ""));
    }
    for (number, name) in
        ["pump-3", "Pump-1", "valve", "pump-2", "pump-5", "pump-4", "fan"].iter().enumerate()
    {
        let labels = Labels::parse([("site", if number % 2 == 0 { "Riga" } else { "oslo" })]).expect("valid");
        let named = CreateDevice { name: (*name).into(), labels, ..device(&format!("d{number}"), "r") };
        fixture.done(Change::CreateDevice(named));
    }
    fixture.done(Change::CreateDevice(device("unnamed", "r2")));
    fixture
}

fn search(text: &str, size: usize) -> DeviceSearch {
    DeviceSearch { text: text.into(), size, ..DeviceSearch::default() }
}

/// Also compares the directory with a scan of the catalog.
fn find(catalog: &Catalog, search: &DeviceSearch) -> FoundDevices {
    let found = DeviceDirectory::new(catalog).search(search, catalog);
    assert!(catalog.matching_devices(search).take(search.size).eq(&found.devices), "{search:?}");
    found
}

fn names(found: &FoundDevices) -> Vec<&str> {
    found.devices.iter().map(|device| device.name.as_str()).collect()
}

#[test]
fn parts_of_names_ids_and_labels_are_found_in_any_case() {
    let catalog = fleet().catalog;
    let found = |text: &str| {
        let found = find(&catalog, &search(text, 100));
        assert_eq!(found.total, found.devices.len());
        names(&found).join(" ")
    };
    assert_eq!(found("PUMP-"), "Pump-1 pump-2 pump-3 pump-4 pump-5");
    assert_eq!(found("d2"), "valve");
    assert_eq!(found("rig"), "fan pump-3 pump-5 valve");
    assert_eq!(found("Site=riga"), found("RIGA"));
    assert_eq!(found("riga=site"), "");
    assert_eq!(found(" valve "), "valve");
    assert_eq!(found("день"), "");
    assert_eq!(found("valve\nd2"), "", "no part of one text");
    let of_registry = DeviceSearch { registry: Some(RegistryId::new("r2")), ..search("", 100) };
    assert_eq!(names(&find(&catalog, &of_registry)), [""]);
    let online = DeviceSearch { is_online: Some(true), ..search("", 100) };
    assert_eq!(find(&catalog, &online).total, 0);
    assert_eq!(find(&catalog, &DeviceSearch { is_online: Some(false), ..online }).total, 8);
}

#[test]
fn a_label_term_matches_whole_keys_and_values() {
    // Regression: `line=1` also selected `line=10` and `pipeline=1` for bulk actions.
    let mut fixture = fleet();
    for (name, key, value) in
        [("a", "line", "1"), ("b", "line", "10"), ("c", "pipeline", "1"), ("d", "line", "1")]
    {
        let labels = Labels::parse([("hall", "2"), (key, value)]).expect("valid");
        fixture.done(Change::CreateDevice(CreateDevice { name: name.into(), labels, ..device(name, "r") }));
    }
    for (text, expected) in [
        ("line=1", "a d"),
        ("line = 1", "a d"),
        ("hall=2,line=1", "a d"),
        ("line=10 hall=2", "b"),
        ("ine=1", ""),
        ("line=", "a b d"),
        ("=1", "a c d"),
    ] {
        assert_eq!(names(&find(&fixture.catalog, &search(text, 100))).join(" "), expected, "{text}");
    }
}

#[test]
fn pages_follow_each_other_while_devices_come_and_go() {
    let mut fixture = fleet();
    let first = find(&fixture.catalog, &search("pump", 2));
    assert_eq!((names(&first), first.total), (vec!["Pump-1", "pump-2"], 5));
    let after = Some(first.next.expect("there are more"));
    // Delete the page's last device and the next one. Then add one device before the cursor and one after it.
    for id in ["d3", "d0"] {
        fixture.done(Change::DeleteDevice { id: DeviceId::new(id) });
    }
    for (id, name) in [("new1", "pump-0"), ("new2", "pump-45")] {
        fixture.done(Change::CreateDevice(CreateDevice { name: name.into(), ..device(id, "r") }));
    }
    let rest = find(&fixture.catalog, &DeviceSearch { after, ..search("pump", 3) });
    assert_eq!((names(&rest), rest.total), (vec!["pump-4", "pump-45", "pump-5"], 5));
    assert_eq!(rest.next, None);
}

#[test]
fn the_search_index_is_valid_until_a_device_changes() {
    let mut fixture = fleet();
    let directory = DeviceDirectory::new(&fixture.catalog);
    fixture.done(create_broker("b", ""));
    assert!(directory.is_of(&fixture.catalog));
    fixture.done(Change::DeleteDevice { id: DeviceId::new("d3") });
    assert!(!directory.is_of(&fixture.catalog));
}

#[test]
fn a_token_finds_what_is_in_its_folders() {
    let catalog = fleet().catalog;
    let folder = catalog.registry("r").expect("it was created").attributes.folder_id.clone();
    let found = |role, grants: &[(&str, Role)]| {
        let grants = grants
            .iter()
            .map(|(folder, role)| FolderGrant { folder_id: FolderId::new(*folder), role: *role });
        let token = ApiToken {
            id: TokenId::new("t"),
            name: "".into(),
            role,
            grants: grants.collect(),
            proof: TokenProof::Secret([0; 32]),
            created_at: Timestamp::default(),
            created_by: "".into(),
            expires_at: None,
            last_used_at: None,
            sso: None,
        };
        find(&catalog, &DeviceSearch { reader: Some(Arc::new(token)), ..search("", 100) }).total
    };
    assert_eq!(found(Some(Role::Viewer), &[]), 8);
    assert_eq!(found(None, &[(folder.as_str(), Role::Viewer)]), 8);
    assert_eq!(found(None, &[(folder.as_str(), Role::DeviceWriter)]), 0);
    assert_eq!(found(None, &[("elsewhere", Role::Administrator)]), 0);
}

#[test]
fn equal_and_empty_names_are_ordered_by_id() {
    let mut fixture = fleet();
    for (id, name, registry) in [("a", "fan", "r2"), ("z", "valve", "r2"), ("valve", "", "r"), ("b", "", "r")]
    {
        fixture.done(Change::CreateDevice(CreateDevice { name: name.into(), ..device(id, registry) }));
    }
    let page = |after| find(&fixture.catalog, &DeviceSearch { after, ..search("", 1) });
    let pages = std::iter::successors(Some(page(None)), |last| Some(page(Some(last.next.clone()?))));
    let ids: Vec<_> = pages.map(|page| page.devices[0].id.to_string()).collect();
    assert_eq!(ids.join(" "), "b unnamed valve d1 a d6 d3 d0 d5 d4 d2 z");
    assert_eq!(fixture.catalog.device_by_name(&RegistryId::new("r"), "b"), None);
}

/// `area` found every device whose random ID happened to contain these letters.
#[test]
fn a_short_term_can_skip_generated_ids() {
    let mut fixture = Fixture::empty();
    fixture.done(create_registry("r", ""));
    let devices =
        [("area7n5hut63eq735v80", "meter"), ("are00000000000000000", "area-1"), ("area-north-pump-0001", "")];
    for (id, name) in devices {
        let labels = Labels::parse([("k", "v")]).expect("valid");
        fixture.done(Change::CreateDevice(CreateDevice { name: name.into(), labels, ..device(id, "r") }));
    }
    let totals = |text| {
        let total = |skips_short_id_matches| {
            find(&fixture.catalog, &DeviceSearch { skips_short_id_matches, ..search(text, 10) }).total
        };
        (total(false), total(true))
    };
    assert_eq!(totals("area"), (3, 2), "a name and a chosen ID still match");
    assert_eq!(totals("meter 7"), (1, 0));
    assert_eq!(totals("63eq735"), (1, 0));
    assert_eq!(totals("63EQ735v"), (1, 1));
    assert_eq!(totals("k=v meter"), (1, 1));
}
