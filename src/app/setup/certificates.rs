//! Loads a renewed server certificate while the node runs. Existing connections and handshakes keep the old one. A
//! certificate that the node issued to itself is renewed here when due, including after the clock was set.
//!
//! The files are polled and compared, not watched: that notices a file that is written in place, one that is replaced,
//! and a link that points elsewhere (as Kubernetes renews secrets), on every file system.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rookery_egress::system_roots;
use rookery_engine::clock;
use rookery_engine::net::tls::ServerTls;
use rookery_engine::observe::metrics::Sample;
use sha2::{Digest, Sha256};
use tokio::sync::Notify;
use zeroize::Zeroizing;

use super::first_start;
use super::secret_file::FILE_POLL_INTERVAL;
use crate::app::file_access;
use crate::config::Config;
use crate::pki::chain::ChainExpiry;
use crate::pki::server_key::{self, ServerKey};
use crate::pki::{self, ServerIdentity, ServerNames, Validity, joint, presented, validity};

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::certificates";

/// Time between two checks while the files stay as they are.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Unusable files are reported after this many checks: certificate and key may be replaced one after the other.
const POLLS_UNTIL_WARNING: u32 = 2;

/// The state of the certificate in use, for status, metrics and readiness.
#[derive(Debug, Default)]
pub struct CertificateState {
    /// The expiry, in Unix seconds.
    expires_s: AtomicU64,
    chain: Mutex<Option<ChainExpiry>>,
    /// Whether the files have changed, but their new content cannot be used.
    is_stale: AtomicBool,
    /// Whether the node still has to find out which CA its cluster uses.
    is_unsettled: AtomicBool,
}

impl CertificateState {
    /// Records the certificate that is now in use.
    pub fn note(&self, identity: &ServerIdentity) {
        let expires = identity.not_after().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.expires_s.store(expires.as_secs(), Ordering::Relaxed);
        self.note_chain(identity);
        self.is_stale.store(false, Ordering::Relaxed);
    }

    fn note_chain(&self, identity: &ServerIdentity) {
        let expiry = ChainExpiry::of(identity, system_roots::current, clock::system_time());
        *self.chain.lock() = Some(expiry);
    }

    /// The earliest expiry in the chain; `None` until a certificate is loaded.
    pub fn chain_expiry(&self) -> Option<ChainExpiry> {
        self.chain.lock().clone()
    }

    /// The expiry, in Unix seconds; 0 until a certificate is loaded.
    pub fn expires_s(&self) -> i64 {
        i64::try_from(self.expires_s.load(Ordering::Relaxed)).unwrap_or(i64::MAX)
    }

    /// Whether clients that trust the cluster's CA would refuse the node, because it has not adopted that CA yet.
    pub fn is_unsettled(&self) -> bool {
        self.is_unsettled.load(Ordering::Relaxed)
    }

    /// The certificate metrics.
    pub fn samples(&self) -> Vec<Sample> {
        let chain_expiry = self.chain_expiry().and_then(|it| it.at.duration_since(UNIX_EPOCH).ok());
        vec![
            Sample::gauge(
                "tls_certificate_expiry_timestamp_seconds",
                "Expiry of the server certificate, as Unix time",
                self.expires_s.load(Ordering::Relaxed),
            ),
            Sample::gauge(
                "tls_chain_expiry_timestamp_seconds",
                "Earliest expiry in the server certificate's chain, as Unix time",
                chain_expiry.unwrap_or_default().as_secs(),
            ),
            Sample::gauge(
                "tls_certificate_stale",
                "1 while new certificate files cannot be used",
                u64::from(self.is_stale.load(Ordering::Relaxed)),
            ),
        ]
    }
}

/// Polls the certificate files of one node.
pub struct CertificateWatch {
    config: Config,
    /// The TLS configurations of all listeners.
    listeners: Vec<Arc<ServerTls>>,
    certificate_state: Arc<CertificateState>,
    /// The certificate in use.
    identity: ServerIdentity,
    /// The validity period of `identity`.
    validity: Option<Validity>,
    /// The names that the certificate must cover, if the node issued it.
    names: ServerNames,
    /// Digest of the files when they were last loaded.
    used: Option<[u8; 32]>,
    /// Digest of files that could not be used, and the number of checks that saw it.
    refused: Option<([u8; 32], u32)>,
    /// Whether the node has already logged that the certificate is invalid.
    has_reported: bool,
    /// Whether the clock was plausible enough to judge validity at the last check.
    is_clock_set: bool,
    /// Whether the copy for the local CLI could not be updated. Each check tries again.
    is_copy_outdated: bool,
}

