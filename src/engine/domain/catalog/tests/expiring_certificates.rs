//! Which devices count as having an expiring certificate, and what counting and listing them costs.

use rcgen::{CertificateParams, KeyPair};
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;

use super::{Fixture, add_certificate, add_password, device, owner};
use crate::domain::catalog::resources::expiry_index::ExpiryIndex;
use crate::domain::catalog::{
    AttributesPatch, Catalog, CertificateFilter, CertificateLocation, CertificatePosition, Change,
    CleanCertificates, Command, NewCertificate, Registry, RegistryStatus, UpdateDevice,
};
use crate::domain::certificate_expiry::CertificateExpiry;
use crate::domain::credential::Fingerprint;
use crate::domain::id::DeviceId;
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const YEAR: i64 = 365 * DAY;
const NOW_S: i64 = 20_000 * DAY;

fn after(seconds: i64) -> Timestamp {
    Timestamp::default().plus_seconds((NOW_S + seconds).cast_unsigned())
}

fn issue(lifetime_s: i64, remaining_s: i64) -> NewCertificate {
    let date = |seconds: i64| OffsetDateTime::from_unix_timestamp(NOW_S + seconds).unwrap();
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (date(remaining_s - lifetime_s), date(remaining_s));
    let text =
        params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem();
    let digest: [u8; 32] = Sha256::digest(text.as_bytes()).into();
    let fingerprint = Fingerprint::from_sha1(digest.first_chunk::<20>().unwrap());
    NewCertificate { digest, fingerprint, certificate_data: text.into() }
}

fn add(fixture: &mut Fixture, id: &str, lifetime_s: i64, remaining_s: i64) -> NewCertificate {
    let certificate = issue(lifetime_s, remaining_s);
    fixture.done(Change::AddCertificate { owner: owner(id), certificate: certificate.clone() });
    certificate
}

fn set_disabled(id: &str, disabled: bool) -> Change {
    Change::UpdateDevice(UpdateDevice {
        id: DeviceId::new(id),
        attributes: AttributesPatch::default(),
        topic_aliases: None,
        disabled: Some(disabled),
    })
}

/// The count of registry `r`. Also compares the index with a rebuilt one, and with a scan of the devices.
fn count(fixture: &Fixture, now: Timestamp) -> u64 {
    let catalog = &fixture.catalog;
    let rebuilt = Catalog::from_records(catalog.stamp(), catalog.records()).unwrap();
    assert_eq!(rebuilt.index.expiries, catalog.index.expiries);
    assert_eq!(rebuilt.index.certificate_order, catalog.index.certificate_order);
    let devices = catalog.devices.values().filter(|it| it.registry_id.as_str() == "r");
    let scanned = devices.filter(|it| catalog.has_expiring_certificate(it, now)).count() as u64;
    assert_eq!(catalog.expiring_certificate_count(catalog.registry("r").unwrap(), now), scanned);
    scanned
}

#[test]
fn the_warning_period_depends_on_the_lifetime() {
    for (lifetime_s, period_s) in [
        (50 * YEAR, 30 * DAY),
        (YEAR, 30 * DAY),
        (90 * DAY, 7 * DAY),
        (30 * DAY, 3 * DAY),
        (7 * DAY, 12 * HOUR),
        (DAY, 2 * HOUR),
        (HOUR, 300),
    ] {
        let expiry = CertificateExpiry::of_pem(&issue(lifetime_s, 0).certificate_data).unwrap();
        assert_eq!(expiry.remaining_s(after(5)), -5);
        let beyond_s = period_s * 11 / 10;
        let found = [-beyond_s, -period_s, 0, period_s, beyond_s].map(|it| expiry.is_expiring(after(it)));
        assert_eq!(found, [false, true, true, true, false], "a lifetime of {lifetime_s} s");
    }
    let brief = CertificateExpiry::of_pem(&issue(600, 0).certificate_data).unwrap();
    assert!(!brief.is_expiring(after(0)));
}

