//! A search that runs out of time must find and count the same devices as one that does not.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rookery_engine::domain::catalog::{Catalog, DeviceDirectory};
use rookery_engine::domain::id::{DeviceId, TokenId};
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::{ApiToken, Role, TokenProof};
use rookery_outputs::expression::STACK_BYTES;
use rookery_proto::rookery::fleet::v1::list_device_summaries_request::Order;
use rookery_proto::rookery::fleet::v1::{
    ListDeviceSummariesRequest as SearchRequest, ListDeviceSummariesResponse as SearchPage,
};

use super::list::DeviceListing;
use super::time_limit::ScanTimeLimit;
use crate::api::access::hash_secret;
use crate::fleet::rollouts::tests::cluster::SimulatedCluster;

const DEVICES: usize = 12;
/// A scan with this timeout examines one device.
const NO_TIME: Option<Duration> = Some(Duration::ZERO);

/// Every fifth device has an unreadable state, and every fourth one no `model`.
fn with_fleet(test: fn(&Catalog)) {
    let mut cluster = SimulatedCluster::new(CatalogLimits::default(), 11);
    for number in 0..DEVICES {
        let id = DeviceId::new(format!("d{number}"));
        cluster.create_device(&id, true);
        let key = if number % 4 == 0 { "other" } else { "model" };
        let state = format!(r#"{{"n":{number},"{key}":{}}}"#, number % 2);
        cluster.store(&id, Kind::State, if number % 5 == 0 { "{" } else { &state });
    }
    let (thread, catalog) = (std::thread::Builder::new().stack_size(STACK_BYTES), cluster.catalog);
    thread
        .spawn(move || {
            let _tiny = rookery_thresholds::select_on_this_thread(true);
            test(&catalog);
        })
        .unwrap()
        .join()
        .unwrap();
}

fn page(catalog: &Catalog, request: SearchRequest, timeout: Option<Duration>) -> SearchPage {
    let reader = Arc::new(ApiToken {
        id: TokenId::new("admin"),
        name: "admin".into(),
        role: Some(Role::Administrator),
        grants: Vec::new(),
        proof: TokenProof::Secret(hash_secret(b"")),
        created_at: Timestamp::default(),
        created_by: "".into(),
        expires_at: None,
        last_used_at: None,
        sso: None,
    });
    let time_limit = {
        let _normal = rookery_thresholds::select_on_this_thread(false);
        ScanTimeLimit::of_call(timeout)
    };
    let listing = DeviceListing {
        request,
        reader,
        audit: Default::default(),
        catalog: catalog.clone(),
        is_stale: false,
        time_limit,
    };
    listing.answer(|| Arc::new(DeviceDirectory::new(catalog))).unwrap()
}

/// All pages. The first has the first timeout, and the others the second.
fn pages(catalog: &Catalog, request: &SearchRequest, timeouts: [Option<Duration>; 2]) -> Vec<SearchPage> {
    let mut pages = vec![page(catalog, request.clone(), timeouts[0])];
    while let Some(page_token) = pages.last().map(|it| it.next_page_token.clone()).filter(|it| !it.is_empty())
    {
        assert!(pages.len() < DEVICES, "a page makes no progress: {request:?}");
        pages.push(page(catalog, SearchRequest { page_token, ..request.clone() }, timeouts[1]));
    }
    pages
}

fn ids(pages: &[SearchPage]) -> Vec<&str> {
    pages.iter().flat_map(|page| &page.devices).map(|device| device.id.as_str()).collect()
}

fn search() -> SearchRequest {
    SearchRequest { r#where: "state.n % 3 != 0".to_owned(), ..SearchRequest::default() }
}

fn named() -> Vec<String> {
    ["d7", "d11", "d2", "d3", "d5", "unknown"].map(str::to_owned).to_vec()
}

/// Such a search ended with DEADLINE_EXCEEDED.
#[test]
fn a_list_continues_in_every_order() {
    with_fleet(|catalog| {
        let orders = [Order::Unspecified, Order::Natural, Order::Registry, Order::Presence, Order::Latest];
        for (order, variant) in orders.into_iter().flat_map(|order| (0..4).map(move |it| (order, it))) {
            let request = SearchRequest {
                order: order.into(),
                descending: variant == 1,
                skip_total: variant == 2,
                ids: if variant == 3 { named() } else { Vec::new() },
                // LATEST has no second page unless time runs out.
                page_size: if order == Order::Latest { 0 } else { 2 },
                ..search()
            };
            let whole = pages(catalog, &request, [None, None]);
            assert!(ids(&whole).len() >= 3 && whole.iter().all(|page| !page.total_unknown));
            let is_counted = !(request.skip_total && order == Order::Unspecified);
            for later in [NO_TIME, None] {
                let cut = pages(catalog, &request, [NO_TIME, later]);
                assert_eq!(ids(&cut), ids(&whole), "{request:?}");
                assert!(cut.iter().all(|page| page.total == 0 && page.total_unknown == is_counted));
                if order == Order::Unspecified {
                    let errors = |pages: &[SearchPage]| pages.last().map(|it| (it.errors, it.error.clone()));
                    assert_eq!(errors(&cut), errors(&whole), "{request:?}");
                }
            }
        }
    });
}

#[test]
fn a_total_that_is_known_stays_known() {
    with_fleet(|catalog| {
        let cut = pages(catalog, &SearchRequest { page_size: 2, ..search() }, [None, NO_TIME]);
        assert_eq!(ids(&cut), ["d1", "d11", "d2", "d4", "d7", "d8"]);
        assert!(cut.iter().all(|page| (page.total, page.errors, page.total_unknown) == (6, 3, false)));
    });
}

#[test]
fn the_pages_of_a_count_add_up() {
    with_fleet(|catalog| {
        let sums = |pages: &[SearchPage]| {
            let mut counts = BTreeMap::new();
            for count in pages.iter().flat_map(|page| &page.counts) {
                *counts.entry(count.value.clone()).or_insert(0) += count.devices;
            }
            let sum = |field: fn(&SearchPage) -> u64| pages.iter().map(field).sum::<u64>();
            (
                counts,
                [sum(|it| it.total), sum(|it| it.errors), sum(|it| it.without_value), sum(|it| it.others)],
            )
        };
        for ids in [Vec::new(), named()] {
            let request = SearchRequest {
                count_by: "state.model".to_owned(),
                order: Order::Natural.into(),
                ids,
                ..search()
            };
            let whole = pages(catalog, &request, [None, None]);
            assert_eq!((whole.len(), whole[0].counts.len()), (1, 2));
            for later in [NO_TIME, None] {
                let cut = pages(catalog, &request, [NO_TIME, later]);
                assert!(cut.len() > 1);
                assert_eq!(sums(&cut), sums(&whole));
            }
        }
    });
}

/// If a value were in the `others` of one page and in the `counts` of another, its sum would be too low.
#[test]
fn the_pages_of_a_count_omit_no_value() {
    let mut cluster = SimulatedCluster::new(CatalogLimits::default(), 11);
    (0..1010).for_each(|number| cluster.create_device(&DeviceId::new(format!("d{number}")), true));
    let catalog = cluster.catalog;
    let test = move || {
        let request = SearchRequest { count_by: "device.id".to_owned(), ..SearchRequest::default() };
        let sizes = |timeouts| -> Vec<_> {
            pages(&catalog, &request, timeouts).iter().map(|it| (it.counts.len(), it.others)).collect()
        };
        assert_eq!(sizes([None, None]), [(1000, 10)]);
        assert_eq!(sizes([NO_TIME, None]), [(1, 0), (1000, 0), (9, 0)]);
    };
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(test).unwrap().join().unwrap();
}
