//! `rookery doctor`: checks a machine and a configuration before, or while, a node runs on it.
//!
//! Each check reports its finding and, for a problem, the consequence and the fix. The checks change nothing: fsync
//! latency is measured on an unnamed temporary file. [`kernel`] finds the kernel settings that limit connections.

mod kernel;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::net::ToSocketAddrs as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use rookery_cli::arguments::Format;
use rookery_cli::error::CliError;
use rookery_cli::output::table::{Column, NAME, shown};
use rookery_cli::output::value::Value;
use rookery_cli::output::{print_object, terminal, write};
use rookery_egress::system_roots;
use rookery_engine::clock;
use rookery_engine::domain::cluster_time::{EARLIEST_S, OFFSET_MAX_MS, describe_offset};
use rookery_engine::observe::memory;
use rookery_engine::store::directory::clock_file::SavedClock;
use rookery_engine::store::{
    DiskReserve, STORAGE_DIRECTORY, directory::foreign_cluster, directory::remedies, pending_compaction_bytes,
};
use rustix::process::{Resource, getrlimit};

use crate::config::{self, Config, Sources};
use crate::pki::chain::{self, ChainExpiry};
use crate::pki::{self, ServerIdentity, Validity};

/// With fewer file descriptors, a node that serves a fleet runs out of connections.
const DESCRIPTORS_WANTED: u64 = 65_536;

/// A node should not be started with less free disk space than this.
const FREE_WANTED: u64 = 2 * 1024 * 1024 * 1024;

/// The number of fsyncs to measure.
const SYNCS: usize = 20;

/// A median above this makes changes slow.
const SYNC_SLOW: Duration = Duration::from_millis(20);

/// A median above this endangers the cluster: heartbeats wait for fsyncs, and every change needs several.
const SYNC_TOO_SLOW: Duration = Duration::from_millis(150);

/// Warn when a certificate expires within this time.
const CERTIFICATE_SOON: Duration = Duration::from_hours(30 * 24);

const COLUMNS: &[Column] = &[NAME, Column::new("RESULT", "result"), Column::new("FINDING", "finding")];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CheckStatus {
    Good,
    Warning,
    Problem,
}

struct CheckResult {
    name: &'static str,
    verdict: CheckStatus,
    text: String,
}

fn finding(name: &'static str, verdict: CheckStatus, text: impl Into<String>) -> CheckResult {
    CheckResult { name, verdict, text: text.into() }
}

/// Runs all checks with the configuration that `serve` would have, and prints what they found.
///
/// # Errors
/// [`CliError::NotDone`] if any check found a problem.
pub async fn run(sources: &Sources, format: Format) -> Result<(), CliError> {
    let findings = match config::load(sources) {
        Ok(config) => {
            let mut findings = examine(&config);
            findings.extend(membership(&config).await);
            findings.push(system_clock(&config.node.data_dir));
            findings.push(kernel::check(config.limits.connections_max as u64));
            findings
        }
        Err(problems) => vec![finding("configuration", CheckStatus::Problem, problems.to_string())],
    };
    let mut rows: Vec<&CheckResult> = findings.iter().collect();
    if format == Format::Text && terminal::width().is_some() {
        rows.sort_by_key(|finding| Reverse(finding.verdict));
    }
    let rows: Vec<Value> = rows.into_iter().map(row).collect();
    match format {
        Format::Text => write(&shown(COLUMNS, &rows))?,
        _ => print_object(format, &Value::List(rows))?,
    }
    match findings.iter().filter(|finding| finding.verdict == CheckStatus::Problem).count() {
        0 => Ok(()),
        count => Err(CliError::NotDone(format!("{count} of {} checks found a problem", findings.len()))),
    }
}

fn row(finding: &CheckResult) -> Value {
    let result = match finding.verdict {
        CheckStatus::Good => "ok",
        CheckStatus::Warning => "warning",
        CheckStatus::Problem => "problem",
    };
    let fields = [("name", finding.name), ("result", result), ("finding", &finding.text)];
    Value::Object(fields.map(|(name, text)| (name.to_owned(), Value::Text(text.to_owned()))).to_vec())
}