impl CertificateWatch {
    /// `listeners` must already be using `identity`.
    pub fn new(
        config: &Config,
        identity: &ServerIdentity,
        listeners: Vec<Arc<ServerTls>>,
        certificate_state: Arc<CertificateState>,
    ) -> Self {
        let used = content(config);
        let is_clock_set = validity::trusted(clock::system_time()).is_some();
        let (config, identity) = (config.clone(), identity.clone());
        let names = first_start::server_names(&config);
        let (refused, has_reported) = (None, false);
        let mut this = Self {
            config,
            listeners,
            certificate_state,
            validity: identity.key().cert.first().and_then(Validity::of),
            identity,
            names,
            used,
            refused,
            has_reported,
            is_clock_set,
            is_copy_outdated: false,
        };
        this.update_copy(&this.identity.clone());
        this.note_authority();
        this
    }

    /// Runs as long as the node. Notifying `now` triggers a check at once.
    pub async fn run(mut self, now: Arc<Notify>) {
        let (certificate, _) = first_start::certificate_files(&self.config);
        let (mut checked_at, mut is_asked) = (None::<Instant>, false);
        loop {
            let is_due = is_asked || checked_at.is_none_or(|at| at.elapsed() >= POLL_INTERVAL);
            (self, checked_at) = file_access::run(&certificate, move || {
                if is_due || self.is_outdated() {
                    self.check(is_asked);
                    return (self, Some(clock::monotonic()));
                }
                (self, checked_at)
            })
            .await;
            is_asked = tokio::time::timeout(FILE_POLL_INTERVAL, now.notified()).await.is_ok();
        }
    }

    fn check(&mut self, is_asked: bool) {
        self.poll(clock::system_time(), is_asked);
        if self.is_copy_outdated || is_asked {
            self.update_copy(&self.identity.clone());
        }
        if is_asked {
            self.note_authority();
        }
        // The system's CAs may have changed.
        self.certificate_state.note_chain(&self.identity);
        self.log_refusal(clock::system_time());
    }

    /// Whether the files have new content. This must be noticed quickly, because CLI commands in the pod trust only
    /// these files. Also true when the certificate becomes invalid: it may have been issued before the cluster time
    /// was known.
    fn is_outdated(&self) -> bool {
        let is_new =
            |held| Some(held) != self.used && self.refused.is_none_or(|(refused, _)| refused != held);
        let is_invalid = |validity: Validity| validity.problem(clock::system_time()).is_some();
        !self.has_reported && self.validity.is_some_and(is_invalid)
            || content(&self.config).is_some_and(is_new)
    }

    /// Records whether the cluster's CA may still replace the CA of the current certificate.
    fn note_authority(&self) {
        let is_own = self.config.security.tls.is_none();
        let is_unsettled = is_own && joint::is_unsettled(&first_start::own_certificates(&self.config));
        self.certificate_state.is_unsettled.store(is_unsettled, Ordering::Relaxed);
    }

    /// Logs once that the certificate in use has expired or is not valid yet.
    fn log_refusal(&mut self, now: SystemTime) {
        let problem = self.validity.and_then(|validity| validity.problem(now));
        if let Some(problem) = problem.as_ref().filter(|_| !self.has_reported) {
            tracing::error!(target: LOG_TARGET, "the server's certificate {problem}: clients refuse it");
        }
        self.has_reported = problem.is_some();
    }

    /// Whether the node must issue itself a new certificate: the current one is due for renewal, lacks a new address of
    /// the machine, or is not signed by the current CA.
    fn is_due(&mut self, now: SystemTime, is_asked: bool) -> bool {
        if self.config.security.tls.is_some() {
            return false;
        }
        let names = first_start::server_names(&self.config);
        let may_have_changed = is_asked || names != self.names;
        let is_other =
            may_have_changed && !pki::is_current(&first_start::own_certificates(&self.config), &names, now);
        self.names = names;
        let was_clock_set = std::mem::replace(&mut self.is_clock_set, validity::trusted(now).is_some());
        let is_due_for_renewal =
            self.identity.key().cert.first().is_some_and(|leaf| pki::is_due_for_renewal(leaf, now));
        is_due_for_renewal || is_other || self.is_clock_set && !was_clock_set
    }

