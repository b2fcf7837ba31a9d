//! Any bytes as a CRL file, and as a client certificate: nothing panics, and storing a list twice changes nothing.

#![cfg_attr(not(test), no_main)]

use rookery_engine::domain::revocation::Revocations;
use rookery_engine::input::crl::lists;
use rookery_engine::verify::crl::{PresentedCertificate, read, read_unverified};
use rookery_engine::verify::usage::check_client_usage;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub fn fuzz(input: &[u8]) {
    // A PEM file can have the CA too, which reaches the signature check.
    let _verified = read(&String::from_utf8_lossy(input), input);
    if check_client_usage(input).is_ok() {
        assert!(PresentedCertificate::of_der(input).is_some());
    }
    let found: Vec<_> = lists(input).iter().flatten().filter_map(|der| read_unverified(der).ok()).collect();
    let mut stored = Revocations::default().merged(&found, true, 0);
    assert!(found.iter().flat_map(|list| &list.revoked).all(|serial_number| stored.rejects(*serial_number)));
    assert_eq!(stored.merged(&found, true, 0), stored);
    // What an export has rebuilds the state.
    assert_eq!(Revocations::default().merged(&stored.lists(), true, 0), stored);

    let deltas: Vec<_> = found.iter().filter(|list| list.kind.is_delta()).cloned().collect();
    assert_eq!(Revocations::default().merged(&deltas, true, 0).distribution_points().count(), 0);
    let mut stepwise = Revocations::default();
    for list in found.chunks(1) {
        let (before, after) = (stepwise.clone(), stepwise.merged(list, true, 0));
        after.edits_since(&before).for_each(|edit| stepwise.apply(edit));
        assert_eq!(stepwise, after);
    }
    assert_eq!(stepwise.revoked_count(), stored.revoked_count());

    for now_s in found.iter().flat_map(|list| list.next_update_s).chain([0]) {
        stored.postpone_warnings(&found, now_s);
        for validity in stored.distribution_points().filter_map(|point| stored.validity(point)) {
            assert!(validity.is_expiring(now_s + 1) || !validity.is_outdated(now_s + 1));
        }
    }
}
