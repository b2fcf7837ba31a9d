//! PostgreSQL, exactly once.
//!
//! The transaction that inserts rows also notes in `rookery_progress` how far each partition has come, and leaves out
//! what is noted there. That holds if the answer to COMMIT is lost, and if a node wakes up after another has taken
//! over, and it needs no unique index.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rookery_engine::domain::queue::QueueId;
use tokio::task::AbortHandle;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, Error, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::contract::{BatchEntry, OutputTarget};
use crate::definition::Definition;
use crate::definition::target::PostgresKeys;
use crate::definition::url::HostPort;
use crate::dial::TargetDialer;
use crate::failure::{Blame, SendFailure, root_cause};
use crate::secrets::Secrets;

/// A node that is paused or cut off within a transaction holds its rows of progress for so long.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);
/// Keeps two nodes from creating the table of progress at the same time.
const CREATION_LOCK: i64 = 0x726f_6f6b_6572_7900;

/// By partition and term, the number of the last message that is in the table.
type Progress = BTreeMap<(i32, i64), i64>;

pub(super) struct PostgresTarget {
    dialer: TargetDialer,
    address: HostPort,
    login: Config,
    queue_id: String,
    /// Quoted, as all that comes from the user.
    progress_table: String,
    insert: String,
    /// Settings last for the transaction alone, and statements have no names, so a pooler may stand in between.
    begin: String,
    /// No more than there were batches at a time.
    idle: Mutex<Vec<Connection>>,
}

/// Dropping it closes the connection at once, and so ends a transaction that was given up.
struct Connection {
    client: Client,
    driver: AbortHandle,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn key_of(it: &BatchEntry<'_>) -> ((i32, i64), i64) {
    let place = it.message.envelope.as_ref().map(|envelope| envelope.place).unwrap_or_default();
    ((it.partition.into(), place.term.cast_signed()), place.number.cast_signed())
}

impl PostgresTarget {
    pub fn new(
        definition: &Definition,
        keys: &PostgresKeys,
        id: QueueId,
        secrets: &Secrets,
        dialer: TargetDialer,
    ) -> Self {
        let mut login = Config::new();
        login
            .user(keys.url.user.clone().unwrap_or_default())
            .dbname(keys.url.path())
            .application_name("rookery");
        login.ssl_mode(if dialer.tls.is_some() { SslMode::Require } else { SslMode::Disable });
        if let Some(password) = secrets.get("password") {
            login.password(password);
        }
        let (schema, name) = keys
            .table
            .split_once('.')
            .map_or((String::new(), &*keys.table), |(schema, name)| (quoted(schema) + ".", name));
        let table = format!("{schema}{}", quoted(name));
        let columns = definition.fields.keys().map(|name| quoted(name)).collect::<Vec<_>>().join(", ");
        Self {
            dialer,
            address: keys.url.address.clone(),
            login,
            queue_id: id.to_string(),
            progress_table: format!("{schema}rookery_progress"),
            insert: format!(
                "INSERT INTO {table} ({columns}) SELECT {columns} FROM json_populate_recordset(NULL::{table}, $1::json) ON CONFLICT DO NOTHING"
            ),
            begin: format!(
                "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = {}; SET LOCAL statement_timeout = {}",
                ABANDONED_AFTER.as_millis(),
                definition.timeout.as_millis()
            ),
            idle: Mutex::default(),
        }
    }

    fn failure(&self, error: &Error) -> SendFailure {
        let address = &self.address;
        let Some(said) = error.as_db_error() else {
            return SendFailure::not_ready("send", format_args!("the connection to {address} is lost"))
                .saying(root_cause(error));
        };
        let code = said.code().code();
        let (blame, step, what) = match (code, &code[..code.len().min(2)]) {
            ("P0001", _) | (_, "22" | "23" | "54") => (Blame::Content, "send", "refuses a row"),
            (_, "28" | "3D") => (Blame::Target, "login", "refuses the login"),
            ("42P01" | "3F000", _) => (Blame::Target, "table", "has no such table"),
            ("42501", _) => (Blame::Target, "table", "denies a permission"),
            ("42703" | "428C9", _) => (Blame::Target, "columns", "has no such column to write"),
            _ => (Blame::Target, "send", "fails"),
        };
        SendFailure::new(blame, step, format_args!("{address} {what} (SQLSTATE {code})"))
            .saying(said.message())
    }

    async fn connect(&self) -> Result<Connection, SendFailure> {
        let (stream, address) = (self.dialer.connect_plain(&self.address).await?, &self.address);
        let connected = match &self.dialer.tls {
            None => self
                .login
                .connect_raw(stream, NoTls)
                .await
                .map(|(client, it)| (client, tokio::spawn(it).abort_handle())),
            Some(config) => {
                let mut maker = MakeRustlsConnect::new(rustls::ClientConfig::clone(config));
                let Ok(tls) =
                    MakeTlsConnect::<tokio::net::TcpStream>::make_tls_connect(&mut maker, &address.host);
                self.login
                    .connect_raw(stream, tls)
                    .await
                    .map(|(client, it)| (client, tokio::spawn(it).abort_handle()))
            }
        };
        let (client, driver) = connected.map_err(|error| match error.to_string() {
            _ if error.as_db_error().is_some() => {
                SendFailure { blame: Blame::Target, ..self.failure(&error) }
            }
            what if what.contains("TLS") => SendFailure::not_ready(
                "tls",
                format_args!("TLS with {address} fails; see `tls`, which may be false"),
            )
            .saying(root_cause(&error)),
            _ => SendFailure::not_ready("login", format_args!("the login at {address} fails"))
                .saying(root_cause(&error)),
        })?;
        Ok(Connection { client, driver })
    }

