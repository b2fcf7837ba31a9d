//! Sets up logging to standard error, as text or JSON, and changes the log filter at run time.
//!
//! [`output`] writes lines without blocking on a stalled reader. [`journal`] adds priorities for systemd.

pub mod journal;
pub mod output;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_engine::input::log_filter;
use rookery_engine::observe::SPANS;
use tracing_subscriber::filter::{FilterExt as _, LevelFilter, ParseError, filter_fn};
use tracing_subscriber::layer::{Layer as _, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, reload};

use self::output::LogStream;

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::observe::logging";

/// The target under which the TLS library warns about each client that connects by an address or an odd name, although
/// such clients are served normally.
const SERVER_NAMES: &str = "rustls::msgs::handshake";

/// The target under which the storage library warns about small cache shards, on any machine with many cores. That
/// concerns filter blocks that are neither partitioned nor pinned, and the queues have none.
const TREE_TUNING: &str = "lsm_tree::tree";

/// How long a panicking thread waits for its log line to be written: the process may end with it.
const PANIC_FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// Replaces the active filter, and returns whether that succeeded.
type Reload = Box<dyn Fn(EnvFilter) -> bool + Send + Sync>;

/// The process-wide logger, set by [`start`].
static LOG: OnceLock<InstalledLog> = OnceLock::new();

struct InstalledLog {
    filter: Mutex<String>,
    reload: Reload,
    lines: LogStream,
}

/// Why logging cannot start.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The filter is invalid.
    #[error("log.filter: {0}")]
    Filter(#[from] ParseError),
    /// The log thread cannot be started.
    #[error("log: {0}")]
    Thread(#[from] std::io::Error),
    /// The environment variables for the trace collector are invalid.
    #[cfg(feature = "otlp")]
    #[error("OTEL_EXPORTER_OTLP_*: {0}")]
    Traces(#[from] rookery_engine::observe::otlp::ExporterBuildError),
}

/// Why a filter was not applied.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    /// The syntax is invalid.
    #[error("log filter: {0}")]
    Invalid(#[from] ParseError),
    /// A level is misspelled. `tracing` would treat it as a module name, and log nothing else.
    #[error("log filter: {0}")]
    NoLevel(#[from] log_filter::UnknownLevel),
    /// Another library has set up the log, or it was never started.
    #[error("log filter: the log of this process cannot be changed")]
    NotOurs,
}

/// Flushes the log when dropped; see [`finish`].
#[must_use]
pub struct FlushGuard(());

impl Drop for FlushGuard {
    fn drop(&mut self) {
        finish();
    }
}

/// Starts logging, including panics. `filter` is a directive such as `info` or `info,rookery::api=debug`. Spans are
/// exported if a trace collector is configured. Does nothing if logging has already started. Must be called on a tokio
/// runtime.
///
/// # Errors
/// [`LoggingError`], which says what is invalid.
pub fn start(json: bool, filter: &str, has_collector: bool) -> Result<FlushGuard, LoggingError> {
    let (filtering, handle) = reload::Layer::new(EnvFilter::try_new(filter)?);
    let output = LogStream::start(std::io::stderr(), |lines| {
        tracing::warn!(
            target: LOG_TARGET,
            lines,
            "log lines were dropped: they were not read in time, or could not be written"
        );
    })?;
    let is_line = filter_fn(|metadata| match metadata.target() {
        SPANS | SERVER_NAMES => false,
        TREE_TUNING => *metadata.level() != tracing::Level::WARN,
        _ => true,
    })
    .with_max_level_hint(LevelFilter::TRACE);
    let lines = tracing_subscriber::fmt::layer().with_writer(output.clone()).with_ansi(false);
    let lines = if json { lines.json().boxed() } else { lines.boxed() };
    let subscriber = tracing_subscriber::registry().with(lines.with_filter(filtering.and(is_line)));
    #[cfg(feature = "otlp")]
    let subscriber = subscriber.with(has_collector.then(rookery_engine::observe::otlp::layer).transpose()?);
    // A second start in one process (tests) keeps the first subscriber.
    let started = subscriber.try_init();
    let started =
        started.is_ok().then(|| -> Reload { Box::new(move |filter| handle.reload(filter).is_ok()) });
    if let Some(reload) = started {
        LOG.get_or_init(|| InstalledLog { filter: Mutex::new(filter.to_owned()), reload, lines: output });
        // The default hook would block on the reader of standard error.
        std::panic::set_hook(Box::new(log_panic));
    }
    #[cfg(not(feature = "otlp"))]
    if has_collector {
        tracing::warn!(target: LOG_TARGET, "a trace collector is configured, but this program was built without the feature otlp");
    }
    Ok(FlushGuard(()))
}

fn log_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("without a name");
    let reason = panic.payload_as_str().unwrap_or("of unknown kind");
    let place = panic.location().map(ToString::to_string);
    // Only if RUST_BACKTRACE asks for it.
    let backtrace = Backtrace::capture();
    let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string());
    tracing::error!(target: LOG_TARGET, thread, place, reason, backtrace, "panic");
    if let Some(log) = LOG.get() {
        log.lines.finish(PANIC_FLUSH_TIMEOUT);
    }
}

/// Flushes the log, waiting at most [`output::WAIT_MAX`]: the process must exit even if its log is not being read.
pub fn finish() {
    if let Some(log) = LOG.get() {
        log.lines.finish(output::WAIT_MAX);
    }
}

/// Lines dropped since startup, because the reader was too slow or a write failed.
pub fn lines_lost() -> u64 {
    LOG.get().map_or(0, |log| log.lines.lines_lost())
}

/// Replaces the log filter.
///
/// # Errors
/// [`FilterError`]. The previous filter stays active.
pub fn set_filter(filter: &str) -> Result<(), FilterError> {
    let filter = log_filter::normalize(filter)?;
    let parsed = EnvFilter::try_new(&filter)?;
    let log = LOG.get().ok_or(FilterError::NotOurs)?;
    let mut current = log.filter.lock();
    if !(log.reload)(parsed) {
        return Err(FilterError::NotOurs);
    }
    *current = filter;
    Ok(())
}

/// The current log filter.
pub fn filter() -> String {
    LOG.get().map(|log| log.filter.lock().clone()).unwrap_or_default()
}