    fn poll(&mut self, now: SystemTime, is_asked: bool) {
        let is_due = self.is_due(now, is_asked);
        let held = content(&self.config);
        if held == self.used && !is_due {
            self.refused = None;
            self.certificate_state.is_stale.store(false, Ordering::Relaxed);
            return;
        }
        // The files are being replaced, or are gone. The certificate in use stays.
        if held.is_none() && !is_due && !is_asked {
            return;
        }
        match self.replace() {
            Ok(()) => {
                tracing::info!(
                    target: LOG_TARGET,
                    expires_s = self.certificate_state.expires_s.load(Ordering::Relaxed),
                    certificates = self.identity.key().cert.len(),
                    "a new server certificate is in use"
                );
                // Issuing a certificate has changed the files since they were read.
                let made = is_due.then(|| content(&self.config)).flatten();
                (self.used, self.refused) = (made.or(held), None);
            }
            Err(error) => self.complain(held.unwrap_or_default(), &error, is_asked),
        }
    }

    fn replace(&mut self) -> Result<(), String> {
        let key = server_key::path(&first_start::own_certificates(&self.config));
        if self.config.security.tls.is_none() && key.exists() {
            // The operator may be rotating the key, so an unusable file must not be replaced with a generated key.
            ServerKey::read(&key).map_err(|error| error.to_string())?;
        }
        let identity = first_start::server_identity(&self.config).map_err(|error| error.to_string())?;
        match first_start::rsa_identity(&self.config) {
            Ok(rsa) => self.install(identity.with_rsa(rsa)),
            Err(error) => {
                // Unusable RSA files must not block the renewal of the main certificate.
                if identity.key().cert != self.identity.key().cert {
                    self.install(identity.with_rsa(self.identity.rsa().cloned()))?;
                }
                Err(error.to_string())
            }
        }
    }

    fn install(&mut self, identity: ServerIdentity) -> Result<(), String> {
        // The copy comes first: the CLI retries while a new copy does not match the server.
        self.update_copy(&identity);
        for listener in &self.listeners {
            if let Err(error) = listener.replace_keys(&first_start::server_keys(&identity)) {
                self.is_copy_outdated = true;
                return Err(error.to_string());
            }
        }
        self.certificate_state.note(&identity);
        self.validity = identity.key().cert.first().and_then(Validity::of);
        self.identity = identity;
        Ok(())
    }

    /// Updates the certificate that the local CLI pins. A failure blocks neither the start nor a renewal.
    fn update_copy(&mut self, identity: &ServerIdentity) {
        let directory = first_start::own_certificates(&self.config);
        let updated = file_access::track(&directory, || match self.config.security.tls {
            Some(_) => presented::save(&directory, identity),
            None => presented::remove(&directory),
        });
        if let Some(error) = updated.as_ref().err().filter(|_| !self.is_copy_outdated) {
            tracing::warn!(
                target: LOG_TARGET,
                %error,
                "cannot update the local CLI's copy of the server certificate; use --ca-file in the meantime"
            );
        }
        self.is_copy_outdated = updated.is_err();
    }

    /// Logs why the files cannot be used: once for each content, and on every requested check.
    fn complain(&mut self, content: [u8; 32], error: &str, is_asked: bool) {
        let polls = match self.refused {
            Some((known, polls)) if known == content => polls.saturating_add(1),
            _ => 1,
        };
        self.refused = Some((content, polls));
        if polls >= POLLS_UNTIL_WARNING || is_asked {
            self.certificate_state.is_stale.store(true, Ordering::Relaxed);
        }
        if polls == POLLS_UNTIL_WARNING || is_asked {
            tracing::error!(target: LOG_TARGET, error, "the new server certificate cannot be used; the old one stays");
        }
    }
}