/// Device certificates expired and locked their devices out, and no metric or warning announced it.
#[test]
fn a_device_counts_until_it_is_renewed_disabled_or_deleted() {
    let (mut fixture, now) = (Fixture::new(), after(0));
    for id in ["d1", "d1", "d2", "d3", "r"] {
        add(&mut fixture, id, YEAR, 5 * DAY);
    }
    assert_eq!([-40, 0, 10, 40].map(|days| count(&fixture, after(days * DAY))), [0, 2, 2, 0]);

    let fingerprint = add(&mut fixture, "d1", YEAR, YEAR).fingerprint;
    assert_eq!(count(&fixture, now), 1);
    let registry = Registry::clone(fixture.catalog.registry("r").unwrap());
    let next = |days: i64| fixture.catalog.next_certificate_expiry_s(&registry, after(days * DAY));
    assert_eq!([0, 6, 366].map(next), [Some(after(5 * DAY).seconds()), Some(after(YEAR).seconds()), None]);
    let disabled = Registry { status: RegistryStatus::Disabled, ..registry };
    assert_eq!(fixture.catalog.expiring_certificate_count(&disabled, now), 0);

    for (change, expected) in [
        (Change::DeleteCertificate { owner: owner("d1"), fingerprint }, 2),
        (set_disabled("d1", true), 1),
        (set_disabled("d1", true), 1),
        (set_disabled("d1", false), 2),
        (set_disabled("d1", false), 2),
        (set_disabled("d2", true), 1),
        (Change::DeleteDevice { id: DeviceId::new("d2") }, 1),
        (Change::DeleteDevice { id: DeviceId::new("d1") }, 0),
        (Change::DeleteDevice { id: DeviceId::new("d3") }, 0),
    ] {
        fixture.done(change);
        assert_eq!(count(&fixture, now), expected);
    }
    assert_eq!(fixture.catalog.index.expiries, ExpiryIndex::default());
}

/// Registering a new certificate ended the warning, although the device kept using the old one.
#[test]
fn the_count_follows_the_certificate_in_use() {
    let (mut fixture, now) = (Fixture::new(), after(0));
    let [old, new] = [2 * DAY, YEAR].map(|remaining_s| add(&mut fixture, "d1", YEAR, remaining_s));
    assert_eq!(count(&fixture, now), 0, "the device has used neither");
    let uses = [(&old, true, 1), (&old, false, 1), (&new, true, 0), (&new, false, 0), (&old, true, 1)];
    for (second, (used, is_switch, expected)) in (0..).zip(uses) {
        let (visited, ()) =
            visits::during(|| fixture.catalog.note_certificate_use(&used.digest, after(second)));
        assert_eq!((visited > 0, count(&fixture, now)), (is_switch, expected), "CONNECT {second}");
    }
    let catalog = &fixture.catalog;
    assert_eq!(catalog.certificate_expiry(catalog.device("d1").unwrap()).unwrap().remaining_s(now), YEAR);
    assert_eq!(
        catalog.next_certificate_expiry_s(catalog.registry("r").unwrap(), now),
        Some(after(YEAR).seconds())
    );
    fixture.done(Change::DeleteCertificate { owner: owner("d1"), fingerprint: old.fingerprint });
    assert_eq!(count(&fixture, now), 0);
}

#[test]
fn a_device_without_a_readable_certificate_has_no_entry() {
    let mut fixture = Fixture::new();
    fixture.done(add_password("d1", "p"));
    fixture.done(add_certificate("d2", 1));
    assert_eq!(fixture.catalog.index.expiries, ExpiryIndex::default());

    let created_at = fixture.now();
    let digest = add(&mut fixture, "d1", YEAR, DAY).digest;
    assert_eq!(count(&fixture, after(0)), 1);
    let texts = vec![(CertificateLocation::Credential { digest, created_at }, "".into())];
    fixture.apply(Command::CleanCertificates(CleanCertificates { texts, is_last: true })).unwrap();
    assert_eq!(count(&fixture, after(0)), 0);
    assert_eq!(fixture.catalog.index.expiries, ExpiryIndex::default());
}