fn examine(config: &Config) -> Vec<CheckResult> {
    let data_dir = &config.node.data_dir;
    let compaction_bytes = pending_compaction_bytes(&data_dir.join(STORAGE_DIRECTORY));
    let mut findings = vec![
        finding("configuration", CheckStatus::Good, "all settings are valid"),
        descriptors(),
        data_directory(data_dir),
        free_space(config, *compaction_bytes.as_ref().unwrap_or(&0)),
        sync_time(data_dir),
        certificate(config),
    ];
    findings.extend(compaction_bytes.err().filter(|_| data_dir.is_dir()).as_ref().map(unreadable_manifest));
    let unsupported = config::unsupported_file_system(data_dir);
    findings.extend(unsupported.map(|text| finding("file system", CheckStatus::Warning, text)));
    if !memory::is_measurable() {
        findings.push(finding("memory", CheckStatus::Warning, memory::UNMEASURABLE));
    }
    findings.extend(catalog(data_dir));
    findings.extend(rsa_certificate(config));
    findings.extend(config.notes.iter().map(|note| finding("configuration", CheckStatus::Warning, note)));
    findings.extend(names(config));
    findings
}

fn descriptors() -> CheckResult {
    let limit = getrlimit(Resource::Nofile).maximum;
    match limit {
        Some(limit) if limit < DESCRIPTORS_WANTED => finding(
            "descriptors",
            CheckStatus::Warning,
            format!(
                "{limit} open files are allowed; a node needs one per connection: raise LimitNOFILE (systemd), ulimits \
                 (Docker) or ulimit -Hn"
            ),
        ),
        Some(limit) => finding("descriptors", CheckStatus::Good, format!("{limit} open files are allowed")),
        None => finding("descriptors", CheckStatus::Good, "any number of open files is allowed"),
    }
}

fn data_directory(path: &Path) -> CheckResult {
    let name = "data directory";
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => finding(
            name,
            CheckStatus::Good,
            format!("{} does not exist yet: the node will create it", path.display()),
        ),
        Err(error) => finding(name, CheckStatus::Problem, format!("{}: {error}", path.display())),
        Ok(found) if !found.is_dir() => {
            finding(name, CheckStatus::Problem, format!("{} must be a directory", path.display()))
        }
        Ok(found) if is_volume_with_closed_storage(path, &found) => finding(
            name,
            CheckStatus::Good,
            format!(
                "{} is a volume whose mode the node cannot change; the data inside is private",
                path.display()
            ),
        ),
        Ok(found) if found.permissions().mode() & 0o077 != 0 => finding(
            name,
            CheckStatus::Warning,
            format!(
                "{} is accessible to other users (mode {:o}) and holds password hashes: chmod 700",
                path.display(),
                found.permissions().mode() & 0o777
            ),
        ),
        Ok(_) => finding(name, CheckStatus::Good, format!("{} is private", path.display())),
    }
}

/// Whether the data directory is a mounted volume with a private storage directory inside. Kubernetes volumes are owned
/// by root and accessible to the pod's group or to all users, and their mode is reset at every start.
fn is_volume_with_closed_storage(path: &Path, directory: &fs::Metadata) -> bool {
    const SET_GROUP: u32 = 0o2000;
    fs::metadata(path.join(STORAGE_DIRECTORY)).is_ok_and(|storage| {
        let is_volume = directory.mode() & SET_GROUP != 0 || directory.uid() != storage.uid();
        is_volume && directory.mode() & 0o077 != 0 && storage.mode() & 0o077 == 0
    })
}

/// The directory itself, or the nearest one above it that exists.
fn existing(path: &Path) -> &Path {
    path.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("."))
}

/// Reports damage that would prevent the node's next start.
fn catalog(data_dir: &Path) -> Option<CheckResult> {
    match data_dir.is_dir().then(|| remedies::catalog_damage(data_dir))? {
        Ok(damage) => damage.map(|damage| finding("catalog", CheckStatus::Problem, damage)),
        Err(error) => Some(finding("catalog", CheckStatus::Warning, format!("not checked: {error}"))),
    }
}

