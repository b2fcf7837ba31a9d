//! Tests of the migration that cleans certificate texts stored by older releases.

use std::path::Path;

use rookery_cluster::{Formats, Release};

use super::restart::{context, start_with};
use super::sample;
use crate::domain::catalog::{Catalog, Change, NewCertificate, OperationResponse, Owner, Record};
use crate::domain::credential::Fingerprint;
use crate::domain::id::RegistryId;
use crate::store::wire::write_snapshot;
use crate::store::{Store, StoreOptions};
use crate::verify::certificate::sha256;

async fn start(directory: &Path, newest_format: u32) -> Store {
    let mut options = StoreOptions::new(directory, "test");
    options.node.reserve_bytes = Some(0);
    options.node.release = Release { version: String::new(), formats: Formats::new(1, newest_format) };
    start_with(options).await.0
}

fn add(id: &str, certificate: &rcgen::CertifiedKey<rcgen::KeyPair>, text: &str) -> Change {
    let digest = sha256(certificate.cert.der());
    let fingerprint = Fingerprint::from_sha1(digest.first_chunk().expect("it is longer"));
    let certificate = NewCertificate { digest, fingerprint, certificate_data: text.into() };
    Change::AddCertificate { owner: Owner::Registry(RegistryId::new(id)), certificate }
}

/// All certificate texts in the catalog, sorted.
fn texts(catalog: &Catalog) -> Vec<String> {
    let text = |record| match record {
        Record::Certificate { certificate, .. } => Some(certificate.certificate_data.text().into_owned()),
        Record::Operation(operation) => match &operation.response {
            OperationResponse::Certificate(certificate) => {
                Some(certificate.certificate_data.text().into_owned())
            }
            _ => None,
        },
        _ => None,
    };
    let mut texts: Vec<_> = catalog.records().filter_map(text).collect();
    texts.sort();
    texts
}

#[tokio::test(flavor = "multi_thread")]
async fn private_keys_that_were_stored_are_gone_once_the_cluster_writes_the_second_format() {
    // A file with certificate and key was stored whole: in the credentials, and in the operation even after the
    // certificate was deleted.
    let directory = tempfile::tempdir().expect("a directory");
    let made = |()| rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let (kept, deleted, alone) = (made(()), made(()), made(()));
    let with_key = |made: &rcgen::CertifiedKey<rcgen::KeyPair>| {
        format!("Bag Attributes\n{}{}", made.signing_key.serialize_pem(), made.cert.pem())
    };
    let alone_text = format!("\r\n{}\n\n", alone.cert.pem());

    let store = start(directory.path(), 1).await;
    let catalog = store.catalog();
    let removed = add("r1", &deleted, &with_key(&deleted));
    let Change::AddCertificate { owner, certificate } = removed.clone() else {
        unreachable!("it is made so")
    };
    let changes = [
        sample::create_registry("r1"),
        sample::create_registry("r2"),
        add("r1", &kept, &with_key(&kept)),
        add("r2", &alone, &alone_text),
        removed,
        Change::DeleteCertificate { owner, fingerprint: certificate.fingerprint },
    ];
    for change in changes {
        catalog.mutate(change, context()).await.expect("allowed");
    }
    assert_eq!(texts(&catalog.view()).iter().filter(|text| text.contains("PRIVATE KEY")).count(), 3);
    store.shutdown().await;

    let store = start(directory.path(), 2).await;
    let catalog = store.catalog();
    while !catalog.read(Catalog::certificates_are_clean) {
        tokio::task::yield_now().await;
    }
    let view = catalog.view();
    let mut expected = [kept.cert.pem(), alone_text.clone(), kept.cert.pem(), deleted.cert.pem(), alone_text];
    expected.sort();
    assert_eq!(texts(&view), expected);
    assert!(view.by_certificate(&sha256(kept.cert.der())).is_some(), "it still logs in");
    let mut snapshot = Vec::new();
    write_snapshot(&view, store.format(), &mut snapshot).expect("a vector takes everything");
    assert!(!snapshot.windows(11).any(|part| part == b"PRIVATE KEY"));
    store.shutdown().await;

    // After a restart, the migration is still recorded as complete.
    let store = start(directory.path(), 2).await;
    assert!(store.catalog().read(Catalog::certificates_are_clean));
    store.shutdown().await;
}