#[test]
fn counting_listing_and_renewing_cost_the_same_at_any_fleet_size() {
    let work = [20_u32, 200].map(|devices| {
        let mut fixture = Fixture::new();
        for number in 0..devices {
            let id = format!("device-{number}");
            fixture.done(Change::CreateDevice(device(&id, "r")));
            // No two certificates expire in the same second.
            add(&mut fixture, &id, YEAR, i64::from(number % 20) * DAY + i64::from(number));
        }
        let (catalog, now) = (&fixture.catalog, after(0));
        let (of_count, counted) =
            visits::during(|| catalog.expiring_certificate_count(catalog.registry("r").unwrap(), now));
        assert_eq!(counted, u64::from(devices));
        let (of_renewal, _) = visits::during(|| add(&mut fixture, "device-0", YEAR, YEAR));
        assert_eq!(count(&fixture, now), counted - 1);
        let (catalog, all) = (&fixture.catalog, CertificateFilter::default());
        let start = catalog.certificates_after(&all, None).nth(9).map(|(_, it)| CertificatePosition::of(it));
        let of_one = CertificateFilter { owner: catalog.principal("device-0"), ..all.clone() };
        let of_pages = [(all, 5), (of_one, 1)].map(|(filter, expected)| {
            let (of_page, listed) =
                visits::during(|| catalog.certificates_after(&filter, start).take(5).count());
            assert_eq!(listed, expected);
            of_page + visits::during(|| catalog.count_certificates(&filter)).0
        });
        (of_count, of_renewal, of_pages)
    });
    assert_eq!(work[0], work[1]);
    assert_eq!(work[0].0, 20, "one visit for each day on which certificates expire");
}

/// An import by digest can register digests that differ only in their last byte.
#[test]
fn certificates_with_similar_digests_are_listed_once_and_in_order() {
    let mut fixture = Fixture::new();
    let texts = [issue(YEAR, 2 * DAY).certificate_data, issue(YEAR, DAY).certificate_data, "".into()];
    let fingerprint = |number: u8| Fingerprint::from_sha1(&[number; 20]);
    for (number, id) in (0..12).zip(["d1", "d2", "d3", "r"].into_iter().cycle()) {
        let mut digest = [0; 32];
        digest[31] = number;
        let certificate_data = texts[usize::from(number % 3)].clone();
        let certificate = NewCertificate { digest, fingerprint: fingerprint(number), certificate_data };
        fixture.done(Change::AddCertificate { owner: owner(id), certificate });
    }
    fixture.done(Change::DeleteCertificate { owner: owner("d1"), fingerprint: fingerprint(4) });
    let (catalog, all) = (&fixture.catalog, CertificateFilter::default);
    let listed = |filter: CertificateFilter| {
        let next = |after| {
            catalog.certificates_after(&filter, after).next().map(|(_, it)| CertificatePosition::of(it))
        };
        let paged: Vec<_> =
            std::iter::successors(next(None), |last| next(Some(*last))).map(|it| it.digest[31]).collect();
        assert_eq!(catalog.certificates_after(&filter, None).count(), paged.len());
        assert_eq!(catalog.count_certificates(&filter), paged.len() as u64);
        paged
    };
    let other_space = catalog.principal("d3").map(|it| it.space());
    assert_eq!(listed(all()), [1, 7, 10, 0, 3, 6, 9, 2, 5, 8, 11]);
    assert_eq!(listed(CertificateFilter { expires_by_s: Some(NOW_S + DAY), ..all() }), [1, 7, 10]);
    assert_eq!(listed(CertificateFilter { space: other_space.clone(), ..all() }), [10, 6, 2]);
    assert_eq!(listed(CertificateFilter { owner: catalog.principal("r"), ..all() }), [7, 3, 11]);
    assert!(
        listed(CertificateFilter { owner: catalog.principal("r"), space: other_space, ..all() }).is_empty()
    );
}
