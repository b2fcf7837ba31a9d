//! Applying an earlier fleet file again with `--prune`.
//!
//! `ROOKERY_REVERT_RUNS` sets the number of seeds of the random test, and `ROOKERY_TEST_SEED` the first one.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rookery_harness::certificates::{self, Certificate};
use rookery_harness::client::Client;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::run;
use rookery_harness::tls::TlsOptions;
use serde_json::{Value, json};

use crate::{PASSWORD, Site};

/// A device in a fleet file.
struct Entry<'a> {
    id: String,
    certificates: Vec<&'a Certificate>,
    has_password: bool,
}

fn entry<'a>(id: &str, certificate: &'a Certificate) -> Entry<'a> {
    Entry { id: id.to_owned(), certificates: vec![certificate], has_password: false }
}

fn new_site() -> Site {
    let site = Site::new();
    site.write("secret", PASSWORD);
    site
}

struct Registry<'a> {
    site: &'a Site,
    name: String,
    has_ca: bool,
}

impl<'a> Registry<'a> {
    fn new(site: &'a Site, name: &str, has_ca: bool) -> Self {
        if has_ca {
            certificates::issue_for_server(&site.folder);
        }
        Self { site, name: name.to_owned(), has_ca }
    }

    /// Writes `fleet.json` and applies it. Returns the exit code and standard error.
    fn apply(&self, entries: &[Entry<'_>], flags: &[&str]) -> (i32, String) {
        let device = |entry: &Entry<'_>| {
            let certificates: Value = entry.certificates.iter().map(|it| json!({"pem": it.pem})).collect();
            let passwords = if entry.has_password { json!({"main": {"file": "secret"}}) } else { json!({}) };
            json!({"id": entry.id, "certificates": certificates, "passwords": passwords})
        };
        let mut registry =
            json!({"name": self.name, "devices": entries.iter().map(device).collect::<Value>()});
        if self.has_ca {
            registry["authorities"] = json!([{"name": "factory", "certificate": {"file": "ca.pem"}}]);
        }
        self.site.write("fleet.json", &json!({"registries": [registry]}).to_string());
        let (code, _, stderr) = self.site.run(&[&["apply", "-f", "fleet.json", "--prune"], flags].concat());
        (code, stderr)
    }

    fn must_apply(&self, entries: &[Entry<'_>], flags: &[&str]) {
        let (code, stderr) = self.apply(entries, flags);
        assert_eq!(code, 0, "{}: {stderr}", self.name);
    }

    /// Whether one of the entry's credentials authenticates a client as that device.
    fn admits(&self, entry: &Entry<'_>) -> bool {
        let node = &self.site.node;
        let works = |options: TlsOptions, connect: Connect| {
            run(async {
                let client = Client::tls(node.address("mqtts"), &node.ca_pem(), &options).await;
                let mut client = client.expect("the handshake succeeds");
                let own_topic = format!("$devices/{}/commands", entry.id);
                client.connect(&connect).await == 0 && client.subscribe_one(&own_topic).await < 0x80
            })
        };
        entry.certificates.iter().any(|it| works(TlsOptions::with(it), Connect::new(&entry.id)))
            || entry.has_password
                && works(TlsOptions::default(), Connect::new(&entry.id).login(&entry.id, PASSWORD))
    }
}

/// `apply` skipped the old certificates, pruned the new ones, and exited with 0.
#[test]
fn a_reverted_file_brings_back_what_was_pruned_but_nothing_that_was_deleted() {
    let (site, pool) = (new_site(), [(); 8].map(|()| certificates::p256()));
    let registry = Registry::new(&site, "plant", true);
    let entries = |ids: [&str; 4], first| [0, 1, 2, 3].map(|it| entry(ids[it], &pool[first + it]));
    let old = entries(["rotated", "dropped", "stolen", "leaked"], 0);
    let new = entries(["rotated", "added", "stolen", "leaked"], 4);
    registry.must_apply(&old, &[]);
    site.must(&format!(
        "device certificate delete --fingerprint {} --device-id leaked",
        pool[3].fingerprint()
    ));
    registry.must_apply(&new, &[]);
    site.must("device delete --id stolen --yes");

    // The last run has nothing left to change, and must still fail.
    for (flags, expected) in [(&["--dry-run"][..], 3), (&[], 1), (&[], 1)] {
        let (code, stderr) = registry.apply(&old, flags);
        assert_eq!((code, stderr.matches("warning: skipping").count()), (expected, 2), "{stderr}");
    }
    assert_eq!(old.each_ref().map(|it| registry.admits(it)), [true, true, false, false]);
    assert_eq!(new.each_ref().map(|it| registry.admits(it)), [false; 4]);
    registry.must_apply(&old[..2], &[]);
}

/// Each of three devices is usually listed, with some of its two certificates. The last certificate can move.
fn random_file<'a>(random: &mut StdRng, registry: &str, pool: &'a [Certificate; 7]) -> Vec<Entry<'a>> {
    let (mut entries, holder) = (Vec::new(), random.random_range(0..5_usize));
    for (number, own) in pool.as_chunks::<2>().0.iter().enumerate() {
        let mut certificates: Vec<_> = own.iter().filter(|_| random.random_bool(0.5)).collect();
        certificates.extend(pool.last().filter(|_| number == holder));
        let has_password = certificates.is_empty() || random.random_bool(0.1);
        if random.random_bool(0.8) {
            entries.push(Entry { id: format!("{registry}-{number}"), certificates, has_password });
        }
    }
    entries
}

fn revert_random_files(site: &Site, seed: u64, has_ca: bool) {
    let name = format!("seed-{seed}-ca-{has_ca}");
    let (registry, pool) = (Registry::new(site, &name, has_ca), [(); 7].map(|()| certificates::p256()));
    let mut random = StdRng::seed_from_u64(seed);
    let [first, second] = [(); 2].map(|()| random_file(&mut random, &name, &pool));
    // A certificate cannot move from a device that the same run deletes.
    let is_conflict =
        |stderr: &str| stderr.contains(&pool[6].fingerprint()) && stderr.contains("nothing was changed");
    registry.must_apply(&first, &[]);
    let (code, stderr) = registry.apply(&second, &[]);
    assert!(code == 0 || is_conflict(&stderr), "{name}: {stderr}");

    let (code, stderr) = registry.apply(&first, &[]);
    println!("{name}: exit code {code}, conflict: {}", is_conflict(&stderr));
    if is_conflict(&stderr) {
        assert!(code == 1 && second.iter().all(|it| registry.admits(it)), "{name}: {stderr}");
        return;
    }
    assert!(code == 0 && first.iter().all(|it| registry.admits(it)), "{name}: {stderr}");
}

#[test]
fn after_random_files_are_reverted_each_device_connects_or_apply_says_why() {
    let variable =
        |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().expect(name));
    let (site, first) = (new_site(), variable("ROOKERY_TEST_SEED", 1));
    for seed in first..first + variable("ROOKERY_REVERT_RUNS", 3) {
        for has_ca in [false, true] {
            revert_random_files(&site, seed, has_ca);
        }
    }
}