fn unreadable_manifest(error: &io::Error) -> CheckResult {
    let text = format!(
        "cannot read the queues' manifest, so the disk space check omits the next compaction: {error}"
    );
    finding("queues", CheckStatus::Warning, text)
}

fn free_space(config: &Config, compaction_bytes: u64) -> CheckResult {
    let name = "disk space";
    let path = &config.node.data_dir;
    let disk = match rustix::fs::statvfs(existing(path)) {
        Ok(disk) => disk,
        Err(error) => return finding(name, CheckStatus::Problem, format!("{}: {error}", path.display())),
    };
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let total = disk.f_blocks.saturating_mul(disk.f_frsize);
    let reserve = DiskReserve::new(total, None, config.queues.disk_reserve_bytes, snapshot_bytes(path));
    let queue_bytes = reserve.queue_bytes.saturating_add(compaction_bytes);
    let text = format!("{} MiB free", free >> 20);
    let shortage = |what: &str, needed: u64| {
        let node =
            config.node.name.as_ref().map_or_else(|| "this node".to_owned(), |it| format!("node {it}"));
        format!("{text}; {node} has no room for {what}, because {} MiB must stay free", needed >> 20)
    };
    if free < reserve.catalog_bytes {
        finding(name, CheckStatus::Problem, shortage("changes", reserve.catalog_bytes))
    } else if free < queue_bytes && config.queues.storage.stores {
        let shortage = shortage("queued messages", queue_bytes);
        let compaction = match compaction_bytes >> 20 {
            0 => String::new(),
            mib => format!(", including {mib} MiB for the next compaction"),
        };
        finding(name, CheckStatus::Problem, format!("{shortage} (queues.disk_reserve_bytes){compaction}"))
    } else if free < FREE_WANTED {
        finding(
            name,
            CheckStatus::Warning,
            format!("{text}; log and snapshots need room for twice the state"),
        )
    } else {
        finding(name, CheckStatus::Good, text)
    }
}

/// The size of the largest snapshot of the catalog.
fn snapshot_bytes(data_dir: &Path) -> u64 {
    let files =
        fs::read_dir(data_dir.join(STORAGE_DIRECTORY).join("snapshots")).into_iter().flatten().flatten();
    files.filter_map(|file| Some(file.metadata().ok()?.len())).max().unwrap_or(0)
}

fn sync_time(path: &Path) -> CheckResult {
    let name = "disk sync";
    match median_sync(existing(path)) {
        Err(error) => {
            finding(name, CheckStatus::Problem, format!("cannot write to {}: {error}", path.display()))
        }
        Ok(median) => {
            let text = format!("fsync takes {:.1} ms (median of {SYNCS})", median.as_secs_f64() * 1e3);
            match median {
                slow if slow > SYNC_TOO_SLOW => finding(
                    name,
                    CheckStatus::Problem,
                    format!("{text}; a cluster needs less than {} ms", SYNC_TOO_SLOW.as_millis()),
                ),
                slow if slow > SYNC_SLOW => finding(
                    name,
                    CheckStatus::Warning,
                    format!("{text}; changes and stored messages will be slow"),
                ),
                _ => finding(name, CheckStatus::Good, text),
            }
        }
    }
}

/// Compares the system clock with the cluster time that the node last saved in this directory.
fn system_clock(data_dir: &Path) -> CheckResult {
    let warning = |text: String| finding("clock", CheckStatus::Warning, text);
    if clock::now().seconds() < EARLIEST_S {
        return warning("the system clock is not set; check NTP".to_owned());
    }
    let Some(saved) = SavedClock::read(data_dir) else {
        return finding("clock", CheckStatus::Good, "the system clock is set");
    };
    let behind_ms = saved.cluster_ns.saturating_sub(clock::system_ns()) / 1_000_000;
    match describe_offset(saved.offset_ms) {
        Some(offset) => warning(format!("as last measured by the node, {offset}")),
        None if behind_ms >= OFFSET_MAX_MS.cast_signed() => warning(format!(
            "the system clock is {} s behind the node's last run; check NTP",
            behind_ms / 1000
        )),
        None => finding(
            "clock",
            CheckStatus::Good,
            format!("last offset from the cluster time: {} ms", saved.offset_ms),
        ),
    }
}

