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
    let stored = Revocations::default().merged(&found, true, 0);
    assert!(found.iter().flat_map(|list| &list.revoked).all(|serial_number| stored.rejects(*serial_number)));
    assert_eq!(stored.merged(&found, true, 0), stored);
    assert!(stored.is_expiring(0) || !stored.is_outdated(0));
}