/// A digest of all certificate and key files; `None` if the main certificate or its key cannot be read.
fn content(config: &Config) -> Option<[u8; 32]> {
    let (certificate, key) = first_start::certificate_files(config);
    let read = |file: &PathBuf| file_access::track(file, || std::fs::read(file));
    let main = [certificate, key].into_iter().map(|file| read(&file).ok());
    let rsa = config.security.tls_rsa.iter().flat_map(|(certificate, key)| [certificate, key]);
    let mut digest = Sha256::new();
    for bytes in main.chain(rsa.map(|file| Some(read(file).unwrap_or_default()))) {
        let bytes = Zeroizing::new(bytes?);
        digest.update((bytes.len() as u64).to_le_bytes());
        digest.update(&bytes[..]);
    }
    Some(digest.finalize().into())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::path::Path;

    use crate::pki::ServerNames;
    use rookery_engine::net::tls::TlsSettings;

    use super::*;
    use crate::config::{Flags, Sources, load};

    /// Writes a new certificate and its key to `directory`.
    fn make(directory: &Path) {
        pki::open_or_create(directory, &ServerNames::new(&[]), clock::system_time()).unwrap();
    }

    fn own_certificate(certificate: &Path, key: &Path) -> Flags {
        Flags::default()
            .with("security.tls_cert", certificate.to_str())
            .with("security.tls_key", key.to_str())
    }

    fn watch(flags: Flags) -> CertificateWatch {
        let config = load(&Sources { flags, ..Sources::default() }).unwrap();
        let identity = first_start::server_identity(&config).unwrap();
        let tls =
            Arc::new(ServerTls::new(TlsSettings::default(), &first_start::server_keys(&identity)).unwrap());
        let certificate_state = Arc::new(CertificateState::default());
        certificate_state.note(&identity);
        CertificateWatch::new(&config, &identity, vec![tls], certificate_state)
    }

    fn poll(watch: &mut CertificateWatch) {
        watch.poll(clock::system_time(), false);
    }

    #[test]
    fn a_changed_symlink_is_reloaded_and_unusable_files_are_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        make(&path("old"));
        make(&path("new"));
        // As Kubernetes mounts secrets: the files are links into a directory that is replaced as a whole.
        symlink(path("old"), path("data")).unwrap();
        let mut watch = watch(own_certificate(&path("data/server.pem"), &path("data/server.key")));
        let used = watch.used;
        poll(&mut watch);
        assert_eq!(watch.used, used);
        symlink(path("new"), path("next")).unwrap();
        fs::rename(path("next"), path("data")).unwrap();
        poll(&mut watch);
        assert_ne!(watch.used, used, "the new one is in use");
        let used = watch.used;
        // A key of another certificate.
        fs::copy(path("old/server.key"), path("new/server.key")).unwrap();
        for polls in 1..=3 {
            poll(&mut watch);
            assert_eq!(watch.used, used);
            assert_eq!(
                watch.certificate_state.is_stale.load(Ordering::Relaxed),
                polls >= POLLS_UNTIL_WARNING
            );
        }
        fs::remove_file(path("new/server.pem")).unwrap();
        poll(&mut watch);
        assert_eq!(watch.used, used);
        fs::copy(path("old/server.pem"), path("new/server.pem")).unwrap();
        poll(&mut watch);
        assert_ne!(watch.used, used);
        assert!(!watch.certificate_state.is_stale.load(Ordering::Relaxed));
    }

    #[test]
    fn a_requested_reload_reports_unusable_files_immediately() {
        let directory = tempfile::tempdir().unwrap();
        make(directory.path());
        let (certificate, key) = (directory.path().join("server.pem"), directory.path().join("server.key"));
        let mut watch = watch(own_certificate(&certificate, &key));
        fs::remove_file(certificate).unwrap();
        poll(&mut watch);
        assert!(!watch.certificate_state.is_stale.load(Ordering::Relaxed));
        watch.poll(clock::system_time(), true);
        assert!(watch.certificate_state.is_stale.load(Ordering::Relaxed));
    }

    #[test]
    fn a_clock_that_is_set_renews_the_certificate_that_the_node_made_for_itself() {
        let directory = tempfile::tempdir().unwrap();
        let mut watch = watch(Flags::default().with("node.data_dir", directory.path().to_str()));
        let leaf = |watch: &CertificateWatch| watch.identity.key().cert[0].clone();
        let first = leaf(&watch);
        let now = clock::system_time();
        poll(&mut watch);
        watch.poll(UNIX_EPOCH, false);
        assert_eq!(leaf(&watch), first, "a clock that is not set says nothing about a certificate");
        // The disk holds certificates that were issued while the clock was years ahead.
        let pki = directory.path().join("pki");
        let ahead = now + Duration::from_hours(4 * 365 * 24);
        fs::remove_file(pki.join("server.pem")).unwrap();
        pki::open_or_create(&pki, &ServerNames::new(&[]), ahead).unwrap();
        poll(&mut watch);
        let second = leaf(&watch);
        assert_ne!(second, first);
        poll(&mut watch);
        assert!(Validity::of(&leaf(&watch)).unwrap().problem(now).is_none(), "made anew");
        assert_eq!(watch.used, content(&watch.config));
    }
}