fn median_sync(directory: &Path) -> io::Result<Duration> {
    let mut file = tempfile::tempfile_in(directory)?;
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let begun = clock::monotonic();
        file.write_all(&[b'x'; 4096])?;
        file.sync_data()?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    Ok(times[SYNCS / 2])
}

fn certificate(config: &Config) -> CheckResult {
    let name = "certificate";
    let own = config.node.data_dir.join("pki");
    let (certificate, key) = match &config.security.tls {
        Some(files) => files.clone(),
        None => (own.join("server.pem"), own.join("server.key")),
    };
    if config.security.tls.is_none() && !certificate.exists() {
        // If the node has run here without generating a certificate, it must have been given one with flags.
        return match config.node.data_dir.join(STORAGE_DIRECTORY).exists() {
            true => {
                finding(name, CheckStatus::Good, "not checked: pass --tls-cert and --tls-key, as for serve")
            }
            false => {
                finding(name, CheckStatus::Good, "none yet: the node will generate one, signed by its own CA")
            }
        };
    }
    match pki::load(&certificate, &key) {
        Err(error) => finding(name, CheckStatus::Problem, error.to_string()),
        Ok(identity) => validity(&certificate, &identity),
    }
}

fn rsa_certificate(config: &Config) -> Option<CheckResult> {
    let (certificate, key) = config.security.tls_rsa.as_ref()?;
    Some(match pki::load_rsa(certificate, key) {
        Err(error) => finding("certificate", CheckStatus::Problem, error.to_string()),
        Ok(identity) => validity(certificate, &identity),
    })
}

/// Whether clients that check dates accept the certificates of a file now, and for how long.
fn validity(file: &Path, identity: &ServerIdentity) -> CheckResult {
    let (name, now, file) = ("certificate", clock::system_time(), file.display());
    let problem = |certificate| Validity::of(certificate)?.problem(now);
    let key = identity.key();
    if let Some(problem) = key.cert.first().and_then(problem) {
        return finding(name, CheckStatus::Problem, format!("{file} {problem}"));
    }
    let mut cas = chain::required_cas(&key.cert, system_roots::current, now).into_iter();
    if let Some((problem, subject)) = cas.find_map(|ca| problem(ca).zip(chain::subject(ca))) {
        let text = format!(
            "{file}: a CA certificate {problem} ({subject}); clients that depend on it will reject the server"
        );
        return finding(name, CheckStatus::Warning, text);
    }
    let expiry = ChainExpiry::of(identity, system_roots::current, now);
    let left = expiry.at.duration_since(now).unwrap_or_default();
    let verdict = if left < CERTIFICATE_SOON { CheckStatus::Warning } else { CheckStatus::Good };
    let cause =
        expiry.ca_subject.map(|it| format!(", until the CA certificate {it} expires")).unwrap_or_default();
    finding(name, verdict, format!("{file} is valid for {} more days{cause}", left.as_secs() / 86_400))
}

/// Whether the node is in the cluster that it is configured to join.
async fn membership(config: &Config) -> Option<CheckResult> {
    let name = "cluster";
    if config.cluster.join.is_empty() {
        return None;
    }
    match foreign_cluster::examine(&config.node.data_dir, &config.cluster.join).await {
        Ok(None) => None,
        Ok(Some(reason)) => Some(finding(name, CheckStatus::Problem, reason)),
        Err(error) => Some(finding(name, CheckStatus::Problem, error.to_string())),
    }
}

/// Checks that the host names in the join and advertise addresses resolve.
fn names(config: &Config) -> Vec<CheckResult> {
    // Deduplicate: the join list usually includes the node's own address.
    let addresses: BTreeSet<&String> = config.cluster.join.iter().chain(&config.cluster.advertise).collect();
    let check = |address: &String| match address.to_socket_addrs() {
        Ok(mut found) => match found.next() {
            Some(first) => finding("name", CheckStatus::Good, format!("{address} is {}", first.ip())),
            None => finding("name", CheckStatus::Problem, format!("{address} does not resolve")),
        },
        Err(error) => finding("name", CheckStatus::Problem, format!("{address}: {error}")),
    };
    addresses.into_iter().map(check).collect()
}
