//! A connection to PostgreSQL, and what its errors mean.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use rookery_egress::dial::{TargetDialer, tls_failure};
use rookery_egress::failure::{Blame, SendFailure, root_cause, tls_cause};
use rookery_egress::pool::ConnectionTask;
use rookery_egress::secrets::Secrets;
use rookery_egress::url::{HostPort, TargetUrl};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio_postgres::config::{ChannelBinding, SslMode};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config, Error, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::targets::contract::BatchEntry;

/// The response size limit for authentication or a transaction, excluding row data quoted in errors.
const ANSWER_BYTES_MAX: usize = 256 * 1024;
/// An error may quote a value in its message, its detail and its context.
const QUOTATIONS_MAX: usize = 4;
/// Each row may get a command tag of its own, or an INFO message from a trigger.
const ROW_ANSWER_BYTES: usize = 256;

/// Fails when the allowance is used up. The client library would buffer an answer of any length.
struct LimitedReader {
    socket: OwnedReadHalf,
    allowance: Arc<AtomicUsize>,
}

impl AsyncRead for LimitedReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.allowance.load(Ordering::Relaxed) == 0 {
            return Poll::Ready(Err(io::Error::other("the answer is too long")));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        let read = buffer.filled().len() - before;
        self.allowance.update(Ordering::Relaxed, Ordering::Relaxed, |left| left.saturating_sub(read));
        Poll::Ready(Ok(()))
    }
}

/// Dropping it closes the connection at once, which ends an abandoned transaction.
pub(super) struct PostgresConnection {
    pub client: Client,
    allowance: Arc<AtomicUsize>,
    _task: ConnectionTask,
}

impl PostgresConnection {
    /// Renews the allowance for answers, before these rows are sent.
    pub fn expect_answer(&self, rows: &[BatchEntry<'_>]) {
        let row_bytes: usize = rows.iter().map(|row| row.record.body.len() + ROW_ANSWER_BYTES).sum();
        self.allowance.store(ANSWER_BYTES_MAX + QUOTATIONS_MAX * row_bytes, Ordering::Relaxed);
    }
}

pub(super) struct PostgresServer {
    dialer: TargetDialer,
    pub address: HostPort,
    login: Config,
}

impl PostgresServer {
    pub fn new(url: &TargetUrl, secrets: &Secrets, dialer: TargetDialer) -> Self {
        let mut login = Config::new();
        login.user(url.user.clone().unwrap_or_default()).dbname(url.path());
        login.application_name(url.parameter("application_name").as_deref().unwrap_or("rookery"));
        login.ssl_mode(if dialer.tls.is_some() { SslMode::Require } else { SslMode::Disable });
        login.channel_binding(match url.parameter("channel_binding").as_deref() {
            Some("require") => ChannelBinding::Require,
            Some("disable") => ChannelBinding::Disable,
            _ => ChannelBinding::Prefer,
        });
        if let Some(options) = url.parameter("options") {
            login.options(options);
        }
        if let Some(password) = secrets.get("password") {
            login.password(password);
        }
        Self { dialer, address: url.address.clone(), login }
    }

    pub async fn connect(&self) -> Result<PostgresConnection, SendFailure> {
        let (socket, writer) = self.dialer.connect_plain(&self.address).await?.into_split();
        let allowance = Arc::new(AtomicUsize::new(ANSWER_BYTES_MAX));
        let stream = tokio::io::join(LimitedReader { socket, allowance: Arc::clone(&allowance) }, writer);
        let connected = match &self.dialer.tls {
            None => {
                let connected = self.login.connect_raw(stream, NoTls).await;
                connected.map(|(client, driver)| (client, ConnectionTask::spawn(driver)))
            }
            Some(tls) => {
                let mut maker = MakeRustlsConnect::new(rustls::ClientConfig::clone(&tls.config()));
                let Ok(tls) =
                    MakeTlsConnect::<TcpStream>::make_tls_connect(&mut maker, tls.name(&self.address));
                let connected = self.login.connect_raw(stream, tls).await;
                connected.map(|(client, driver)| (client, ConnectionTask::spawn(driver)))
            }
        };
        let (client, task) = connected.map_err(|error| self.login_failure(&error))?;
        Ok(PostgresConnection { client, allowance, _task: task })
    }

    fn login_failure(&self, error: &Error) -> SendFailure {
        let address = &self.address;
        if error.as_db_error().is_some() {
            self.not_ready(error)
        } else if tls_cause(error).is_some() {
            tls_failure(address, error)
        } else if error.to_string().contains("TLS") {
            // The library keeps the kind of this error private. It only selects the wording here.
            let problem = format!("TLS with {address} fails; a server without TLS needs `tls: false`");
            SendFailure::not_ready("tls", problem).saying(root_cause(error))
        } else {
            SendFailure::not_ready("login", format_args!("the login at {address} fails"))
                .saying(root_cause(error))
        }
    }

    /// Converts an error that no row can have caused.
    pub fn not_ready(&self, error: &Error) -> SendFailure {
        SendFailure { blame: Blame::Target, ..self.failure(error) }
    }

    pub fn failure(&self, error: &Error) -> SendFailure {
        let address = &self.address;
        let Some(answer) = error.as_db_error() else {
            return SendFailure::not_ready("send", format_args!("the connection to {address} is lost"))
                .saying(root_cause(error));
        };
        let code = answer.code().code();
        if code.len() != 5 || !code.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return SendFailure::not_ready("send", format_args!("{address} sends an invalid SQLSTATE"))
                .saying(answer.message());
        }
        let (blame, step, what) = match (code, &code[..2]) {
            ("P0001", _) | (_, "22" | "23" | "54") => (Blame::Content, "send", "refuses a row"),
            (_, "28" | "3D") => (Blame::Target, "login", "refuses the login"),
            // Connections, transactions, locks, resources and operators: the same row may succeed later.
            (_, "08" | "25" | "40" | "53" | "55" | "57" | "58") => (Blame::Target, "send", "fails"),
            ("42P01" | "3F000", _) => (Blame::Unclear, "table", "has no such table"),
            ("42501", _) => (Blame::Unclear, "table", "denies a permission"),
            ("42703" | "428C9", _) => (Blame::Unclear, "columns", "has no such column to write"),
            ("42P10", _) => (Blame::Unclear, "columns", "has no unique key on the columns of `upsert`"),
            _ => (Blame::Unclear, "send", "fails"),
        };
        let failure = SendFailure::new(blame, step, format_args!("{address} {what} (SQLSTATE {code})"));
        SendFailure {
            // statement_timeout and idle_in_transaction_session_timeout.
            is_timeout: matches!(code, "57014" | "25P03"),
            // Too much memory, too many locks, or a configured limit such as TimescaleDB's on decompression.
            exceeds_limit: matches!(code, "53200" | "53400"),
            ..failure.saying(answer.message())
        }
    }
}