    /// Checks the table and makes that of progress, in a transaction that ends with `end`.
    async fn prepare(&self, end: &str) -> Result<Connection, SendFailure> {
        let connection = self.connect().await?;
        let (client, progress) = (&connection.client, &self.progress_table);
        let prepared = async {
            client.batch_execute(&self.begin).await?;
            client.query_typed(&self.insert, &[(&"[]", Type::TEXT)]).await?;
            // Who may not create tables can be given this one.
            if client
                .query_typed("SELECT 1 WHERE to_regclass($1) IS NOT NULL", &[(progress, Type::TEXT)])
                .await?
                .is_empty()
            {
                let columns = r#"queue_id text, part integer, term bigint, "position" bigint NOT NULL, PRIMARY KEY (queue_id, part, term)"#;
                client.batch_execute(&format!("SELECT pg_advisory_xact_lock({CREATION_LOCK}); CREATE TABLE IF NOT EXISTS {progress} ({columns})")).await?;
            }
            self.note(client, &Progress::new()).await?;
            client.batch_execute(end).await
        };
        // No message has been seen yet, so none is to blame.
        prepared
            .await
            .map_err(|error: Error| SendFailure { blame: Blame::Target, ..self.failure(&error) })?;
        Ok(connection)
    }

    /// Raises rows of progress, and locks them until the transaction ends. Returns what they have then.
    async fn note(&self, client: &Client, progress: &Progress) -> Result<Progress, Error> {
        let statement = format!(
            r#"INSERT INTO {} AS known (queue_id, part, term, "position") SELECT $1, * FROM unnest($2, $3, $4)
            ON CONFLICT (queue_id, part, term) DO UPDATE SET "position" = greatest(known."position", excluded."position")
            RETURNING part, term, "position""#,
            self.progress_table
        );
        // In the order of their keys, so that two transactions never wait for each other.
        let (parts, terms): (Vec<i32>, Vec<i64>) = progress.keys().copied().unzip();
        let positions: Vec<i64> = progress.values().copied().collect();
        let values: [(&(dyn ToSql + Sync), Type); 4] = [
            (&self.queue_id, Type::TEXT),
            (&parts, Type::INT4_ARRAY),
            (&terms, Type::INT8_ARRAY),
            (&positions, Type::INT8_ARRAY),
        ];
        let rows = client.query_typed(&statement, &values).await?;
        rows.iter().map(|row| Ok(((row.try_get(0)?, row.try_get(1)?), row.try_get(2)?))).collect()
    }

    async fn write(&self, client: &Client, batch: &[BatchEntry<'_>]) -> Result<(), Error> {
        let reached: Progress = batch.iter().map(key_of).collect();
        client.batch_execute(&self.begin).await?;
        let known = self.note(client, &reached.keys().map(|key| (*key, -1)).collect()).await?;
        let new = batch.iter().filter(
            |it| matches!(key_of(it), (key, number) if known.get(&key).is_none_or(|last| number > *last)),
        );
        let rows: Vec<_> =
            new.flat_map(|it| it.records).map(|record| String::from_utf8_lossy(&record.body)).collect();
        client.query_typed(&self.insert, &[(&format!("[{}]", rows.join(",")), Type::TEXT)]).await?;
        self.note(client, &reached).await?;
        client.batch_execute("COMMIT").await
    }

    async fn write_and_keep(&self, connection: Connection, batch: &[BatchEntry<'_>]) -> Result<(), Error> {
        let written = self.write(&connection.client, batch).await;
        let is_refused = written.as_ref().is_err_and(|error| self.failure(error).blame == Blame::Content);
        if written.is_ok() || is_refused && connection.client.batch_execute("ROLLBACK").await.is_ok() {
            self.idle.lock().push(connection);
        }
        written
    }
}

impl OutputTarget for PostgresTarget {
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>]) -> BoxFuture<'a, Result<(), SendFailure>> {
        Box::pin(async move {
            let kept = std::iter::from_fn(|| self.idle.lock().pop()).find(|it| !it.client.is_closed());
            if let Some(connection) = kept {
                match self.write_and_keep(connection, batch).await {
                    // A firewall or a restart has ended a kept connection. Trying again can do no harm.
                    Err(error) if error.code().is_none_or(|code| *code == SqlState::ADMIN_SHUTDOWN) => {}
                    written => return written.map_err(|error| self.failure(&error)),
                }
            }
            self.write_and_keep(self.prepare("COMMIT").await?, batch)
                .await
                .map_err(|error| self.failure(&error))
        })
    }

    fn test(&self) -> BoxFuture<'_, Result<(), SendFailure>> {
        Box::pin(async move { self.prepare("ROLLBACK").await.map(drop) })
    }
}
